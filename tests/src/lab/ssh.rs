//! An operator's SSH key, and connections with it from a host to a guest.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::{Host, checked};

/// The path of the private key on a host, in a directory that each host has for itself.
const IDENTITY: &str = "/var/lib/libvirt/id_lab";

/// A key pair for one test.
#[derive(Debug)]
pub struct SshKey {
    private: String,
    public: String,
}

impl SshKey {
    /// Generates a key pair in a directory that nothing else writes to.
    pub fn make(directory: &Path) -> Result<Self> {
        let file = directory.join("id_lab");
        checked(std::process::Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(&file))?;
        let public = fs::read_to_string(file.with_extension("pub")).context("ssh-keygen created no public key")?;
        Ok(Self { private: fs::read_to_string(&file)?, public: public.trim().to_owned() })
    }

    /// The public key in the format of `authorized_keys`.
    pub fn public(&self) -> &str {
        &self.public
    }

    /// Installs the private key on `host` and returns its path there.
    pub fn lay(&self, host: &Host) -> Result<&'static str> {
        let file = host.path(IDENTITY);
        fs::write(&file, &self.private)?;
        // ssh refuses a key that others can read.
        fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
        Ok(IDENTITY)
    }

    /// Runs a command in a guest over SSH from `host`, and returns its output. The guest's host key is new, so it is not checked.
    pub fn run(&self, host: &Host, user: &str, address: &str, command: &str) -> Result<String> {
        let to = format!("{user}@{address}");
        let mut words = vec!["-i", self.lay(host)?];
        for option in [
            "BatchMode=yes",
            "StrictHostKeyChecking=no",
            "UserKnownHostsFile=/dev/null",
            "LogLevel=ERROR",
            "ConnectTimeout=10",
        ] {
            words.extend(["-o", option]);
        }
        words.extend([to.as_str(), command]);
        host.exec("ssh", words)
    }
}
