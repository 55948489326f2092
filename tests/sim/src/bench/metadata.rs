//! Measures the metadata service with requests from guests on its node. The reference is nginx with the same document in a file: on the
//! same bridge, and on another node's bridge, which adds the tunnel in both directions. A second run measures the service while the
//! shared cache hangs.

use super::{
    documents::{Document, Gets},
    idle::cpu_of_family,
    load::{self, Measured, Pace},
    records::{add_tiny, settle},
    scale::Scale,
    stand_in::{StandIn, create_vms},
    table::{Figure, Table},
};
use anyhow::Result;
use bytes::Bytes;
use nix::sys::signal::Signal;
use std::{fs, net::Ipv4Addr, time::Duration};
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::{Host, Lab, Redis, tiny_image},
};

const CONNECTIONS: usize = 16;
/// The size of the document in bytes.
const SIZE: usize = 2048;
const METADATA: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);
const PATH: &str = "/user-data";
/// The time after which every guest's rate limit has recovered: a burst of 400 requests at 100 a second.
const REST: Duration = Duration::from_secs(4);
/// The directory of nginx's files on its host.
const DIR: &str = "/var/lib/waifud/nginx";

/// Debian's default configuration, except for the request log, which waifud does not write either, and for the limit of requests on a
/// connection, which would close it during the measurement.
const NGINX: &str = "
user root;
worker_processes auto;
daemon off;
pid nginx.pid;
error_log stderr;
events { worker_connections 768; }
http {
	sendfile on;
	tcp_nopush on;
	access_log off;
	keepalive_requests 1000000;
	client_body_temp_path body;
	proxy_temp_path proxy;
	fastcgi_temp_path fastcgi;
	uwsgi_temp_path uwsgi;
	scgi_temp_path scgi;
	server {
		listen 80;
		root files;
	}
}
";

pub(super) async fn measure(scale: &Scale, table: &mut Table, progress: &dyn Fn(&str)) -> Result<()> {
    // Built before the lab starts, so that the lab does not wait for it.
    tiny_image()?;
    let lab = Lab::new(3)?;
    let mut redis = Redis::start(lab.host(3))?;
    let cache = format!("[cache]\nredis_url = \"redis://{}:{}\"\n", lab.host(3).address(), Redis::PORT);
    let mut cluster = Cluster::start(lab.with_much_memory()?, &format!("cpus = 400\n{WITH_GUESTS}{cache}")).await?;
    add_tiny(&cluster).await?;
    progress("metadata: VMs");
    let body = body();
    let mut near = create_vms(&cluster, 1, scale.askers + 1, &body).await?;
    let far = create_vms(&cluster, 2, 1, &body).await?;
    settle(&cluster, 1, scale.askers + 2).await?;
    let askers = StandIn::plug(cluster.host(1), near.split_off(1), &["sleep", "infinity"])?;
    let near = nginx(cluster.host(1), near, &body)?;
    let far = nginx(cluster.host(2), far, &body)?;

    // Half the usual time, because of the rate limits: 250 guests may send 100,000 requests at once, then 25,000 a second.
    let pace = Pace { warm_up: scale.pace.warm_up / 2, time: scale.pace.time / 2 };
    let (here, there) = (cluster.daemon(1).pid(), cluster.daemon(2).pid());
    progress("metadata: waifud");
    let ours = fetch(&askers, METADATA, &body, &[here], pace).await?;
    progress("metadata: nginx on the same bridge");
    let bridge = fetch(&askers, near.address(), &body, &[near.pid()], pace).await?;
    progress("metadata: nginx on another node");
    let tunnel = fetch(&askers, far.address(), &body, &[here, there, far.pid()], pace).await?;
    progress("metadata: waifud, while the cache hangs");
    redis.process().signal(Signal::SIGSTOP)?;
    tokio::time::sleep(REST).await;
    let hung = fetch(&askers, METADATA, &body, &[here], pace).await?;

    table.part(format!("Metadata, {SIZE} bytes, {CONNECTIONS} connections"), "nginx");
    rows(table, &ours, &bridge, ["", ""]);
    table.part("The same, compared with nginx on another node", "nginx, mesh");
    rows(table, &ours, &tunnel, [">= 0.5", "<= 5 ms"]);
    table.part("The same while Redis hangs, compared with before", "Redis works");
    rows(table, &hung, &ours, ["same", "same"]);
    Ok(())
}

fn rows(table: &mut Table, ours: &Fetched, beside: &Fetched, [rate, p99]: [&'static str; 2]) {
    let ms = |fetched: &Fetched, share| Figure::ms(fetched.took.quantile(share));
    table.row("requests", Figure::PerSecond(ours.took.rate()), Figure::PerSecond(beside.took.rate()), rate);
    table.row("p50", ms(ours, 0.5), ms(beside, 0.5), "");
    table.row("p99", ms(ours, 0.99), ms(beside, 0.99), p99);
    table.row("CPU of the serving processes, 1,000 requests", Figure::Ms(ours.cpu), Figure::Ms(beside.cpu), "");
}

#[derive(Debug)]
struct Fetched {
    took: Measured,
    /// The CPU milliseconds for 1,000 requests of all processes that serve or forward them. Unlike the rate, this hardly depends on other
    /// load on the machine.
    cpu: f64,
}

async fn fetch(from: &StandIn, server: Ipv4Addr, body: &Bytes, servers: &[i32], pace: Pace) -> Result<Fetched> {
    let document = Document::new(server, PATH, body.clone(), from.addresses());
    let first = document.clone();
    from.run(async move || {
        wait("the first document", async || first.once().await.ok()).await?;
        first.once_from_each().await
    })
    .await?;
    let cpu = || servers.iter().map(|pid| cpu_of_family(*pid)).sum::<Result<f64>>();
    let before = cpu()?;
    let load = async move || load::drive((0..CONNECTIONS).map(|_| Gets::new(document.clone())).collect(), pace).await;
    let took = from.run(load).await?;
    let cpu = (cpu()? - before) * 1e6 / took.written();
    Ok(Fetched { took, cpu })
}

/// The document is a script, because the service delivers scripts unchanged.
fn body() -> Bytes {
    let mut text = "#!/bin/sh\n# ".to_owned();
    text.extend(std::iter::repeat_n('x', SIZE - text.len() - 1));
    text.push('\n');
    text.into()
}

/// Starts nginx in place of a guest.
fn nginx(host: &Host, vms: Vec<Ipv4Addr>, body: &[u8]) -> Result<StandIn> {
    let dir = host.path(DIR);
    fs::create_dir_all(dir.join("files"))?;
    fs::write(dir.join("nginx.conf"), NGINX)?;
    fs::write(dir.join("files").join(PATH.trim_start_matches('/')), body)?;
    StandIn::plug(host, vms, &["nginx", "-p", DIR, "-c", "nginx.conf", "-e", "stderr"])
}
