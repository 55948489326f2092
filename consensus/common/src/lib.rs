//! Small mechanisms that several crates need, each defined once.
//!
//! Nothing here knows what a cluster or a VM is, and nothing here is asynchronous.

pub mod causes;
pub mod clock;
pub mod files;
pub mod nearest;
pub mod nfs;
pub mod rate;
pub mod retry;
pub mod shell;
pub mod side_file;
pub mod text;
pub mod tls;
