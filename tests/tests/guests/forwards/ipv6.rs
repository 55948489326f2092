//! IPv6 from end to end. The client is also the LAN's router, from which the hosts learn their addresses.

use super::{
    CLIENT, closes, fetch, fetch_in_guest, findings,
    floating::{longest_gap, poll},
    name_in, net_forward, reaches,
};
use crate::{
    guest::Guest,
    shell::Shell,
    support::{ctl, print_measurement, refused, three_of, tiny, with_tiny, words},
};
use anyhow::{Context, Result};
use waifud_tests::{
    cluster::{Cluster, SOON, WITH_GUESTS},
    lab::{Lab, Process, eventually},
};

const FLOATING: &str = "[2001:db8:1::50]";

#[tokio::test(flavor = "multi_thread")]
async fn vm_is_reached_through_a_move_a_new_prefix_and_a_failover() -> Result<()> {
    let mut cluster = three_of(Lab::new(CLIENT)?, "").await?;
    let router = announce(&cluster, 1)?;
    let (web, other) =
        tokio::try_join!(tiny(&cluster, "web", "n1", &["--forward", "8081:80"]), tiny(&cluster, "other", "n2", &[]))?;
    refused(&cluster, 1, &words("net forward add web 80 --from ::/0"), "waifuctl net ipv6 on")?;
    switching_breaks_no_connection(&cluster, &web)?;
    guests_reach_each_other_and_the_outside(&cluster, &web, &other)?;
    forwards_open_only_what_they_name(&cluster, &web)?;

    net_forward(&cluster, "add web 80 --at 192.0.2.50")?;
    let places = [FLOATING, "192.0.2.50"];
    places.into_iter().try_for_each(|place| reaches(cluster.host(CLIENT), place, "web"))?;
    let [by_ipv6, by_ipv4] = places.map(|place| poll(cluster.host(CLIENT), &format!("http://{place}/")));
    let (by_ipv6, by_ipv4) = (by_ipv6?, by_ipv4?);
    longest_gap(&by_ipv6)?;
    ctl(&cluster, 1, &words("migrate web --to n3"))?;
    eventually("n3 to hold the address", SOON, || cluster.host(3).has_address("2001:db8:1::50").then_some(()))?;
    let (six, four) = (longest_gap(&by_ipv6)?, longest_gap(&by_ipv4)?);
    print_measurement(&format!("live move: {six:.1} s without service by IPv6, {four:.1} s by IPv4"));
    drop((by_ipv6, by_ipv4, router));
    reaches(cluster.host(CLIENT), &format!("[{}]:8080", address_of(&cluster, 1, 1)?), "web")?;

    let _router = announce(&cluster, 2)?;
    reaches(cluster.host(CLIENT), "[2001:db8:2::50]", "web")?;
    closes(cluster.host(CLIENT), FLOATING)?;

    ctl(&cluster, 1, &words("replicate web --to n2"))?;
    cluster.host(3).link_down()?;
    cluster.host(3).cut_power()?;
    eventually("the failover", SOON, || ctl(&cluster, 1, &words("failover web --yes")).ok())?;
    reaches(cluster.host(CLIENT), "192.0.2.50", "web")?;
    take_address(&cluster, &Guest::named(&cluster, "web")?)?;
    reaches(cluster.host(CLIENT), "[2001:db8:2::50]", "web")?;
    cluster.daemon(2).terminate(SOON)?;
    reaches(cluster.host(CLIENT), "[2001:db8:2::50]", "web").context("while waifud is stopped")
}

#[tokio::test(flavor = "multi_thread")]
async fn hosts_without_ipv4_form_a_cluster_that_begins_with_ipv6() -> Result<()> {
    let lab = Lab::new(3)?;
    for (host, number) in lab.hosts().iter().zip(1..) {
        let script = format!(
            "ip -4 address flush dev eth0; echo 0 > /proc/sys/net/ipv6/conf/eth0/disable_ipv6
            ip address add 2001:db8::{number}/64 dev eth0 nodad; ip route add default via 2001:db8::ff"
        );
        host.exec("sh", ["-ec", &script])?;
    }
    let cluster = with_tiny(Cluster::start_on(lab, 2, WITH_GUESTS).await?)?;
    assert_eq!(ctl(&cluster, 2, &words("net ipv6"))?.trim(), "on");
    let web = tiny(&cluster, "web", "n2", &[]).await?;
    reaches(cluster.host(1), &web.ip.to_string(), "web")?;
    refused(&cluster, 1, &words("net forward add web 8080:80"), "::/0 is the whole internet")?;
    net_forward(&cluster, "add web 8080:80 --from ::/0")?;
    take_address(&cluster, &web)?;
    ctl(&cluster, 1, &words("migrate web --to n1"))?;
    ["[2001:db8::1]:8080", "[2001:db8::2]:8080"]
        .into_iter()
        .try_for_each(|place| reaches(cluster.host(3), place, "web"))
}

/// Lets the router announce the prefix with this number, until the hosts have addresses in it.
fn announce(cluster: &Cluster, prefix: u8) -> Result<Process> {
    for host in cluster.lab().hosts() {
        host.exec("sh", ["-c", "echo 0 > /proc/sys/net/ipv6/conf/eth0/disable_ipv6"])?;
    }
    let router = cluster.host(CLIENT);
    router.exec("ip", words(&format!("address add 2001:db8:{prefix}::4/64 dev eth0 nodad")))?;
    let range = format!("--dhcp-range=2001:db8:{prefix}::,ra-only");
    let process =
        router.spawn("dnsmasq", words(&format!("-d -C /dev/null -p 0 -9 -i eth0 --ra-param=eth0,4,1800 {range}")))?;
    for host in 1..CLIENT {
        eventually("an address from the router", SOON, || address_of(cluster, host, prefix).ok())?;
    }
    Ok(process)
}

fn address_of(cluster: &Cluster, host: usize, prefix: u8) -> Result<String> {
    let listed =
        cluster.host(host).exec("ip", words(&format!("-br address show to 2001:db8:{prefix}::/64 -tentative")))?;
    Ok(listed.split_whitespace().find_map(|word| word.strip_suffix("/64")).context("no address")?.to_owned())
}

/// The tiny guest has no client for DHCPv6, but its kernel follows the router.
fn take_address(cluster: &Cluster, guest: &Guest) -> Result<String> {
    let address = ctl(cluster, 1, &["ip", "-6", &guest.name])?.trim().to_owned();
    Shell::open(cluster, guest)?.run(&format!("ip address add {address}/128 dev eth0"))?;
    let is_shown = || ctl(cluster, 2, &["show", &guest.name]).ok().filter(|shown| shown.contains(&address));
    eventually("the guest to answer for its address", SOON, is_shown)?;
    Ok(address)
}

fn switching_breaks_no_connection(cluster: &Cluster, web: &Guest) -> Result<()> {
    let mut shell = Shell::open(cluster, web)?;
    shell.run("(nc -ll -p 7 -e cat &); sleep 1")?;
    let script = format!("for n in $(seq 9000); do echo $n; sleep 0.1; done | busybox nc {} 7", web.ip);
    let echoes = cluster.host(2).spawn("sh", ["-c", &script])?;
    for word in ["on", "off", "on"] {
        assert_eq!(ctl(cluster, 2, &["net", "ipv6", word])?.trim(), word);
        let mut has_route = || Some(shell.run("ip -6 route").ok()?.output.contains("default via fe80::1"));
        eventually(&format!("the guest to see that IPv6 is {word}"), SOON, || {
            has_route().filter(|has| *has == (word == "on"))
        })?;
        let known = echoes.log().len();
        eventually("another echo", SOON, || (echoes.log().len() > known).then_some(()))?;
    }
    let routes = cluster.host(1).exec("ip", words("-6 route show default"))?;
    assert!(routes.contains("dev eth0"), "the host keeps its own route: {routes}");
    Ok(())
}

fn guests_reach_each_other_and_the_outside(cluster: &Cluster, web: &Guest, other: &Guest) -> Result<()> {
    let record = || cluster.host(2).exec("drill", words("-Q -p 7453 @127.0.0.1 web.waifu.internal AAAA"));
    assert_eq!(record()?.trim(), "", "before the guest has its address");
    let (address, _) = (take_address(cluster, web)?, take_address(cluster, other)?);
    assert_eq!(record()?.trim(), address);
    let mut shell = Shell::open(cluster, other)?;
    assert_eq!(name_in(&fetch_in_guest(&mut shell, &format!("[{address}]"))?).as_deref(), Some("web"));
    assert!(shell.run(&format!("ping -c 2 -s 3000 {address}"))?.succeeded());
    assert!(shell.run("ping -c 2 -s 3000 2001:db8:1::4")?.succeeded());

    let check =
        |from: &str, to: &str| cluster.waifuctl(1, &["net", "check", from, to, "80"]).map(|done| done.status.success());
    assert!(check("other", &address)? && check("other", "2001:db8:1::4")?);
    assert!(!check("other", &address_of(cluster, 1, 1)?)? && !check("2001:db8:1::4", "web")?);
    ctl(cluster, 1, &words("set other --outside internet"))?;
    eventually("the LAN to close", SOON, || {
        (!shell.run("ping -c 1 -W 2 2001:db8:1::4").ok()?.succeeded()).then_some(())
    })?;
    assert_eq!(name_in(&fetch_in_guest(&mut shell, &format!("[{address}]"))?), None);
    assert!(!check("other", &address)? && !check("other", "2001:db8:1::4")? && check("other", "2001:db8:ff00::1")?);
    Ok(())
}

fn forwards_open_only_what_they_name(cluster: &Cluster, web: &Guest) -> Result<()> {
    let client = cluster.host(CLIENT);
    let added = net_forward(cluster, "add web 8080:80 --from ::/0")?;
    net_forward(cluster, "add web 8082:80 --from 2001:db8:9::/48")?;
    for host in 1..CLIENT {
        let address = address_of(cluster, host, 1)?;
        assert!(added.contains(&format!("http://[{address}]:8080")), "{added}");
        reaches(client, &format!("[{address}]:8080"), "web")?;
        reaches(client, &format!("192.0.2.{host}:8080"), "web")?;
        for closed in [format!("[{address}]:8081"), format!("[{address}]:8082"), format!("192.0.2.{host}:8082")] {
            assert_eq!(fetch(client, &closed), None, "{closed}");
        }
    }
    refused(cluster, 2, &words("net forward add web 80 --at ::50"), "::/0 is the whole internet")?;
    refused(
        cluster,
        2,
        &words("net forward add web 80 --at ::4 --from ::/0"),
        "another machine answers for 2001:db8:1::4",
    )?;
    net_forward(cluster, "add web 80 9 --at ::50 --from ::/0")?;
    reaches(client, FLOATING, "web")?;
    assert!(ctl(cluster, 1, &words("net check 2001:db8:1::4 2001:db8:1::50 80"))?.contains("leads to web"));

    net_forward(cluster, "add web --at ::51 --from ::/0")?;
    reaches(client, "[2001:db8:1::51]", "web")?;
    // It fits into the LAN, but not into the guests' network. The first one teaches the client that.
    client.exec("busybox", words("ping -c 3 -s 1440 2001:db8:1::51"))?;
    net_forward(cluster, "delete web --at ::51")?;

    Shell::open(cluster, web)?.run(&format!("(httpd -p {}:9 -h /srv); sleep 1", web.ip))?;
    let found = findings(cluster).context("no findings")?;
    assert!(found.contains("port 9 of web listens only on IPv4") && !found.contains("port 80"), "{found}");
    Ok(())
}
