//! The owner's side of a failover: it makes sure that a VM which another node has taken over does not run here too.
//! [`waifud_control::failover`] decides when a VM fails over.

pub(crate) mod dangers;
pub(crate) mod fencing;
pub(crate) mod ownership;
mod replaced;
