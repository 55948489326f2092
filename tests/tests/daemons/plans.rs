//! A dry run plans what its command then does.

use super::{
    backups::add_target,
    lines::{attempt, ctl, refused},
    support::three_with_template,
};
use anyhow::Result;
use waifud_api::migration::MigrationPlan;
use waifud_tests::{
    cluster::{SOON, wait},
    lab::BackupTargets,
};

const CREATE: &str = "create -t disk -m 64M -d 16M --no-start --spread app";

#[tokio::test(flavor = "multi_thread")]
async fn plans_count_earlier_vms_and_keep_groups_apart() -> Result<()> {
    let cluster = &three_with_template().await?;
    let plans = |line: &str| -> Result<Vec<MigrationPlan>> {
        let line = format!("{line} --dry-run -o json");
        Ok(serde_json::from_slice(&cluster.waifuctl(1, &Vec::from_iter(line.split(' ')))?.stdout)?)
    };
    let planned = ctl(cluster, &format!("{CREATE} -l app=db -n db --count 3 --dry-run"))?;
    assert!((1..=3).all(|node| planned.contains(&format!("would go to n{node}"))), "{planned}");

    ctl(cluster, &format!("{CREATE} -l app=db -n db --count 2 -N n1"))?;
    ctl(cluster, "node evacuate n1 --leave-stopped --yes")?;
    assert!(ctl(cluster, "node list")?.contains("evacuated"), "VMs that should stay keep no evacuation open");
    ctl(cluster, "node uncordon n1")?;
    let planned = plans("node evacuate n1")?;
    assert_ne!(planned[0].to, planned[1].to);
    ctl(cluster, "node evacuate n1 --yes")?;
    for plan in &planned {
        assert_eq!(Some(cluster.client(1).vm(&plan.vm).await?.value.node), plan.to);
    }

    ctl(cluster, "node uncordon n1")?;
    let other = cluster.client(1).vm(&"db-2".parse()?).await?.value.node;
    assert!(ctl(cluster, &format!("replicate db-1 --to {other}"))?.contains("another VM with the label app=db"));
    assert_eq!(plans("migrate db-1")?[0].to, Some("n1".parse()?));

    wait("the replica", async || ctl(cluster, "failover db-1 --dry-run").ok()).await?;
    ctl(cluster, &format!("node cordon {other}"))?;
    wait("the refusal", async || refused(cluster, "failover db-1 --dry-run", "cordoned").ok()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_vms_are_restored_as_planned() -> Result<()> {
    let targets = BackupTargets::new()?;
    let mut cluster = three_with_template().await?;
    add_target(&cluster, &targets, "nas", &targets.text("nas"))?;
    ctl(&cluster, &format!("{CREATE} -l app=db -n db --count 2 -N n3"))?;
    ctl(&cluster, "backup create db-1 db-2")?;
    cluster.daemon(3).terminate(SOON)?;
    let (cluster, dry_run) = (&cluster, "backup restore --lost --dry-run");
    let has_both = |plan: &String| plan.matches(", from backup").count() == 2;
    let plan = wait("the plan", async || ctl(cluster, dry_run).ok().filter(has_both)).await?;
    assert!(plan.contains(" on n1, from") && plan.contains(" on n2, from"), "{plan}");

    ctl(cluster, "node cordon n1")?;
    ctl(cluster, "node cordon n2")?;
    let (succeeded, refusal) = attempt(cluster, dry_run)?;
    assert!(!succeeded && refusal.contains("cordoned"), "{refusal}");
    assert_eq!(refusal.matches("cannot be restored").count(), 2, "{refusal}");
    ctl(cluster, "node uncordon n1")?;
    ctl(cluster, "node uncordon n2")?;

    ctl(cluster, "backup restore --lost --yes")?;
    for name in ["db-1", "db-2"] {
        let node = cluster.client(1).vm(&name.parse()?).await?.value.node;
        assert!(plan.contains(&format!("{name} on {node}, from")), "{name} is on {node}: {plan}");
    }
    Ok(())
}
