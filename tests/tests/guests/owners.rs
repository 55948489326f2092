//! Two nodes reach one directory, as with an NFS mount.

use super::support::{ctl, refused, three_with_tiny};
use anyhow::{Context as _, Result};
use std::{fs, os::unix::fs::symlink};
use waifud_tests::cluster::{Cluster, WITH_GUESTS, wait};

/// Repeats a command until it prints these words, whatever its status. Returns the rest of that line.
async fn prints(cluster: &Cluster, line: &str, words: &str) -> Result<String> {
    let output = || {
        let output = cluster.waifuctl(1, &Vec::from_iter(line.split(' '))).ok()?;
        String::from_utf8([output.stdout, output.stderr].concat()).ok()
    };
    let rest = wait(words, async || Some(output()?.split_once(words)?.1.split(['\n', '"']).next()?.to_owned()));
    rest.await.with_context(|| format!("{:?}", output()))
}

#[tokio::test(flavor = "multi_thread")]
async fn second_node_deletes_nothing_in_a_pool_or_among_the_images() -> Result<()> {
    let mut cluster = three_with_tiny().await?;
    let nas = cluster.host(3).path("/var/lib/waifud/nas");
    let settings = format!("{WITH_GUESTS}[[pool]]\nname = \"nas\"\nkind = \"dir\"\npath = {nas:?}\n");
    cluster.upgrade(1, &settings)?;
    prints(&cluster, "node show n1", "nas (dir): ok").await?;
    prints(&cluster, "create -t tiny -n db -m 256M -d 128M --pool nas --node n1 --no-start", "db").await?;
    let db = cluster.client(1).vm(&"db".parse()?).await?.value;
    let file = format!("{}.qcow2", db.id);
    let disk = nas.join(&file);
    let bytes = wait("the disk", async || fs::read(&disk).ok()).await?;

    let images = [1, 2].map(|node| cluster.host(node).path("/var/lib/waifud/images"));
    let unfinished = [nas.join(".new-of-n1"), images[0].join(".import-of-n1")];
    unfinished.iter().try_for_each(|file| fs::write(file, ""))?;
    cluster.daemon(2).kill9()?;
    fs::remove_dir_all(&images[1])?;
    symlink(&images[0], &images[1])?;
    cluster.upgrade(2, &settings)?;
    prints(&cluster, "doctor -o json", "belongs to node n1. Nodes cannot share a directory").await?;
    prints(&cluster, "doctor -o json", "images is also used by node n1").await?;
    prints(&cluster, "node show n2", "nas (unknown): unavailable").await?;
    prints(&cluster, "migrate db --to n2 --dry-run", "n2 cannot use pool nas").await?;
    prints(&cluster, "replicate db --to n2", "n2 cannot use pool nas").await?;
    assert_eq!(cluster.client(1).disks().await?.value.disks.len(), 1);

    // An unavailable pool would keep all images.
    cluster.upgrade(2, WITH_GUESTS)?;
    prints(&cluster, "create -t tiny -n other -m 256M -d 128M --node n3 --no-start", "other").await?;
    let has_image =
        |node| cluster.host(node).path(&format!("/var/lib/waifud/images/{}.qcow2", db.template.version)).exists();
    wait("the image on n3", async || has_image(3).then_some(())).await?;
    for line in ["delete db --yes", "delete other --yes --now", "template delete tiny --yes"] {
        ctl(&cluster, 1, &Vec::from_iter(line.split(' ')))?;
    }
    wait("n3 to collect its images", async || (!has_image(3)).then_some(())).await?;

    // Without libvirt, the VM is back before its disk is.
    cluster.host(1).libvirtd_kill()?;
    cluster.client(1).undelete_vm(&db.name).await?;
    refused(&cluster, 1, &["disk", "delete", &file, "--yes"], "db")?;
    cluster.host(1).libvirtd_start()?;
    assert_eq!(wait("the disk", async || fs::read(&disk).ok()).await?, bytes);
    assert!(has_image(1) && unfinished.iter().all(|file| file.exists()));
    let command = prints(&cluster, "doctor -o json", "when n2 no longer uses this one: ").await?;
    cluster.host(1).exec("sh", ["-ec", &command]).map(drop)
}
