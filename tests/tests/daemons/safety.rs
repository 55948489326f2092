//! Safety rules and healing, for VMs that are off.

use super::{
    backups::add_target,
    lines::{attempt, ctl, refused, shows},
    support::{text, three_with_template, with_template},
};
use anyhow::{Context as _, Result};
use std::{
    cell::RefCell,
    fs,
    time::{Duration, Instant},
};
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::{BackupTargets, Lab, ShiftedClock, WEBHOOK},
};

/// Waits until a VM has a complete replica with this interval, and returns its node.
async fn replicated(cluster: &Cluster, name: &str, every: u32) -> Result<String> {
    let (client, vm) = (cluster.client(1), name.parse()?);
    let found = async || {
        let replica = client.vm(&vm).await.ok()?.value.status.replica?;
        (replica.at.is_some() && replica.next_node.is_none() && replica.every == every)
            .then(|| replica.node.to_string())
    };
    wait(&format!("a replica of {name}"), found).await.with_context(|| format!("{:?}", attempt(cluster, "safety")))
}

#[tokio::test(flavor = "multi_thread")]
async fn rule_covers_later_vms_and_yields_to_their_settings() -> Result<()> {
    let cluster = three_with_template().await?;
    let create = |name: &str| ctl(&cluster, &format!("create -t disk -n {name} -m 64M -d 16M --no-start"));
    create("early")?;
    create("spared --failover manual")?;
    ctl(&cluster, "replicate spared --off")?;
    assert_eq!(ctl(&cluster, "list safety=none -o name")?, "early\nspared\n");
    refused(&cluster, "safety set --all --replica 1m --backup-at 03:00 --keep 7d", "backup target add")?;
    let said = ctl(&cluster, "safety set --all --replica 1m --failover automatic")?;
    assert!(said.contains("1 new replica needs") && said.contains("spared: a weaker setting"), "{said}");
    ctl(&cluster, "safety set -l env=prod --replica 10s --max-loss 1m")?;
    create("late --label env=prod --failover automatic")?;
    ctl(&cluster, "copy early twin")?;
    for (name, every) in [("early", 60), ("late", 10), ("twin", 60)] {
        replicated(&cluster, name, every).await?;
    }
    shows(&cluster, "show early", "by a rule: replica, failover").await?;
    shows(&cluster, "show late", "by a rule: replica, max loss").await?;
    shows(&cluster, "show spared", "switched off for this VM: replica, failover").await?;

    // The files have the rules and what people have set, and nothing that follows from them.
    let dir = tempfile::tempdir()?;
    let (file, export) = (dir.path().join("all.yaml"), cluster.waifuctl(1, &["export", "--all"])?.stdout);
    let export = String::from_utf8(export)?;
    let count = |words| export.matches(words).count();
    assert_eq!(
        ["kind: safety_rule", "replica_every", "failover: manual", "max_loss"].map(count),
        [2, 1, 1, 1],
        "{export}"
    );
    fs::write(&file, export)?;
    ctl(&cluster, &format!("apply -f {} --exact --check", text(&file)))?;

    assert!(ctl(&cluster, "safety set -l env=prod --failover manual")?.contains("can only ask for more"));
    assert!(ctl(&cluster, "safety set --all --replica 1m --failover automatic")?.contains("is unchanged"));
    ctl(&cluster, "label early team=a")?;
    refused(&cluster, "safety set -l team=a --max-loss 40s", "early: no automatic failover can keep")?;
    ctl(&cluster, "replicate spared --default")?;
    replicated(&cluster, "spared", 60).await?;
    ctl(&cluster, "replicate spared --every 1h")?;
    assert!(ctl(&cluster, "replicate spared --default")?.contains("keeps its replica"));
    refused(&cluster, "safety unset --all", "--yes")?;
    ctl(&cluster, "safety unset --all --yes")?;
    shows(&cluster, "show early", "no rule asks for its replica").await?;
    replicated(&cluster, "early", 60).await?;
    refused(&cluster, "label late env-", "deleted in a day")
}

#[tokio::test(flavor = "multi_thread")]
async fn loss_is_that_of_the_replica_and_the_advice_works() -> Result<()> {
    let (cluster, targets) = (three_with_template().await?, BackupTargets::new()?);
    ctl(&cluster, "create -t disk -n db -m 64M -d 16M --no-start")?;
    ctl(&cluster, "replicate db --every 1h")?;
    for name in ["nas", "far"] {
        add_target(&cluster, &targets, name, &targets.text(name))?;
    }
    ctl(&cluster, "backup create db --target nas")?;
    let line = ctl(&cluster, "safety")?;
    assert!(line.contains("(replica)"), "{line}");
    refused(&cluster, "safety set --all --boot-test sun --target nas", "--keep 7d")?;
    ctl(&cluster, line.split("To do: waifuctl ").nth(1).context("there is no advice")?.trim())?;
    assert!(!ctl(&cluster, "safety")?.contains("To do"));

    // A refused question leaves everything as it is.
    ctl(&cluster, "safety set --all --replica 1h")?;
    refused(&cluster, "safety unset --all", "the last schedule")?;
    assert!(ctl(&cluster, "safety rules")?.contains("1h"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_replica_is_replaced_and_then_set_aside() -> Result<()> {
    let mut cluster = three_with_template().await?;
    ctl(&cluster, "cluster set --heal-after 30s")?;
    ctl(&cluster, "create -t disk -n db -m 64M -d 16M -N n1 --no-start")?;
    ctl(&cluster, "replicate db --to n2 --every 20s")?;
    cluster.daemon(2).kill9()?;
    shows(&cluster, "safety safety=healing", "n2, which has its replica, does not answer").await?;
    shows(&cluster, "history db", "surplus=").await?;
    assert_eq!(replicated(&cluster, "db", 20).await?, "n3");
    shows(&cluster, "safety", "would have no quorum").await?;
    shows(&cluster, "safety", "after waifud recover").await?;
    cluster.start_daemon(2)?;
    shows(&cluster, "disk list --unclaimed", "db.moved-").await?;

    ctl(&cluster, "delete db --yes")?;
    wait("the undelete", async || ctl(&cluster, "undelete db").ok()).await?;
    let node = replicated(&cluster, "db", 20).await?;
    ctl(&cluster, &format!("node remove {node} --yes"))?;
    assert_ne!(replicated(&cluster, "db", 20).await?, node);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lasting_shortfall_alerts_and_so_does_its_end() -> Result<()> {
    let (lab, targets) = (Lab::plain(3)?, BackupTargets::new()?);
    let clock = ShiftedClock::new(&lab)?;
    let cluster = with_template(Cluster::start_with_clock(lab, WITHOUT_GUESTS, &clock).await?).await?;
    let hook = cluster.host(1).spawn("python3", ["-c", WEBHOOK])?;
    let clock = RefCell::new((clock, Instant::now()));
    let gets = async |words: &str| {
        let arrived = wait(words, async || {
            let (clock, moved) = &mut *clock.borrow_mut();
            if moved.elapsed() > Duration::from_secs(3) {
                clock.advance(6).ok()?;
                *moved = Instant::now();
            }
            hook.log().contains(words).then_some(())
        });
        arrived.await.with_context(|| hook.log())
    };
    add_target(&cluster, &targets, "nas", &targets.text("nas"))?;
    for line in [
        "notify set --webhook http://127.0.0.1:8099/",
        "create -t disk -n db -m 64M -d 16M -N n1 --no-start",
        "backup create db",
        "node cordon n2",
        "node cordon n3",
        "safety set --all --replica 1d",
    ] {
        ctl(&cluster, line)?;
    }
    shows(&cluster, "show db", "less safe than was asked: no node can keep its replica").await?;
    gets("VM db is less safe than was asked").await?;
    assert!(hook.log().contains("To do: waifuctl node uncordon n2"), "{}", hook.log());
    ctl(&cluster, "node uncordon n2")?;
    replicated(&cluster, "db", 24 * 3600).await?;
    gets("over: VM db is less safe than was asked").await?;

    // These hosts have no libvirt, so none can boot a guest.
    ctl(&cluster, "backup schedule db --every 1000w --keep 7d --boot-test sun")?;
    gets("the boot test of VM db cannot run").await
}
