//! Wall-clock time in the log. The leader stamps it; no clock is read here.

pub use waifud_common::clock::Timestamp;
