//! Measures how long four nodes need to get an image that one node has, beside BitTorrent with aria2. Each host sends at
//! a limited rate, so no method can be faster than one transfer at that rate.

use super::{
    scale::Scale,
    stand_in::stopped,
    table::{Figure, Table},
};
use anyhow::{Result, ensure};
use std::{
    fs,
    ops::RangeInclusive,
    os::unix::fs::PermissionsExt as _,
    time::{Duration, Instant},
};
use waifud_api::{client::IdempotencyKey, template::VersionUpload, vm::VmCreate};
use waifud_tests::{
    cluster::{Cluster, SOON, WITHOUT_GUESTS},
    lab::{Host, Lab, WebServer, eventually, promptly},
};

const MBIT: u32 = 200;
const RECEIVERS: RangeInclusive<usize> = 2..=5;
const TORRENT_PORT: u16 = 6881;
/// The directory of aria2 on each host.
const DIR: &str = "/var/lib/waifud/torrent";

/// Limits the rate at which a host sends.
pub(super) fn limit(host: &Host, mbit: u32) -> Result<()> {
    host.exec("tc", format!("qdisc add dev eth0 root tbf rate {mbit}mbit burst 256k latency 20ms").split(' ')).map(drop)
}

pub(super) async fn measure(scale: &Scale, table: &mut Table, progress: &dyn Fn(&str)) -> Result<()> {
    let cluster = Cluster::start(Lab::plain(*RECEIVERS.end())?, WITHOUT_GUESTS).await?;
    for host in cluster.lab().hosts() {
        limit(host, MBIT)?;
        fs::create_dir_all(host.path(DIR))?;
    }
    let mib = scale.image_mib;
    shell(&cluster, &format!("head -c {mib}M /dev/urandom > raw; qemu-img convert -f raw -O qcow2 raw image; rm raw"))?;
    progress("images: to four nodes, by waifud and by aria2");
    let ours = Figure::seconds(by_waifud(&cluster).await?);
    table.part(format!("An image of {mib} MiB to 4 nodes, {MBIT} Mbit/s"), "beside");
    table.row(
        "beside the link's limit",
        ours,
        Figure::Seconds(f64::from(mib) * 8.388_608 / f64::from(MBIT)),
        "<= 1.15",
    );
    table.row("beside BitTorrent with aria2", ours, Figure::seconds(by_aria2(&cluster)?), "");
    Ok(())
}

/// The time from the requests for a VM on each node until all have the verified image.
async fn by_waifud(cluster: &Cluster) -> Result<Duration> {
    let client = cluster.client(1);
    let for_receivers = |verb| -> Result<()> {
        for node in RECEIVERS {
            ensure!(cluster.waifuctl(1, &["node", verb, &format!("n{node}")])?.status.success(), "{verb} failed");
        }
        Ok(())
    };
    // Cordoned nodes make no second copy.
    for_receivers("cordon")?;
    let name = "tiny".parse()?;
    let image = cluster.host(1).path(DIR).join("image");
    let added = client.upload_version(&name, &VersionUpload::default(), &image, |_, _| ()).await?.value;
    for node in RECEIVERS {
        let has_heard = async || cluster.client(node).template(&name).await.ok()?.value.versions.pop()?.nodes.pop();
        waifud_tests::cluster::wait("the announcement of the image", has_heard).await?;
    }
    let begun = Instant::now();
    for_receivers("uncordon")?;
    for node in RECEIVERS {
        client
            .create_vm(&VmCreate { disk: None, ..stopped(node, &format!("vm-{node}"))? }, &IdempotencyKey::random())
            .await?;
    }
    until_all_have(cluster, &format!("/var/lib/waifud/images/{}.qcow2", added.version))?;
    Ok(begun.elapsed())
}

/// The time from the start of four clients until all have the file. The tracker is a fixed list of all hosts.
fn by_aria2(cluster: &Cluster) -> Result<Duration> {
    let server = WebServer::start(cluster.host(1))?;
    let hosts = cluster.lab().hosts().iter();
    let peers: Vec<u8> =
        hosts.flat_map(|host| host.address().octets().into_iter().chain(TORRENT_PORT.to_be_bytes())).collect();
    fs::write(
        server.root.join("announce"),
        [format!("d8:intervali1e5:peers{}:", peers.len()).as_bytes(), &peers, b"e"].concat(),
    )?;
    shell(cluster, &format!("mktorrent --private --piece-length=19 --announce={} image", server.url("announce")))?;
    let torrent = fs::read(cluster.host(1).path(DIR).join("image.torrent"))?;
    let start = |node: usize| {
        fs::write(cluster.host(node).path(DIR).join("image.torrent"), &torrent)?;
        let hook = cluster.host(node).path(DIR).join("done");
        fs::write(&hook, "#!/bin/sh\ntouch \"$3.done\"\n")?;
        fs::set_permissions(hook, fs::Permissions::from_mode(0o755))?;
        let options = format!(
            "--dir={DIR} --listen-port={TORRENT_PORT} --enable-dht=false --seed-ratio=0 --file-allocation=none \
             --bt-seed-unverified={} --quiet --on-bt-download-complete={DIR}/done {DIR}/image.torrent",
            node == 1
        );
        cluster.host(node).spawn("aria2c", options.split(' '))
    };
    let _seed = start(1)?;
    eventually("the seed", SOON, || cluster.host(1).exec("ss", ["-ltn"]).ok()?.find(&format!(":{TORRENT_PORT} ")))?;
    let begun = Instant::now();
    let _clients = RECEIVERS.map(start).collect::<Result<Vec<_>>>()?;
    until_all_have(cluster, &format!("{DIR}/image.done"))?;
    Ok(begun.elapsed())
}

fn until_all_have(cluster: &Cluster, file: &str) -> Result<()> {
    promptly(file, SOON, || RECEIVERS.into_iter().all(|node| cluster.host(node).path(file).exists()).then_some(()))
}

fn shell(cluster: &Cluster, script: &str) -> Result<String> {
    cluster.host(1).exec("sh", ["-ec", &format!("cd {DIR}; {script}")])
}
