//! Replaces guests by a network namespace on a node's bridge. It has the addresses of VMs that are not started.
//!
//! ```text
//!   namespace: eth0, VMs' addresses ──(veth)──> waifubr0 ──> the node's services for guests
//! ```
//!
//! An emulated guest on the same CPUs would dominate the figures. They include everything on the node's side except the filter on a
//! guest's tap.

use anyhow::{Context, Result, ensure};
use nix::sched::{CloneFlags, setns};
use std::{
    fs::{self, File},
    future::Future,
    net::Ipv4Addr,
    process::{Command, Stdio},
    time::Duration,
};
use tokio::{runtime::Builder, sync::oneshot};
use waifud_api::{client::IdempotencyKey, user_data::UserDataIn, vm::VmCreate};
use waifud_model::{cloud_init::UserData, size::ByteSize};
use waifud_tests::{
    cluster::Cluster,
    lab::{Host, Process, eventually},
};

/// waifud's default bridge.
const BRIDGE: &str = "waifubr0";
/// waifud's default MTU of the bridge and its guests.
pub(super) const MTU: u32 = 1420;
/// The limit for a process to start on a busy machine.
const BEGIN: Duration = Duration::from_secs(10);

/// Creates VMs on this node without starting them, and returns their addresses.
pub(super) async fn create_vms(
    cluster: &Cluster,
    node: usize,
    count: usize,
    user_data: &[u8],
) -> Result<Vec<Ipv4Addr>> {
    let client = cluster.client(node);
    let user_data = UserData::try_from(user_data.to_vec())?;
    let mut addresses = Vec::with_capacity(count);
    for number in 0..count {
        let mut create = stopped(node, &format!("stand-in-{node}-{number}"))?;
        create.user_data = Some(UserDataIn(user_data.clone()));
        addresses.push(client.create_vm(&create, &IdempotencyKey::random()).await?.value.vm.ip);
    }
    Ok(addresses)
}

/// A request for a small VM on this node that is not started.
pub(super) fn stopped(node: usize, name: &str) -> Result<VmCreate> {
    let mut create = VmCreate::from_template("tiny".parse()?);
    create.name = Some(name.parse()?);
    create.node = Some(format!("n{node}").parse()?);
    create.memory = ByteSize::mib(64);
    create.disk = Some(ByteSize::mib(32));
    create.start = false;
    Ok(create)
}

/// The node's address on a guest's bridge, which is the first one of the subnet.
pub(super) fn gateway(guest: Ipv4Addr) -> Ipv4Addr {
    let [a, b, c, _] = guest.octets();
    Ipv4Addr::new(a, b, c, 1)
}

/// The subnet of a guest's node, with the default prefix of 24 bits.
pub(super) fn subnet(guest: Ipv4Addr) -> String {
    let [a, b, c, _] = guest.octets();
    format!("{a}.{b}.{c}.0/24")
}

/// A namespace on a bridge. It exists as long as the program in it runs.
#[derive(Debug)]
pub(super) struct StandIn {
    process: Process,
    addresses: Vec<Ipv4Addr>,
}

impl StandIn {
    /// Creates a namespace, starts `program` in it, and connects it to the bridge of `host`.
    pub(super) fn plug(host: &Host, addresses: Vec<Ipv4Addr>, program: &[&str]) -> Result<Self> {
        let first = *addresses.first().context("a guest has an address")?;
        let process = host.spawn("unshare", [&["--net"], program].concat())?;
        let pid = process.pid();
        let name = || fs::read_to_string(format!("/proc/{pid}/comm")).ok();
        eventually("a namespace", BEGIN, || name().filter(|name| name.trim() != "unshare"))
            .with_context(|| process.log())?;
        let stand_in = Self { process, addresses };

        let port = format!("g{pid}");
        let inner = number_on_host(pid)?;
        let plug = format!(
            "ip link add {port} mtu {MTU} type veth peer name eth0 mtu {MTU} netns {inner}
             ip link set {port} master {BRIDGE} up"
        );
        host.exec("sh", ["-euc", &plug])?;
        let mut configure = "ip link set lo up\nip link set eth0 up\n".to_owned();
        for address in &stand_in.addresses {
            configure += &format!("ip address add {address}/24 dev eth0\n");
        }
        configure += &format!("ip route add default via {}\n", gateway(first));
        stand_in.exec("sh", &["-euc", &configure])?;
        Ok(stand_in)
    }

    pub(super) fn pid(&self) -> i32 {
        self.process.pid()
    }

    /// The first address.
    pub(super) fn address(&self) -> Ipv4Addr {
        self.addresses[0]
    }

    pub(super) fn addresses(&self) -> &[Ipv4Addr] {
        &self.addresses
    }

    /// Runs a program in the namespace and returns its output. The program sees the same files as this process.
    pub(super) fn exec(&self, program: &str, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.process.pid().to_string(), "--net", "--", program]).args(arguments);
        let output = command.stdin(Stdio::null()).output()?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{program} failed ({}): {stdout}{stderr}", output.status);
        Ok(stdout.into_owned())
    }

    /// Runs `work` in the namespace, so that its sockets have the guests' addresses. It uses a separate thread, because a thread that has
    /// entered a namespace cannot be reused for other work.
    pub(super) async fn run<T, F>(&self, work: impl FnOnce() -> F + Send + 'static) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>>,
    {
        let namespace = File::open(format!("/proc/{}/ns/net", self.process.pid()))?;
        let (done, outcome) = oneshot::channel();
        let inside = move || {
            setns(namespace, CloneFlags::CLONE_NEWNET).context("cannot enter a namespace")?;
            Builder::new_current_thread().enable_all().build()?.block_on(work())
        };
        std::thread::spawn(move || {
            // The caller may be gone.
            let _ = done.send(inside());
        });
        outcome.await.context("the thread in a namespace died")?
    }
}

/// The process id in the host's own process namespace, which is the innermost one.
fn number_on_host(pid: i32) -> Result<String> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).context("the program ended")?;
    let numbers =
        status.lines().find_map(|line| line.strip_prefix("NSpid:")).context("no NSpid in a process status")?;
    Ok(numbers.split_whitespace().last().context("no NSpid in a process status")?.to_owned())
}
