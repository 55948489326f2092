//! Guests on bridges of the host must not act as DHCP servers or routers there, unless an administrator allows it.

use super::*;
use nix::{
    net::if_::if_nametoindex,
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn6, sendto, socket},
};
use std::{
    net::{Ipv6Addr, SocketAddrV6, UdpSocket},
    os::fd::AsRawFd as _,
    time::Instant,
};

/// A guest and a machine of the LAN on one bridge. The machine counts what arrives.
const LANDSCAPE: &str = r#"
mount -t tmpfs none /run; mkdir /run/netns
for ns in guest lan; do ip netns add $ns; done
ip link add br0 type bridge
ip link add vnet7 type veth peer name eth0 address 56:54:0a:4d:03:02 netns guest
ip link add lan0 type veth peer name eth0 netns lan
for link in vnet7 lan0; do ip link set $link master br0 up; done
ip link set br0 up
for host in guest=2 lan=3; do
	ip -n ${host%=*} link set eth0 up
	ip -n ${host%=*} addr add 192.0.2.${host#*=}/24 dev eth0
	ip -n ${host%=*} addr add fe80::${host#*=}/64 dev eth0 nodad
done
ip netns exec lan nft -f - <<'N'
table inet seen {
	counter answers { }
	counter adverts { }
	counter datagrams { }
	counter echoes { }
	chain input {
		type filter hook input priority 0;
		udp dport 68 counter name answers
		udp dport 4000 counter name datagrams
		icmpv6 type nd-router-advert counter name adverts
		icmpv6 type echo-request counter name echoes
	}
}
N
exec "$@"
"#;

const ROLE: &str = "WAIFUD_TEST_BRIDGES";
const NAME: &str = "firewall::tests::bridges::guests_are_no_dhcp_servers_or_routers_in_the_lan";
const SOON: Duration = Duration::from_secs(30);

/// Runs this test again, in the environment that `command` creates.
fn again(mut command: Process, role: &str) {
    command.arg(std::env::current_exe().unwrap()).args(["--exact", NAME, "--nocapture"]).env(ROLE, role);
    let output = command.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    let passed = output.status.success() && printed.contains("1 passed");
    assert!(passed, "{printed}\n{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn guests_are_no_dhcp_servers_or_routers_in_the_lan() {
    match std::env::var(ROLE).as_deref() {
        Err(_) => {
            let mut command = Process::new("unshare");
            command.args(["--map-root-user", "--net", "--mount", "sh", "-ec", LANDSCAPE, "sh"]);
            again(command, "host");
        }
        Ok("guest") => send(),
        Ok(_) => {
            for (guest_routers, arrived) in [(false, 0), (true, 1)] {
                apply(&Access { guest_routers, ..Access::default() });
                let mut command = Process::new("ip");
                command.args(["netns", "exec", "guest"]);
                again(command, "guest");
                // What is sent last must arrive, so all before it has arrived too, or never will.
                for name in ["datagrams", "echoes"] {
                    let deadline = Instant::now() + SOON;
                    while packets(name) <= arrived {
                        assert!(Instant::now() < deadline, "no {name} arrive");
                    }
                }
                assert_eq!((packets("answers"), packets("adverts")), (arrived, arrived), "{guest_routers}");
            }
        }
    }
}

fn apply(access: &Access) {
    let mut nft = Process::new("nft").args(["-f", "-"]).stdin(Stdio::piped()).spawn().unwrap();
    nft.stdin.take().unwrap().write_all(ruleset(&example(), access, &Closed::default()).as_bytes()).unwrap();
    assert!(nft.wait().unwrap().success());
}

fn packets(counter: &str) -> u32 {
    let list = ["netns", "exec", "lan", "nft", "list", "counter", "inet", "seen", counter];
    let output = String::from_utf8(Process::new("ip").args(list).output().unwrap().stdout).unwrap();
    let (_, count) = output.split_once("packets ").unwrap();
    count.split_whitespace().next().unwrap().parse().unwrap()
}

/// Sends a DHCP answer from an unusual port and a router advertisement, each followed by something harmless.
fn send() {
    let dhcp = UdpSocket::bind("192.0.2.2:1067").unwrap();
    for port in [68, 4000] {
        dhcp.send_to(b"offer", ("192.0.2.3", port)).unwrap();
    }
    let icmp = socket(AddressFamily::Inet6, SockType::Raw, SockFlag::empty(), SockProtocol::IcmpV6).unwrap();
    let all_nodes = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
    let to = SockaddrIn6::from(SocketAddrV6::new(all_nodes, 0, 0, if_nametoindex("eth0").unwrap()));
    // Types of ICMPv6 messages: router advertisement (RFC 4861) and echo request (RFC 4443).
    for kind in [134, 128] {
        let mut message = [0; 16];
        message[0] = kind;
        sendto(icmp.as_raw_fd(), &message, &to, MsgFlags::empty()).unwrap();
    }
}
