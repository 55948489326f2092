//! Guests with addresses of any subnet, on a bridge that routes. Real packets, between network namespaces.

use super::{super::super::router, *};

/// Two guests of the node's subnet and one of another, a laptop and the other nodes behind the mesh, and the LAN.
const LANDSCAPE: &str = r#"
mount -t tmpfs none /run; mkdir /run/netns; mount -t sysfs none /sys
ip link set lo up
ip link add waifubr0 address 52:54:00:12:34:56 up type bridge
ip addr add 10.77.3.1/24 dev waifubr0
plug() {
	ip netns add $1
	ip link add $2 up type veth peer name eth0 address $3 netns $1
	ip -n $1 link set eth0 up
	ip -n $1 addr add $4 dev eth0
	ip netns exec $1 sh -c 'echo 0 > /proc/sys/net/ipv4/icmp_echo_ignore_broadcasts'
}
plug a vnet0 52:54:0a:4d:03:02 10.77.3.2/24
plug b vnet1 52:54:0a:4d:03:03 10.77.3.3/24
plug foreign vnet2 52:54:0a:4d:09:09 10.77.9.9/24
plug mesh waifu0 02:00:00:00:00:01 10.77.255.2/16
plug lan up0 02:00:00:00:00:02 192.168.10.2/24
for port in 0 1 2; do ip link set vnet$port master waifubr0; done
for guest in a=3 b=3 foreign=9; do ip -n ${guest%=*} route add default via 10.77.${guest#*=}.1; done
ip addr add 192.168.10.1/24 dev up0
ip addr add 10.77.3.1/32 dev waifu0
ip route add 10.77.0.0/16 via 10.77.255.2 dev waifu0 onlink
ip route add 10.77.9.9 dev waifubr0
ip -n mesh route add 10.77.3.0/24 via 10.77.3.1 dev eth0 onlink
ip -n lan route add 10.77.0.0/16 via 192.168.10.1
echo 1 > /proc/sys/net/ipv4/ip_forward
exec "$@"
"#;

const INSIDE: &str = "WAIFUD_TEST_ROUTING";
const NAME: &str = "firewall::tests::routing::address_works_on_any_node";

#[test]
fn address_works_on_any_node() {
    if std::env::var_os(INSIDE).is_some() {
        return tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(inside());
    }
    let mut command = Process::new("unshare");
    command.args(["--map-root-user", "--net", "--mount", "sh", "-ec", LANDSCAPE, "sh"]);
    command.arg(std::env::current_exe().unwrap()).args(["--exact", NAME, "--nocapture"]).env(INSIDE, "yes");
    let output = command.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    let passed = output.status.success() && printed.contains("1 passed");
    assert!(passed, "{printed}\n{}", String::from_utf8_lossy(&output.stderr));
}

/// An ARP entry that is out of date would last longer.
fn connects(from: &str, to: &str, port: u16) -> bool {
    connects_within("5", from, to, port)
}

fn answers(from: &str, to: &str) -> bool {
    answers_within("10", from, to)
}

fn answers_within(seconds: &str, from: &str, to: &str) -> bool {
    let ping = ["netns", "exec", from, "busybox", "ping", "-c", "1", "-W", seconds, to];
    Process::new("ip").args(ping).output().unwrap().status.success()
}

async fn inside() {
    // The guests learn each other's MAC addresses, and that of the bridge of an earlier release.
    assert!(answers("a", "10.77.3.3") && answers("a", "10.77.3.1"));
    nft(&["-f", "-"], &ruleset(&example(), &access(), &nodes())).await.unwrap();
    assert!(router::is_missing("waifubr0"));
    router::set_up("waifubr0").await.unwrap();
    assert!(!router::is_missing("waifubr0"));
    let [mut host, mut b, mut mesh, mut lan] = [None, Some("b"), Some("mesh"), Some("lan")].map(Listener::start);
    let source = |listener: &mut Listener| listener.wait_for("from").split(' ').nth(1).unwrap().to_owned();

    ip("-n b neighbour flush all");
    for mac in ["52:54:0a:4d:03:03", "ff:ff:ff:ff:ff:ff"] {
        ip(&format!("-n a neighbour replace 10.77.3.3 lladdr {mac} dev eth0"));
        assert!(!answers_within("1", "a", "10.77.3.3"), "past the router, through {mac}");
    }
    // An entry that no longer works expires within a minute.
    ip("-n a neighbour delete 10.77.3.3 dev eth0");

    assert!(connects("a", "10.77.3.3", 80) && connects("a", "10.77.3.1", 53), "with the old entry of the gateway");
    assert_eq!([source(&mut b), source(&mut host)], ["10.77.3.2"; 2]);
    ip("-n b addr add 239.1.1.1/32 dev eth0 autojoin");
    ip("netns exec a busybox sysctl -w net.ipv4.icmp_echo_ignore_broadcasts=1");
    for group in ["10.77.3.255", "255.255.255.255", "239.1.1.1"] {
        assert!(answers("a", group), "{group}");
    }

    assert!(connects("foreign", "10.77.9.1", 53), "DNS at the gateway of a node that is gone");
    assert!(connects("foreign", "10.77.3.3", 80) && connects("foreign", "192.168.10.2", 80));
    assert_eq!([&mut host, &mut b, &mut lan].map(source), ["10.77.9.9", "10.77.9.9", "192.168.10.1"]);

    // The second guest goes to another node, after the first has asked for it again.
    ip("-n a neighbour flush all");
    assert!(answers("a", "10.77.3.3"));
    ip("link del vnet1");
    ip("-n mesh addr add 10.77.3.3/32 dev eth0");
    ip("route add 10.77.3.3 via 10.77.255.2 dev waifu0 onlink");
    assert!(connects("a", "10.77.3.3", 80), "with the ARP entry from before");
    ip("-n a neighbour flush all");
    assert!(connects("a", "10.77.3.3", 80), "with a new one");
    assert!(connects("lan", "10.77.3.3", 80), "the LAN, which routes the subnet to this node");
    assert_eq!([(); 3].map(|()| source(&mut mesh)), ["10.77.3.2", "10.77.3.2", "10.77.3.1"]);
    assert!(!connects("lan", "10.77.255.2", 80), "the LAN to other addresses behind the mesh");
}
