//! This machine: its clock, its drives, its packages, its randomness, its threads, the paths in its data directory, and its service manager.

pub(crate) mod clock;
pub(crate) mod drives;
pub(crate) mod layout;
pub(crate) mod memory;
pub(crate) mod random;
pub(crate) mod shares;
pub(crate) mod switch;
pub(crate) mod systemd;
pub(crate) mod threads;
pub(crate) mod updates;
pub(crate) mod watchdog;
