//! The files into which guests' serial ports are logged.

pub mod log_files;
pub mod logs;
mod panic;

pub use logs::SerialLogs;
