//! VMs on a real Ceph: all that other pools can do, moves without a copy, and a Ceph that hangs.

mod copies;
mod failover;
mod firmware;
mod refusals;

use super::{
    cells::{expect, snapshots, write},
    guest::Guest,
    moves::run,
    support::{ctl, print_measurement, refused, says, shows, tiny, until, with_tiny},
};
use anyhow::{Context as _, Result};
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::{BackupTargets, Ceph, Lab},
};

const ON_CEPH: [&str; 6] = ["--pool", "ceph", "-d", "256M", "--add-disk", "data=256M"];

fn on(cluster: &Cluster, line: &str) -> Result<String> {
    ctl(cluster, 1, &Vec::from_iter(line.split(' ')))
}

fn ceph(cluster: &Cluster) -> Ceph<'_> {
    Ceph(cluster.host(4))
}

/// So many nodes with the pool `ceph`, which is on n4.
async fn with_ceph(nodes: usize) -> Result<Cluster> {
    let lab = Lab::new(4)?;
    let settings = format!("{WITH_GUESTS}{}", Ceph(lab.host(4)).start()?);
    let cluster = with_tiny(Cluster::start_on(lab, nodes, &settings).await?)?;
    for node in 1..=nodes {
        shows(&cluster, 1, &format!("node show n{node}"), "ceph (rbd): ok").await?;
    }
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_is_added_while_the_nodes_run() -> Result<()> {
    let cluster = with_tiny(Cluster::start_on(Lab::new(4)?, 2, WITH_GUESTS).await?)?;
    ceph(&cluster).start()?;
    refused(&cluster, 1, &["pool", "add", "ceph", "--ceph", "vms"], "copy /etc/ceph/ceph.conf")?;
    (1..=2).try_for_each(|node| ceph(&cluster).give_files_to(cluster.host(node)))?;
    refused(&cluster, 1, &["pool", "add", "ceph", "--ceph", "none"], "not all hosts can use")?;
    on(&cluster, "pool add ceph --ceph vms")?;
    let web = tiny(&cluster, "web", "n2", &ON_CEPH).await?;
    write(&cluster, &web, 0, 'a')?;
    on(&cluster, "migrate web --to n1")?;
    expect(&cluster, &Guest::named(&cluster, "web")?, "a").await?;
    on(&cluster, "delete web --now --yes")?;
    wait("the deletion of the pool", async || on(&cluster, "pool delete ceph").ok()).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_of_an_update_names_degraded_data() -> Result<()> {
    let cluster = with_ceph(2).await?;
    let notes = || says(&cluster, &["cluster", "update", "--dry-run"]).ok();
    let is_free = || notes().filter(|notes| !notes.contains("no host begins"));
    // The lab's manager has no modules.
    ceph(&cluster).run("ceph health mute MGR_MODULE_ERROR --sticky")?;
    wait("a healthy Ceph", async || is_free()).await?;
    ceph(&cluster).run("ceph osd pool set vms size 2; ceph osd pool set vms min_size 1")?;
    let is_held = || notes().filter(|notes| notes.contains("Degraded data redundancy"));
    wait("Ceph's words in the plan", async || is_held()).await.with_context(|| format!("{:?}", notes()))?;
    ceph(&cluster).run("ceph health mute PG_DEGRADED --sticky; ceph health mute PG_AVAILABILITY --sticky")?;
    wait("a muted check not to count", async || is_free()).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_does_all_that_others_do() -> Result<()> {
    let cluster = with_ceph(2).await?;
    let web = tiny(&cluster, "web", "n2", &ON_CEPH).await?;
    // As if n1 had had another pool under this name.
    let id = "/var/lib/waifud/volumes.made/ceph.pool";
    std::fs::write(cluster.host(1).path(id), "other")?;
    shows(&cluster, 1, "doctor -o json", &format!("accept this one: rm {id}")).await?;
    std::fs::remove_file(cluster.host(1).path(id))?;
    shows(&cluster, 1, "node show n1", "ceph (rbd): ok").await?;
    refused(&cluster, 1, &["set", "web", "--failover", "automatic"], "waifud join --witness")?;
    refused(&cluster, 1, &["replicate", "web"], "is on Ceph")?;
    write(&cluster, &web, 0, 'a')?;
    on(&cluster, "snapshot create web one")?;
    write(&cluster, &web, 1, 'b')?;
    on(&cluster, "disk grow web data 512M")?;
    run(&cluster, &web, "dd if=/dev/urandom of=/dev/vdb bs=1M seek=500 count=1 conv=fsync")?;
    on(&cluster, "disk add web more 16M")?;
    let register = format!("rados -p vms listomapkeys waifud-{} | grep -c ^client", web.id);
    wait("three clients", async || (ceph(&cluster).run(&register).ok()?.trim() == "3").then_some(())).await?;
    on(&cluster, "disk detach web more")?;

    let targets = BackupTargets::new()?;
    on(&cluster, &format!("backup target add nas {} --yes", targets.text("nas")))?;
    on(&cluster, "backup create web")?;
    for (name, line, letters) in [("back", "backup restore web --as back", "ab"), ("twin", "copy web@one twin", "a")] {
        on(&cluster, line)?;
        on(&cluster, &format!("start {name}"))?;
        expect(&cluster, &Guest::named(&cluster, name)?, letters).await?;
        on(&cluster, &format!("delete {name} --yes --now"))?;
    }
    let web = moves_without_a_copy(&cluster).await?;
    on(&cluster, "delete web --yes")?;
    on(&cluster, "undelete web")?;
    on(&cluster, "start web")?;
    expect(&cluster, &web, "abc").await?;
    on(&cluster, "snapshot restore web one --yes")?;
    expect(&cluster, &web, "a").await?;
    on(&cluster, "delete web --yes --now")?;
    let kept = on(&cluster, "disk list --unclaimed -o name")?;
    assert!(kept.lines().count() == 1 && kept.contains("-more"), "{kept}");
    on(&cluster, &format!("disk delete {} --yes", kept.trim()))?;
    let rest = || ceph(&cluster).run("rbd ls vms; rbd trash ls --all vms");
    wait("only the template", async || rest().ok()?.lines().all(|name| name.contains("-template_")).then_some(()))
        .await
        .with_context(|| format!("{:?}", rest()))
}

async fn moves_without_a_copy(cluster: &Cluster) -> Result<Guest> {
    on(cluster, "migrate web --rate 1M --no-wait")?;
    let receives = || cluster.host(1).exec("virsh", ["list", "--name"]).ok().filter(|names| !names.trim().is_empty());
    wait("the move to be under way", async || receives()).await?;
    on(cluster, "migrate web --cancel")?;
    let web = Guest::named(cluster, "web")?;
    write(cluster, &web, 2, 'c')?;
    on(cluster, "snapshot create web two")?;
    print_measurement(&says(cluster, &["migrate", "web"])?);
    let web = Guest::named(cluster, "web")?;
    expect(cluster, &web, "abc").await?;
    assert_eq!((web.owner, web.boots(cluster), snapshots(cluster, &web)?.len()), (1, 1, 2));
    assert_eq!(ceph(cluster).run("ceph osd blocklist ls 2> /dev/null")?, "");
    on(cluster, "stop web")?;
    lent_image_is_not_offered_for_deletion(cluster, &web).await?;
    on(cluster, "migrate web")?;
    on(cluster, "start web")?;
    Guest::named(cluster, "web")
}

/// As after a move from n1 that was undone: n2 has an image of the VM, and no note of a move.
async fn lent_image_is_not_offered_for_deletion(cluster: &Cluster, web: &Guest) -> Result<()> {
    let target = cluster.client(1).node(&"n2".parse()?).await?.value.id;
    let image = format!("vms/waifud-vm_{}_0_{target}_1-lent", web.id);
    ceph(cluster).run(&format!("rbd create --size 1M {image}"))?;
    let dry_run = ["migrate", "web", "--dry-run"];
    wait("n2 to see it", async || refused(cluster, 1, &dry_run, "still has its shared disks").ok()).await?;
    let unclaimed = on(cluster, "disk list --unclaimed -o name")?;
    assert!(!unclaimed.contains(&format!("{}.qcow2", web.id)), "{unclaimed}");
    ceph(cluster).run(&format!("rbd rm --no-progress {image}")).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn disks_move_to_and_from_it_and_a_hang_stops_no_other() -> Result<()> {
    let mut cluster = with_ceph(2).await?;
    let web = tiny(&cluster, "web", "n1", &["-d", "256M", "--add-disk", "data=256M", "--add-disk", "log=16M"]).await?;
    write(&cluster, &web, 0, 'a')?;
    let steps = [
        ("disk move web --pool ceph", "ab"),
        ("migrate web", "abc"),
        ("migrate web --pool default", "abcd"),
        ("migrate web --pool ceph", "abcd"),
        ("disk move web data --pool default", "abcd"),
        ("disk move web data --pool ceph", "abcd"),
    ];
    for (line, letters) in steps {
        let last = letters.chars().last().context("no letter")?;
        write(&cluster, &Guest::named(&cluster, "web")?, last as u8 - b'a', last)?;
        on(&cluster, line)?;
        expect(&cluster, &Guest::named(&cluster, "web")?, letters).await.context(line)?;
    }
    let web = Guest::named(&cluster, "web")?;
    assert_eq!((web.owner, web.boots(&cluster)), (2, 1));

    ceph(&cluster).run("kill -STOP $(cat osd.pid)")?;
    on(&cluster, "set web --description hangs --no-wait")?;
    let local = tiny(&cluster, "local", "n2", &[]).await?;
    for line in ["snapshot create local one", "stop local --force", "start local", "list", "disk list --unclaimed"] {
        on(&cluster, line)?;
    }
    shows(&cluster, 1, "doctor -o json", "Ceph does not answer").await?;
    shows(&cluster, 1, "doctor -o json", "ceph osd down ID").await?;
    // A daemon that starts meanwhile knows nothing of the guests yet.
    cluster.daemon(2).kill9()?;
    cluster.start_daemon(2)?;
    on(&cluster, "reboot local")?;
    local.serves(&cluster).await?;
    // Until it peers again, the placement group of a woken OSD can stay "laggy" and answer no request. So do as doctor says.
    ceph(&cluster).run("kill -CONT $(cat osd.pid) && ceph osd down 0")?;
    let causes = || (on(&cluster, "node show n2 -o json"), ceph(&cluster).run("ps -e; timeout 20 ceph status"));
    shows(&cluster, 1, "node show n2", "ceph (rbd): ok").await.with_context(|| format!("{:?}", causes()))?;
    until(&cluster.client(1), "web", VmState::Running).await?;
    expect(&cluster, &web, "abcd").await?;
    assert_eq!(web.boots(&cluster), 1);
    Ok(())
}
