//! The rules for commands: who may issue a command, and whether the current state allows it.
//!
//! A rule reads the state through a `View` and returns what apply needs to write, such as the address of a new VM.
//! Apply checks the caller's permissions first and then calls one rule for the command. Dry runs call only that rule.
//!
//! A rule must not write, and must use nothing but its arguments and the tables. The order of the checks must stay the
//! same, so that nodes with different builds refuse a command for the same reason.

pub(super) mod ahead;
pub(super) mod backups;
pub(super) mod cas;
pub(super) mod cloud_init;
pub(super) mod cluster;
pub(super) mod expiry;
pub(super) mod failovers;
pub(super) mod firewall;
pub(super) mod forwards;
mod further_addresses;
pub(super) mod hosts;
pub(super) mod imports;
pub(super) mod limits;
pub(super) mod migrations;
pub(super) mod net_peers;
pub(super) mod nodes;
pub(super) mod permissions;
pub(super) mod pools;
pub(super) mod power;
pub(super) mod replicas;
pub(super) mod reports;
pub(super) mod restores;
pub(super) mod safety;
pub(super) mod scope;
pub(super) mod scoped_backups;
pub(super) mod sessions;
mod specification;
pub(super) mod sso;
pub(super) mod start_order;
pub(super) mod storage;
pub(super) mod templates;
pub(super) mod tokens;
pub(super) mod upstreams;
pub(super) mod vms;

use super::{read::ReadError, stop::Stop};
use waifud_model::reject::Reject;

/// QEMU's block layer counts in sectors.
const SECTOR: u64 = 512;

#[derive(Debug)]
pub(super) enum RuleError {
    /// The command is refused. Every node refuses it for the same reason.
    Reject(Reject),
    Read(ReadError),
}

impl From<Reject> for RuleError {
    fn from(reject: Reject) -> Self {
        Self::Reject(reject)
    }
}

impl From<ReadError> for RuleError {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

impl From<RuleError> for Stop {
    fn from(error: RuleError) -> Self {
        match error {
            RuleError::Reject(reject) => reject.into(),
            RuleError::Read(error) => error.into(),
        }
    }
}

/// Refuses a value. `why` names the limit.
pub(super) fn bad<T>(field: &str, why: impl Into<String>) -> Result<T, Reject> {
    Err(Reject::BadSpec { field: field.to_owned(), why: why.into() })
}

/// The next value of a counter in a VM's record.
fn next(count: u32, field: &str, too_many: &str) -> Result<u32, Reject> {
    count.checked_add(1).map_or_else(|| bad(field, too_many), Ok)
}
