//! A machine that is not a node joins the mesh with standard tools only: `wg-quick` and the configuration that `waifuctl` prints, with
//! WireGuard in the kernel or `wireguard-go`.

use super::{guest::Guest, moves::run, support::ctl};
use anyhow::{Context, Result};
use std::fs;
use waifud_tests::{
    cluster::{Cluster, SOON},
    lab::{Host, Process, eventually},
};

/// The host that is not a node.
const LAPTOP: usize = 4;
/// A directory that belongs to the laptop alone.
const DIRECTORY: &str = "/var/lib/libvirt";

pub(crate) fn mesh_peer_reaches_all_guests_but_no_node_api(cluster: &Cluster, guests: [&Guest; 2]) -> Result<()> {
    let laptop = cluster.host(LAPTOP);
    assert!(guests.iter().all(|guest| !reaches(laptop, &guest.ip, guest)), "the laptop is not a peer yet");

    let gateways = join_mesh(cluster, laptop)?;
    for guest in guests {
        eventually(&format!("{} by its address", guest.name), SOON, || {
            reaches(laptop, &guest.ip, guest).then_some(())
        })?;
        let name = format!("{}.waifu.internal", guest.name);
        eventually(&format!("{} by its name", guest.name), SOON, || reaches(laptop, &name, guest).then_some(()))?;
    }
    node_apis_are_not_reached(cluster, laptop, &gateways);
    older_file_reaches_a_foreign_address(laptop, guests[1])?;

    ctl(cluster, 2, &["net", "peer", "delete", "laptop"])?;
    for guest in guests {
        eventually(&format!("{} out of reach", guest.name), SOON, || {
            (!reaches(laptop, &guest.ip, guest)).then_some(())
        })?;
    }
    // The nodes themselves still reach the guests.
    assert!(reaches(cluster.host(3), &guests[0].ip, guests[0]), "a node still reaches guests");
    Ok(())
}

/// Two connections of the laptop to a guest. On one, only the guest has something to say, and on the other only the laptop.
pub(crate) struct Connections([Process; 2]);

impl Connections {
    /// Lets the laptop join, and the guest listen.
    pub(crate) fn prepare(cluster: &Cluster, guest: &Guest) -> Result<()> {
        join_mesh(cluster, cluster.host(LAPTOP))?;
        // More than a TCP window passes between two moves.
        run(cluster, guest, "echo 'while sleep 0.5; do printf %30000s\\\\n x; done' > /talker")?;
        let listening =
            "for port in 8 9; do until cat /proc/net/tcp* | grep -q \":000$port \"; do sleep 0.1; done; done";
        run(
            cluster,
            guest,
            &format!("(setsid nc -ll -p 8 -e sh /talker &); (setsid nc -ll -p 9 -e cat &); {listening}"),
        )?;
        eventually("the guest", SOON, || reaches(cluster.host(LAPTOP), &guest.ip, guest).then_some(()))
    }

    pub(crate) fn open(cluster: &Cluster, guest: &Guest) -> Result<Self> {
        let connect = |input: &str, port: u16| {
            let script = format!("{input} | busybox nc {} {port} | stdbuf -o0 tr -d ' '", guest.ip);
            cluster.host(LAPTOP).spawn("sh", ["-c", &script])
        };
        let both = Self([connect("sleep 3600", 8)?, connect("while sleep 3; do echo x; done", 9)?]);
        both.go_on().map(|()| both)
    }

    pub(crate) fn go_on(&self) -> Result<()> {
        let lines = || self.0.each_ref().map(|connection| connection.log().matches("x\n").count());
        let before = lines();
        (0..2).try_for_each(|at| {
            eventually(&format!("connection {at} of the laptop"), SOON, || (lines()[at] > before[at]).then_some(()))
        })
    }
}

/// Whether `from` gets the guest's page from this address.
fn reaches(from: &Host, address: &str, guest: &Guest) -> bool {
    let page = from.exec("curl", ["--silent", "--fail", "--max-time", "2", &format!("http://{address}/")]);
    page.is_ok_and(|page| page == format!("Hello from {} at {}\n", guest.name, guest.ip))
}

/// Adds the laptop as a peer and starts its WireGuard interface. Returns the nodes' addresses in the mesh, which resolve
/// names of VMs.
fn join_mesh(cluster: &Cluster, laptop: &Host) -> Result<Vec<String>> {
    let config = ctl(cluster, 1, &["net", "peer", "add", "laptop", "--no-qr"])?;
    let names =
        config.lines().find(|line| line.starts_with("PostUp = resolvectl")).context("nothing resolves names")?;
    let gateways: Vec<String> =
        names.split(' ').filter(|word| word.parse::<std::net::Ipv4Addr>().is_ok()).map(str::to_owned).collect();
    assert_eq!(gateways.len(), 3, "{names}");

    // This host has no systemd-resolved. The interface must come up anyway.
    let servers: String = gateways.iter().map(|gateway| format!("nameserver {gateway}\n")).collect();
    fs::write(laptop.path("/etc/resolv.conf"), servers)?;
    let file = file(laptop);
    fs::write(laptop.path(&file), config)?;
    laptop.exec("chmod", ["600", &file])?;
    laptop.exec("wg-quick", ["up", &file])?;
    Ok(gateways)
}

/// The hosts of all labs have their control sockets in one directory, so the interface needs a name of its own.
fn file(laptop: &Host) -> String {
    format!("{DIRECTORY}/wg{}.conf", laptop.pid())
}

/// A file from before the guest had this address sends to the node of the address's subnet.
fn older_file_reaches_a_foreign_address(laptop: &Host, guest: &Guest) -> Result<()> {
    let (file, own) = (file(laptop), format!(", {}/32", guest.ip));
    let config = fs::read_to_string(laptop.path(&file))?;
    assert!(config.contains(&own), "{config}");
    laptop.exec("wg-quick", ["down", &file])?;
    fs::write(laptop.path(&file), config.replace(&own, ""))?;
    laptop.exec("wg-quick", ["up", &file])?;
    eventually("the guest, through another node", SOON, || reaches(laptop, &guest.ip, guest).then_some(()))
}

/// Laptops may use a node's DNS and ping it, but must not reach its API, although that listens on all addresses.
fn node_apis_are_not_reached(cluster: &Cluster, laptop: &Host, gateways: &[String]) {
    let api_answer = |from: &Host, gateway: &str| {
        from.exec("curl", ["--silent", "--insecure", "--max-time", "5", &format!("https://{gateway}:7443/")])
    };
    for (host, gateway) in cluster.lab().hosts().iter().zip(gateways) {
        assert!(api_answer(host, gateway).is_ok(), "{} serves its API on {gateway}", host.name());
        assert!(laptop.exec("busybox", ["ping", "-c", "1", "-W", "5", gateway]).is_ok(), "{} answers", host.name());
        let answer = api_answer(laptop, gateway);
        assert!(answer.is_err(), "the laptop is answered by {}: {answer:?}", host.name());
    }
}
