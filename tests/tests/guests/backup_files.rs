//! Files out of backups, read by the real libguestfs from disks that it has made, and put back by a real guest agent.

use super::support::{ctl, print_measurement, refused, words};
use anyhow::{Context as _, Result, ensure};
use std::{process::Command, time::Instant};
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, WITHOUT_GUESTS, wait},
    lab::{BackupTargets, Lab, Process, debian_image},
};

const LAB: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/lab");
const UNIT: &str = include_str!("../../../node/package/waifud-reader@.service");

/// Prints what a directory has besides its bytes.
const SHOW: &str = r"show() { (cd $1 && find . -printf '%p %y %m %Ts %l\n' | sort); }";

fn shell(script: &str) -> Result<String> {
    let output = Command::new("bash").args(["-ec", &format!("{SHOW}; {script}")]).output()?;
    let [out, errors] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    ensure!(output.status.success(), "{script}: {out}{errors}");
    Ok(out.trim().to_owned())
}

fn run(cluster: &Cluster, line: &str) -> Result<String> {
    ctl(cluster, 1, &words(line))
}

/// Does what the unit's socket does, because the lab's hosts have no systemd.
fn start_reader(cluster: &Cluster) -> Result<Process> {
    let script = UNIT.lines().find_map(|line| line.strip_prefix("ExecStart=/bin/bash -c '")?.strip_suffix('\''));
    let script = script.context("the unit's command")?.replace("$$", "$");
    let cache = format!("--setenv=WAIFUD_CACHE={}", shell(&format!(". {LAB}/cache.sh; echo $cache"))?);
    let guestfs = format!("{LAB}/guestfs.sh");
    let arguments =
        ["--listen=/run/waifud/reader.sock", "--accept", "--inetd", &cache, &guestfs, "bash", "-c", &script];
    cluster.host(1).spawn("systemd-socket-activate", arguments)
}

/// A node with the target `nas`, and the VM `db` on the disks of `file-systems.sh`. Also returns the files of its two disks.
async fn with_db(targets: &BackupTargets, made: &str, size: &str) -> Result<(Cluster, [String; 2])> {
    let cluster = Cluster::start(Lab::plain(1)?, &format!("accel = \"tcg\"\n{WITHOUT_GUESTS}")).await?;
    run(&cluster, &format!("backup target add nas {} --yes", targets.text("nas")))?;
    run(&cluster, &format!("template add all --file {made}/root.raw"))?;
    run(&cluster, &format!("create -t all -n db -m 64M -d {size} --add-disk data=128M --no-start"))?;
    let vm = "db".parse()?;
    let settled = async || Some(cluster.client(1).vm(&vm).await.ok()?.value).filter(|vm| !vm.status.pending);
    let id = wait("the VM", settled).await?.id;
    let files = ["qcow2", "data0-data.qcow2"].map(|end| format!("/var/lib/waifud/volumes/{id}.{end}"));
    wait("its disks", async || files.iter().all(|file| cluster.host(1).path(file).exists()).then_some(())).await?;
    Ok((cluster, files))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs libguestfs; tests/lab/test.sh files runs it"]
async fn every_file_system_gives_back_the_same_directory() -> Result<()> {
    let targets = BackupTargets::new()?;
    let made = shell(&format!("{LAB}/file-systems.sh"))?;
    let (cluster, [_, data]) = with_db(&targets, &made, "1G").await?;
    cluster.host(1).exec("qemu-img", ["convert", "-n", &format!("{made}/data.raw"), "-O", "qcow2", &data])?;
    run(&cluster, "backup create db")?;
    let refuses = |line: &str, why: &str| refused(&cluster, 1, &words(line), why);
    let same = |name: &str, from: &str| {
        let (wanted, got) = (format!("{made}/tree/docs"), targets.text(name));
        run(&cluster, &format!("backup get {from} {got}"))?;
        shell(&format!("diff --recursive --no-dereference {wanted} {got}; diff -a <(show {wanted}) <(show {got})"))
    };

    same("ext4", "db:/docs --partition 2")?;
    refuses(&format!("backup get db:/docs --partition 2 {}", targets.text("ext4/script")), "exists")?;
    refuses("backup files db:/", "needs libguestfs")?;
    let _reader = start_reader(&cluster)?;
    same("root", "db:/docs")?;
    same("xfs", "db:/docs --partition 3")?;
    same("btrfs", "db:/docs --partition 4")?;
    same("subvolume", "db:/docs --volume 4/home")?;
    same("two-disks", "db:/docs --volume system/wide")?;
    for partition in [1, 5] {
        let (wanted, got) = (format!("{made}/tree/docs/plain"), targets.text(&partition.to_string()));
        run(&cluster, &format!("backup get db:/docs/plain --partition {partition} {got}"))?;
        shell(&format!(
            "diff -r {wanted} {got}; diff <(show {wanted} | sed 's/ 755 / 700 /; s/ 644 / 600 /') <(show {got})"
        ))?;
    }

    let listed = run(&cluster, "backup files db:/docs/closed")?;
    assert!(listed.contains("key\tfile\t7\t0600\t2024-05-06T07:08:10"), "{listed}");
    let script = targets.text("script");
    run(&cluster, &format!("backup get db:/docs/script {script}"))?;
    assert_eq!(shell(&format!("stat --format='%a %Y' {script}; cat {script}"))?, "751 1714979290\n#!/bin/sh");
    // The link leads to /etc/passwd, which only the appliance and the host have.
    refuses("backup get db:/docs/far", "does not exist in the volume system/root")?;
    refuses("backup get db:/../../etc/passwd", "does not exist")?;
    refuses("backup files db:/ --volume store/files", "4/home (btrfs), 5 (ntfs), system/root (xfs)")?;
    refuses("backup get db:/docs --disk data", "choose a volume")?;
    same("second-disk", "db:/docs --disk data --partition 2")?;
    refuses("backup files db:/ --disk data --volume 3", "no such volume")?;

    // The host has its own processes, and the only ones of QEMU are its idle appliances.
    let appliances = cluster.host(1).exec("pgrep", ["qemu-system"])?;
    cluster.host(1).exec("kill", ["-KILL"].into_iter().chain(appliances.lines()))?;
    same("again", "db:/docs --disk data --volume system/wide").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs libguestfs; tests/lab/test.sh files runs it"]
async fn one_file_costs_a_fraction_of_a_restore() -> Result<()> {
    let targets = BackupTargets::new()?;
    let (mut cluster, [root, _]) = with_db(&targets, &shell(&format!("{LAB}/file-systems.sh"))?, "20G").await?;
    // A quarter of the disk gets data. It is the same noise, which keeps the target small. A restore still reads each chunk each time.
    let script = format!(
        r#"cd {}; head -c 64M /dev/urandom > noise
        seq 0 256 20416 | sed 's/.*/write -q -s noise &M 64M/' | qemu-io -t unsafe {root} > /dev/null
        {LAB}/guestfs.sh guestfish --format=qcow2 -a {root} -- run : part-init /dev/sda mbr \
            : part-add /dev/sda p 2048 20971519 : part-add /dev/sda p 20971520 -1 : wipefs /dev/sda1 : wipefs /dev/sda2 \
            : mkfs ext4 /dev/sda1 : mount /dev/sda1 / : mkdir-p /srv/docs : write /srv/docs/note small : umount-all \
            : mkfs xfs /dev/sda2 : mount /dev/sda2 / : mkdir-p /srv/docs : write /srv/docs/note small"#,
        targets.text("")
    );
    cluster.host(1).exec("sh", ["-ec", &script])?;
    run(&cluster, &format!("backup target add nas {} --rate 100G --yes", targets.text("nas")))?;
    run(&cluster, "backup create db --timeout 30m")?;
    run(&cluster, "delete db --now --yes")?;
    let _reader = start_reader(&cluster)?;

    let counters = format!("/proc/{}/io", cluster.daemon(1).pid());
    let read = || Ok::<u64, anyhow::Error>(shell(&format!("sed -n 's/^rchar: //p' {counters}"))?.parse()?);
    let measure = |what: &str, line: &str| {
        let (before, began) = (read()?, Instant::now());
        let output = run(&cluster, line)?;
        let (took, bytes) = (began.elapsed(), read()? - before);
        print_measurement(&format!("{what}: {took:.1?}, {} MiB read", bytes >> 20));
        anyhow::Ok((output, bytes))
    };
    let mut most = 0;
    for (what, partition) in [("a file from ext4", 1), ("from XFS", 2), ("from XFS again", 2)] {
        let (content, bytes) = measure(what, &format!("backup get db:/srv/docs/note --partition {partition}"))?;
        assert_eq!(content.trim(), "small");
        most = most.max(bytes);
    }
    let (_, whole) = measure("the restore of 20 GiB", "backup restore db --no-start --yes --timeout 30m")?;
    assert!(whole > 4 << 30 && most < whole / 10, "{most} of {whole} bytes");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; tests/lab/test.sh files runs it"]
async fn files_go_back_into_the_guest_and_replace_nothing() -> Result<()> {
    let targets = BackupTargets::new()?;
    let cluster = Cluster::start(Lab::new(2)?, WITH_GUESTS).await?;
    run(&cluster, &format!("backup target add nas {} --yes", targets.text("nas")))?;
    run(&cluster, &format!("template add debian --file {}", debian_image()?.display()))?;
    run(&cluster, "create -t debian -n web -m 512M -N n2 --wait cloud-init --timeout 20m")?;
    let inside = |script: &str| ctl(&cluster, 1, &["exec", "web", "--", "bash", "-ec", &format!("{SHOW}; {script}")]);
    inside(
        "mkdir -p /srv/docs/in; cd /srv/docs; echo old > 'in/a b'; ln -s 'in/a b' link; chown -R 1234:5678 in; chmod 4750 in/*; chmod 710 in
         cp -a /srv/docs /wanted",
    )?;
    // A backup freezes the guest, and its merge pauses it. Neither ends a command.
    let id = cluster.client(1).vm(&"web".parse()?).await?.value.id;
    std::thread::scope(|scope| {
        let command = scope.spawn(|| inside("while [ -e /srv ]; do echo .; sleep 0.1; done"));
        run(&cluster, "backup create web")?;
        while cluster.host(2).root_files(id)?.len() > 1 && !command.is_finished() {
            inside("true")?;
        }
        inside("rm -rf /srv")?;
        command.join().ok().context("the command has panicked")?
    })?;
    let put = |arguments: &str| {
        run(&cluster, &format!("backup get {arguments} --into web")).map(|path| path.trim().to_owned())
    };
    let same = |path: &str| {
        inside(&format!(
            "diff -r /wanted {path}; diff <(show /wanted) <(show {path}); [ $(stat -c %u:%g {path}/in/*) = 1234:5678 ]"
        ))
    };

    ctl(&cluster, 1, &["backup", "get", "web:/srv/docs/in/a b", "--into", "web"])?;
    assert_eq!(inside("stat -c '%a %u:%g' /srv/docs /srv/docs/in; rm -r /srv")?.trim(), "755 0:0\n710 1234:5678");
    assert_eq!(put("web:/srv/docs")?, "/srv/docs");
    same("/srv/docs")?;
    inside("echo new > '/srv/docs/in/a b'")?;
    let beside = put("web:/srv/docs")?;
    assert!(beside.starts_with("/srv/docs.backup-"), "{beside}");
    same(&beside)?;
    assert_eq!(put("web:/srv/docs/")?, format!("{beside}-2"));
    assert_eq!(put("web:/srv/docs/link /srv/other")?, "/srv/other/link");
    assert_eq!(inside("cat /srv/docs/link /srv/other/link")?.trim(), "new\nold");

    refused(&cluster, 1, &words("backup get web:/srv/docs --partition 1 --into web"), "name a directory")?;
    inside("mount -t tmpfs -o size=4k full /mnt")?;
    refused(&cluster, 1, &words("backup get web:/usr/bin/bash /mnt --into web"), "full")?;
    assert_eq!(inside("find /srv /mnt -name '.waifud-*' -o -name bash")?.trim(), "");
    Ok(())
}
