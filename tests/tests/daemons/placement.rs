//! Users choose addresses, require labels of nodes, and keep groups of VMs apart.

use super::{
    lines::{attempt, ctl, refused, shows},
    support::{key, small, three_with_template},
};
use anyhow::{Context as _, Result};
use futures::future::try_join_all;
use std::collections::BTreeSet;
use waifud_api::vm::{Vm, VmCreate};
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::BackupTargets,
};

const CREATE: &str = "create -t disk -m 64M -d 16M --no-start";

async fn vm(cluster: &Cluster, name: &str) -> Result<Vm> {
    Ok(cluster.client(1).vm(&name.parse()?).await?.value)
}

#[tokio::test(flavor = "multi_thread")]
async fn users_steer_placement() -> Result<()> {
    let cluster = &three_with_template().await?;
    let targets = BackupTargets::new()?;
    ctl(cluster, &format!("backup target add nas {} --yes", targets.text("nas")))?;
    address_is_chosen(cluster).await?;
    node_must_have_the_labels(cluster).await?;
    file_labels_a_node_and_requires_that(cluster, &targets).await?;
    concurrent_creates_are_spread(cluster).await?;
    remedy_of_the_doctor_spreads_a_group(cluster).await?;
    pool_at_its_reserve_is_avoided(cluster).await
}

async fn address_is_chosen(cluster: &Cluster) -> Result<()> {
    ctl(cluster, &format!("{CREATE} -n fixed -N n2 --address 10.77.9.9"))?;
    assert_eq!(vm(cluster, "fixed").await?.ip.to_string(), "10.77.9.9");
    let third = cluster.client(1).net().await?.value.nodes[2].subnet.hosts().nth(50).context("it is too small")?;
    ctl(cluster, &format!("{CREATE} -n local --address {third}"))?;
    assert_eq!(vm(cluster, "local").await?.node.as_str(), "n3");
    refused(cluster, &format!("{CREATE} --address 10.77.9.9 --dry-run"), "10.77.9.9 belongs to VM fixed")?;
    shows(cluster, "net list --routes", &format!("ip route add 10.77.9.9/32 via {}", cluster.host(2).address())).await
}

async fn node_must_have_the_labels(cluster: &Cluster) -> Result<()> {
    let create = format!("{CREATE} -n picky --node-label disk=nvme --node-label room=a");
    ctl(cluster, "node label n1 disk=nvme")?;
    refused(cluster, &create, "has no label room=a")?;
    ctl(cluster, "node label n3 disk=nvme room=a")?;
    ctl(cluster, &create)?;
    assert_eq!(vm(cluster, "picky").await?.node.as_str(), "n3");
    ctl(cluster, "backup create picky")?;
    ctl(cluster, "node label n3 room-")?;
    shows(cluster, "doctor", "picky needs a node with the label room=a").await?;
    refused(cluster, "backup restore picky --as twin", "waifuctl node label n1 room=a")?;
    ctl(cluster, "node label n1 room=a")?;
    ctl(cluster, "backup restore picky --yes")?;
    assert_eq!(vm(cluster, "picky").await?.node.as_str(), "n1");
    Ok(())
}

/// The VM `picky` was restored, so it has no template.
async fn file_labels_a_node_and_requires_that(cluster: &Cluster, targets: &BackupTargets) -> Result<()> {
    let documents = [
        "{kind: vm, name: filed, template: disk, running: false, memory: 64M, node_labels: {gpu: one}, address: 10.77.9.8}",
        "{kind: node, name: n2, labels: {gpu: one}}",
        "{kind: vm, name: picky, template: disk, node_labels: null}",
    ];
    std::fs::write(targets.path("vms.yaml"), documents.join("\n---\n"))?;
    ctl(cluster, &format!("apply -f {} --yes", targets.text("vms.yaml")))?;
    let filed = vm(cluster, "filed").await?;
    assert_eq!(format!("{} {} {}", filed.node, filed.ip, filed.node_labels), "n2 10.77.9.8 gpu=one");
    assert_eq!(vm(cluster, "picky").await?.node_labels.to_string(), "");
    Ok(())
}

async fn concurrent_creates_are_spread(cluster: &Cluster) -> Result<()> {
    // Without a group, this node would get none of them.
    ctl(cluster, &format!("{CREATE} -n large -N n1 --memory-max 2G"))?;
    let create = async |(name, through): (&str, usize)| {
        let labels = serde_json::from_str(r#"{"app":"web"}"#)?;
        let request = VmCreate { labels, spread: "app".to_owned(), ..small(name) };
        anyhow::Ok(cluster.client(through).create_vm(&request, &key(name)).await?.value.vm.node)
    };
    let nodes = try_join_all([("web-1", 1), ("web-2", 2), ("web-3", 3)].map(create)).await?;
    assert_eq!(nodes.iter().collect::<BTreeSet<_>>().len(), 3, "{nodes:?}");
    ctl(cluster, &format!("{CREATE} -n web-4 --label app=web --spread app"))?;
    let (_, report) = attempt(cluster, "doctor")?;
    assert!(!report.contains("share this node"), "four VMs do not fit on three nodes alone: {report}");
    Ok(())
}

async fn remedy_of_the_doctor_spreads_a_group(cluster: &Cluster) -> Result<()> {
    ctl(cluster, &format!("{CREATE} -n db --count 2 -N n2 --label app=db --spread app"))?;
    let before = vm(cluster, "db-1").await?;
    let report = cluster.client(1).node_doctor(&before.node).await?.value;
    let finding = report.findings.iter().find(|finding| finding.seen.starts_with("db-1, db-2 have the label app=db"));
    let remedy = finding.and_then(|finding| finding.remedy.as_deref()).with_context(|| format!("{report:?}"))?;
    let (commands, _) = remedy.split_once("; or").context("there is no second way")?;
    for command in commands.split(" && ").filter_map(|command| command.strip_prefix("waifuctl ")) {
        ctl(cluster, &format!("{command} --yes"))?;
    }
    let after = vm(cluster, "db-1").await?;
    assert!(after.node != before.node && after.ip == before.ip && after.spread == "app", "{after:?}");
    assert!(!attempt(cluster, "doctor")?.1.contains("share this node"));
    Ok(())
}

/// Other files fill the pool of n3, whose size would be enough for the VM.
async fn pool_at_its_reserve_is_avoided(cluster: &Cluster) -> Result<()> {
    const FULL: &str = "in pool default, which is less than its reserve";
    let on_n3 = |script| cluster.host(3).exec("sh", ["-ec", &format!("cd /var/lib/waifud; {script}")]);
    on_n3("cp -a volumes copy; mount -t tmpfs -o size=20G small volumes; cp -a copy/. volumes")?;
    ctl(cluster, &format!("{CREATE} -n spare -N n1"))?;
    ctl(cluster, "backup create spare")?;
    ctl(cluster, "replicate spare --to n3 --every 10s")?;
    let failover = "failover spare --force --dry-run";
    wait("the replica", async || ctl(cluster, failover).ok()).await?;
    on_n3("fallocate -l 340M volumes/filler; mount -o remount,size=400M volumes")?;
    shows(cluster, failover, FULL).await?;
    ctl(cluster, "replicate spare --off --yes")?;
    shows(cluster, "replicate spare --to n3 --dry-run", FULL).await?;
    refused(cluster, "backup restore spare --as again -N n3", FULL)
}
