//! Each choice of a node avoids one whose libvirt is down.

use super::{
    cells::{expect, write},
    guest::Guest,
    support::{ctl, refused, three_with_tiny, tiny},
};
use anyhow::Result;
use waifud_tests::{cluster::wait, lab::BackupTargets};

#[tokio::test(flavor = "multi_thread")]
async fn moves_replicas_and_restores_go_elsewhere() -> Result<()> {
    let cluster = &three_with_tiny().await?;
    let on = |line: &str| ctl(cluster, 1, &Vec::from_iter(line.split(' ')));
    let targets = BackupTargets::new()?;
    let old = tiny(cluster, "web", "n2", &["--add-disk", "data=64M"]).await?;
    write(cluster, &old, 0, 'a')?;
    on(&format!("backup target add nas {} --yes", targets.text("nas")))?;
    on("backup create web")?;
    // Placement now prefers n2.
    for (name, node) in [("db", "n1"), ("large", "n3")] {
        on(&format!("create -t tiny -n {name} -m 1G -N {node} --no-start"))?;
    }
    cluster.host(2).libvirtd_kill()?;
    let dry_run = ["migrate", "db", "--to", "n2", "--dry-run"];
    wait("the news", async || refused(cluster, 1, &dry_run, "n2 cannot reach its libvirt").ok()).await?;
    assert!(on("migrate db --dry-run")?.contains("n3"));
    refused(cluster, 1, &["snapshot", "create", "web", "one"], "on n2: the hypervisor")?;
    refused(cluster, 1, &["wait", "web", "--for", "stopped", "--timeout", "8s"], "libvirt on n2 does not answer")?;
    on("replicate db")?;
    let replica = cluster.client(1).vm(&"db".parse()?).await?.value.status.replica;
    assert_eq!(replica.map(|replica| replica.node), Some("n3".parse()?));

    on("backup restore web --yes")?;
    let new = Guest::named(cluster, "web")?;
    assert_ne!(new.owner, 2);
    expect(cluster, &new, "a").await?;
    let is_cut_off = || cluster.host(2).exec("ip", ["link", "show", "up"]).is_ok_and(|links| !links.contains("vnet"));
    wait("the old guest to be cut off", async || is_cut_off().then_some(())).await?;
    cluster.host(2).libvirtd_start()?;
    wait("the old guest to end", async || old.process(cluster).is_none().then_some(())).await
}
