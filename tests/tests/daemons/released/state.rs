//! The stored state of an earlier release still works.

use super::{api, releases, text};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::{fs, path::Path, process::Command};
use waifud_consensus::state::{View, open};
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS},
    lab::Lab,
};

/// The file with the released output of `waifuctl`, the arguments that produce it, and the fields that change by themselves.
const LISTS: [(&str, &[&str], &[&str]); 5] = [
    ("list.json", &["list"], &["status"]),
    ("node-list.json", &["node", "list"], &["alive", "since", "role", "version", "capacity", "reserved", "vms"]),
    ("template-list.json", &["template", "list"], &["nodes", "vms"]),
    ("net-peer-list.json", &["net", "peer", "list"], &[]),
    ("token-list.json", &["token", "list"], &[]),
];

#[tokio::test(flavor = "multi_thread")]
async fn released_state_loads_and_released_clients_still_work() -> Result<()> {
    for release in releases()? {
        let lab = Lab::plain(3)?;
        for host in lab.hosts() {
            let data = host.path("/var/lib/waifud");
            fs::create_dir_all(&data)?;
            let archive = release.join("state").join(format!("{}.tar.zst", host.name()));
            let unpacked = Command::new("tar")
                .args(["--zstd", "--extract", "--file"])
                .arg(archive)
                .arg("-C")
                .arg(&data)
                .status()?;
            ensure!(unpacked.success(), "tar failed");
        }
        let status: Value = serde_json::from_str(&text(&release, "state/cluster-status.json")?)?;
        let digest = digest(&lab.host(1).path("/var/lib/waifud/cluster/raft"))?;
        ensure!(status["state"]["digest"] == digest.as_str(), "today's digest of the released state is {digest}");

        let cluster = Cluster::resume(lab, WITHOUT_GUESTS).await?;
        for (file, arguments, observed) in LISTS {
            let answer = cluster.waifuctl(2, &[arguments, &["-o", "json"]].concat())?;
            let today: Value = serde_json::from_slice(&answer.stdout).context(file)?;
            let mut released: Vec<Value> = serde_json::from_str(&text(&release, &format!("state/{file}"))?)?;
            // The VM that was being deleted no longer exists.
            released.retain(|object| object["phase"] != "deleting");
            let released = Value::Array(released);
            same(&released, &today, observed).context(file)?;
        }
        let exported = cluster.waifuctl(3, &["export", "--all", "--with-user-data"])?;
        ensure!(exported.status.success(), "{}", String::from_utf8_lossy(&exported.stderr));
        // Documents name the model `host`, because a new VM without a model gets another one.
        let exported = String::from_utf8(exported.stdout)?.replace("cpu_model: host\n", "");
        assert_eq!(exported, text(&release, "state/export.yaml")?);
        api::compare(&cluster, &release)?;
    }
    Ok(())
}

/// Computed on a copy, because opening the state may change its tables.
fn digest(raft: &Path) -> Result<String> {
    let copy = tempfile::tempdir()?;
    let path = copy.path().join("state.db");
    fs::copy(raft.join("state.db"), &path)?;
    Ok(View::new(&open(&path)?).digest()?.to_string())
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
