//! Incidents that a small cluster can expect within a year, simulated on real hosts without guests, in the same order of events as on
//! real machines. The tests check what a user sees.

mod addresses;
mod full;
mod identity;
mod lines;
mod removal;
mod returning;
mod slow;
mod takeover;
mod votes;
