//! `waifuctl apply` creates and changes VMs, templates and node labels from files, each time through another node.

use super::{
    lines::ctl,
    support::{disk_image, text, three},
};
use anyhow::Result;
use std::{fs, path::Path};
use waifud_tests::cluster::Cluster;

const SHOP: &str = "\
template:
- name: disk
  file: disk.qcow2
vm:
- name: web-1
  template: disk
  memory: 64M
  disk: 16M
  running: false
  labels: {app: shop}
  user_data:
    packages: [nginx]
- name: web-2
  template: disk
  memory: 64M
  disk: 16M
  disks: {data: 8M}
  running: false
  protected: true
  labels: {app: shop}
";

/// Applies `file`, and returns the exit code, stdout (the steps done) and stderr.
fn apply(cluster: &Cluster, node: usize, file: &str, more: &[&str]) -> Result<(i32, String, String)> {
    let output = cluster.waifuctl(node, &[&["apply", "-f", file], more].concat())?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let done = String::from_utf8_lossy(&output.stdout).replace('\t', " ");
    Ok((output.status.code().unwrap_or(-1), done, stderr))
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_creates_changes_prunes_and_accepts_exports() -> Result<()> {
    let cluster = three().await?;
    let dir = tempfile::tempdir()?;
    disk_image(dir.path())?;
    let path = dir.path().join("shop.yaml");
    let file = text(&path);
    fs::write(file, SHOP)?;

    let (code, plan, stderr) = apply(&cluster, 1, file, &["--dry-run", "-o", "json"])?;
    assert_eq!(code, 0, "{stderr}");
    assert!(plan.contains("add_version") && plan.contains("web-1"), "{plan}");
    let (code, done, stderr) = apply(&cluster, 1, file, &[])?;
    assert_eq!(
        (code, done.as_str()),
        (0, "template disk add_version done\nvm web-1 create done\nvm web-2 create done\n"),
        "{stderr}"
    );
    let (code, _, stderr) = apply(&cluster, 2, file, &[])?;
    assert_eq!((code, stderr.lines().last()), (0, Some("3 unchanged")), "{stderr}");

    let more = SHOP.replace(
        "memory: 64M\n  disk: 16M\n  running",
        "memory: 96M\n  cpus: 2\n  disk: 32M\n  description: a shop\n  running",
    );
    fs::write(file, more.replace("[nginx]", "[nginx, redis]"))?;
    let (code, _, stderr) = apply(&cluster, 3, file, &[])?;
    assert_eq!(code, 0, "{stderr}");
    for field in ["cpus", "memory", "disk", "description", "user_data"] {
        assert!(stderr.contains(field), "{field} is not in: {stderr}");
    }
    assert!(!stderr.contains("redis"), "{stderr}");
    let (code, _, stderr) = apply(&cluster, 1, file, &[])?;
    assert_eq!((code, stderr.lines().last()), (0, Some("3 unchanged")), "{stderr}");

    // The cluster finds invalid changes in a trial run, and they are reported next to the possible ones.
    fs::write(
        file,
        SHOP.replace(
            "template: disk\n  memory: 64M\n  disk: 16M\n  running",
            "template: disk\n  memory: 1K\n  running",
        ),
    )?;
    let (code, _, stderr) = apply(&cluster, 1, file, &[])?;
    assert!(code == 8 && stderr.contains("memory"), "{code} {stderr}");

    // Files can label nodes, but not create them.
    fs::write(file, "node:\n- name: n2\n  labels: {zone: a}\n- name: n9\n  labels: {zone: a}\n")?;
    let (code, done, stderr) = apply(&cluster, 1, file, &[])?;
    assert_eq!((code, done.as_str()), (8, "node n2 change done\nnode n9 cannot refused\n"), "{stderr}");
    assert!(stderr.contains("waifud join"), "{stderr}");
    let labelled = cluster.waifuctl(3, &["node", "list", "label.zone=a", "-o", "name"])?;
    assert_eq!(String::from_utf8_lossy(&labelled.stdout), "n2\n");

    for (arguments, name) in
        [(vec!["export", "--all", "--with-user-data"], "all.yaml"), (vec!["export", "--all", "--toml"], "all.toml")]
    {
        let exported = cluster.waifuctl(2, &arguments)?;
        let path = dir.path().join(name);
        fs::write(&path, &exported.stdout)?;
        let (code, _, stderr) = apply(&cluster, 3, text(&path), &[])?;
        let shown = String::from_utf8_lossy(&exported.stdout);
        assert_eq!((code, stderr.lines().last()), (0, Some("4 unchanged")), "{stderr}\n{shown}");
    }

    // Pruning deletes all VMs with this label except the protected one.
    fs::write(file, "kind: vm\nname: mail\ntemplate: disk\nmemory: 64M\nrunning: false\nlabels: {app: mail}\n")?;
    let (code, _, stderr) = apply(&cluster, 2, file, &["--prune", "-l", "app=shop", "--yes"])?;
    assert!(code == 8 && stderr.contains("protected"), "{code} {stderr}");
    let left = cluster.waifuctl(3, &["list", "-o", "name"])?;
    assert_eq!(String::from_utf8_lossy(&left.stdout), "mail\nweb-2\n");
    installer_of_windows_can_do_without_drivers(&cluster, dir.path()).await
}

async fn installer_of_windows_can_do_without_drivers(cluster: &Cluster, dir: &Path) -> Result<()> {
    let iso = dir.join("empty.iso");
    fs::write(&iso, [&[0; 16 * 2048][..], b"\x01CD001\x01", &[0; 2 * 2048 - 7]].concat())?;
    ctl(cluster, &format!("template add virtio-win --file {}", text(&iso)))?;
    ctl(cluster, &format!("template add setup --os windows --file {}", text(&iso)))?;
    let create = "create -t setup -m 64M -d 16M --no-start";
    ctl(cluster, &format!("{create} -n usual"))?;
    ctl(cluster, &format!("{create} -n option --drivers-cd none"))?;
    let file = dir.join("windows.yaml");
    fs::write(
        &file,
        "{kind: vm, name: filed, template: setup, memory: 64M, disk: 16M, running: false, drivers_cd: null}",
    )?;
    ctl(cluster, &format!("apply -f {}", text(&file)))?;
    for (name, has_drivers) in [("usual", true), ("option", false), ("filed", false)] {
        let hardware = cluster.client(1).vm(&name.parse()?).await?.value.hardware;
        assert_eq!([hardware.drivers_cd.is_some(), hardware.disk_bus.is_virtio()], [has_drivers; 2], "{name}");
    }
    let said = ctl(cluster, "create -t setup -d 16M --no-start --dry-run -o json")?;
    // A warning follows it.
    let preview: serde_json::Value =
        serde_json::Deserializer::from_str(&said).into_iter().next().expect("a preview")?;
    assert_eq!((preview["cpus"].as_u64(), preview["memory"].as_u64()), (Some(2), Some(4 << 30)), "{preview}");
    fs::write(&file, "{kind: vm, name: usual, description: only this}")?;
    ctl(cluster, &format!("apply -f {}", text(&file)))?;
    assert_eq!(cluster.client(1).vm(&"usual".parse()?).await?.value.description, "only this");
    fs::write(&file, "{kind: vm, name: new}")?;
    crate::lines::refused(cluster, &format!("apply -f {}", text(&file)), "template is missing")?;
    Ok(())
}
