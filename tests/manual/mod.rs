//! Compares a command line with the manual: parses the manual's commands, and writes the reference.
//!
//! The parsers are private to their programs, so the unit tests of `waifuctl` and `waifud` both include this file.

mod examples;
mod reference;

pub(super) use examples::{Example, examples};
pub(super) use reference::reference;
