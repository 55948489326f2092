//! The pools of the cluster, in directories. `tests/lab/stock/run` has those on NFS.

use super::{
    lines::{ctl, refused, shows},
    support::{text, with_template},
};
use anyhow::{Context as _, Result};
use std::fs;
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::Lab,
};

const DRIVE: &str = "/var/lib/waifud/drive";

fn on(cluster: &Cluster, host: usize, command: &str) -> Result<String> {
    cluster.host(host).exec("sh", ["-ec", command])
}

/// Waits until exactly these hosts have the pool.
async fn is_on(cluster: &Cluster, hosts: &str) -> Result<()> {
    let listed = || {
        let rows = ctl(cluster, "pool list name=big --columns node").ok()?;
        Some(Vec::from_iter(rows.split_whitespace().filter(|word| word.len() == 2)).join(" "))
    };
    wait(hosts, async || listed().filter(|listed| listed == hosts).map(drop))
        .await
        .with_context(|| format!("{:?}", listed()))
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_reaches_all_hosts_and_goes_only_when_it_is_empty() -> Result<()> {
    let mut cluster = with_template(Cluster::start_on(Lab::new(4)?, 3, WITHOUT_GUESTS).await?).await?;
    let add = format!("pool add big --dir {DRIVE}/");
    (1..=2).try_for_each(|host| on(&cluster, host, &format!("mkdir {DRIVE}")).map(drop))?;
    refused(&cluster, &add, &format!("mkdir -p {DRIVE}"))?;
    refused(&cluster, "pool add nas --nfs 192.0.2.1:/vms", "waifud-mount.socket")?;
    refused(&cluster, "pool add fast --zfs tank --node n2", "zfs")?;
    refused(&cluster, "pool add inner --dir /var/lib/waifud/volumes", "its pool default is in")?;
    on(&cluster, 3, &format!("mkdir {DRIVE}"))?;
    assert!(ctl(&cluster, &format!("{add} --dry-run"))?.contains("n3: ok"));
    assert_eq!(on(&cluster, 1, &format!("ls -A {DRIVE}"))?, "");
    ctl(&cluster, &add)?;
    ctl(&cluster, "create -t disk -n db -m 64M -d 16M -N n3 --pool big --no-start")?;
    assert!(ctl(&cluster, &add)?.contains("is unchanged"));
    refused(&cluster, &format!("{add} --node n2"), "also on other hosts")?;
    refused(&cluster, "pool add ram --dir /dev/shm", "is in memory")?;
    refused(&cluster, "pool add big --zfs tank", "cannot move")?;

    // A later host says what it lacks, and then gets the pool without a command.
    cluster.join_through(4, 1, WITHOUT_GUESTS)?;
    shows(&cluster, "doctor", &format!("mkdir -p {DRIVE}")).await?;
    // Meanwhile, nothing there waits for that pool.
    ctl(&cluster, "create -t disk -n other -m 64M -d 16M -N n4 --no-start")?;
    ctl(&cluster, "migrate other --to n1")?;
    ctl(&cluster, "migrate other --to n4")?;
    ctl(&cluster, "delete other --now --yes")?;
    wait("its notes to go", async || on(&cluster, 4, "! ls /var/lib/waifud/volumes/deleted/*/").ok()).await?;
    on(&cluster, 4, &format!("mkdir {DRIVE}"))?;
    shows(&cluster, "node show n4", "big (dir): ok").await?;
    assert!(ctl(&cluster, "pool set big --reserve 999T --dry-run")?.contains("are paused"));
    ctl(&cluster, "pool set big --reserve 999T --yes")?;
    shows(&cluster, "node show n4", "big (dir): full").await?;
    ctl(&cluster, "pool set big --default-reserve --node n2,n3")?;
    is_on(&cluster, "n2 n3").await?;

    let dir = tempfile::tempdir()?;
    let (file, export) = (dir.path().join("all.yaml"), cluster.waifuctl(1, &["export", "--all"])?.stdout);
    fs::write(&file, export)?;
    ctl(&cluster, &format!("apply -f {} --exact --check", text(&file)))?;

    refused(&cluster, "pool delete big", "db has a disk")?;
    assert_eq!(cluster.waifuctl(1, &["pool", "delete", "big"])?.status.code(), Some(7));
    ctl(&cluster, "snapshot create db one")?;
    ctl(&cluster, "delete db --yes")?;
    refused(&cluster, "pool delete big", "still holds")?;

    // The pool can be deleted while n3 is off. When n3 returns, it keeps the pool, because the deleted VM has its disk there.
    cluster.daemon(3).kill9()?;
    assert!(ctl(&cluster, "pool delete big")?.contains("n3: silent"));
    cluster.start_daemon(3)?;
    is_on(&cluster, "n3").await?;
    shows(&cluster, "doctor", "no longer gives this node the pool big").await?;
    ctl(&cluster, "undelete db")?;
    assert!(ctl(&cluster, "snapshot list db")?.contains("one"));
    ctl(&cluster, "delete db --now --yes")?;
    is_on(&cluster, "").await?;
    on(&cluster, 3, &format!("test -e {DRIVE}/waifud/n3/pool-id"))?;

    ctl(&cluster, &format!("pool add renamed --dir {DRIVE}"))?;
    ctl(&cluster, "pool delete renamed")?;
    wait("the hosts to close it", async || ctl(&cluster, &format!("{add} --dry-run")).ok()).await?;

    // One run of `apply` makes the pool and its VM.
    ctl(&cluster, &format!("apply -f {} --yes", text(&file)))?;
    is_on(&cluster, "n2 n3").await?;
    shows(&cluster, "show db", "big").await
}
