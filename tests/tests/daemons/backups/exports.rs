//! The disks of a VM with a backup schedule, whose first files are frozen layers.

use super::{
    add_target,
    changes::{settled, write},
    with_vm,
};
use crate::{
    lines::{ctl, refused, shows},
    support::three,
};
use anyhow::{Context as _, Result};
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::BackupTargets,
};

#[tokio::test(flavor = "multi_thread")]
async fn exports_backups_and_new_vms_have_all_layers_of_a_disk() -> Result<()> {
    let targets = BackupTargets::new()?;
    let mut cluster = with_vm(three().await?, &targets).await?;
    add_target(&cluster, &targets, "nas", &targets.text("nas"))?;
    ctl(&cluster, "backup schedule db --every 1d --keep 7d")?;
    let files = settled(&cluster, 1, 2).await?;
    let listed = cluster.client(1).disks().await?.value.disks;
    assert_eq!(
        listed.iter().find(|disk| files[1].ends_with(&disk.file)).and_then(|root| root.path.as_ref()),
        files.first()
    );
    write(&cluster, &targets, &files[0], 200)?;
    write(&cluster, &targets, &files[1], 102)?;
    ctl(&cluster, "backup create db")?;
    targets.with_sheet(cluster.host(1), "nas", "restic dump --no-lock --host db latest root.raw | cmp - root.raw")?;
    shows(&cluster, "task list --all -o json", "changed outside waifud").await?;

    let is_equal = |cluster: &Cluster, source: &str, format: &str, wanted: &str| {
        let file = targets.text(&format!("saved.{format}"));
        ctl(cluster, &format!("disk export {source} --to {file} --yes"))?;
        cluster
            .host(1)
            .exec("qemu-img", ["compare", "-f", format, &file, &targets.text(wanted)])
            .context(source.to_owned())
    };
    ctl(&cluster, "snapshot create db one")?;
    is_equal(&cluster, "db", "qcow2", "root.raw")?;
    is_equal(&cluster, "db@one data", "raw", "data.raw")?;
    refused(&cluster, "disk export db logs --to -", "root, data")?;
    shows(&cluster, "history db", "export disk data of snapshot one").await?;

    ctl(&cluster, "migrate db --to n3 --without-snapshots --yes")?;
    let unclaimed = async || Some(ctl(&cluster, "disk list --unclaimed -o name").ok()?.lines().next()?.to_owned());
    let left = wait("the copy on n2", unclaimed).await?;
    is_equal(&cluster, &format!("{left}@one"), "qcow2", "root.raw")?;
    refused(&cluster, &format!("disk attach db old {left}"), "disk to-vm")?;
    ctl(&cluster, &format!("disk to-vm {left} again"))?;
    ctl(&cluster, "disk delete n2:db.* --yes")?;
    ctl(&cluster, "migrate again --to n1")?;
    for node in [2, 3] {
        cluster.daemon(node).kill9()?;
    }
    is_equal(&cluster, "again", "qcow2", "root.raw").map(drop)
}
