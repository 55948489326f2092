//! Makes VM names resolvable on the node itself if it uses systemd-resolved: the guests' DNS server is registered for
//! our zones on one of the node's interfaces, with `resolvectl`, which talks to resolved over D-Bus. The settings
//! last as long as the interface and resolved do; nothing is written to a file.
//!
//! resolved sends an interface's queries through that interface, even if the server has an address of this host. So
//! the interface must have the server's address, or the queries do not arrive (systemd issue 40534), and must always
//! be up, which a bridge without guests is not. Therefore we use the mesh's interface, to which the gateway's address
//! is added.

use super::layout::DOMAIN;
use crate::names::reverse_zones;
use ipnet::Ipv4Net;
use std::{ffi::OsString, io, net::Ipv4Addr, process::Stdio, time::Duration};
use tokio::process::Command;

/// The deadline for resolvectl. It waits for resolved, which D-Bus may have to start first.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    /// The interface; it must be up and have the address `server`.
    pub interface: String,
    /// The guests' DNS server on this node: the gateway's address.
    pub server: Ipv4Addr,
    /// The cluster's address range, for reverse lookups.
    pub cluster: Ipv4Net,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Registered {
    /// VM names now resolve on this node.
    Done,
    /// systemd-resolved does not run here. VM names do not resolve on this node until somebody follows the hint.
    NoResolved {
        /// The line to add, and where.
        hint: String,
    },
}

#[derive(Debug, thiserror::Error)]
pub enum ResolvedError {
    #[error("could not run resolvectl")]
    Run(#[from] io::Error),
    #[error("resolvectl did not finish within {} s", TIMEOUT.as_secs())]
    Hung,
    #[error("resolvectl {step}: {message}")]
    Refused { step: String, message: String },
}

#[derive(Debug, Clone)]
pub struct Resolved {
    program: OsString,
}

impl Default for Resolved {
    fn default() -> Self {
        Self::at("resolvectl")
    }
}

impl Resolved {
    /// Uses another program than the `resolvectl` in the path.
    pub fn at(program: impl Into<OsString>) -> Self {
        Self { program: program.into() }
    }

    /// Makes resolved query `registration.server` for our names. Call this again whenever the interface was recreated
    /// or resolved was restarted; otherwise a repetition changes nothing. It is no error if resolved does not run.
    pub async fn register(&self, registration: &Registration) -> Result<Registered, ResolvedError> {
        if !self.runs().await? {
            let hint = hint(registration);
            return Ok(Registered::NoResolved { hint });
        }
        for step in plan(registration) {
            self.call(&step).await?;
        }
        Ok(Registered::Done)
    }

    /// Removes the registration, for a node that leaves its cluster. Does nothing if resolved or the interface does
    /// not exist.
    pub async fn unregister(&self, interface: &str) -> Result<(), ResolvedError> {
        if !self.runs().await? {
            return Ok(());
        }
        match self.call(&["revert".to_owned(), interface.to_owned()]).await {
            Err(ResolvedError::Refused { message, .. }) if message.contains("No such device") => Ok(()),
            done => done,
        }
    }

    /// True if resolved responds. `resolvectl` may be installed without it.
    async fn runs(&self) -> Result<bool, ResolvedError> {
        match self.call(&["status".to_owned()]).await {
            Ok(()) => Ok(true),
            Err(ResolvedError::Refused { message, .. }) => {
                tracing::debug!(message, "systemd-resolved does not respond");
                Ok(false)
            }
            Err(ResolvedError::Run(error)) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn call(&self, step: &[String]) -> Result<(), ResolvedError> {
        let run = Command::new(&self.program)
            .args(step)
            .env("LC_ALL", "C")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(TIMEOUT, run).await.map_err(|_| ResolvedError::Hung)??;
        if output.status.success() {
            return Ok(());
        }
        let message = String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
        Err(ResolvedError::Refused { step: step.join(" "), message })
    }
}

/// The calls, in order. The server is set last, so that it is never queried for other names.
fn plan(registration: &Registration) -> Vec<Vec<String>> {
    let Registration { interface, server, cluster } = registration;
    let call = |name: &str, arguments: Vec<String>| {
        [name.to_owned(), interface.clone()].into_iter().chain(arguments).collect::<Vec<_>>()
    };
    let zones = [DOMAIN.to_owned()].into_iter().chain(reverse_zones(*cluster));
    vec![
        call("default-route", vec!["no".to_owned()]),
        // The tilde makes these routing domains, which are not used to complete short names.
        call("domain", zones.map(|zone| format!("~{zone}")).collect()),
        // Names below `internal` are not signed, and there are no other names on this interface.
        call("dnssec", vec!["no".to_owned()]),
        call("llmnr", vec!["no".to_owned()]),
        call("mdns", vec!["no".to_owned()]),
        call("dns", vec![server.to_string()]),
    ]
}

/// What to do if resolved does not run.
fn hint(registration: &Registration) -> String {
    let server = registration.server;
    format!(
        "to resolve names of VMs on this node, add `server=/{DOMAIN}/{server}` to its dnsmasq, or `nameserver {server}` \
         as the first line of /etc/resolv.conf"
    )
}

#[cfg(test)]
mod tests;
