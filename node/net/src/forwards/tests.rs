//! Real packets between a guest, this host and a machine in the LAN, each a network namespace.

use super::*;
use nix::sched::{CloneFlags, setns};
use std::{
    net::{SocketAddr, UdpSocket},
    process::Command,
    thread,
    time::{Duration, Instant},
};
use waifud_model::{forward::ForwardTarget, labels::Labels};

const BRIDGE: &str = "waifubr0";
const GUEST: Ipv4Addr = Ipv4Addr::new(10, 77, 1, 2);
const AT: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 50));
const PATIENCE: Duration = Duration::from_secs(20);
const INSIDE: &str = "WAIFUD_TEST_FORWARDS";

/// The test's own namespace is the host. Its bridge into the LAN has an uplink, and the card of a guest.
const LANDSCAPE: &str = r#"
mount -t tmpfs none /run; mount -t sysfs none /sys
ip netns add lan; ip netns add guest
echo 1 > /proc/sys/net/ipv4/ip_forward
ip link add br0 address 02:00:00:00:00:01 up type bridge; ip address add 192.0.2.1/24 dev br0
ip link add eth0 up master br0 type veth peer eth0 netns lan
ip link add wfc0 up master br0 type veth peer eth1 netns guest
ip link add waifubr0 up type veth peer eth0 netns guest; ip address add 10.77.1.1/24 dev waifubr0
ip -n lan link set eth0 up; ip -n lan address add 192.0.2.254/24 dev eth0
ip -n guest link set eth0 up; ip -n guest link set eth1 up; ip -n guest address add 10.77.1.2/24 dev eth0
ip -n guest route add default via 10.77.1.1
nft 'table ip host { chain out { type nat hook postrouting priority srcnat; ip saddr 10.77.0.0/16 masquerade; }; }'
exec "$@"
"#;

/// Runs a test again in the landscape. True if this is that run.
fn is_in_landscape(test: &str) -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    let mut command = Command::new("unshare");
    command.args((!nix::unistd::geteuid().is_root()).then_some("--map-root-user"));
    command.args(["--net", "--mount", "sh", "-ec", LANDSCAPE, "sh"]).arg(std::env::current_exe().unwrap());
    command.args(["--exact", &format!("forwards::tests::{test}"), "--nocapture"]).env(INSIDE, "yes");
    let output = command.output().unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
    false
}

fn socket(namespace: &'static str, port: u16) -> UdpSocket {
    let bind = move || {
        setns(fs::File::open(format!("/run/netns/{namespace}")).unwrap(), CloneFlags::CLONE_NEWNET).unwrap();
        UdpSocket::bind(("0.0.0.0", port)).unwrap()
    };
    let socket = thread::spawn(bind).join().unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
}

/// Sends a datagram, and returns the sender that its receiver sees.
fn sender(from: &UdpSocket, to: &str, receiver: &UdpSocket) -> String {
    from.send_to(&[0], to.parse::<SocketAddr>().unwrap()).unwrap();
    receiver.recv_from(&mut [0]).unwrap().1.to_string()
}

/// The kernel reports a change of a link a moment later.
async fn host_that(is_so: impl Fn(&Interfaces) -> bool) -> Interfaces {
    let end = Instant::now() + PATIENCE;
    loop {
        let host = Interfaces::read(BRIDGE, true).await.unwrap();
        if is_so(&host) {
            return host;
        }
        assert!(Instant::now() < end, "{host:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Serves one forward to the guest, or none. Without ports, it has the whole address.
async fn serve(filter: &mut Filter, ports: Option<&str>) {
    let entry = |ports: &str| Entry {
        forward: Forward {
            target: ForwardTarget::Labels(Labels::default()),
            at: Some(AT),
            ports: ports.parse().ok(),
            from: BTreeSet::new(),
        },
        passes_rules: false,
        members: vec![GUEST],
        receivers: vec![GUEST],
        with_ipv6: Vec::new(),
        elsewhere: Vec::new(),
        leader: Some(GUEST),
        interface: Some("br0".to_owned()),
        is_held: true,
    };
    let table = Table {
        bridge: BRIDGE.to_owned(),
        gateway: Ipv4Addr::new(10, 77, 1, 1),
        cluster: "10.77.0.0/16".parse().unwrap(),
        ipv6: None,
        hosts: [[192, 0, 2, 1].into()].into(),
        kept: BTreeSet::new(),
        in_lan: BTreeSet::new(),
        entries: ports.map(entry).into_iter().collect(),
    };
    let host = host_that(|host| host.towards(AT).is_some()).await;
    filter.ensure(&table, &host).await.unwrap();
    let wanted = ports.map(|_| (AT, PATIENCE)).into_iter().collect();
    Floating::default().hold(&host, &wanted).await.unwrap();
}

#[tokio::test]
async fn guests_datagrams_have_the_source_of_the_present_forward() {
    if !is_in_landscape("guests_datagrams_have_the_source_of_the_present_forward") {
        return;
    }
    let (guest, peer) = (socket("guest", 5060), socket("lan", 7000));
    let mut filter = Filter::default();
    for (ports, source) in [
        (None, "192.0.2.1:5060"),
        (Some(""), "192.0.2.50:5060"),
        (None, "192.0.2.1:5060"),
        (Some("5060/udp"), "192.0.2.50:5060"),
        (Some("6059-6060:5059-5060/udp"), "192.0.2.50:6060"),
        (Some("5060"), "192.0.2.1:5060"),
    ] {
        serve(&mut filter, ports).await;
        assert_eq!(sender(&guest, "192.0.2.254:7000", &peer), source, "{ports:?}");
        assert_eq!(sender(&peer, source, &guest), "192.0.2.254:7000", "{ports:?}");
    }
}

#[tokio::test]
async fn restart_of_the_daemon_ends_no_right_flow() {
    if !is_in_landscape("restart_of_the_daemon_ends_no_right_flow") {
        return;
    }
    let (guest, peer) = (socket("guest", 5060), socket("lan", 7000));
    serve(&mut Filter::default(), Some("53/udp")).await;
    let source = sender(&guest, "192.0.2.254:7000", &peer);
    serve(&mut Filter::default(), Some("53/udp")).await;
    assert_eq!(sender(&peer, &source, &guest), "192.0.2.254:7000");
}

#[tokio::test]
async fn guests_port_is_no_uplink_of_a_bridge() {
    if !is_in_landscape("guests_port_is_no_uplink_of_a_bridge") {
        return;
    }
    host_that(|host| host.towards(AT) == Some("br0")).await;
    assert!(Command::new("ip").args(["-n", "lan", "link", "set", "eth0", "down"]).status().unwrap().success());
    let host = host_that(|host| host.towards(AT).is_none() && host.owns([192, 0, 2, 1].into()).is_some()).await;
    assert!(!host.networks(None).can_hold(AT));
    assert_eq!(host.cut_off_from(AT, BRIDGE), Some(("br0", vec!["eth0".to_owned()])));
}

#[tokio::test]
async fn host_never_sends_from_a_floating_address() {
    if !is_in_landscape("host_never_sends_from_a_floating_address") {
        return;
    }
    serve(&mut Filter::default(), Some("80")).await;
    assert!(Command::new("ip").args(["route", "add", "203.0.113.0/24", "dev", "br0"]).status().unwrap().success());
    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
    socket.connect("203.0.113.5:2049").unwrap();
    assert_eq!(socket.local_addr().unwrap().ip().to_string(), "192.0.2.1");
}
