//! The stored state of an earlier release still works.

use super::{LAST, api, disks, migration, releases, stored, text};
use crate::support::same_state;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::{path::Path, time::Duration};
use waifud_model::level;
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS},
    lab::eventually,
};

/// How long nodes that have just started may take to report their pools, and to finish a deletion.
const REPORTED_WITHIN: Duration = Duration::from_mins(1);

/// The fields of a node that depend on the machine that runs the test, and on the moment.
const OF_THE_MACHINE: &[&str] = &[
    "alive", "since", "role", "version", "capacity", "reserved", "vms", "size", "free", "used", "threads", "kvm",
    "machine", "health",
];

/// The file with the released output of `waifuctl`, the arguments that produce it, and the fields that change by themselves.
const LISTS: [(&str, &[&str], &[&str]); 4] = [
    ("node-list.json", &["node", "list"], OF_THE_MACHINE),
    ("template-list.json", &["template", "list"], &["nodes", "vms"]),
    ("net-peer-list.json", &["net", "peer", "list"], &[]),
    ("token-list.json", &["token", "list"], &[]),
];

/// The lists of releases that have snapshots and backups.
const STORAGE_LISTS: [(&str, &[&str]); 3] = [
    ("snapshot-list-full.json", &["snapshot", "list", "full"]),
    ("backup-list.json", &["backup", "list"]),
    ("backup-target-list.json", &["backup", "target", "list"]),
];

/// What releases since 0.4 store beside those.
const SETTINGS: [(&str, &[&str]); 6] = [
    ("net-forward-list.json", &["net", "forward", "list"]),
    ("net-rule-list.json", &["net", "rule", "list"]),
    ("backup-schedule.json", &["backup", "schedule"]),
    ("snapshot-schedule.json", &["snapshot", "schedule"]),
    ("cluster-set.json", &["cluster", "set"]),
    ("cluster-sso-show.json", &["cluster", "sso", "show"]),
];

#[tokio::test(flavor = "multi_thread")]
async fn released_state_loads_and_released_clients_still_work() -> Result<()> {
    for release in releases()? {
        open(&release).await.with_context(|| release.display().to_string())?;
    }
    Ok(())
}

async fn open(release: &Path) -> Result<()> {
    let (mut cluster, _repository) = stored(release, 3)?;
    let status: Value = serde_json::from_str(&text(release, "state/cluster-status.json")?)?;
    if status["feature_level"].as_u64().context("no level")? < u64::from(level::BASE) {
        migration::recover_and_rejoin(&mut cluster).await?;
    } else {
        cluster.start_all().await?;
    }
    if release.ends_with(LAST) {
        api::compare(&cluster, release)?;
    }
    is_whole(&mut cluster, release).await
}

/// Checks everything that the release has stored on three nodes, and that a fourth one gets the same state.
pub(crate) async fn is_whole(cluster: &mut Cluster, release: &Path) -> Result<()> {
    let has = |file: &str| release.join("state").join(file).exists();
    has_same_vms(cluster, release)?;
    for list in LISTS {
        compare_list(cluster, release, list)?;
    }
    if has("cluster-set.json") {
        for (file, arguments) in SETTINGS {
            compare_list(cluster, release, (file, arguments, &["next_at", "addresses"]))?;
        }
    }
    if has("repository.tar.zst") {
        for (file, arguments) in STORAGE_LISTS {
            compare_list(cluster, release, (file, arguments, &[]))?;
        }
        disks::are_whole(cluster).await?;
    }
    if has("snapshot-list-kept.json") {
        for vm in ["kept", "moved"] {
            compare_list(cluster, release, (&format!("snapshot-list-{vm}.json"), &["snapshot", "list", vm], &[]))?;
        }
        disks::moved_vm_is_whole(cluster).await?;
        disks::incremental_backups_are_whole(cluster, release).await?;
        if text(release, "state/export.yaml")?.contains("name: guarded") {
            disks::copy_holds(cluster, "guarded", &[41]).await?;
        }
        disks::replica_is_whole(cluster).await?;
    }
    cluster.join_through(4, 1, WITHOUT_GUESTS)?;
    same_state(cluster, &[1, 2, 3, 4]).await
}

/// Compares the list of VMs and their documents, as n1 has them.
pub(crate) fn has_same_vms(cluster: &Cluster, release: &Path) -> Result<()> {
    compare_list(cluster, release, ("list.json", &["list"], &["status"]))?;
    let exported = cluster.waifuctl(1, &["export", "--all", "--with-user-data"])?;
    ensure!(exported.status.success(), "{}", String::from_utf8_lossy(&exported.stderr));
    let [exported, released] = [String::from_utf8(exported.stdout)?, text(release, "state/export.yaml")?];
    let placeholder = format!("template: no-template@{}\n", "0".repeat(64));
    // Documents name hardware that a new VM would not get, and the expiry. Older exports lack those.
    let is_known = |line: &&str| {
        let added = [
            "cpu_model: host",
            "multiqueue: false",
            "generation_id: false",
            "expires: ",
            "address: ",
            "memory_max: null",
            "exclusive: ",
            "keep: ",
            "manual_refresh: ",
        ];
        !added.iter().any(|start| line.starts_with(start)) || released.contains(*line)
    };
    // They also lack the addresses, and most kinds. The nodes came after the templates.
    let documents = |text: &str| {
        let kinds = ["vm", "template", "node", "forward", "rule"].map(|kind| format!("kind: {kind}\n"));
        let mut all = Vec::from_iter(
            text.split("---\n").filter(|one| kinds.iter().any(|kind| one.starts_with(kind))).map(str::to_owned),
        );
        all.sort();
        all
    };
    let exported: String = exported.split_inclusive('\n').filter(is_known).collect();
    assert_eq!(documents(&exported), documents(&released.replace(&placeholder, "")));
    Ok(())
}

fn compare_list(
    cluster: &Cluster,
    release: &Path,
    (file, arguments, observed): (&str, &[&str], &[&str]),
) -> Result<()> {
    let mut released: Value = serde_json::from_str(&text(release, &format!("state/{file}"))?)?;
    if let Value::Array(objects) = &mut released {
        // The VM that was being deleted no longer exists.
        objects.retain(|object| object["phase"] != "deleting");
        if file.starts_with("snapshot-list") {
            // The size of a snapshot is that of its files' blocks, which an archive does not keep.
            objects.iter_mut().filter_map(Value::as_object_mut).for_each(|snapshot| drop(snapshot.remove("size")));
        }
    }
    let compare = || -> Result<()> {
        let answer = cluster.waifuctl(1, &[arguments, &["-o", "json"]].concat())?;
        let today: Value = serde_json::from_slice(&answer.stdout).with_context(|| format!("{answer:?}"))?;
        same(&released, &today, observed)
    };
    eventually(file, REPORTED_WITHIN, || compare().ok()).or_else(|_| compare()).with_context(|| file.to_owned())
}

/// Fails unless `today` has everything in `released`, except for the fields in `observed`. It may have more.
fn same(released: &Value, today: &Value, observed: &[&str]) -> Result<()> {
    match (released, today) {
        (Value::Object(released), Value::Object(today)) => {
            for (name, value) in released.iter().filter(|(name, _)| !observed.contains(&name.as_str())) {
                same(value, today.get(name).unwrap_or(&Value::Null), observed).with_context(|| name.clone())?;
            }
        }
        (Value::Array(released), Value::Array(today)) if released.len() == today.len() => {
            for (released, today) in released.iter().zip(today) {
                same(released, today, observed)?;
            }
        }
        _ => ensure!(released == today, "{released} became {today}"),
    }
    Ok(())
}
