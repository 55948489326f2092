//! A default guest holds no more of its host's memory than its size, and grows while it runs, also after a move.

use super::{
    guest::Guest,
    shell::Shell,
    support::{ctl, says, tiny, with_tiny, words},
};
use anyhow::{Context as _, Result};
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS},
    lab::Lab,
};

/// How many MiB of the guest's memory are resident on its host: the mappings of its first memory and of its device.
fn held(cluster: &Cluster, guest: &Guest) -> Result<u64> {
    let pid = guest.process(cluster).context("the guest does not run")?;
    let sum = "/^Size:/ { size = $2 } /^Rss:/ && size == 524288 { sum += $2 } END { print int(sum / 1024) }";
    Ok(guest.host(cluster).exec("awk", [sum, &format!("/proc/{pid}/smaps")])?.trim().parse()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_holds_only_its_size_and_grows_live() -> Result<()> {
    let cluster = &with_tiny(Cluster::start(Lab::new(2)?, WITH_GUESTS).await?)?;
    let run = |line: &str| says(cluster, &words(line));
    run("create -t tiny -n web -m 512M --memory-max 1000M -N n1 --no-wait")?;
    let web = Guest::named(cluster, "web")?;
    web.serves(cluster).await?;
    let total = |guest: &Guest| -> Result<i64> {
        let kib = Shell::open(cluster, guest)?.run("grep MemTotal /proc/meminfo | tr -dc 0-9")?.output;
        Ok(kib.parse::<i64>()? >> 10)
    };
    let first = total(&web)?;
    let fill =
        "mkdir /fill; mount -t tmpfs -o size=90% none /fill; dd if=/dev/zero bs=1M count=300 | tr '\\0' a > /fill/a";
    assert!(Shell::open(cluster, &web)?.run(fill)?.succeeded());
    assert!((300..=512).contains(&held(cluster, &web)?));

    // One size is no multiple of the device's pieces, and one is less than the guest has booted with.
    for size in [1000, 601, 500, 700] {
        let said = run(&format!("resize web -m {size}M"))?;
        assert_eq!(total(&web)? - first, size - 512, "{said}");
    }
    run("migrate web --to n2")?;
    let web = Guest::named(cluster, "web")?;
    assert!((300..=700).contains(&held(cluster, &web)?));
    run("resize web -m 800M")?;
    assert_eq!(total(&web)? - first, 288);
    assert!(!ctl(cluster, 1, &words("show web"))?.contains("pending"));

    // A small guest keeps its balloon.
    let small = tiny(cluster, "small", "n1", &[]).await?;
    assert!(!small.virsh(cluster, &["dumpxml", &small.id])?.contains("virtio-mem"));
    Ok(())
}
