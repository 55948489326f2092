//! The whole cluster in files: `export --all` rebuilds it elsewhere, and `apply --exact` makes the files the whole truth.

use super::{
    backups::{add_target, check_content, with_vm},
    lines::{ctl, shows},
    support::{text, three, three_with_template},
};
use anyhow::{Result, ensure};
use std::{collections::BTreeMap, fs, path::Path};
use waifud_api::backup::RecoverySheet;
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::{BackupTargets, WEBHOOK, program},
};

/// Runs `waifuctl` on n1 with these variables. Returns its exit status, and all that it has printed.
fn run(cluster: &Cluster, variables: &str, line: &str) -> Result<(u8, String)> {
    let script = format!("{variables} {} {line} 2>&1; echo $?", program("waifuctl")?.display());
    let output = cluster.host(1).exec("sh", ["-c", &script])?;
    let (printed, status) = output.trim_end().rsplit_once('\n').unwrap_or(("", output.trim_end()));
    Ok((status.parse()?, printed.to_owned()))
}

fn ends(cluster: &Cluster, variables: &str, line: &str, status: u8) -> Result<String> {
    let (ended, printed) = run(cluster, variables, line)?;
    ensure!(ended == status, "{line}: {ended}: {printed}");
    Ok(printed)
}

fn export(cluster: &Cluster, dir: &Path) -> Result<BTreeMap<String, String>> {
    ctl(cluster, &format!("export --all --with-user-data --dir {}", text(dir)))?;
    let read = |entry: fs::DirEntry| Ok((entry.file_name().display().to_string(), fs::read_to_string(entry.path())?));
    fs::read_dir(dir)?.map(|entry| read(entry?)).collect()
}

async fn has_content(cluster: &Cluster, targets: &BackupTargets, vm: &str) -> Result<()> {
    let node = cluster.client(1).vm(&vm.parse()?).await?.value.node;
    check_content(cluster, targets, node.as_str().trim_start_matches('n').parse()?, vm).await
}

fn mount_media(cluster: &Cluster) -> Result<String> {
    cluster.host(2).exec("mount", ["-t", "tmpfs", "-o", "nosuid,nodev", "media", "/media"])
}

/// Gives a cluster something of every kind, by the commands for each.
fn furnish(cluster: &Cluster, targets: &BackupTargets) -> Result<()> {
    add_target(cluster, targets, "nas", &format!("{} --rate 20M --yes", targets.text("nas")))?;
    fs::write(targets.path("defaults.yaml"), "kind: cloud_init\nvendor_data: {timezone: UTC}\n")?;
    mount_media(cluster)?;

    for line in [
        "cluster set --time-zone Europe/Berlin --overcommit-disk 3",
        "node set n2 --overcommit-disk 1",
        "node label n1 zone=a",
        "device add media --node n2 --dir /media",
        "pool add big --dir /var/lib/waifud --node n1,n2 --reserve 1G",
        "template catalog add own --url https://example.org/own.qcow2",
        &format!("apply -f {}", targets.text("defaults.yaml")),
        "net peer add laptop --key BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBA=",
        "net storage open ceph env=prod",
        "notify set --name rack --webhook http://192.0.2.1:8099/hush --heartbeat http://192.0.2.1:8099/hush-beat",
        "backup create db",
        "backup schedule --all --at 03:00 --keep 7d,4w",
        "backup schedule db --every 1000w --keep 2d",
        "safety set -l env=prod --replica 1m --failover automatic",
        "snapshot schedule -l env=prod --at 04:00 --keep 3d",
        "cluster sso map admins --role admin",
        "cluster sso map web --role operator --scope team=web --max-vms 3",
        "create -t disk -n dns -m 64M -d 16M --address 10.77.200.53 --expires 30d --no-start",
        "net allow env=prod 5432 --from team=web",
        "net forward add dns 5353:53/udp",
        "net forward add dns 53/udp --at 192.0.2.50",
    ] {
        ctl(cluster, line)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn exported_cluster_is_rebuilt_with_backups_and_alerts() -> Result<()> {
    let targets = BackupTargets::new()?;
    let first = with_vm(three().await?, &targets).await?;
    furnish(&first, &targets)?;
    let dir = targets.path("first");
    let (files, apply) = (export(&first, &dir)?, format!("apply -f {}", text(&dir)));
    for row in waifud_api::object::KINDS {
        assert!(files.values().any(|file| file.contains(&format!("\nkind: {}\n", row.info.kind))), "{}", row.info.kind);
    }
    let sheet: RecoverySheet = fs::read_to_string(targets.path("nas.sheet"))?.parse()?;
    assert!(files.values().all(|file| !file.contains("hush") && !file.contains(&sheet.password)));
    assert!(files["vm.dns.yaml"].contains("10.77.200.53\"\nexpires: 30d\n"), "{files:#?}");
    ends(&first, "", &format!("{apply} --exact --check"), 0)?;
    // Neither cloud-init data nor a person's own file is replaced.
    assert!(ends(&first, "", &format!("export --all --dir {}", text(&dir)), 7)?.contains("--with-user-data"));
    fs::write(targets.path("cluster.yaml"), "vm: []\n")?;
    ends(&first, "", &format!("export --all --dir {}", targets.text("")), 7)?;
    assert_eq!(fs::read_to_string(targets.path("cluster.yaml"))?, "vm: []\n");
    let backups = first.client(1).backups(&Default::default()).await?.value;

    let second = three_with_template().await?;
    mount_media(&second)?;
    let hook = second.host(1).spawn("python3", ["-c", WEBHOOK])?;
    let fresh = export(&second, &targets.path("fresh"))?;
    let refusal = ends(&second, "", &apply, 2)?;
    assert!(refusal.contains("WAIFU_BACKUP_TARGET_NAS_PASSWORD is not set"), "{refusal}");
    assert_eq!(export(&second, &targets.path("fresh"))?, fresh);

    let secrets = format!(
        "WAIFU_BACKUP_TARGET_NAS_PASSWORD={} WAIFU_ALERTS_WEBHOOK=http://192.0.2.1:8099/hush WAIFU_HEARTBEAT_URL=http://192.0.2.1:8099/hush-beat",
        sheet.password
    );
    let printed = ends(&second, &secrets, &format!("{apply} --disks-from nas"), 0)?;
    assert!(
        printed.contains("? heartbeat") && printed.contains("? forward 192.0.2.50") && !printed.contains("hush"),
        "{printed}"
    );
    assert!(
        !ctl(&second, "notify show")?.contains("heartbeat")
            && !ctl(&second, "net forward list")?.contains("192.0.2.50")
    );
    assert!(printed.contains("begin with new disks: dns"), "{printed}");
    has_content(&second, &targets, "db").await?;
    ends(&second, &secrets, &format!("{apply} --check"), 7)?;
    ends(&second, &secrets, &format!("{apply} --take-over"), 0)?;
    ends(&second, "", &format!("{apply} --exact --check"), 0)?;
    // A restored VM has no template.
    let mut expected = files.clone();
    expected.entry("vm.db.yaml".to_owned()).and_modify(|file| *file = file.replace("template: disk\n", ""));
    assert_eq!(export(&second, &targets.path("second"))?, expected);

    // The schedule makes a backup, and those of the first cluster stay.
    let own = async || {
        second
            .client(1)
            .backups(&Default::default())
            .await
            .ok()?
            .value
            .into_iter()
            .find(|one| one.scheduled && !one.foreign)
    };
    wait("a scheduled backup", own).await?;
    ctl(&second, "backup schedule db --now")?;
    wait("a prune", async || ctl(&second, "backup target prune nas").ok()).await?;
    wait("a prune", async || ctl(&first, "backup target prune nas").ok()).await?;
    let now = ctl(&first, "backup list db -o name")?;
    assert!(
        backups.iter().all(|backup| now.lines().any(|id| backup.id.to_string().starts_with(id))),
        "{backups:?} {now}"
    );
    ctl(&second, "notify test")?;
    assert!(hook.log().contains("rack"), "{}", hook.log());

    // A VM that may have been renamed since its backup does not get empty disks.
    ctl(&second, "delete db --yes")?;
    fs::write(targets.path("renamed.yaml"), "{kind: vm, name: db-2, template: disk}")?;
    let printed = ends(&second, "", &format!("apply -f {} --disks-from nas", targets.text("renamed.yaml")), 3)?;
    assert!(printed.contains("waifuctl rename db db-2"), "{printed}");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn vms_that_were_renamed_after_their_backups_get_their_own_disks() -> Result<()> {
    let targets = BackupTargets::new()?;
    let first = with_vm(three().await?, &targets).await?;
    add_target(&first, &targets, "nas", &format!("{} --yes", targets.text("nas")))?;
    // The second cluster lists the target before the backups are made.
    let (dir, second) = (targets.path("files"), three().await?);
    let sheet: RecoverySheet = fs::read_to_string(targets.path("nas.sheet"))?.parse()?;
    let (apply, password) = (format!("apply -f {} --disks-from nas", text(&dir)), "WAIFU_BACKUP_TARGET_NAS_PASSWORD");
    let right = format!("{password}={}", sheet.password);
    export(&first, &dir)?;
    let (status, printed) = run(&second, &format!("{password}=wrong"), &apply)?;
    assert!(status != 0 && printed.contains("nothing was changed"), "{printed}");
    let unmounted =
        format!("[backup_target]\nname = 'nas'\nlocation = '{}'\n[[vm]]\nname = 'db'\n", targets.text("empty"));
    fs::write(targets.path("unmounted.toml"), unmounted)?;
    let (status, printed) = run(&second, "", &format!("apply -f {} --disks-from nas", targets.text("unmounted.toml")))?;
    assert!(status != 0 && printed.contains("nothing was changed") && !targets.path("empty").exists(), "{printed}");
    ends(&second, &right, &format!("apply -f {}/backup_target.nas.yaml", text(&dir)), 0)?;
    for line in [
        "create -t disk -n next -m 64M -d 16M --no-start --expires 30d",
        "backup create next",
        "backup create db",
        "rename db former",
        "rename next db",
    ] {
        ctl(&first, line)?;
    }
    export(&first, &dir)?;
    ends(&second, "", &apply, 0)?;
    has_content(&second, &targets, "former").await?;
    assert!(ctl(&second, "export db")?.contains("expires: 30d\n"));
    ends(&second, "", &format!("{apply} --exact --check"), 0).map(drop)
}

const SHOP: &str = "\
vm:
- {name: web, template: disk, memory: 64M, disk: 16M, running: false, labels: {app: shop}, description: ours}
- {name: cache, template: disk, memory: 64M, disk: 16M, running: false, labels: {app: shop}}
- {name: mail, template: disk, memory: 64M, disk: 16M, running: false, labels: {app: mail}}
- {name: vault, template: disk, memory: 64M, disk: 16M, running: false, labels: {app: shop}, protected: true}
- {name: trial, template: disk, memory: 64M, disk: 16M, running: false, labels: {app: shop}, expires: 2h}
forward:
- {vm: web, ports: '8000:80'}
- {vm: cache, ports: '6379'}
- {vm: mail, ports: '2525:25'}
rule:
- {to: {app: shop}, ports: all}
- {to: {app: mail}, ports: 25}
snapshot_schedule:
- {vm: web, every: 1000w, keep: 2d}
- {vm: mail, every: 1000w, keep: 2d}
peer:
- {name: laptop, key: BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBA=}
";

#[tokio::test(flavor = "multi_thread")]
async fn exact_removes_what_the_files_lack() -> Result<()> {
    let (cluster, dir) = (three_with_template().await?, tempfile::tempdir()?);
    let path = dir.path().join("shop.yaml");
    let apply = |options: &str, status| ends(&cluster, "", &format!("apply -f {} {options}", text(&path)), status);
    fs::write(&path, SHOP)?;
    apply("--check", 7)?;
    apply("", 0)?;
    apply("--exact --check", 0)?;

    // A VM that cannot go keeps its forward and its schedule.
    fs::write(&path, "vm: [{name: cache, running: false, start_after: [mail]}]\nforward: []\nsnapshot_schedule: []\n")?;
    let printed = apply("--exact -l app=mail --dry-run", 8)?;
    assert!(printed.contains("! vm mail") && !printed.contains("to delete"), "{printed}");

    // Nor does it go for one that is refused.
    fs::write(&path, "vm: [{name: post, labels: {app: mail}}]\n")?;
    assert!(apply("--exact -l app=mail --yes", 7)?.contains("waifuctl rename"));

    let less = "vm: [{name: web, running: false, labels: {app: shop}}]\nforward: [{vm: web, ports: '8001:80'}]\nrule: []\nsnapshot_schedule: []\n";
    fs::write(&path, less)?;
    let printed = apply("--dry-run", 0)?;
    assert!(printed.contains("in no file, and kept: vm cache, vm mail, vm trial, vm vault, forward"), "{printed}");
    assert!(apply("--exact -l app=shop", 2)?.contains("use --yes"));
    let printed = apply("--exact -l app=shop --yes -q -o name", 0)?;
    assert_eq!(printed.lines().count(), 6, "{printed}");
    assert_eq!(ctl(&cluster, "list -o name")?, "mail\ntrial\nvault\nweb\n");
    let left = ctl(&cluster, "export --all")?;
    for (words, stays) in
        [("ours", false), ("8000", false), ("8001", true), ("2525", true), ("ports: all", false), ("25/tcp", true)]
    {
        assert_eq!(left.contains(words), stays, "{words}: {left}");
    }
    assert_eq!(left.matches("kind: snapshot_schedule").count(), 1, "{left}");

    // The files do not mention peers or templates.
    let printed = apply("--exact --yes", 0)?;
    assert!(printed.contains("kept: vm trial, vm vault;"), "{printed}");
    apply("--exact --check", 0)?;
    shows(&cluster, "net peer list", "laptop").await?;
    fs::write(&path, SHOP)?;
    assert!(apply("--dry-run", 0)?.contains("waifuctl undelete cache"));
    ctl(&cluster, "undelete cache")?;
    shows(&cluster, "net forward list", "6379").await
}

/// Answers a download with Ctrl-C for the process in a file.
const INTERRUPTS: &str = "import os, signal, socket, sys
server = socket.create_server(('', 8098))
print('listening', flush=True)
connection = server.accept()
os.kill(int(open(sys.argv[1]).read()), signal.SIGINT)
signal.pause()";

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_deleted_after_ctrl_c() -> Result<()> {
    let (cluster, dir) = (three_with_template().await?, tempfile::tempdir()?);
    ctl(&cluster, "create -t disk -n web -m 64M -d 16M --no-start")?;
    let (path, pid) = (dir.path().join("other.yaml"), dir.path().join("pid"));
    let server = cluster.host(1).spawn("python3", ["-c", INTERRUPTS, text(&pid)])?;
    wait("the server", async || server.log().contains("listening").then_some(())).await?;
    fs::write(
        &path,
        "template: [{name: slow, url: 'http://192.0.2.1:8098/slow', sha256: SUM}]\nvm: []\n"
            .replace("SUM", &"a".repeat(64)),
    )?;
    let noting_pid = format!(r#"sh -c 'echo $$ > {}; exec "$0" "$@"'"#, text(&pid));
    let printed = ends(&cluster, &noting_pid, &format!("apply -f {} --exact --yes", text(&path)), 6)?;
    assert!(printed.contains("- vm web") && printed.contains("the rest was not begun"), "{printed}");
    shows(&cluster, "list", "stopped").await
}
