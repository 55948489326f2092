//! A real Ceph on one host of a lab.

use super::Host;
use anyhow::Result;

const DIR: &str = "/var/lib/waifud/ceph";

#[derive(Debug, Clone, Copy)]
pub struct Ceph<'a>(pub &'a Host);

impl Ceph<'_> {
    /// Starts it, and returns the nodes' settings for the pool `ceph`.
    pub fn start(self) -> Result<String> {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/lab/ceph.sh");
        self.0.exec(script, [DIR, &self.0.address().to_string()])?;
        let dir = self.0.path(DIR).display().to_string();
        let login = format!("config = \"{dir}/ceph.conf\"\nkeyring = \"{dir}/ceph.client.waifud.keyring\"\n");
        Ok(format!("[[pool]]\nname = \"ceph\"\nkind = \"rbd\"\npool = \"vms\"\n{login}"))
    }

    /// Puts its configuration and the key where the manual has them, for one host only.
    pub fn give_files_to(self, host: &Host) -> Result<()> {
        let dir = self.0.path(DIR).display().to_string();
        let copy =
            format!("mount -t tmpfs none /etc/ceph; cd {dir}; cp ceph.conf ceph.client.waifud.keyring /etc/ceph");
        host.exec("sh", ["-ec", &copy]).map(drop)
    }

    /// Runs a shell script as Ceph's administrator, in the directory with the daemons' pids.
    pub fn run(self, script: &str) -> Result<String> {
        self.0.exec("sh", ["-ec", &format!("cd {DIR}; export CEPH_CONF={DIR}/ceph.conf; {script}")])
    }
}
