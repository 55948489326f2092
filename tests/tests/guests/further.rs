//! Guests with further addresses in the cluster's network, and with any MAC address in the LAN.

use super::{
    guest::Guest,
    shell::Shell,
    support::{ctl, refused, tiny, with_tiny, words},
};
use anyhow::Result;
use waifud_tests::{
    cluster::{Cluster, SOON, WITH_GUESTS},
    lab::{Lab, eventually},
};

const SHARED: &str = "10.77.0.200";

/// Waits until a guest gets the page of this VM at the shared address, or none.
fn gets(client: &mut Shell, from: Option<&str>) -> Result<()> {
    eventually(&format!("the page of {from:?}"), SOON, || {
        let page = client.run(&format!("timeout 2 wget -qO- http://{SHARED}/")).ok()?.output;
        (page.strip_prefix("Hello from ").and_then(|rest| rest.split(' ').next()) == from).then_some(())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_address_follows_the_guest_that_has_it() -> Result<()> {
    let cluster = &with_tiny(Cluster::start(Lab::new(2)?, WITH_GUESTS).await?)?;
    let run = |line: &str| ctl(cluster, 1, &words(line));
    let (a, b, client) = tokio::try_join!(
        tiny(cluster, "a", "n1", &["--further-addresses", SHARED]),
        tiny(cluster, "b", "n2", &["--label", "app=b"]),
        tiny(cluster, "client", "n1", &[]),
    )?;
    let address = |guest: &Guest, verb: &str| -> Result<()> {
        assert!(Shell::open(cluster, guest)?.run(&format!("ip address {verb} {SHARED}/32 dev eth0"))?.succeeded());
        Ok(())
    };
    let mut shell = Shell::open(cluster, &client)?;
    address(&a, "add")?;
    gets(&mut shell, Some("a"))?;
    refused(cluster, 1, &words(&format!("set b --further-addresses {}", client.ip)), "belongs to VM client")?;
    refused(cluster, 1, &words(&format!("create -t tiny --address {SHARED}")), "belongs to VM a")?;

    address(&a, "del")?;
    address(&b, "add")?;
    gets(&mut shell, None)?;
    run(&format!("set b --further-addresses {SHARED}"))?;
    gets(&mut shell, Some("b"))?;

    // Rules treat it as an address of its holder.
    run("net allow app=b 22")?;
    gets(&mut shell, None)?;
    run("net allow app=b 80")?;
    run("migrate b --to n1")?;
    gets(&mut shell, Some("b"))?;

    address(&a, "add")?;
    let doctor = || cluster.waifuctl(1, &["doctor"]).ok().and_then(|output| String::from_utf8(output.stdout).ok());
    eventually("a warning", SOON, || doctor().filter(|said| said.contains("both answer")))?;
    run("set a --further-addresses=")?;
    gets(&mut shell, Some("b"))?;
    run("copy b twin --no-start")?;
    assert!(!run("export twin")?.contains(SHARED));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn other_mac_address_passes_only_if_it_is_allowed() -> Result<()> {
    let lab = Lab::new(1)?;
    lab.host(1).exec("sh", ["-ec", "ip link add br0 up type bridge; ip address add 198.51.100.1/24 dev br0"])?;
    let cluster = &with_tiny(Cluster::start(lab, &format!("{WITH_GUESTS}[network]\nbridges = [\"br0\"]\n")).await?)?;
    let (free, bound) = tokio::try_join!(
        tiny(cluster, "free", "n1", &["--bridge", "br0", "--any-mac", "yes"]),
        tiny(cluster, "bound", "n1", &["--bridge", "br0"]),
    )?;
    for (guest, last, passes) in [(&free, 2, true), (&bound, 3, false)] {
        let send = format!(
            "ip link set eth1 address 00:00:5e:00:01:0{last} up; ip address add 198.51.100.{last}/24 dev eth1; \
             ping -c 1 -W 3 198.51.100.1"
        );
        assert_eq!(Shell::open(cluster, guest)?.run(&send)?.succeeded(), passes, "{}", guest.name);
    }
    Ok(())
}
