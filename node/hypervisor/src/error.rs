//! Errors of the hypervisor, with messages that help the operator to fix them.

use std::{fmt, time::Duration};
use waifud_model::ids::VmId;

#[derive(Debug, Clone, thiserror::Error)]
pub enum HypervisorError {
    /// There is no connection. Running guests keep running; they just cannot be observed.
    #[error("the hypervisor cannot be reached")]
    Unavailable(#[source] Cause),
    /// The call timed out. Whether it took effect is unknown.
    #[error("the hypervisor did not answer within {} s when asked to {what}", after.as_secs())]
    Hung { what: &'static str, after: Duration },
    /// The hypervisor returned an error for an operation on one VM.
    #[error("the hypervisor could not {what} VM {vm}")]
    Refused { what: &'static str, vm: VmId, source: Cause },
    /// The hypervisor returned an error for an operation on the whole host.
    #[error("the hypervisor could not {what}")]
    Failed { what: &'static str, source: Cause },
    /// The running guest cannot apply the change: it has no free slot or no driver for it, or does not react. The
    /// change applies at the next start, so this is not a failure.
    #[error("the guest of VM {vm} cannot change its {what} while it runs: {why}")]
    NotLive { vm: VmId, what: &'static str, why: Cause },
    #[error("VM {0} has no domain on this node")]
    NoDomain(VmId),
    #[error("a domain named {0} is on this node but does not belong to this cluster; move it away with virsh")]
    Foreign(VmId),
    /// The specification contains a value that cannot be passed to the hypervisor.
    #[error("{field} of the domain of VM {vm} {why}")]
    BadSpec { vm: VmId, field: &'static str, why: &'static str },
}

impl HypervisorError {
    /// True if the state of all domains is unknown because the hypervisor gave no answer.
    #[must_use]
    pub const fn is_unresponsive(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Hung { .. })
    }
}

/// The hypervisor's error message, with a remedy if we know one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause {
    message: String,
    remedy: Option<&'static str>,
}

impl Cause {
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), remedy: None }
    }

    pub fn with_remedy(message: impl Into<String>, remedy: Option<&'static str>) -> Self {
        Self { message: message.into(), remedy }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.remedy.map_or(Ok(()), |remedy| write!(f, " ({remedy})"))
    }
}

impl std::error::Error for Cause {}
