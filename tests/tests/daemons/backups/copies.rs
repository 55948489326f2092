//! Copies and replaced VMs do not act as their original, and a restore keeps a VM's protection.

use super::{add_target, with_vm};
use crate::{
    lines::{attempt, ctl, refused, shows},
    support::three,
};
use anyhow::{Context as _, Result};
use waifud_api::{backup::BackupsQuery, vm::Vm};
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::BackupTargets,
};

async fn vm(cluster: &Cluster, name: &str) -> Result<Vm> {
    Ok(cluster.client(1).vm(&name.parse()?).await?.value)
}

/// Whether a forward leads to it, and whether a rule admits it. It must be closed in any case.
async fn acts(cluster: &Cluster, name: &str) -> Result<[bool; 2]> {
    shows(cluster, &format!("net check other {name} 22"), "accepts only what rules allow").await?;
    let forwards = cluster.client(1).forwards(Some(&name.parse()?)).await?.value;
    let is_admitted = attempt(cluster, &format!("net check {name} other 80"))?.1.contains("by the rule");
    Ok([!forwards.is_empty(), is_admitted])
}

/// The ids of its backups, the oldest first.
async fn backups(cluster: &Cluster, name: &str) -> Result<Vec<String>> {
    let mut all = cluster.client(1).backups(&BackupsQuery { vm: Some(name.parse()?) }).await?.value;
    all.sort_by_key(|backup| backup.created_at);
    Ok(all.iter().map(|backup| backup.id.to_string()).collect())
}

async fn replicated(cluster: &Cluster) -> Result<Vm> {
    let is_complete = |db: &Vm| db.status.replica.as_ref().is_some_and(|replica| replica.at.is_some());
    wait("a complete replica", async || vm(cluster, "db").await.ok().filter(is_complete)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_original_acts_and_it_stays_protected() -> Result<()> {
    let targets = BackupTargets::new()?;
    let cluster = with_vm(three().await?, &targets).await?;
    add_target(&cluster, &targets, "nas", &targets.text("nas"))?;
    for line in [
        "create -t disk -n other -m 64M -d 16M -N n1 --label app=other --no-start",
        "label db role=admin",
        "backup create db",
        "label db role- app=db",
        "net allow app=db 5432 --from app=other",
        "net allow app=other 80 --from app=db --from role=admin",
        "net forward add app=db 8080:80 --from 192.0.2.0/24",
        "backup restore db --as check --no-start",
        "copy db twin --no-start",
        "copy db second --no-start --active",
        "replicate db --to n3 --every 30s",
        "set db --failover automatic",
    ] {
        ctl(&cluster, line)?;
    }
    refused(&cluster, "net forward add app=db 8080:80 --from 192.0.0.0/8 --replace", "admits only 192.0.2.0/24")?;
    let was = replicated(&cluster).await?;
    assert_eq!(vm(&cluster, "check").await?.labels, was.labels, "a right that was withdrawn stays so");
    for (name, is_active) in [("db", true), ("check", false), ("twin", false), ("second", true)] {
        assert_eq!(acts(&cluster, name).await?, [is_active; 2], "{name}");
    }
    ctl(&cluster, "set twin --passive no")?;
    assert_eq!(acts(&cluster, "twin").await?, [true; 2]);
    ctl(&cluster, "delete check twin second --now --yes")?;

    refused(&cluster, "backup restore --undo db --yes", "no VM that db has replaced")?;
    assert!(ctl(&cluster, "backup restore db --yes")?.contains("gets a new one on n3"));
    let restored = replicated(&cluster).await?;
    assert!(restored.id != was.id && restored.failover == was.failover);
    assert_eq!([acts(&cluster, "db").await?, acts(&cluster, "db-old").await?], [[true; 2], [false; 2]]);
    std::fs::write(targets.path("db.yaml"), "kind: vm\nname: db\ntemplate: disk\n")?;
    let plan = ctl(&cluster, &format!("apply -f {} --prune -l app=db --yes", targets.text("db.yaml")))?;
    assert!(plan.contains("kept: vm db-old") && !plan.contains("- vm"), "{plan}");

    for line in ["backup create db", "backup create db-old", "set db --net-rate 1M", "set db-old --expires 1d"] {
        ctl(&cluster, line)?;
    }
    let (mut of_db, mut of_old) = (backups(&cluster, "db").await?, backups(&cluster, "db-old").await?);
    std::mem::swap(of_db.last_mut().context("no backup")?, &mut of_old[0]);
    ctl(&cluster, "backup restore --undo db --yes")?;
    let back = replicated(&cluster).await?;
    assert!(back.expires_at.is_none() && back.hardware.net_rate.get().is_some());
    assert_eq!((backups(&cluster, "db").await?, backups(&cluster, "db-old").await?), (of_db, of_old));
    assert_eq!((back.id, back.ip, &back.instance_id, back.failover), (was.id, was.ip, &was.instance_id, was.failover));
    assert_eq!([acts(&cluster, "db").await?, acts(&cluster, "db-old").await?], [[true; 2], [false; 2]]);
    ctl(&cluster, "delete db-old --now --yes")?;

    // The replica goes to a living node, and nothing goes back to a VM that cannot start.
    cluster.host(2).cut_power()?;
    shows(&cluster, "backup restore db -N n3 --dry-run", "gets a new one on n1").await?;
    shows(&cluster, "show db -o json", "silent").await?;
    ctl(&cluster, "backup restore db -N n3 --yes")?;
    assert_eq!(replicated(&cluster).await?.status.replica.context("no replica")?.node.as_str(), "n1");
    refused(&cluster, "backup restore --undo db --yes", "is silent")
}
