//! Tests of the files that earlier releases leave: a state that must be migrated, and a log that must be purged.

use crate::{
    commands::raise_level,
    harness::Cluster,
    storage::{try_start, writes},
};
use rusqlite::Connection;
use std::{fs, path::Path, process::Command};
use waifud_consensus::{
    StartError,
    recover::Files,
    state::{self, View},
};
use waifud_model::{ca::CertificateAuthority, level};

/// Gives node 1 the files of a node of that release.
fn of_release(commit: &str) -> Cluster {
    let mut cluster = Cluster::simulated();
    let archive = format!("{}/../tests/released/{commit}/state/n1.tar.zst", env!("CARGO_MANIFEST_DIR"));
    let unpack = ["-xf", &archive, "--transform=s,.*/,,", "--wildcards", "*cluster/raft/*.db"];
    assert!(Command::new("tar").args(unpack).current_dir(cluster.config(1).dir).status().unwrap().success());
    cluster
}

/// The VMs of 0.1.0 have six CPUs, of which only the two of `full` run.
fn of_first_release() -> Cluster {
    let cluster = of_release("415722a");
    let db = Connection::open(cluster.dir(1).join("state.db")).unwrap();
    assert_eq!(db.execute("UPDATE vms SET desired = 'running' WHERE name = 'full'", []).unwrap(), 1);
    cluster
}

fn schema(db: &Connection) -> Vec<(String, Option<String>)> {
    let mut select = db.prepare("SELECT name, sql FROM sqlite_schema ORDER BY name").unwrap();
    select.query_map([], |row| Ok((row.get(0)?, row.get(1)?))).unwrap().map(Result::unwrap).collect()
}

#[tokio::test]
async fn older_state_is_inspected_and_refused_without_a_change() {
    let mut cluster = of_first_release();
    let dir = cluster.dir(1);
    let before = fs::read(dir.join("state.db")).unwrap();
    let files = Files::claim(&dir).unwrap();
    let copy = files.inspect().await.unwrap();
    assert_eq!((copy.migrated_from, copy.applied.level, copy.vms.len()), (Some(1), level::BASE, 4));
    assert!(files.is_older().unwrap());
    drop(files);
    let error = try_start(&mut cluster).await.unwrap_err();
    assert!(matches!(&error, StartError::Storage(why) if why.to_string().contains("not migrated")), "{error:?}");
    assert!(fs::read(dir.join("state.db")).unwrap() == before, "the file has changed");
}

#[tokio::test]
async fn takeover_migrates_an_older_state() {
    let cluster = of_first_release();
    let files = Files::claim(&cluster.dir(1)).unwrap();
    let copy = files.inspect().await.unwrap();
    files.take_over(copy.nodes[0].id, 7, copy.applied.at, Vec::new()).await.unwrap();
    assert!(!files.is_older().unwrap());

    let db = state::open(&cluster.dir(1).join("state.db")).unwrap();
    assert_eq!(schema(&db), schema(&state::open(Path::new(":memory:")).unwrap()));
    let view = View::new(&db);
    let info = view.cluster().unwrap().unwrap();
    assert_eq!(info.feature_level, level::BASE);
    assert_eq!(view.https_cas().unwrap(), [CertificateAuthority { certificate: info.ca_cert, key: info.ca_key }]);
    assert_eq!(view.reserved_by_node().unwrap().values().map(|reserved| reserved.cpus).sum::<u64>(), 2);
    let times: Vec<_> = view.vms().unwrap().iter().map(|vm| vm.power_at).collect();
    assert_eq!(times, [Some(copy.applied.at); 4]);
}

#[tokio::test(start_paused = true)]
async fn log_of_the_last_release_is_purged_once() {
    let mut cluster = of_release("4fdd1a4");
    let mut digests = Vec::new();
    for built in [1, 0] {
        cluster.start(1).await;
        assert_eq!(cluster.node(1).metrics().snapshots_built, built);
        let (index, digest) = cluster.node(1).state_digest().await.unwrap();
        cluster.until(1, "a purged log", |status| status.purged == Some(index)).await;
        digests.push(digest);
        cluster.kill(1).await;
    }
    assert_eq!(digests[0], digests[1]);
}

#[tokio::test(start_paused = true)]
async fn log_of_this_version_is_kept_for_new_nodes() {
    let mut cluster = Cluster::simulated().before_upgrade().grown(1).await;
    writes(&cluster, 0..5).await;
    cluster.node(1).propose(raise_level(level::FIFTH)).await.unwrap();
    cluster.kill(1).await;
    cluster.start(1).await;
    cluster.join(2).await;
    cluster.digest().await;
    assert_eq!(cluster.node(2).metrics().snapshots_received, 0);
}
