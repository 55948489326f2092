//! The choice of nodes. The rules are in [`waifud_model::placement`], and their input is collected here.

pub mod candidates;
pub mod judge;
pub mod misplaced;
pub mod planned;
pub(crate) mod room;
