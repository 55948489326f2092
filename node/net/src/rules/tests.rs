//! Real packets between network namespaces on two nodes, beside what [`Policy::decide`] says of them.

mod hosts;
mod ipv6;

use super::*;
use crate::{Access, firewall, layout::example};
use nix::{
    sched::{CloneFlags, setns},
    sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket},
};
use proptest::{
    collection::{btree_map, vec},
    prelude::*,
    sample::select,
    strategy::ValueTree as _,
    test_runner::TestRunner,
};
use std::{
    io::{self, Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    process::{Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};
use waifud_model::{
    command::CreateVm,
    firewall::{Allow, Closed, Decision, Knock, Outside, Rule, Source, selector},
    forward::Protocol,
    ids::{ClusterId, NodeId, VmId},
    ipv6::{Family as Side, Prefix},
    labels::{Labels, RequiredLabels},
    size::ByteSize,
    vm::{Desired, ImageRef, Vm, VmSpec},
};

/// Each namespace has the name of its address. The last guest has moved to the second node, so the LAN and the laptop reach it
/// through the first.
const GUESTS: [&str; 6] = ["10.77.1.2", "10.77.1.3", "10.77.1.4", "10.77.2.2", "10.77.2.3", "10.77.1.5"];
const LAN: &str = "192.168.10.2";
const LAPTOP: &str = "10.77.255.2";
/// The second is in a network of the hosts.
const INTERNET: [&str; 2] = ["203.0.113.2", "198.51.100.2"];
/// The LAN's machine, one in another network of its site, and one in the internet.
const OUTSIDE_6: [&str; 3] = ["2001:db8:0:10::2", "2001:db8:0:11::2", "2001:db8:ff00::2"];
const KNOCKS: [&str; 4] = ["80", "443", "80/udp", "ping"];

const LANDSCAPE: &str = r#"
mount -t tmpfs none /run; mkdir /run/netns
lan=192.168.10.2 mesh=10.77.255.2
for ns in n1 n2 $lan $mesh; do ip netns add $ns; ip -n $ns link set lo up; ip netns exec $ns busybox sysctl -qw net.ipv4.ip_forward=1; done
ip -n $lan link add eth0 up type bridge
for address in $lan 203.0.113.2 198.51.100.2; do ip -n $lan addr add $address/24 dev eth0; done
for address in 0:10 0:11 ff00; do ip -n $lan addr add 2001:db8:$address::2/64 dev eth0 nodad; done
ip netns exec $mesh busybox sysctl -qw net.ipv6.conf.all.forwarding=1
ip -n $mesh addr add $mesh/32 dev lo
ip -n $mesh rule add iif lo lookup 7
for n in 1 2; do
	ip -n n$n link add waifubr0 address 52:54:00:00:00:01 up type bridge
	ip -n n$n addr add 10.77.$n.1/24 dev waifubr0
	ip -n n$n link add up0 up type veth peer n$n netns $lan
	ip -n $lan link set n$n up master eth0
	ip -n n$n addr add 192.168.10.1$n/24 dev up0
	ip -n n$n route add default via $lan
	ip -n $lan route add 10.77.$n.0/24 via 192.168.10.1$n src $lan
	ip -n n$n addr add 2001:db8:0:10::1$n/64 dev up0 nodad
	ip -n n$n route add default via 2001:db8:0:10::2
	ip -n n$n link add waifu0 address 02:00:00:00:00:01 up type veth peer n$n address 02:00:00:00:00:01 netns $mesh
	ip -n $mesh link set n$n up
	ip -n n$n neigh add fe80::2 lladdr 02:00:00:00:00:01 dev waifu0
	ip -n $mesh neigh add fe80::2 lladdr 02:00:00:00:00:01 dev n$n
	ip -n n$n route add ${PREFIX}10.77.0.0/112 via fe80::2 dev waifu0
	ip -n $mesh route add ${PREFIX}10.77.$n.0/120 via fe80::2 dev n$n
	ip -n n$n addr add 10.77.$n.1/32 dev waifu0
	for first in 10 240; do
		ip -n n$n route add $first.77.0.0/16 via $mesh dev waifu0 onlink
		for table in main 7; do ip -n $mesh route add $first.77.$n.0/24 via 10.77.$n.1 dev n$n onlink table $table; done
	done
	for ns in n$n $mesh; do ip netns exec $ns sh -c 'for each in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 > $each; done'; done
done
for guest in 1/1.2 1/1.3 1/1.4 2/2.2 2/2.3 2/1.5; do
	n=${guest%/*} ip=10.77.${guest#*/}
	ip netns add $ip
	ip -n $ip link set lo up
	ip -n n$n link add vnet${guest#*/} up master waifubr0 type veth peer eth0 address 52:54:0a:4d:0$(echo ${guest#*/} | sed 's/\./:0/') netns $ip
	ip -n $ip link set eth0 up
	ip -n $ip addr add $ip/32 dev eth0
	ip -n $ip route add default via 10.77.$n.1 dev eth0 onlink
	ip -n $ip addr add $PREFIX$ip/128 dev eth0 nodad
	ip -n $ip route add default via fe80::1 dev eth0
done
ip -n n1 route add ${PREFIX}10.77.1.5 via fe80::2 dev waifu0
ip -n n2 route add ${PREFIX}10.77.1.5 dev waifubr0
ip -n $mesh route add ${PREFIX}10.77.1.5 via fe80::2 dev n2
ip -n n1 route add 10.77.1.5 via $mesh dev waifu0 onlink
ip -n n2 route add 10.77.1.5 dev waifubr0
ip -n $mesh route add 10.77.1.5 via 10.77.2.1 dev n2 onlink
exec "$@"
"#;

/// How many datagrams have arrived that should not.
static STRAYS: AtomicUsize = AtomicUsize::new(0);

const INSIDE: &str = "WAIFUD_TEST_RULES";

/// Runs a test again in the landscape. True if this is that run.
fn is_inside(test: &str) -> bool {
    if std::env::var_os(INSIDE).is_some() {
        for node in [1, 2] {
            load(node, &firewall::ruleset(&layout(node), &Access::default(), &closed()));
            let route = move || {
                enter(&format!("n{node}"));
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(crate::ipv6::ensure(&layout(node), prefix(), Some(&cards(node)))).unwrap();
            };
            thread::spawn(route).join().unwrap();
        }
        return true;
    }
    let mut command = Command::new("unshare");
    // In a user namespace, nft cannot enlarge its buffer for a thousand VMs.
    command.args((!nix::unistd::geteuid().is_root()).then_some("--map-root-user"));
    command.args(["--net", "--mount", "sh", "-ec", LANDSCAPE, "sh"]).arg(std::env::current_exe().unwrap());
    command.env("PREFIX", prefix().whole().addr().to_string());
    let test = format!("rules::tests::{test}");
    let output =
        command.args(["--exact", &test, "--nocapture", "--include-ignored"]).env(INSIDE, "yes").output().unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
    printed
        .lines()
        .filter(|line| line.contains("measured: "))
        .for_each(|line| writeln!(io::stdout(), "{line}").unwrap());
    false
}

fn prefix() -> Prefix {
    Prefix::of(ClusterId::from_random([1; 16]))
}

fn closed() -> Closed {
    let nodes = ["10.77.1.1", "10.77.2.1", "2001:db8:0:10::11", "2001:db8:0:10::12"];
    Closed { nodes: nodes.map(|ip| ip.parse().unwrap()).into(), ipv6: Some(prefix()), ..Closed::default() }
}

fn cards(node: u8) -> Cards {
    let own = GUESTS.chunks(3).nth(usize::from(node) - 1).unwrap();
    own.iter().map(|ip| ip.parse().unwrap()).map(|ip| (Mac::of(ip), ip)).collect()
}

fn layout(node: u8) -> NetworkLayout {
    NetworkLayout { subnet: format!("10.77.{node}.0/24").parse().unwrap(), ..example() }
}

fn load(node: u8, text: &str) {
    let mut nft = Command::new("ip");
    let mut nft =
        nft.args(["netns", "exec", &format!("n{node}"), "nft", "-f", "-"]).stdin(Stdio::piped()).spawn().unwrap();
    nft.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    assert!(nft.wait().unwrap().success(), "{text}");
}

fn enforce(policy: &Policy) {
    [1, 2].into_iter().for_each(|node| load(node, &text::render(&layout(node), policy, &[7].into(), &cards(node))));
}

/// Moves this thread into a namespace. Sockets stay where they were made.
fn enter(namespace: &str) {
    setns(fs::File::open(format!("/run/netns/{namespace}")).unwrap(), CloneFlags::CLONE_NEWNET).unwrap();
}

fn serve(namespace: &str, address: IpAddr) {
    enter(namespace);
    for listener in [80, 443].map(|port| TcpListener::bind((address, port)).unwrap()) {
        thread::spawn(move || listener.incoming().for_each(drop));
    }
    let udp = UdpSocket::bind((address, 80)).unwrap();
    thread::spawn(move || {
        let mut is_expected = [0];
        while let Ok((_, from)) = udp.recv_from(&mut is_expected) {
            STRAYS.fetch_add(usize::from(is_expected == [0]), Ordering::Relaxed);
            udp.send_to(&[0], from).unwrap();
        }
    });
}

/// Whether an answer comes. It waits only for an expected one: the kernel answers a ping as it is sent, and servers count datagrams.
fn answers(to: IpAddr, knock: Knock, is_expected: bool) -> bool {
    let patience = Duration::from_secs(20);
    let (any, family, icmp, echo) = match to {
        IpAddr::V4(_) => ("0.0.0.0:0", AddressFamily::Inet, SockProtocol::Icmp, 8),
        IpAddr::V6(_) => ("[::]:0", AddressFamily::Inet6, SockProtocol::IcmpV6, 128),
    };
    let (socket, port, first) = match knock {
        Knock::Port(port, Protocol::Tcp) => {
            let refusal = TcpStream::connect_timeout(&SocketAddr::from((to, port)), patience).err();
            assert!(
                refusal.as_ref().is_none_or(|why| why.kind() == io::ErrorKind::ConnectionRefused),
                "{to}: {refusal:?}"
            );
            return refusal.is_none();
        }
        Knock::Port(port, Protocol::Udp) => (UdpSocket::bind(any).unwrap(), port, is_expected.into()),
        Knock::Ping => (socket(family, SockType::Datagram, SockFlag::empty(), icmp).unwrap().into(), 0, echo),
    };
    socket.send_to(&[first, 0, 0, 0, 0, 0, 0, 0], (to, port)).unwrap();
    socket.set_read_timeout(Some(patience)).unwrap();
    socket.set_nonblocking(!is_expected).unwrap();
    socket.recv(&mut [0; 8]).is_ok()
}

fn vm(ip: Ipv4Addr, labels: Labels, outside: Outside) -> Vm {
    let plain = VmSpec::new(1, ByteSize::gib(1), ByteSize::gib(1), ImageRef::none());
    let id = VmId::from_random([1; 16]);
    let create = CreateVm {
        id,
        name: id.into(),
        node: NodeId::from_random(1),
        spec: VmSpec { labels, outside, ..plain },
        desired: Desired::Running,
        past: None,
        beside_at_most: None,
        address: None,
        forwards: Vec::new(),
        expiry: None,
    };
    create.record(ip, Default::default())
}

fn labels(count: std::ops::Range<usize>) -> impl Strategy<Value = Labels> {
    let text = |all: &'static [&str]| select(all).prop_map(str::to_owned);
    btree_map(text(&["app", "team"]), text(&["a", "b", "c"]), count).prop_map(|labels| labels.try_into().unwrap())
}

fn rule() -> impl Strategy<Value = Rule> {
    let networks =
        &["0.0.0.0/0", "10.0.0.0/8", "192.168.10.0/24", "10.77.255.0/24", "172.16.0.0/12", "::/0", "2001:db8::/32"][..];
    let network = select(networks).prop_map(|network| Source::Network(network.parse().unwrap()));
    let ports = select(&["80", "443", "79-443", "80/udp", "22", "all"][..]).prop_map(|ports| ports.parse().unwrap());
    let allow = (labels(1..3), ports, prop_oneof![1 => network, 2 => labels(1..3).prop_map(Source::Labels)]);
    prop_oneof![
        1 => select(&["app", "team"][..]).prop_map(|key| Rule::Isolate(key.to_owned())),
        7 => allow.prop_map(|(to, ports, from)| Rule::Allow(Allow { to, ports, from })),
    ]
}

#[test]
fn packets_pass_as_the_policy_says() {
    if !is_inside("packets_pass_as_the_policy_says") {
        return;
    }
    let families = Side::all(Some(prefix()));
    let of_guests = |family: Side| GUESTS.map(|guest| family.address(guest.parse().unwrap()));
    let beyond = |family| {
        if family == Side::V4 { [LAN, INTERNET[0], INTERNET[1]] } else { OUTSIDE_6 }.map(|ip| ip.parse().unwrap())
    };
    for family in families.clone() {
        GUESTS.into_iter().zip(of_guests(family)).for_each(|(guest, address)| serve(guest, address));
        beyond(family).into_iter().for_each(|address| serve(LAN, address));
    }
    for namespace in GUESTS.into_iter().chain([LAN, LAPTOP]) {
        enter(namespace);
        fs::write("/proc/sys/net/ipv4/ping_group_range", "0 0").unwrap();
    }
    let outside = select(&[Outside::All, Outside::All, Outside::All, Outside::Internet, Outside::None][..]);
    let sets = (vec(rule(), 0..10), vec((labels(0..3), outside, labels(0..2)), GUESTS.len()));
    let (mut runner, mut counts) = (TestRunner::deterministic(), [0; 2]);
    for _ in 0..200 {
        let (rules, vms) = sets.new_tree(&mut runner).unwrap().current();
        let vms = Vec::from_iter(GUESTS.iter().zip(vms).map(|(ip, (labels, outside, also))| {
            let mut vm = vm(ip.parse().unwrap(), labels, outside);
            vm.spec.also_reaches = RequiredLabels::of(&also).unwrap();
            vm
        }));
        let hosts = ["198.51.100.1/24", "2001:db8::/56"].map(|network| network.parse().unwrap());
        let policy = Policy { ipv6: Some(prefix()), ..Policy::new(&rules, &vms, &hosts) };
        enforce(&policy);
        for br_netfilter in ["0", "1"] {
            for node in ["n1", "n2"] {
                enter(node);
                // Without the module, there is nothing to switch on.
                for setting in ["ip", "ip6"].map(|ip| format!("/proc/sys/net/bridge/bridge-nf-call-{ip}tables")) {
                    assert!(!fs::exists(&setting).unwrap() || fs::write(setting, br_netfilter).is_ok());
                }
            }
            let guests = families.clone().flat_map(|family| GUESTS.map(|guest| (guest, family)));
            for (from, family) in guests.chain([(LAN, Side::V4), (LAPTOP, Side::V4)]) {
                enter(from);
                let others = beyond(family).into_iter().filter(|_| GUESTS.contains(&from));
                for (to, knock) in
                    of_guests(family).into_iter().chain(others).flat_map(|to| KNOCKS.map(|knock| (to, knock)))
                {
                    let (source, knock) = (family.address(from.parse().unwrap()), knock.parse().unwrap());
                    let passes = matches!(policy.decide(source, to, knock), Decision::Passes(_));
                    assert_eq!(
                        answers(to, knock, passes),
                        passes,
                        "{from} to {to} {knock}, {br_netfilter}: {policy:#?}"
                    );
                    counts[usize::from(passes)] += 1;
                }
            }
        }
        assert_eq!(STRAYS.load(Ordering::Relaxed), 0, "{policy:#?}");
    }
    assert!(counts.iter().all(|count| *count > 20_000), "refused and passed: {counts:?}");
}

#[test]
fn connection_ends_with_its_rule_unless_its_direction_is_unknown() {
    if !is_inside("connection_ends_with_its_rule_unless_its_direction_is_unknown") {
        return;
    }
    let (client, server) = (GUESTS[0], GUESTS[3]);
    let app = |name: &str| selector(&format!("app={name}")).unwrap();
    let vms = [(client, "web"), (server, "db")].map(|(ip, name)| vm(ip.parse().unwrap(), app(name), Outside::All));
    let allow = |to, port: &str, from: &str| {
        Rule::Allow(Allow { to: app(to), ports: port.parse().unwrap(), from: Source::Network(from.parse().unwrap()) })
    };
    let enforce = |rules: &[Rule]| enforce(&Policy::new(rules, &vms, &[]));
    enter(server);
    let listener = TcpListener::bind((server, 9)).unwrap();
    let connect = || {
        enter(client);
        (TcpStream::connect((server, 9)).unwrap(), listener.accept().unwrap().0)
    };
    let arrives = |mut from: &TcpStream, mut to: &TcpStream, seconds| {
        to.set_read_timeout(Some(Duration::from_secs(seconds))).unwrap();
        from.write_all(b"x").unwrap();
        to.read_exact(&mut [0]).is_ok()
    };
    let closed = [allow("web", "22", "0.0.0.0/0"), allow("db", "22", "0.0.0.0/0")];
    let open = [closed[0].clone(), allow("db", "9", "10.77.1.0/24")];

    let (from_before, end) = connect();
    enforce(&open);
    assert!(arrives(&from_before, &end, 20) && arrives(&end, &from_before, 20));
    let (allowed, its_end) = connect();
    assert!((0..3).all(|_| arrives(&allowed, &its_end, 20)));
    enforce(&closed);
    assert!(!arrives(&from_before, &end, 1) && !arrives(&allowed, &its_end, 1));
    // Otherwise it would go on after a move.
    allowed.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    assert_eq!((&allowed).read(&mut [0]).unwrap_err().kind(), io::ErrorKind::ConnectionReset);

    // As after a move, the hosts know nothing of it, and the server sends first.
    enforce(&open);
    drop((from_before, end, allowed, its_end));
    let (moved, end) = connect();
    let delete_connections = 1 << 8 | 2;
    for node in ["n1", "n2"] {
        enter(node);
        nftables::ask(delete_connections, rtnetlink::packet_core::NLM_F_ACK, Family::Ipv4 as u8, &[], |_| ()).unwrap();
    }
    assert!((0..3).all(|_| arrives(&end, &moved, 20) && arrives(&moved, &end, 20)));
}

#[test]
#[ignore = "only measures"]
fn speed_of_a_stream_between_namespaces() {
    if !is_inside("speed_of_a_stream_between_namespaces") {
        return;
    }
    enter(GUESTS[1]);
    let listener = TcpListener::bind("[::]:9").unwrap();
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 20];
        listener
            .incoming()
            .flatten()
            .for_each(|mut stream| while stream.read(&mut buffer).is_ok_and(|read| read > 0) {});
    });
    let rate_to = |policy: &Policy, to: IpAddr| {
        enforce(policy);
        enter(GUESTS[0]);
        let (mut stream, began, mib) = (TcpStream::connect((to, 9)).unwrap(), Instant::now(), vec![0; 1 << 20]);
        (0..4096).for_each(|_| stream.write_all(&mib).unwrap());
        4096.0 / began.elapsed().as_secs_f64()
    };
    let (to, open) = (GUESTS[1].parse().unwrap(), Policy { ipv6: Some(prefix()), ..Policy::default() });
    let rate = |policy: &Policy| rate_to(policy, IpAddr::V4(to));
    let mut ratios = [(); 9].map(|()| rate_to(&open, prefix().address(to).into()) / rate(&open));
    ratios.sort_by(f64::total_cmp);
    writeln!(io::stdout(), "measured: IPv6 has {:.2} of the speed of IPv4", ratios[4]).unwrap();
    // The stream's own rule is the last one.
    for (count, outside) in [(1000, Outside::All), (1000, Outside::None), (10_000, Outside::All)] {
        let app = |number: u32| selector(&format!("app={}", number % (count / 5))).unwrap();
        let of = |number| selector(&format!("app={},team={}", number % (count / 5), number / 2)).unwrap();
        let vms = Vec::from_iter((0..count).map(|n| vm(Ipv4Addr::from_bits(0x0a4d_0102 + n), of(n), outside)));
        let allow =
            |n| Rule::Allow(Allow { to: app(n + 1), ports: "9".parse().unwrap(), from: Source::Labels(app(n)) });
        let rules = Vec::from_iter((0..count / 5).rev().map(allow).chain([Rule::Isolate("team".to_owned())]));
        let began = Instant::now();
        let policy = Policy::new(&rules, &vms, &[]);
        load(1, &text::render(&layout(1), &policy, &BTreeSet::new(), &Cards::new()));
        let loaded = began.elapsed();
        let mut ratios =
            [(); 9].map(|()| (rate(&policy), rate(&Policy::default()))).map(|(with, none)| (with / none, none));
        ratios.sort_by(|one, other| one.0.total_cmp(&other.0));
        let (ratio, none) = ratios[4];
        let figures = format!("{ratio:.2} of {none:.0} MiB/s, loaded in {loaded:.2?}");
        writeln!(io::stdout(), "measured: {count} VMs with outside {outside}, {} rules: {figures}", count / 5).unwrap();
    }
}
