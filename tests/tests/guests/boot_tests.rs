//! Boot tests of a real guest's backups: by a schedule and by hand, with their pictures.

use super::{
    guest::virsh,
    support::{ctl, print_measurement, refused, says, words},
};
use anyhow::{Context as _, Result};
use std::{fs, time::Instant};
use waifud_api::backup::{BackupStatus, BootTest};
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::{BackupTargets, Lab, WEBHOOK, tiny_image},
};

/// Makes `login.raw` of the tiny guest, whose kernel then starts only busybox's `login`.
const WITH_LOGIN: &str = "export MTOOLS_SKIP_CHECK=1; qemu-img convert \"$0\" login.raw
    mtype -i login.raw@@1M ::syslinux.cfg | sed 's|APPEND.*|& rdinit=/bin/busybox -- sh -c \"/bin/busybox login\"|' > syslinux.cfg
    mcopy -o -i login.raw@@1M syslinux.cfg ::syslinux.cfg";

async fn tested(cluster: &Cluster, result: &str) -> Result<BootTest> {
    let ask = async || {
        let all = cluster.client(1).backup_status().await.ok()?.value;
        all.into_iter().find_map(|BackupStatus { boot_test, .. }| boot_test).filter(|test| test.result == result)
    };
    wait(&format!("a test that has {result}"), ask)
        .await
        .with_context(|| format!("{:?}", ctl(cluster, 1, &words("backup status"))))
}

/// Fetches the picture through n1, and returns its width.
fn screen(cluster: &Cluster, targets: &BackupTargets) -> Result<u32> {
    ctl(cluster, 1, &["backup", "screen", "db", &targets.text("screen.png")])?;
    let picture = fs::read(targets.path("screen.png"))?;
    assert!(picture.starts_with(b"\x89PNG") && picture.ends_with(b"IEND\xae\x42\x60\x82"));
    Ok(u32::from_be_bytes(picture[16..20].try_into()?))
}

#[tokio::test(flavor = "multi_thread")]
async fn schedule_boots_backups_where_there_is_room() -> Result<()> {
    let targets = BackupTargets::new()?;
    let cluster = Cluster::start(Lab::new(2)?, &format!("memory = \"1G\"\n{WITH_GUESTS}")).await?;
    let run = |line: &str| ctl(&cluster, 1, &words(line));
    let script = format!("cd {}; {WITH_LOGIN}", targets.text(""));
    cluster.host(1).exec("sh", ["-ec", &script, &tiny_image()?.display().to_string()])?;
    let hook = cluster.host(1).spawn("python3", ["-c", WEBHOOK])?;
    for line in [
        &format!("template add login --file {}", targets.text("login.raw")),
        &format!("backup target add nas {} --yes", targets.text("nas")),
        "notify set --webhook http://127.0.0.1:8099/",
        "create -t login -n db -m 512M --memory-max=520M -N n1 --no-start",
        "create -t login -n filler -m 512M --memory-max=520M -N n2 --no-start",
        "backup create db",
        "backup schedule db --every 1000w --keep 7d --boot-test sun",
    ] {
        run(line)?;
    }
    let skipped = tested(&cluster, "skipped").await?;
    assert!(skipped.reason.as_ref().is_some_and(|why| why.contains("memory")), "{skipped:?}");
    assert!(String::from_utf8(cluster.waifuctl(1, &["doctor"])?.stdout)?.contains("was skipped"));

    // A change of the schedule ends the pause before the next try.
    run("delete filler --now --yes")?;
    let began = Instant::now();
    run("backup schedule db --boot-test sat")?;
    let passed = tested(&cluster, "passed").await?;
    print_measurement(&format!("a scheduled boot test: {:.1?}", began.elapsed()));
    assert_eq!(passed.screen_on.context("no picture")?.as_str(), "n2");
    assert!(screen(&cluster, &targets)? >= 640);

    // The disks and the domain of a test are nothing for the doctor.
    std::thread::scope(|scope| {
        let line = words("backup verify --all --boot --expect never --within 5s");
        let cluster = &cluster;
        let test = scope.spawn(move || refused(cluster, 1, &line, "within 5 s"));
        while !test.is_finished() {
            let doctor = String::from_utf8(cluster.waifuctl(1, &["doctor"])?.stdout)?;
            assert!(!doctor.contains("unknown VM") && !doctor.contains("libvirt also has"), "{doctor}");
        }
        test.join().ok().context("the test has panicked")?
    })?;
    let failed = tested(&cluster, "failed").await?;
    assert!(screen(&cluster, &targets)? >= 640 && failed.at > passed.at);
    assert!(run("task list --all -o json")?.contains("console: (none) login:"));
    assert!(run("backup status")?.contains("unbootable"));
    assert!(says(&cluster, &words("backup restore db --as other --dry-run"))?.contains("has failed its boot test"));
    let doctor = cluster.waifuctl(1, &["doctor"])?;
    assert!(!doctor.status.success() && String::from_utf8(doctor.stdout)?.contains("did not print"));
    wait("the alert", async || hook.log().contains("the backup of VM db does not boot").then_some(())).await?;

    assert!(says(&cluster, &words("backup verify db --boot"))?.contains("its guest has booted"));
    tested(&cluster, "passed").await?;
    assert_eq!(virsh(cluster.host(2), &["list", "--all", "--name"])?.trim(), "");
    assert_eq!(run("disk list --unclaimed -o name")?, "");
    Ok(())
}
