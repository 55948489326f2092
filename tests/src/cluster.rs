//! A cluster of real daemons on the hosts of a lab, with access to their API through the typed client and `waifuctl`. Tests
//! inject faults through the lab or through [`Cluster::daemon`].

use crate::lab::{Host, Lab, Process, ShiftedClock, eventually, pause, program};
use anyhow::{Context, Result, bail, ensure};
use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Output, Stdio},
    time::Duration,
};
use waifud_api::{
    client::{Client, Config, Endpoint},
    cluster::ClusterStatus,
    node::NodeRole,
};

/// The limit for operations that are quick on an idle machine but slow on one that is busy with other tests.
pub const SOON: Duration = Duration::from_mins(5);

/// The path of the daemon's socket on each host.
const SOCKET: &str = "/run/waifud/api.sock";
/// Settings for hosts without libvirtd, beginning in the section `[node]`. VMs use libvirt's test driver, so they are only
/// records, and there can be many.
pub const WITHOUT_GUESTS: &str =
    "cpus = 400\n[hypervisor]\nuri = \"test:///default\"\n[images]\nallow_private_urls = true\n";
/// Settings for hosts with libvirtd.
pub const WITH_GUESTS: &str = "[hypervisor]\nuri = \"qemu:///system\"\nshutdown_grace = \"20s\"\n";

/// Daemons on the hosts of a lab, killed when dropped.
#[derive(Debug)]
pub struct Cluster {
    daemons: Vec<Option<Process>>,
    /// The daemons' environment, as `NAME=VALUE`.
    environment: Vec<OsString>,
    /// The hosts that have the released programs in `WAIFUD_RELEASED` instead of this version.
    released: BTreeSet<usize>,
    witness: Option<usize>,
    /// Dropped last: it takes the hosts down.
    lab: Lab,
}

impl Cluster {
    /// Creates a cluster of all hosts of `lab` and waits until it has the expected number of voters (one for one or two nodes,
    /// three for three or four). Waits for at most [`SOON`].
    pub async fn start(lab: Lab, settings: &str) -> Result<Self> {
        let count = lab.hosts().len();
        Self::start_on(lab, count, settings).await
    }

    /// As [`Self::start`], with only the first `count` hosts. The others are machines on the same network without waifud.
    pub async fn start_on(lab: Lab, count: usize, settings: &str) -> Result<Self> {
        Self::start_with(lab, count, settings, Vec::new(), BTreeSet::new()).await
    }

    /// As [`Self::start`], with the released programs in `WAIFUD_RELEASED` until [`Self::upgrade`] is called.
    pub async fn start_released(lab: Lab, settings: &str) -> Result<Self> {
        let count = lab.hosts().len();
        Self::start_with(lab, count, settings, Vec::new(), (1..=count).collect()).await
    }

    /// Gives these hosts the released programs, and the others this version. Daemons that run are not restarted.
    pub fn set_released(&mut self, hosts: impl IntoIterator<Item = usize>) {
        self.released = hosts.into_iter().collect();
    }

    /// Stops the daemon of a host, if it runs, and starts this version there.
    pub fn upgrade(&mut self, index: usize, settings: &str) -> Result<()> {
        self.configure(index, settings)?;
        self.released.remove(&index);
        self.restart(index)
    }

    /// Undoes [`Self::upgrade`].
    pub fn downgrade(&mut self, index: usize) -> Result<()> {
        self.released.insert(index);
        self.restart(index)
    }

    fn restart(&mut self, index: usize) -> Result<()> {
        if self.daemons[index - 1].as_mut().is_some_and(Process::is_running) {
            self.daemon(index).terminate(SOON)?;
        }
        self.start_daemon(index)
    }

    fn program_of(&self, index: usize) -> Result<PathBuf> {
        if self.released.contains(&index) {
            let programs = std::env::var_os("WAIFUD_RELEASED").context("run this with tests/lab/upgrade.sh")?;
            return Ok(Path::new(&programs).join("waifud"));
        }
        program(if self.witness == Some(index) { "waifud-witness" } else { "waifud" })
    }

    /// As [`Self::start`], with daemons that log at debug level.
    pub async fn start_talkative(lab: Lab, settings: &str) -> Result<Self> {
        let count = lab.hosts().len();
        Self::start_with(lab, count, settings, vec!["WAIFUD_LOG=debug".into()], BTreeSet::new()).await
    }

    /// As [`Self::start`], with disks that [`Host::slow_down_disk`] can slow down. Needs a C compiler.
    pub async fn start_on_slow_disks(lab: Lab, settings: &str) -> Result<Self> {
        let count = lab.hosts().len();
        let mut preload = OsString::from("LD_PRELOAD=");
        preload.push(lab.slow_disk()?);
        Self::start_with(lab, count, settings, vec![preload], BTreeSet::new()).await
    }

    /// As [`Self::start`], with daemons that all read this clock.
    pub async fn start_with_clock(lab: Lab, settings: &str, clock: &ShiftedClock) -> Result<Self> {
        let count = lab.hosts().len();
        Self::start_with(lab, count, settings, clock.environment(), BTreeSet::new()).await
    }

    async fn start_with(
        lab: Lab,
        count: usize,
        settings: &str,
        environment: Vec<OsString>,
        released: BTreeSet<usize>,
    ) -> Result<Self> {
        let mut cluster =
            Self { daemons: (0..count).map(|_| None).collect(), environment, released, witness: None, lab };
        for index in 1..=count {
            cluster.add(index, settings)?;
        }
        cluster.settle().await?;
        Ok(cluster)
    }

    /// Configures the first `count` hosts, whose data directories belong to an existing cluster. Their programs read this clock.
    pub fn stopped(lab: Lab, count: usize, settings: &str, clock: &ShiftedClock) -> Result<Self> {
        let environment = clock.environment();
        let mut cluster = Self { daemons: Vec::new(), environment, released: BTreeSet::new(), witness: None, lab };
        for index in 1..=count {
            cluster.configure(index, settings)?;
        }
        Ok(cluster)
    }

    /// Starts the daemons of a stopped cluster, and waits as [`Self::settle`] does.
    pub async fn start_all(&mut self) -> Result<()> {
        for index in 1..=self.daemons.len() {
            self.start_daemon(index)?;
        }
        self.settle().await
    }

    /// Waits until all nodes see each other alive and report enough voters.
    pub async fn settle(&self) -> Result<()> {
        let count = self.daemons.len();
        let voters = match count {
            ..3 => 1,
            3 | 4 => 3,
            _ => 5,
        };
        for index in 1..=count {
            let client = self.client(index);
            wait("all nodes to vote", async || {
                let status = client.cluster().await.ok()?.value;
                let alive = status.members.iter().filter(|m| m.alive).count();
                let voting = status.members.iter().filter(|m| m.role != NodeRole::Learner).count();
                (alive == count && voting >= voters && status.quorum).then_some(())
            })
            .await?;
        }
        Ok(())
    }

    fn add(&mut self, index: usize, settings: &str) -> Result<()> {
        self.configure(index, settings)?;
        if index == 1 {
            self.lab.host(index).exec(self.program_of(index)?, ["init"])?;
            self.start_daemon(index)
        } else {
            self.join(index, 1)
        }
    }

    /// Makes a new host join the cluster through the node `member`.
    pub fn join_through(&mut self, index: usize, member: usize, settings: &str) -> Result<()> {
        self.configure(index, settings)?;
        self.join(index, member)
    }

    /// The same for a witness, whose daemon finds no other program.
    pub fn join_as_witness(&mut self, index: usize, member: usize) -> Result<()> {
        self.witness = Some(index);
        self.join_through(index, member, "")
    }

    /// Writes the configuration of a host, which need not be a node yet.
    pub fn configure(&mut self, index: usize, settings: &str) -> Result<()> {
        if self.daemons.len() < index {
            self.daemons.resize_with(index, || None);
        }
        let host = self.lab.host(index);
        let file = host.path("/etc/waifud/waifud.toml");
        fs::create_dir_all(file.parent().context("a file without a directory")?)?;
        // A test may have given the host this address in place of its usual one.
        let ipv6 = format!("2001:db8::{index}");
        let address = if host.has_address(&ipv6) { format!("[{ipv6}]") } else { host.address().to_string() };
        fs::write(file, format!("[node]\nname = \"{}\"\nadvertise = \"{address}:7443\"\n{settings}", host.name()))?;
        Ok(())
    }

    fn join(&mut self, index: usize, member: usize) -> Result<()> {
        self.introduce(index, member)?;
        self.start_daemon(index)
    }

    /// Runs `waifud join` on a host with a token from `member`. On an existing node, this updates its list of members.
    pub fn introduce(&self, index: usize, member: usize) -> Result<()> {
        // After a change of voters, some nodes cannot reach a new voter for a moment.
        let token = eventually("a join token", SOON, || {
            self.waifuctl(member, &["cluster", "token", "create"]).ok().filter(|token| token.status.success())
        })?;
        let host = self.lab.host(index);
        let file = host.path("/run/waifud/token");
        fs::create_dir_all(file.parent().context("a file without a directory")?)?;
        fs::write(&file, &token.stdout)?;
        let witness = (self.witness == Some(index)).then_some("--witness");
        let join = Vec::from_iter(["join", "--token-file", "/run/waifud/token"].into_iter().chain(witness));
        let joined = self.waifud(index, &join)?;
        ensure!(joined.status.success(), "n{index} could not join: {}", String::from_utf8_lossy(&joined.stderr));
        Ok(())
    }

    /// Starts the daemon of a host and waits until it answers. Fails if it is already running.
    pub fn start_daemon(&mut self, index: usize) -> Result<()> {
        if self.daemons[index - 1].as_mut().is_some_and(Process::is_running) {
            bail!("the daemon of n{index} is already running");
        }
        let host = self.lab.host(index);
        // `env` replaces itself with the daemon, so the process id is the daemon's.
        let path = (self.witness == Some(index)).then(|| "PATH=/nowhere".into());
        let command = Vec::from_iter(path.into_iter().chain([self.program_of(index)?.into_os_string(), "run".into()]));
        let daemon = host.spawn("env", self.environment.iter().chain(&command))?;
        self.daemons[index - 1] = Some(daemon);
        let socket = host.path(SOCKET);
        let daemon = self.daemon(index);
        eventually("the daemon's socket", SOON, || {
            let answers = UnixStream::connect(&socket).is_ok();
            (answers || !daemon.is_running()).then_some(answers)
        })?
        .then_some(())
        .with_context(|| format!("the daemon of n{index} ended: {}", self.daemon(index).log()))
    }

    /// Waits for a daemon to exit with an error and restarts it, as systemd does.
    pub fn restart_ended_daemon(&mut self, index: usize) -> Result<()> {
        let status = self.daemon(index).wait(SOON)?;
        ensure!(status.code() == Some(1), "the daemon of n{index} ended with {status}: {}", self.daemon(index).log());
        self.start_daemon(index)
    }

    /// Reboots a host: [`Self::shut_down`], then [`Self::boot`].
    pub fn reboot(&mut self, index: usize) -> Result<()> {
        self.shut_down(index)?;
        self.boot(index)
    }

    /// Shuts a host down in the order of the package's units: waifud, its guests, everything else.
    pub fn shut_down(&mut self, index: usize) -> Result<()> {
        if self.daemons[index - 1].as_mut().is_some_and(Process::is_running) {
            self.daemon(index).terminate(SOON)?;
        }
        let host = self.lab.host(index);
        if host.has_libvirtd() {
            host.exec(program("waifud")?, ["stop-guests"])?;
        }
        host.cut_power()
    }

    /// Boots a host after [`Self::shut_down`] or [`Host::cut_power`]: first libvirtd, which starts its own networks, then
    /// waifud.
    pub fn boot(&mut self, index: usize) -> Result<()> {
        self.lab.host(index).boot()?;
        self.start_daemon(index)
    }

    /// The daemon of a host, for stopping, freezing or killing it. Panics if it was not started.
    pub fn daemon(&mut self, index: usize) -> &mut Process {
        self.daemons[index - 1].as_mut().expect("the daemon was started")
    }

    pub fn lab(&self) -> &Lab {
        &self.lab
    }

    /// The host with this number, counted from 1.
    pub fn host(&self, index: usize) -> &Host {
        self.lab.host(index)
    }

    /// A client that uses only this node, through its socket.
    pub fn client(&self, index: usize) -> Client {
        Client::new(Config::new(vec![self.endpoint(index)])).expect("one endpoint is enough")
    }

    /// The endpoint of a node's API, as seen from outside its host.
    pub fn endpoint(&self, index: usize) -> Endpoint {
        Endpoint::Unix(self.lab.host(index).path(SOCKET))
    }

    /// Runs a host's `waifud` with the daemons' environment, for at most [`SOON`]. A failure of the command itself is in the
    /// output, not an error.
    pub fn waifud(&self, index: usize, arguments: &[&str]) -> Result<Output> {
        let mut command = self.lab.host(index).command("timeout");
        command.arg(SOON.as_secs().to_string()).arg("env").args(&self.environment);
        command.arg(self.program_of(index)?).args(arguments).stdin(Stdio::null()).output().context("cannot run waifud")
    }

    /// Runs `waifuctl` against one node. A failure of the command itself is in the output, not an error.
    pub fn waifuctl(&self, index: usize, arguments: &[&str]) -> Result<Output> {
        let socket = self.lab.host(index).path(SOCKET);
        std::process::Command::new(program("waifuctl")?)
            .env_clear()
            .env("WAIFU_HOST", format!("unix:{}", socket.display()))
            .args(arguments)
            .stdin(Stdio::null())
            .output()
            .context("cannot run waifuctl")
    }

    /// The cluster's status as reported by a node.
    pub async fn status(&self, index: usize) -> Result<ClusterStatus> {
        Ok(self.client(index).cluster().await?.value)
    }

    /// The number of the leader's host, as reported by the node `asked`. Waits for a leader for at most [`SOON`].
    pub async fn leader(&self, asked: usize) -> Result<usize> {
        let client = self.client(asked);
        let name = wait("a leader", async || client.cluster().await.ok()?.value.leader).await?;
        let index = self.lab.hosts().iter().position(|host| host.name() == name.as_str());
        index.map(|i| i + 1).with_context(|| format!("no host is called {name}"))
    }
}

/// Calls `ask` until it returns a value, for at most [`SOON`]. The error contains `what`.
pub async fn wait<T>(what: &str, ask: impl AsyncFn() -> Option<T>) -> Result<T> {
    let began = std::time::Instant::now();
    let asking = async {
        loop {
            if let Some(answer) = ask().await {
                return answer;
            }
            tokio::time::sleep(pause(began)).await;
        }
    };
    tokio::time::timeout(SOON, asking).await.with_context(|| format!("timed out after {SOON:?} waiting for {what}"))
}
