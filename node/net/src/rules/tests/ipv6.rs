//! Real packets of IPv6 that must not pass, and a real client that takes its address.

use super::*;
use crate::{
    ipv6::{Taken, ensure, serve as serve_guests},
    link::{self, ALL_NODES, ROUTER_ADVERTISEMENT},
};
use std::net::{Ipv6Addr, SocketAddrV6};
use tokio::sync::watch;

fn of(guest: &str) -> Ipv6Addr {
    prefix().address(guest.parse().unwrap())
}

fn shell(namespace: &str, script: &str) -> String {
    let output = Command::new("ip").args(["netns", "exec", namespace, "sh", "-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn switch_on(vms: &[Vm]) {
    enforce(&Policy { ipv6: Some(prefix()), ..Policy::new(&[], vms, &[]) });
}

fn listen(namespace: &str, port: u16) -> UdpSocket {
    enter(namespace);
    let socket = UdpSocket::bind(("::", port)).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    socket
}

/// Whether a datagram of a guest arrives. It tries more often if that is expected, because new links need a moment.
fn arrives((guest, source): (&str, Ipv6Addr), to: Ipv6Addr, at: &UdpSocket, is_expected: bool) -> bool {
    enter(guest);
    let scope = nix::net::if_::if_nametoindex("eth0").unwrap();
    let socket = UdpSocket::bind(SocketAddrV6::new(source, 0, 0, scope)).unwrap();
    let to = SocketAddrV6::new(to, at.local_addr().unwrap().port(), 0, scope);
    // Repetitions of an earlier one may still arrive.
    static SENT: AtomicUsize = AtomicUsize::new(0);
    let (own, mut heard) = (SENT.fetch_add(1, Ordering::Relaxed).to_ne_bytes(), [0; _]);
    let mut is_heard = || std::iter::from_fn(|| at.recv(&mut heard).ok().map(|_| heard)).any(|heard| heard == own);
    (0..if is_expected { 200 } else { 1 }).any(|_| socket.send_to(&own, to).is_ok() && is_heard())
}

#[test]
fn guest_has_no_way_around_the_filters() {
    if !is_inside("ipv6::guest_has_no_way_around_the_filters") {
        return;
    }
    let [offline, neighbour, free, ..] = GUESTS;
    let address = |text: &str| text.parse::<Ipv6Addr>().unwrap();
    let internet = address(OUTSIDE_6[2]);
    let [at_neighbour, at_host, at_other_host, outside] = [neighbour, "n1", "n2", LAN].map(|name| listen(name, 53));
    assert!(!arrives((free, of(free)), internet, &outside, false), "before the table of the rules is there");
    switch_on(&[vm(offline.parse().unwrap(), Labels::default(), Outside::None)]);
    assert!(arrives((free, of(free)), internet, &outside, true));
    assert!(arrives((free, of(free)), of(neighbour), &at_neighbour, true));

    shell(neighbour, "ip address add fe80::3/64 dev eth0 nodad");
    let ends = [
        (of(neighbour), &at_neighbour),
        (address("fe80::3"), &at_neighbour),
        (ALL_NODES.1, &at_neighbour),
        (address("fe80::1"), &at_host),
        (ALL_NODES.1, &at_host),
        (of("10.77.1.1"), &at_host),
        (address("2001:db8:0:10::11"), &at_host),
        (of("10.77.2.1"), &at_other_host),
        (address("2001:db8:0:10::12"), &at_other_host),
        (internet, &outside),
    ];
    // Both guests know their neighbour's card, and have an address of another guest.
    let (card, forged) = (Mac::of(neighbour.parse().unwrap()), of(GUESTS[5]));
    for guest in [offline, free] {
        shell(guest, &format!("ip address add fe80::9/64 dev eth0 nodad; ip address add {forged} dev eth0 nodad"));
        shell(guest, &format!("ip neighbour add fe80::3 lladdr {card} dev eth0"));
        for (source, (to, at)) in
            [of(guest), address("fe80::9"), forged].into_iter().flat_map(|source| ends.map(|end| (source, end)))
        {
            let is_allowed = guest == free && source == of(free) && [of(neighbour), internet].contains(&to);
            assert_eq!(arrives((guest, source), to, at, is_allowed), is_allowed, "{guest} from {source} to {to}");
        }
    }

    enter(free);
    let (socket, own) = link::open("eth0", true).unwrap();
    for to in [ALL_NODES, (card, ALL_NODES.1), (card, address("fe80::3"))] {
        let frame = link::icmp((own, address("fe80::9")), to, ROUTER_ADVERTISEMENT, [64, 0, 9, 0], &[&[0; 8]]);
        socket.send(&frame.unwrap()).unwrap();
    }
    assert!(arrives((free, of(free)), of(neighbour), &at_neighbour, true));
    assert!(!shell(neighbour, "ip -6 route").contains("fe80::9"));

    shell(
        LAN,
        &format!("ip route add {} via 2001:db8:0:10::11; ip address add {forged} dev eth0 nodad", prefix().whole()),
    );
    for source in [address(OUTSIDE_6[0]), forged] {
        assert!(!arrives((LAN, source), of(neighbour), &at_neighbour, false), "from {source} outside");
    }
}

#[test]
fn what_is_closed_for_ipv4_is_closed_for_ipv6() {
    if !is_inside("ipv6::what_is_closed_for_ipv4_is_closed_for_ipv6") {
        return;
    }
    switch_on(&[]);
    let guest = (GUESTS[0], of(GUESTS[0]));
    let [web, nfs, osd] = [80, 2049, 6801].map(|port| listen(LAN, port));
    let check = |at: &UdpSocket, expected: [bool; 3]| {
        let reached =
            OUTSIDE_6.iter().zip(expected).map(|(to, expected)| arrives(guest, to.parse().unwrap(), at, expected));
        assert_eq!(Vec::from_iter(reached), expected, "{at:?}");
    };
    check(&web, [true; 3]);
    check(&nfs, [false; 3]);
    check(&osd, [false, false, true]);
    let mut access = Access { closed: vec!["192.168.10.0/24".parse().unwrap()], ..Access::default() };
    load(1, &firewall::ruleset(&layout(1), &access, &closed()));
    check(&web, [false, false, true]);
    access.open_ipv6.push("2001:db8:0:11::/64".parse().unwrap());
    access.closed.push("2001:db8:ff00::/48".parse().unwrap());
    load(1, &firewall::ruleset(&layout(1), &access, &closed()));
    check(&web, [false, true, false]);

    // More attempts than the kernel would answer with errors of its own.
    shell("n1", "ip -6 route delete default");
    enter(guest.0);
    assert!((0..20).all(|_| !answers(OUTSIDE_6[2].parse().unwrap(), Knock::Port(80, Protocol::Tcp), false)));
}

#[tokio::test]
async fn networkd_takes_its_address_and_gives_the_route_back() {
    if !is_inside("ipv6::networkd_takes_its_address_and_gives_the_route_back") {
        return;
    }
    switch_on(&[]);
    let guest = GUESTS[0];
    shell(
        guest,
        "echo 0 > /proc/sys/net/ipv6/conf/eth0/accept_ra; ip -6 route flush default; ip -6 address flush scope global",
    );
    // As cloud-init configures Debian. A read-only /sys tells networkd not to wait for udev.
    let script = r"mkdir -p /run/systemd/network; printf '[Match]\nName=eth0\n[Network]\nDHCP=ipv4\n' > /run/systemd/network/0.network
        mount -o remount,ro,bind /sys; exec /lib/systemd/systemd-networkd";
    let mut client = tokio::process::Command::new("ip");
    let _client = client.args(["netns", "exec", guest, "sh", "-ec", script]).kill_on_drop(true).spawn().unwrap();
    enter("n1");
    let own: Cards = cards(1).into_iter().take(1).collect();
    let ((wanted, to_serve), (heard, mut taken)) = (watch::channel(Some(own)), watch::channel(Taken::new()));
    tokio::spawn(serve_guests(layout(1), prefix(), to_serve, heard));
    let has_it = taken.wait_for(|taken| taken.values().eq([&of(guest)]));
    drop(tokio::time::timeout(Duration::from_secs(60), has_it).await.unwrap().unwrap());
    let routes = || shell(guest, "ip -6 route");
    let await_routes = |are_right: &dyn Fn(&str) -> bool| {
        let is_done = || {
            thread::sleep(Duration::from_millis(100));
            are_right(&routes())
        };
        assert!((0..200).any(|_| is_done()), "{}", routes());
    };
    await_routes(&|all| all.contains("default") && all.contains(&prefix().whole().to_string()));
    assert!(arrives((guest, of(guest)), OUTSIDE_6[2].parse().unwrap(), &listen(LAN, 53), true));

    enter("n1");
    wanted.send_replace(None);
    drop(taken.wait_for(Taken::is_empty).await.unwrap());
    ensure(&layout(1), prefix(), None).await.unwrap();
    await_routes(&|all| !all.contains("fe80::1"));
    assert_eq!(shell("n1", "ip -6 address show waifubr0; cat /proc/sys/net/ipv6/conf/up0/accept_ra"), "2\n");
}
