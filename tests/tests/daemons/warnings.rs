//! Commands do what their options say, and warn of what may surprise.

use super::{
    backups::{add_target, with_vm},
    lines::{attempt, ctl, shows},
    support::{disk_image, text, three},
};
use anyhow::Result;
use waifud_tests::{cluster::wait, lab::BackupTargets};

#[tokio::test(flavor = "multi_thread")]
async fn options_count_and_surprises_are_named() -> Result<()> {
    let targets = BackupTargets::new()?;
    let cluster = &with_vm(three().await?, &targets).await?;
    let vm = async |name: &str| anyhow::Ok(cluster.client(1).vm(&name.parse()?).await?.value);
    ctl(cluster, &format!("template add office --os windows --file {}", text(&disk_image(&targets.path(""))?)))?;
    ctl(cluster, "create -t office -n plain -m 64M -d 16M --no-start --os other --drivers-cd none")?;
    let plain = vm("plain").await?;
    assert!(plain.hardware.os.is_other() && !plain.hardware.tpm);
    for line in ["set plain --node-label room=z --dry-run", "set plain --node-label room=z"] {
        assert!(ctl(cluster, line)?.contains("no node has room=z"), "{line}");
    }
    shows(cluster, "doctor", ": try: ").await?;

    ctl(cluster, "snapshot create db one")?;
    ctl(cluster, "snapshot restore db@one --yes")?;
    let routes: serde_json::Value = serde_json::from_str(&ctl(cluster, "net list --routes -o json")?)?;
    assert_eq!(routes[0]["via"], cluster.host(1).address().to_string());

    let db = vm("db").await?;
    let address = db.ip;
    ctl(cluster, "delete db --yes")?;
    let record = cluster
        .host(db.node.as_str()[1..].parse()?)
        .path(&format!("/var/lib/waifud/volumes/deleted/{}/vm.json", db.id));
    std::fs::write(&record, "{")?;
    wait("the record to be mended", async || std::fs::read(&record).ok().filter(|bytes| bytes.len() > 1)).await?;
    ctl(cluster, &format!("create -t disk -m 64M -d 16M --no-start --address {address}"))?;
    assert!(ctl(cluster, "undelete db")?.contains("it has a new address"));

    add_target(cluster, &targets, "nas", &targets.text("nas"))?;
    ctl(cluster, "backup create db --no-wait")?;
    wait("the backup", async || ctl(cluster, "backup verify db").ok()).await?;
    shows(cluster, "backup status -o json", "\"ok\"").await?;
    std::fs::rename(targets.path("nas"), targets.path("gone"))?;
    shows(cluster, "backup status -o json", "cannot use the target nas").await?;
    assert!(!attempt(cluster, "backup status -o json")?.1.contains("\"ok\""));
    Ok(())
}
