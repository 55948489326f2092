//! Measures how long after a VM's creation guests on another node can resolve its name.
//!
//! From the API's answer on, a stand-in for a guest queries its bridge's name server repeatedly, so the result includes the effect of
//! negative caching.

use super::{
    http::Connection,
    load::Measured,
    records::add_tiny,
    scale::Scale,
    stand_in::{StandIn, create_vms, gateway, stopped},
    table::{Figure, Table},
    writes::socket,
};
use anyhow::{Context, Result};
use http::Method;
use std::{
    io,
    net::{Ipv4Addr, SocketAddrV4},
    path::Path,
    time::{Duration, Instant},
};
use tokio::net::UdpSocket;
use waifud_api::{paths, vm::VmCreated};
use waifud_tests::{
    cluster::{Cluster, SOON, WITH_GUESTS},
    lab::{Lab, tiny_image},
};

/// The time between two queries, which is also the resolution of the measurement.
const EVERY: Duration = Duration::from_millis(1);
/// A query without an answer after this time counts as lost, because the name server is on the same machine.
const TIMEOUT: Duration = Duration::from_millis(200);

pub(super) async fn measure(scale: &Scale, table: &mut Table, progress: &dyn Fn(&str)) -> Result<()> {
    // Built before the lab starts, so that the lab does not wait for it.
    tiny_image()?;
    let cluster = Cluster::start(Lab::new(3)?.with_much_memory()?, &format!("cpus = 400\n{WITH_GUESTS}")).await?;
    add_tiny(&cluster).await?;
    let vm = create_vms(&cluster, 2, 1, b"#!/bin/sh\n").await?;
    let asker = StandIn::plug(cluster.host(2), vm, &["sleep", "infinity"])?;
    let server = SocketAddrV4::new(gateway(asker.address()), 53);

    progress("names: from a VM on one node to its name on another");
    let (api, names) = (socket(&cluster, 1)?, scale.names);
    let (took, lost) = asker.run(move || follow(api, server, names)).await?;

    table.part(format!("{names} names on another node, from create's answer"), "");
    table.row("p50", Figure::ms(took.quantile(0.5)), None, "");
    table.row("p99", Figure::ms(took.quantile(0.99)), None, "<= 1000 ms");
    // These occur when the node's first VM is created and its name server restarts.
    table.row("questions refused or unanswered, in all", Figure::Mean(lost as f64), None, "");
    Ok(())
}

async fn follow(api: impl AsRef<Path>, server: SocketAddrV4, names: usize) -> Result<(Measured, usize)> {
    let mut connection = Connection::open(api.as_ref()).await?;
    let resolver = Resolver::open(server).await?;
    let (mut took, mut lost) = (Vec::with_capacity(names), 0);
    for number in 0..names {
        let create = serde_json::to_vec(&stopped(1, &format!("name-{number}"))?)?;
        let answer = connection.send(Method::POST, paths::VMS, create.into()).await?;
        let begun = Instant::now();
        let vm = serde_json::from_slice::<VmCreated>(&answer)?.vm;
        let name = format!("{}.waifu.internal", vm.name);
        lost += tokio::time::timeout(SOON, resolver.until(&name, vm.ip)).await.with_context(|| format!("no {name}"))?;
        took.push(begun.elapsed());
    }
    Ok((Measured::of(took), lost))
}

/// A client that sends one query at a time to one name server.
struct Resolver(UdpSocket);

impl Resolver {
    async fn open(server: SocketAddrV4) -> Result<Self> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
        socket.connect(server).await?;
        Ok(Self(socket))
    }

    /// Queries until the name has this address, and returns the number of refused or unanswered queries.
    async fn until(&self, name: &str, address: Ipv4Addr) -> usize {
        let mut lost = 0;
        for id in (0..=u16::MAX).cycle() {
            match tokio::time::timeout(TIMEOUT, self.ask(id, name, address)).await {
                Ok(Ok(true)) => break,
                Ok(Ok(false)) => {}
                // A guest would have to repeat the query too, so it is counted, and the measured time continues.
                Ok(Err(_)) | Err(_) => lost += 1,
            }
            tokio::time::sleep(EVERY).await;
        }
        lost
    }

    async fn ask(&self, id: u16, name: &str, address: Ipv4Addr) -> io::Result<bool> {
        self.0.send(&question(id, name)).await?;
        // Skips late answers to earlier queries.
        let mut answer = [0; 512];
        loop {
            let length = self.0.recv(&mut answer).await?;
            if answer.starts_with(&id.to_be_bytes()) {
                return Ok(has_address(&answer[..length], address));
            }
        }
    }
}

/// A query for the address of a name (RFC 1035, 4.1), with recursion desired.
fn question(id: u16, name: &str) -> Vec<u8> {
    let mut message = id.to_be_bytes().to_vec();
    message.extend([1, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    for label in name.split('.') {
        // The names are valid, so a label has at most 63 bytes.
        message.push(label.len() as u8);
        message.extend(label.as_bytes());
    }
    message.extend([0, 0, 1, 0, 1]);
    message
}

/// Whether the answer is successful and has this address, which is at the end because there is only one record.
fn has_address(answer: &[u8], address: Ipv4Addr) -> bool {
    let succeeded = answer.get(3).is_some_and(|flags| flags & 0xf == 0);
    let records = answer.get(6..8).is_some_and(|count| count != [0, 0]);
    succeeded && records && answer.ends_with(&address.octets())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_expected_address_is_accepted() {
        let address = Ipv4Addr::new(10, 77, 1, 2);
        let asked = question(7, "a.waifu.internal");
        assert_eq!(asked[..12], [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
        assert_eq!(asked[12..], *b"\x01a\x05waifu\x08internal\0\0\x01\0\x01");
        let mut answer = asked;
        assert!(!has_address(&answer, address), "no record");
        answer[2..8].copy_from_slice(&[0x81, 0x80, 0, 1, 0, 1]);
        answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4, 10, 77, 1, 2]);
        assert!(has_address(&answer, address));
        assert!(!has_address(&answer, Ipv4Addr::new(10, 77, 1, 3)));
        answer[3] |= 3;
        assert!(!has_address(&answer, address), "no such name");
        assert!(!has_address(&[], address));
    }
}
