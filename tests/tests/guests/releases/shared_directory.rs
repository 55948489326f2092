//! Two nodes of a release have one directory as their pool, and are upgraded in turn while a guest of each runs.

use super::run;
use crate::{
    cells::{expect, write},
    guest::Guest,
    support::{refused, tiny, until, with_tiny},
};
use anyhow::{Context as _, Result};
use waifud_model::{level, observed::VmState};
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::{BackupTargets, Lab},
};

const ON_NAS: [&str; 6] = ["--pool", "nas", "-d", "256M", "--add-disk", "data=256M"];

async fn has_pool(cluster: &Cluster, node: usize, health: &str) -> Result<()> {
    let words = format!("nas (dir): {health}");
    wait(&words, async || run(cluster, &format!("node show n{node}")).ok()?.contains(&words).then_some(())).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of a released version; tests/lab/upgrade.sh runs it"]
async fn each_node_keeps_its_own_vms() -> Result<()> {
    let mut cluster = with_tiny(Cluster::start_released(Lab::new(2)?, WITH_GUESTS).await?)?;
    if cluster.status(1).await?.feature_level != level::THIRD {
        // Earlier releases have no moves, and later ones share no directory.
        return Ok(());
    }
    let dirs = BackupTargets::new()?;
    let settings = format!("{WITH_GUESTS}[[pool]]\nname = \"nas\"\nkind = \"dir\"\npath = {:?}\n", dirs.text("nas"));
    let mut guests = Vec::new();
    for (node, letter) in [(1, 'a'), (2, 'b')] {
        cluster.configure(node, &settings)?;
        cluster.downgrade(node)?;
        has_pool(&cluster, node, "ok").await?;
        let guest = tiny(&cluster, &letter.to_string(), &format!("n{node}"), &ON_NAS).await?;
        write(&cluster, &guest, 0, letter)?;
        run(&cluster, &format!("snapshot create {letter} first"))?;
        guests.push(guest);
    }
    run(&cluster, &format!("backup target add far {} --yes", dirs.text("far")))?;
    for guest in &guests {
        upgrade(&mut cluster, guest, &settings).await?;
        let why = if guest.owner == 1 { "upgrade n2 first" } else { "whose directory is shared" };
        for verb in ["replicate", "migrate"] {
            refused(&cluster, 1, &[verb, "a", "--to", "n2"], why)?;
        }
    }
    assert_eq!(run(&cluster, "disk list --unclaimed -o name")?, "");
    refused(&cluster, 1, &["create", "-t", "tiny", "--pool", "nas"], "whose directory is shared")?;

    run(&cluster, "migrate a --to n2 --pool default")?;
    expect(&cluster, &Guest::named(&cluster, "a")?, "ax").await?;
    for (line, name, letters) in [
        ("snapshot restore a first --yes", "a", "a"),
        ("backup restore b --as back", "back", "bx"),
        ("snapshot restore b first --yes", "b", "b"),
    ] {
        run(&cluster, line)?;
        run(&cluster, &format!("start {name}"))?;
        expect(&cluster, &Guest::named(&cluster, name)?, letters).await?;
    }

    cluster.upgrade(1, WITH_GUESTS)?;
    let findings = String::from_utf8(cluster.waifuctl(2, &["doctor", "-o", "json"])?.stdout)?;
    assert!(findings.contains("shared pool nas: disks of b, snapshots or a replica of b"), "{findings}");
    let command = findings.split_once("keep it for n2: ").and_then(|(_, rest)| rest.split('"').next());
    cluster.host(2).exec("sh", ["-ec", command.context(findings.clone())?])?;
    has_pool(&cluster, 2, "ok").await?;
    run(&cluster, "disk add b more 16M")?;
    expect(&cluster, &guests[1], "b").await
}

/// Upgrades a guest's node, which then still backs it up and starts it, and lists no other disks.
async fn upgrade(cluster: &mut Cluster, guest: &Guest, settings: &str) -> Result<()> {
    let Guest { name, owner, .. } = guest;
    let process = guest.process(cluster);
    cluster.upgrade(*owner, settings)?;
    has_pool(cluster, *owner, "degraded").await?;
    until(&cluster.client(1), name, VmState::Running).await?;
    assert_eq!(guest.process(cluster), process);
    write(cluster, guest, 1, 'x')?;
    for verb in ["backup create", "stop", "start"] {
        run(cluster, &format!("{verb} {name}"))?;
    }
    let mut disks = cluster.client(1).disks().await?.value.disks;
    disks.retain(|disk| disk.node.as_str() == guest.host(cluster).name());
    assert!(disks.len() == 2 && disks.iter().all(|disk| disk.file.starts_with(&guest.id)), "{disks:?}");
    expect(cluster, guest, &format!("{name}x")).await
}
