//! A Debian guest moves round the cluster while a command in an SSH session writes numbered blocks to both its disks.

use super::{
    super::{
        hardware::iso,
        support::{print_measurement, says},
    },
    *,
};

/// It ends by reading all blocks back.
const WRITER: &str = "n=0; until [ -e stop ]; do n=$((n+1)); echo $n; sleep 0.2; for to in numbers /dev/vdb; do \
    echo $n | sudo dd bs=4k seek=$n conv=notrunc,fsync of=$to status=none; done; done; \
    for from in numbers /dev/vdb; do sudo dd bs=4k skip=1 count=$n iflag=direct if=$from status=none | tr -d '\\0' | \
    cmp - <(seq $n) || exit; done";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; tests/lab/test.sh incidents runs it"]
async fn ssh_session_survives_moves() -> Result<()> {
    let bench = Bench::start(&debian_image()?).await?;
    let cluster = &bench.cluster;
    let guest = bench.check(&[Case("web-1", "n1", &["--add-disk", "data=1G"], "nocloud", true)]).await?.remove(0);
    let on = |command: &str| bench.key.run(cluster.host(OBSERVER), "tester", &guest.ip, command);
    let waifuctl = |line: &str| says(cluster, &Vec::from_iter(line.split(' ')));
    let cd = bench.directory.path().join("tools.iso");
    std::fs::write(&cd, iso("on the CD\n"))?;
    waifuctl(&format!("template add tools --file {}", cd.display()))?;
    waifuctl("cd insert web-1 tools")?;
    for name in ["one", "two", "three"] {
        on(&format!("echo {name} > snapshot; sync"))?;
        waifuctl(&format!("snapshot create web-1 {name}"))?;
    }
    let written = std::thread::scope(|scope| {
        let session = scope.spawn(|| on(WRITER));
        let moved = ["n2", "n3", "n1", "n3"]
            .iter()
            .try_for_each(|node| waifuctl(&format!("migrate web-1 --to {node}")).map(|said| print_measurement(&said)));
        on("touch stop").and(moved).and(session.join().map_err(|_| anyhow::anyhow!("the session has panicked"))?)
    })?;
    assert!(written.lines().count() > 4, "{written}");
    waifuctl("snapshot restore web-1 one --yes --timeout 20m")?;
    assert_eq!(eventually("the restored guest", BOOT, || on("cat snapshot").ok())?, "one\n");
    Ok(())
}
