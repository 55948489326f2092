//! Tests of the ruleset as text, with the real `nft`, and with real packets. A guest, the host and an external
//! machine are network namespaces that exist only during the test.

mod bridges;
mod routing;

use super::{super::layout::example, *};
use expect_test::expect_file;
use nix::sys::socket::sockopt::TcpMaxSeg;
use std::{
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpListener},
    process::{Child, Command as Process},
};
use waifud_model::firewall::{Server, ServerKind};

/// Everything that an administrator can set.
fn access() -> Access {
    let closed = ["10.0.0.0/8", "203.0.113.64/26"].map(|net| net.parse().unwrap());
    Access { closed: closed.to_vec(), tailscale: true, ..Access::default() }
}

/// One of these is the external machine's address as another node, and one is a gateway.
fn nodes() -> Closed {
    let nodes = ["198.51.100.7", "203.0.113.3", "10.77.9.1", "2001:db8::7"].map(|ip| ip.parse().unwrap());
    let servers =
        [Server(ServerKind::Nfs, [198, 51, 100, 5].into()), Server(ServerKind::Ceph, [198, 51, 100, 7].into())];
    Closed {
        nodes: nodes.into(),
        servers: servers.into(),
        opened: [([10, 77, 3, 9].into(), servers[0])].into(),
        ipv6: Some(ipv6::Prefix::of(waifud_model::ids::ClusterId::from_random([1; 16]))),
    }
}

#[test]
fn ruleset_matches_golden() {
    expect_file!["../goldens/ruleset.nft"].assert_eq(&ruleset(&example(), &access(), &nodes()));
}

/// Runs a script with a ruleset as its input, in a new network namespace.
pub(crate) fn in_namespace(script: &str, input: &str) -> String {
    let mut child = Process::new("unshare")
        .args(["--map-root-user", "--net", "sh", "-ec", script])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{printed}\n{input}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn nft_accepts_all_variants() {
    let overlapping = vec!["10.77.5.0/24".parse().unwrap(), "192.168.10.9/24".parse().unwrap()];
    for layout in [
        example(),
        NetworkLayout { no_masquerade: vec![], ..example() },
        NetworkLayout { no_masquerade: overlapping, ..example() },
    ] {
        for access in [access(), Access::default(), Access { guest_routers: true, ..access() }] {
            for nodes in [nodes(), Closed::default()] {
                in_namespace("nft -c -f -", &ruleset(&layout, &access, &nodes));
            }
        }
    }
}

#[test]
fn ruleset_replaces_only_its_own_tables() {
    let rules = ruleset(&example(), &access(), &nodes());
    // Apply it twice, because the second time it replaces an existing table.
    let script = format!(
        "nft add table inet other; for i in 1 2; do nft -f - <<'R'\n{rules}R\ndone
         nft list tables; nft list table inet waifud | grep -c masquerade"
    );
    assert_eq!(in_namespace(&script, ""), "table inet other\ntable inet waifud\ntable bridge waifud\n3\n");
}

/// The example's network with one guest; an external machine, which has the addresses of a stranger (203.0.113.2), of
/// another node (203.0.113.3), in a closed network (203.0.113.70), of a friend (192.168.10.2) and of the host's cloud
/// metadata service; a machine in the tailnet; and the mesh, with a guest of another node at 10.77.9.2, a laptop at
/// 10.77.255.2 and our own metadata service. Only the mesh's end here has a small MTU. The host redirects port 8080 to
/// the stranger, as Docker does for published ports.
const LANDSCAPE: &str = r#"
mount -t tmpfs none /run; mkdir /run/netns
for ns in guest outside mesh tailnet; do ip netns add $ns; ip -n $ns link set lo up; done
ip link set lo up
ip link add waifubr0 type bridge
ip link add tap0 type veth peer name eth0 netns guest
ip link set tap0 master waifubr0
ip link add up0 type veth peer name eth0 netns outside
ip link add tailscale0 type veth peer name eth0 netns tailnet
ip addr add 10.77.3.1/24 dev waifubr0
ip addr add 203.0.113.1/24 dev up0
ip addr add 192.168.10.1/24 dev up0
ip addr add 100.64.0.1/24 dev tailscale0
ip link add waifu0 mtu 1420 type veth peer name eth0 mtu 9000 netns mesh
ip addr add 10.77.3.1/32 dev waifu0
for link in tap0 waifubr0; do ip link set $link mtu 9000; done
for link in waifubr0 tap0 up0 waifu0 tailscale0; do ip link set $link up; done
ip -n guest link set eth0 mtu 9000
ip -n guest addr add 10.77.3.2/24 dev eth0
ip -n guest addr add 10.99.0.5/24 dev eth0
for address in 203.0.113.2 203.0.113.3 203.0.113.70 192.168.10.2; do ip -n outside addr add $address/24 dev eth0; done
ip -n tailnet addr add 100.64.0.9/24 dev eth0
for address in 10.77.9.2 10.77.255.2 169.254.169.254; do ip -n mesh addr add $address/32 dev eth0; done
ip -n outside addr add 169.254.169.254/32 dev eth0
for ns in guest outside mesh tailnet; do ip -n $ns link set eth0 up; done
ip -n guest route add default via 10.77.3.1 src 10.77.3.2
ip -n tailnet route add 10.77.3.0/24 via 100.64.0.1
ip -n outside route add 10.77.3.0/24 via 203.0.113.1 src 203.0.113.2
ip -n outside route add 10.99.0.0/24 via 203.0.113.1
ip route add 10.99.0.0/24 dev waifubr0
ip route add 10.77.0.0/16 dev waifu0 src 10.77.3.1
ip route add 169.254.169.254 via 203.0.113.2
ip route add 169.254.169.254 dev waifu0 table 7744
ip rule add pref 5199 iif waifubr0 to 169.254.169.254 lookup 7744
ip -n mesh route add 10.77.3.0/24 via 10.77.3.1 dev eth0 src 10.77.9.2 onlink
ip -n mesh route add 203.0.113.0/24 via 10.77.3.1 dev eth0 src 10.77.9.2 onlink
ip -n outside route add 10.77.9.0/24 via 203.0.113.1 src 203.0.113.2
for all in all waifu0; do echo 0 > /proc/sys/net/ipv4/conf/$all/rp_filter; done
echo 1 > /proc/sys/net/ipv4/ip_forward
nft -f "$RULES"
nft -f - <<'N'
table ip published {
	chain prerouting {
		type nat hook prerouting priority dstnat;
		fib daddr type local tcp dport 8080 dnat to 203.0.113.2:80
	}
}
N
exec "$@"
"#;

/// The role of this process when the test runs itself again: unset at first, then `inside`, or `listen` in one of the
/// namespaces.
const ROLE: &str = "WAIFUD_TEST_FIREWALL";
const NAME: &str = "firewall::tests::packets_are_forwarded_or_rejected_as_designed";

#[test]
fn packets_are_forwarded_or_rejected_as_designed() {
    match std::env::var(ROLE).as_deref() {
        Err(_) => outside_of_everything(),
        Ok("listen") => listen(),
        Ok(_) => inside(),
    }
}

fn again(mut command: Process, role: &str) -> Process {
    command.arg(std::env::current_exe().unwrap()).args(["--exact", NAME, "--nocapture"]).env(ROLE, role);
    command
}

fn outside_of_everything() {
    let dir = tempfile::tempdir().unwrap();
    let rules = dir.path().join("rules.nft");
    std::fs::write(&rules, ruleset(&example(), &access(), &nodes())).unwrap();
    let mut command = Process::new("unshare");
    command.args(["--map-root-user", "--net", "--mount", "sh", "-ec", LANDSCAPE, "sh"]).env("RULES", rules);
    let output = again(command, "inside").output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    // Check for "1 passed": if the test's name had changed, no test would run, and that must not count as success.
    assert!(
        output.status.success() && printed.contains("1 passed"),
        "{printed}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Listens on ports 22, 53 and 80, and prints the source of each connection, until it is killed.
fn listen() {
    let listeners = [22, 53, 80].map(|port| TcpListener::bind(SocketAddr::from(([0, 0, 0, 0], port))).unwrap());
    let say = |text: String| writeln!(std::io::stdout(), "{text}").unwrap();
    say("listening".to_owned());
    std::thread::scope(|scope| {
        for listener in &listeners {
            scope.spawn(|| {
                for stream in listener.incoming() {
                    let stream = stream.unwrap();
                    let segment = nix::sys::socket::getsockopt(&stream, TcpMaxSeg).unwrap();
                    let size = if segment > 1380 { "large" } else { "small" };
                    say(format!("from {} {size}", stream.peer_addr().unwrap().ip()));
                }
            });
        }
    });
}

/// A process that listens in a namespace, and its output.
struct Listener(Child, BufReader<std::process::ChildStdout>);

impl Listener {
    fn start(namespace: Option<&str>) -> Self {
        let mut command = Process::new("env");
        if let Some(namespace) = namespace {
            command = Process::new("ip");
            command.args(["netns", "exec", namespace]);
        }
        let mut child = again(command, "listen").stdout(Stdio::piped()).spawn().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let mut listener = Self(child, stdout);
        listener.wait_for("listening");
        listener
    }

    fn wait_for(&mut self, beginning: &str) -> String {
        loop {
            let mut line = String::new();
            assert!(self.1.read_line(&mut line).unwrap() > 0, "it ended before {beginning:?}");
            // The test harness prints its own output before ours, on the same line.
            if let Some(at) = line.find(beginning) {
                return line[at..].trim_end().to_owned();
            }
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

fn connects(from: &str, to: &str, port: u16) -> bool {
    connects_within("1", from, to, port)
}

/// Whether `from` can connect. A rejected connection fails at once; the timeout is for dropped packets.
fn connects_within(seconds: &str, from: &str, to: &str, port: u16) -> bool {
    let script = format!("exec 3<>/dev/tcp/{to}/{port}");
    let output = Process::new("ip").args(["netns", "exec", from, "timeout", seconds, "bash", "-c", &script]).output();
    output.unwrap().status.success()
}

fn ip(arguments: &str) {
    assert!(Process::new("ip").args(arguments.split(' ')).status().unwrap().success(), "ip {arguments}");
}

fn inside() {
    let mut host = Listener::start(None);
    let mut outside = Listener::start(Some("outside"));
    let mut guest = Listener::start(Some("guest"));

    assert!(connects("guest", "10.77.3.1", 53), "DNS");
    assert_eq!(host.wait_for("from"), "from 10.77.3.2 large");
    assert!(!connects("guest", "10.77.3.1", 22), "the host's SSH");
    assert!(!connects("guest", "203.0.113.1", 22), "the host's SSH by its other address");
    assert!(!connects("guest", "203.0.113.1", 53), "the host's DNS by its other address");
    assert!(!connects("guest", "203.0.113.1", 8080), "a port that the host redirects");

    assert!(connects("guest", "203.0.113.2", 80), "the world");
    assert_eq!(outside.wait_for("from"), "from 203.0.113.1 large", "under the host's address");
    assert!(!connects("outside", "10.77.3.2", 80), "a stranger to a guest");
    assert!(!connects("guest", "203.0.113.3", 22), "another node");
    assert!(!connects("guest", "203.0.113.70", 80), "a closed network");

    assert!(connects("tailnet", "10.77.3.2", 80), "the tailnet to a guest, which answers");
    assert_eq!(guest.wait_for("from"), "from 100.64.0.9 large");

    assert!(connects("guest", "192.168.10.2", 80), "a friend");
    assert_eq!(outside.wait_for("from"), "from 10.77.3.2 large", "under the guest's own address");
    ip("-n outside route replace 10.77.3.0/24 via 192.168.10.1 src 192.168.10.2");
    assert!(connects("outside", "10.77.3.2", 80), "a friend to a guest");
    assert_eq!(guest.wait_for("from"), "from 192.168.10.2 large");

    through_the_mesh(&mut host, &mut outside, &mut guest);
    with_settings_for_the_tailnet();

    ip("-n guest route replace default via 10.77.3.1 src 10.99.0.5");
    assert!(!connects("guest", "203.0.113.2", 80), "the world under a false address");
}

fn with_settings_for_the_tailnet() {
    let load = |layout: NetworkLayout, access: Access| {
        let file = std::env::var("RULES").unwrap();
        std::fs::write(&file, ruleset(&layout, &access, &nodes())).unwrap();
        assert!(Process::new("nft").args(["-f", &file]).status().unwrap().success());
    };
    let _tailnet = Listener::start(Some("tailnet"));
    assert!(!connects("guest", "100.64.0.9", 80), "a guest to the tailnet");
    load(example(), Access { closed: vec![waifud_model::network::TAILNET.into()], ..access() });
    assert!(connects("tailnet", "10.77.3.2", 80), "a guest answers into a closed network");
    load(NetworkLayout { no_masquerade: vec!["100.64.0.9/32".parse().unwrap()], ..example() }, access());
    assert!(connects("guest", "100.64.0.9", 80), "a machine of the tailnet that the node has opened");
}

fn through_the_mesh(host: &mut Listener, outside: &mut Listener, guest: &mut Listener) {
    let mut mesh = Listener::start(Some("mesh"));
    assert!(connects("guest", "10.77.9.2", 80), "a guest of another node");
    assert_eq!(mesh.wait_for("from"), "from 10.77.3.2 small", "under its own address, in segments that fit");
    assert!(connects("guest", "10.77.255.2", 80), "a laptop");
    assert_eq!(mesh.wait_for("from"), "from 10.77.3.2 small");
    assert!(connects("mesh", "10.77.3.2", 80), "a guest of another node to a guest");
    assert_eq!(guest.wait_for("from"), "from 10.77.9.2 small");

    assert!(connects("mesh", "10.77.3.1", 53), "DNS");
    assert_eq!(host.wait_for("from"), "from 10.77.9.2 small");
    assert!(!connects("mesh", "10.77.3.1", 22), "the host's SSH");
    assert!(!connects("mesh", "203.0.113.1", 22), "the host's SSH by its other address");
    assert!(!connects("mesh", "203.0.113.2", 80), "the host's own network");
    assert!(!connects("outside", "10.77.9.2", 80), "a stranger to another node's guest");

    assert!(connects("guest", "169.254.169.254", 80), "metadata");
    assert_eq!(mesh.wait_for("from"), "from 10.77.3.2 small", "under its own address");
    assert!(!connects("guest", "169.254.169.254", 22), "something else at that address");
    ip("rule del pref 5199");
    assert!(!connects("guest", "169.254.169.254", 80), "the metadata of the host's cloud");
    ip("route add 169.254.170.2 via 203.0.113.2");
    ip("-n outside addr add 169.254.170.2/32 dev eth0");
    assert!(!connects("guest", "169.254.170.2", 80), "the credentials of the host's cloud");
    let own = Process::new("bash").args(["-c", "exec 3<>/dev/tcp/169.254.169.254/80"]).status().unwrap();
    assert!(own.success(), "the host keeps its own");
    assert!(outside.wait_for("from").starts_with("from 203.0.113.1"));
}
