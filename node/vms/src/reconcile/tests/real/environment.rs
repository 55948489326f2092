//! The environment that all runs share: a libvirtd that can be killed and stopped, a small file system for disks that can be filled, a
//! network, and a foreign domain.

use async_trait::async_trait;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{
    fs,
    io::Write as _,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};
use tempfile::TempDir;
use waifud_hypervisor::{
    Hypervisor as _,
    libvirt::{Libvirt, LibvirtConfig},
};
use waifud_model::{digest::Blake3, ids::ClusterId, template::TemplateVersion};
use waifud_net::{GuestNetwork as _, LibvirtNetwork, NetworkLayout};
use waifud_storage::{
    images::{ImageError, ImageStore},
    volumes::Pools,
};

/// The timeout for a libvirtd that does not answer. On an idle machine it starts a guest faster than that; if not, the next
/// observation finds the started guest.
const TIMEOUT: Duration = Duration::from_secs(5);
const FOREIGN: &str = "ec2f0f0f-0f0f-4f0f-8f0f-0f0f0f0f0f0f";

fn run(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap();
    assert!(output.status.success(), "{program} {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn env(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| panic!("{name} is not set"))
}

/// An image store with a single image.
#[derive(Debug)]
pub(super) struct OneImage(pub(super) PathBuf);

#[async_trait]
impl ImageStore for OneImage {
    async fn ensure(&self, _: &TemplateVersion) -> Result<PathBuf, ImageError> {
        Ok(self.0.clone())
    }

    async fn present(&self, _: Blake3) -> bool {
        true
    }
}

#[derive(Debug)]
pub(super) struct Libvirtd {
    pid_file: String,
}

impl Libvirtd {
    fn pid(&self) -> Pid {
        Pid::from_raw(fs::read_to_string(&self.pid_file).unwrap().trim().parse().unwrap())
    }

    fn runs(&self) -> bool {
        Path::new(&format!("/proc/{}", self.pid())).exists()
    }

    /// Kills it, and waits until it has ended. Its guests keep running.
    pub(super) fn kill(&self) {
        kill(self.pid(), Signal::SIGKILL).unwrap();
        let end = Instant::now() + super::SOON;
        while self.runs() {
            assert!(Instant::now() < end, "libvirtd is still running");
            std::thread::sleep(super::GLANCE);
        }
    }

    /// Stops the process, so that it no longer answers.
    pub(super) fn stop(&self) {
        kill(self.pid(), Signal::SIGSTOP).unwrap();
    }

    /// Makes it run and answer again.
    fn mend(&self) {
        if self.runs() {
            kill(self.pid(), Signal::SIGCONT).unwrap();
        } else {
            run("libvirtd", &["--daemon", "--pid-file", &self.pid_file]);
        }
    }
}

/// The shared environment. Dropping it unmounts its file system.
#[derive(Debug)]
pub(super) struct Environment {
    pub(super) libvirtd: Libvirtd,
    /// An untapped connection for the test's own checks.
    pub(super) look: Libvirt,
    pub(super) volumes: Pools,
    pub(super) image: PathBuf,
    uri: String,
    dir: TempDir,
    foreign: String,
}

impl Environment {
    pub(super) async fn new() -> Self {
        let uri = env("WAIFUD_TEST_LIBVIRT_URI");
        let dir = tempfile::tempdir().unwrap();
        for part in ["disks", "consoles"] {
            fs::create_dir(dir.path().join(part)).unwrap();
        }
        run("mount", &["-t", "tmpfs", "-o", "size=64M", "disks", dir.path().join("disks").to_str().unwrap()]);
        let config = LibvirtConfig { uri: uri.clone(), ..LibvirtConfig::system(cluster()) };
        let mut environment = Self {
            libvirtd: Libvirtd { pid_file: env("WAIFUD_TEST_LIBVIRTD_PID_FILE") },
            look: Libvirt::start(config).unwrap(),
            volumes: Pools::open(&dir.path().join("disks"), Some(Default::default())).unwrap(),
            image: env("WAIFUD_TEST_TINY").into(),
            uri,
            dir,
            foreign: String::new(),
        };
        environment.network().ensure().await.unwrap();
        let xml = environment.dir.path().join("foreign.xml");
        let text = format!(
            "<domain type='qemu'><name>{FOREIGN}</name><uuid>{FOREIGN}</uuid><memory unit='MiB'>16</memory>\
             <os><type arch='x86_64'>hvm</type></os></domain>"
        );
        fs::write(&xml, text).unwrap();
        environment.virsh(&["define", xml.to_str().unwrap()]);
        environment.virsh(&["start", FOREIGN]);
        environment.foreign = environment.foreign_looks();
        environment
    }

    /// Removes everything that was created for the runs.
    pub(super) async fn clear(&self) {
        self.virsh(&["destroy", FOREIGN]);
        self.virsh(&["undefine", FOREIGN]);
        self.network().remove().await.unwrap();
    }

    /// The hypervisor as a daemon uses it, with shorter timeouts.
    pub(super) fn hypervisor(&self) -> Libvirt {
        let config = LibvirtConfig { uri: self.uri.clone(), ..LibvirtConfig::system(cluster()) };
        Libvirt::start(LibvirtConfig { look: TIMEOUT, change: TIMEOUT, ..config }).unwrap()
    }

    /// Opens the volumes as a starting daemon does, which removes unfinished work of the previous one.
    pub(super) fn open_volumes(&self) -> Pools {
        Pools::open(&self.disks(), Some(Default::default())).unwrap()
    }

    pub(super) fn network(&self) -> LibvirtNetwork {
        let layout = NetworkLayout {
            bridge: "waifubr0".to_owned(),
            mtu: 1420,
            subnet: "10.77.1.0/24".parse().unwrap(),
            cluster: "10.77.0.0/16".parse().unwrap(),
            no_masquerade: Vec::new(),
            dns: Vec::new(),
            names: (Ipv4Addr::LOCALHOST, 7753).into(),
        };
        LibvirtNetwork::new(&self.uri, layout)
    }

    pub(super) fn consoles(&self) -> PathBuf {
        self.dir.path().join("consoles")
    }

    /// Removes the disks of deleted VMs: the next VM has the same id and would get them back.
    pub(super) fn forget_deleted(&self) {
        match fs::remove_dir_all(self.disks().join("deleted")) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => panic!("deleted VMs stay: {error}"),
            _ => {}
        }
    }

    fn disks(&self) -> PathBuf {
        self.dir.path().join("disks")
    }

    fn filler(&self) -> PathBuf {
        self.dir.path().join("disks/.filler")
    }

    /// Fills the disks' file system completely.
    pub(super) fn fill(&self) {
        let mut filler = fs::File::create(self.filler()).unwrap();
        let block = [0; 4096];
        while filler.write_all(&block).is_ok() {}
    }

    /// Ends every fault.
    pub(super) async fn mend(&self) {
        if self.filler().exists() {
            fs::remove_file(self.filler()).unwrap();
        }
        self.libvirtd.mend();
        let end = Instant::now() + super::SOON;
        while let Err(error) = self.left().await {
            assert!(Instant::now() < end, "libvirtd does not answer: {error}");
            tokio::time::sleep(super::GLANCE).await;
        }
    }

    pub(super) async fn reserved(&self) -> Result<Vec<Ipv4Addr>, String> {
        let reserved = self.network().reserved().await.map_err(|error| error.to_string())?;
        Ok(reserved.into_iter().map(|reservation| reservation.ip).collect())
    }

    /// Everything that is left of our VMs on this host.
    pub(super) async fn left(&self) -> Result<Vec<String>, String> {
        let names = |dir: &Path| {
            let entries = fs::read_dir(dir).unwrap();
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect::<Vec<_>>()
        };
        let domains = self.look.list().await.map_err(|error| error.to_string())?;
        let mut left: Vec<_> = domains.into_iter().map(|domain| domain.vm.to_string()).collect();
        left.extend(self.reserved().await?.into_iter().map(|ip| ip.to_string()));
        left.extend(names(Path::new("/sys/class/net")).into_iter().filter(|name| name.starts_with("vnet")));
        let filters = self.virsh(&["nwfilter-binding-list"]);
        left.extend(filters.lines().filter(|line| !line.is_empty()).map(str::to_owned));
        // Deleted VMs are kept for a while.
        left.extend(names(&self.disks()).into_iter().filter(|name| name != "deleted" && name != "pool-id"));
        left.extend(names(&self.consoles()));
        Ok(left)
    }

    pub(super) fn foreign_is_untouched(&self) {
        assert_eq!(self.foreign_looks(), self.foreign, "a foreign domain was touched");
    }

    fn foreign_looks(&self) -> String {
        let state = self.virsh(&["domstate", "--reason", FOREIGN]);
        let process = fs::read_to_string(format!("/run/libvirt/qemu/{FOREIGN}.pid")).unwrap();
        format!("{state} {process} {}", self.virsh(&["dumpxml", "--inactive", FOREIGN]))
    }

    fn virsh(&self, arguments: &[&str]) -> String {
        run("virsh", &[&["--quiet", "--connect", &self.uri], arguments].concat())
    }
}

impl Drop for Environment {
    fn drop(&mut self) {
        // Guests of a failed run may still have files open there.
        let _ = Command::new("umount").arg("--lazy").arg(self.disks()).status();
    }
}

fn cluster() -> ClusterId {
    ClusterId::from_random([1; 16])
}
