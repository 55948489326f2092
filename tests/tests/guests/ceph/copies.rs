//! n3 becomes each kind of copy of n1, and reaches Ceph but no node. Then others tamper with the disks of n1's guest.

use super::{ON_CEPH, ceph, on, shows, with_ceph};
use crate::{
    cells::{expect, write},
    guest::Guest,
    support::{ctl, refused, tiny},
};
use anyhow::{Result, ensure};
use std::fs;
use waifud_tests::{
    cluster::{Cluster, SOON, wait},
    lab::{BackupTargets, program},
};

const SPARE: usize = 3;
const DATA: &str = "/var/lib/waifud";
/// The names of the images, the blocklist, the marks and the registers.
const ALL_SHARED: &str = "rbd ls vms | sort; ceph osd blocklist ls; for o in $(rados -p vms ls | grep ^waifud- | sort); do \
                          rados -p vms get $o -; rados -p vms listomapkeys $o; done";

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_a_node_leave_its_guest_alone() -> Result<()> {
    let mut cluster = with_ceph(2).await?;
    let web = tiny(&cluster, "web", "n1", &ON_CEPH).await?;
    write(&cluster, &web, 0, 'a')?;
    on(&cluster, "create -t tiny -n shop -m 256M -d 256M --pool ceph --node n2 --no-start")?;
    let dirs = BackupTargets::new()?;
    let [state, password] = ["state.age", "password"].map(|name| dirs.text(name));
    fs::write(&password, "correct horse")?;
    on(&cluster, &format!("backup target add nas {} --yes", dirs.text("nas")))?;
    for line in
        ["backup create web", "backup create shop", &format!("cluster backup {state} --password-file {password}")]
    {
        on(&cluster, line)?;
    }
    let settings = fs::read_to_string(cluster.host(1).path("/etc/waifud/waifud.toml"))?;
    cluster.configure(SPARE, &Vec::from_iter(settings.lines().skip(3)).join("\n"))?;
    cluster.lab().wire().partition(&[cluster.host(SPARE)], &[cluster.host(1), cluster.host(2)])?;
    let before = ceph(&cluster).run(ALL_SHARED)?;

    let restore = format!("{} restore {state} --password-file {password} --name n1", program("waifud")?.display());
    begin(&mut cluster, &format!("{restore} --drill"))?;
    shows(&cluster, SPARE, "show web -o json", "a recovery drill leaves Ceph and NFS alone").await?;
    refused(&cluster, SPARE, &["failover", "shop", "--force", "--yes"], "pool ceph")?;
    shows(&cluster, SPARE, "backup status -o json", "its node is silent").await?;
    ctl(&cluster, SPARE, &["backup", "restore", "--lost", "--yes"])?;
    for name in ["web", "shop"] {
        ensure!(cluster.client(SPARE).vm(&name.parse()?).await?.value.hardware.pool.is_default());
    }
    ctl(&cluster, SPARE, &["delete", "web", "web-old", "--now", "--yes"])?;
    cluster.daemon(SPARE).terminate(SOON)?;

    begin(&mut cluster, &restore)?;
    shows(&cluster, SPARE, "show web -o json", "belongs to another machine that is or was node n1").await?;
    ctl(&cluster, SPARE, &["delete", "web", "--now", "--yes"])?;
    cluster.daemon(SPARE).terminate(SOON)?;

    cluster.daemon(1).terminate(SOON)?;
    let clone = format!("cp -a {}/. {DATA}", cluster.host(1).path(DATA).display());
    begin(&mut cluster, &clone)?;
    cluster.start_daemon(1)?;
    let twin = "a guest at 192.0.2.1 has its disks on Ceph open in this node's name";
    shows(&cluster, SPARE, "show web -o json", twin).await?;
    refused(&cluster, SPARE, &["delete", "web", "--now", "--yes"], "192.0.2.1")?;
    cluster.daemon(SPARE).terminate(SOON)?;

    // After its restart, n1 registers every client on its host, which can include its own rbd commands.
    let is_added_by_n1 =
        |line: &str| line.starts_with("client ") && line.contains(" 192.0.2.1:") && !before.contains(line);
    let after = ceph(&cluster).run(ALL_SHARED)?;
    assert_eq!(Vec::from_iter(after.lines().filter(|line| !is_added_by_n1(line))), Vec::from_iter(before.lines()));
    write(&cluster, &web, 1, 'b')?;
    expect(&cluster, &web, "ab").await?;
    assert_eq!(web.boots(&cluster), 1);
    owner_notices(&cluster, &web).await
}

/// Gives the spare machine a new data directory, which a script fills.
fn begin(cluster: &mut Cluster, script: &str) -> Result<()> {
    cluster.host(SPARE).exec("sh", ["-ec", &format!("rm -rf {DATA}/*; {script}")])?;
    cluster.start_daemon(SPARE)
}

async fn owner_notices(cluster: &Cluster, web: &Guest) -> Result<()> {
    let tells = async |words| {
        shows(cluster, 1, "history web -o json", words).await?;
        shows(cluster, 1, "doctor -o json", words).await
    };
    assert!(!on(cluster, "history web -o json")?.contains("client of Ceph"));
    let image = format!("vms/$(rbd ls vms | grep {}.data)", web.id);
    ceph(cluster).run(&format!("sleep 600 2>&- | rbd watch {image} > /dev/null 2>&1 & echo $! > watch.pid"))?;
    tells("another client of Ceph, at 192.0.2.4").await?;
    let clients = format!("rados -p vms listomapkeys waifud-{} | grep ^client | cut -d' ' -f4", web.id);
    ceph(cluster).run(&format!("kill $(cat watch.pid); {clients} | xargs -n1 ceph osd blocklist add"))?;
    tells("its guest is on Ceph's blocklist as 192.0.2.1").await?;
    on(cluster, "stop web --force")?;
    on(cluster, "start web")?;
    expect(cluster, web, "ab").await?;
    let findings = || String::from_utf8(cluster.waifuctl(1, &["doctor", "-o", "json"]).ok()?.stdout).ok();
    wait("the finding to end", async || findings().filter(|all| !all.contains("blocklist"))).await?;
    ceph(cluster).run(&format!("rbd rename {image} vms/taken"))?;
    tells("the image of its disk data is gone from Ceph").await
}
