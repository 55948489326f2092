//! Reports claim no more than was done, and changing one setting leaves the others.

use super::{add_target, newest, with_vm};
use crate::lines::{ctl, refused, shows};
use anyhow::Result;
use std::fs;
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS},
    lab::{BackupTargets, Lab},
};

#[tokio::test(flavor = "multi_thread")]
async fn status_names_a_missing_target_and_left_out_devices() -> Result<()> {
    let targets = BackupTargets::new()?;
    let lab = Lab::plain(3)?;
    // n2 seems to have virtiofsd, so its VMs can be given directories.
    let descriptor = r#"mount -t tmpfs qemu /usr/share/qemu; mkdir /usr/share/qemu/vhost-user
        echo '{"type": "fs"}' > /usr/share/qemu/vhost-user/fs.json"#;
    lab.host(2).exec("sh", ["-ec", descriptor])?;
    let cluster = with_vm(Cluster::start(lab, WITHOUT_GUESTS).await?, &targets).await?;
    refused(&cluster, &format!("backup target add nas {}", targets.text("typo/nas")), "does not exist")?;
    assert!(!targets.path("typo").exists());
    add_target(&cluster, &targets, "nas", &targets.text("nas"))?;
    ctl(&cluster, "backup create db")?;
    let id = newest(&cluster).await?.short_id();
    shows(&cluster, "audit -o json", &format!("{id} in nas: made on request")).await?;
    ctl(&cluster, "backup verify db")?;
    shows(&cluster, "backup status", "db\tn2\tok").await?;

    let shared = tempfile::tempdir_in("/var/tmp")?;
    let dir = shared.path().display().to_string();
    let add = format!("device add media --node n2 --dir {dir}");
    refused(&cluster, &add, &format!("mount --rbind -o nosuid,nodev {dir} {dir}"))?;
    let mount = |dir: &str| cluster.host(2).exec("mount", ["--rbind", "-o", "nosuid,nodev", dir, dir]);
    let below = format!("{dir}/my films");
    cluster.host(2).exec("mount", ["--mkdir", "-t", "tmpfs", "none", &below])?;
    mount(&dir)?;
    refused(&cluster, &add, &format!("nodev '{below}'"))?;
    mount(&below)?;
    ctl(&cluster, &add)?;
    ctl(&cluster, "set db --device media")?;
    shows(&cluster, "backup status", "db\tn2\tpartial").await?;
    shows(&cluster, "doctor", "backups leave out disks or directories of the host: db (media)").await?;
    ctl(&cluster, "set db --backup-without media")?;
    shows(&cluster, "backup status", "db\tn2\tok").await?;

    // As when its file system is unmounted.
    fs::rename(targets.path("nas"), targets.path("moved"))?;
    fs::create_dir(targets.path("nas"))?;
    shows(&cluster, "backup target list", "n1 cannot use it").await?;
    let status = cluster.client(1).backup_status().await?.value.remove(1);
    assert_eq!((status.state.as_str(), status.failure), ("unproven", None));
    assert_eq!(status.unreachable.as_deref(), Some("n1 cannot use the target nas"));
    let moved = ctl(&cluster, &format!("backup target add nas {} --yes", targets.text("moved")))?;
    assert!(moved.contains(&format!("replaces {}", targets.text("nas"))), "{moved}");
    settings_that_are_not_named_stay(&cluster).await
}

/// Nothing is sent to these servers, or fetched from them.
async fn settings_that_are_not_named_stay(cluster: &Cluster) -> Result<()> {
    refused(cluster, "notify set --mail-server smtp://127.0.0.1:1", "--mail-to")?;
    ctl(cluster, "notify set --mail-to a@example.org --mail-from rack@example.org --mail-server smtp://127.0.0.1:1")?;
    let shown = ctl(cluster, "notify set --mail-server smtp://127.0.0.1:2")?;
    assert!(shown.contains("to a@example.org, from rack@example.org, through smtp://127.0.0.1:2"), "{shown}");
    let shown = ctl(cluster, "notify set --mail-to b@example.org --mail-server smtp://127.0.0.1:2")?;
    assert!(shown.contains("from rack@example.org") && shown.contains("a@example.org gets no more mail"), "{shown}");

    ctl(cluster, "template catalog add own --url https://127.0.0.1:1/a.qcow2 --sums SUMS --user admin --title Own")?;
    let shown = ctl(cluster, "template catalog add own --url https://127.0.0.1:1/b.qcow2")?;
    assert!(shown.contains("no longer stands for https://127.0.0.1:1/a.qcow2"), "{shown}");
    let mut entries = cluster.client(1).catalog().await?.value;
    entries.retain(|entry| entry.name.as_str() == "own");
    let own = entries.remove(0);
    assert_eq!((own.sums.as_deref(), own.title.as_str(), own.user), (Some("SUMS"), "Own", "admin".parse().ok()));
    Ok(())
}
