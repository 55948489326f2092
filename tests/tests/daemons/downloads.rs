//! One download for a whole cluster: with several requests, a cancellation, and a node that dies.

use super::{
    https_ca::admin,
    refresh::{IMAGE, listed, release, with_entry},
    templates::stored,
};
use anyhow::Result;
use std::fs;
use tokio::task::JoinHandle;
use waifud_api::{catalog::CatalogDownload, exit::Exit, task::Task};
use waifud_model::{digest::Blake3, size::ByteSize};
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::WebServer,
};

fn add(cluster: &Cluster, node: usize) -> JoinHandle<Result<Blake3>> {
    let client = cluster.client(node);
    tokio::spawn(async move {
        Ok(client.add_from_catalog(&"base".parse()?, &CatalogDownload::default()).await?.value.version)
    })
}

/// Publishes a release whose download stops half-way. Returns its version and that half.
fn held(server: &WebServer, n: u8) -> Result<(Blake3, u64)> {
    server.publish(&format!("touch {IMAGE}.hold"))?;
    Ok((release(server, n)?, fs::metadata(server.root.join(IMAGE))?.len() / 2))
}

/// The sizes of the partial downloads on all nodes.
fn partials(cluster: &Cluster) -> Vec<u64> {
    let files = (1..=3).flat_map(|node| {
        let names = stored(cluster, node).into_iter().filter(|name| name.starts_with(".download-"));
        names.map(move |name| cluster.host(node).path("/var/lib/waifud/images").join(name))
    });
    files.filter_map(|file| Some(file.metadata().ok()?.len())).collect()
}

/// Waits until two nodes have the first half, and n1 has heard of it.
async fn half_way(cluster: &Cluster, half: u64) -> Result<Task> {
    wait("half of the download", async || {
        let task = cluster.client(1).tasks().await.ok()?.value.pop()?;
        let copies = partials(cluster).into_iter().filter(|len| *len == half).count();
        (task.done == Some(ByteSize::bytes(half)) && copies >= 2).then_some(task)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn download_is_shared_cancelled_and_taken_over() -> Result<()> {
    let (mut cluster, server) = with_entry(3, "download_timeout = '5min'").await?;
    let (first, half) = held(&server, 1)?;
    let requests = [add(&cluster, 2), add(&cluster, 3)];
    half_way(&cluster, half).await?;
    server.publish("rm ./*.hold")?;
    for request in requests {
        assert_eq!(request.await??, first);
        let holders = (1..=3).filter(|node| stored(&cluster, *node).iter().any(|name| name.ends_with(".qcow2")));
        assert!(holders.count() >= 2);
    }
    assert_eq!(server.answers(IMAGE), ["200"]);

    let (second, half) = held(&server, 2)?;
    let requests = [add(&cluster, 2), add(&cluster, 3)];
    let id = half_way(&cluster, half).await?.id.to_string();
    assert!(admin(&cluster, &["task", "list"])?.contains("template/base"));
    assert!(admin(&cluster, &["task", "show", &id])?.contains(IMAGE));
    admin(&cluster, &["task", "cancel", &id])?;
    for request in requests {
        assert!(request.await?.is_err_and(|error| error.to_string().contains("cancelled")));
    }
    assert_eq!(cluster.waifuctl(1, &["task", "cancel", &id])?.status.code(), Some(Exit::NotFound.code().into()));
    wait("no partial downloads", async || partials(&cluster).is_empty().then_some(())).await?;

    assert!(admin(&cluster, &["task", "list", "--all", "result=cancelled"])?.contains(&id));

    // The download goes on without its client, and then without its node.
    let request = add(&cluster, 3);
    wait("the download", async || cluster.client(1).tasks().await.ok()?.value.pop()).await?;
    request.abort();
    half_way(&cluster, half).await?;
    cluster.daemon(3).kill9()?;
    wait("the version", async || (listed(&cluster).await.ok()? == [second, first]).then_some(())).await?;
    assert_eq!(server.answers(IMAGE), ["200", "200", "200", &format!("206 bytes={half}-")]);

    cluster.daemon(2).kill9()?;
    assert!(admin(&cluster, &["template", "catalog"])?.contains("debian-13"));
    let refresh = cluster.waifuctl(1, &["template", "refresh"])?;
    assert_eq!(refresh.status.code(), Some(Exit::NoQuorum.code().into()), "{refresh:?}");
    Ok(())
}
