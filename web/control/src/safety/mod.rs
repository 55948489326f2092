//! Keeps VMs as safe as their [rules and settings](waifud_model::safety) ask, and says how safe they are.
//!
//! Each node looks after its own VMs. So only a living owner replaces a replica, and a replica that may be the last copy stays.

mod heal;
mod need;
mod place;
pub mod room;
pub mod shortfall;
pub mod view;

pub use heal::maintain;
