//! `cluster reboot` and `cluster shutdown`. The hosts' commands only leave a file, and the test does what they ask.

use super::{
    cells::{expect, snapshots, write},
    guest::Guest,
    moves::run,
    support::{ctl, print_measurement, refused, says, tiny, until, with_tiny, words},
};
use anyhow::{Result, ensure};
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::Lab,
};

const ASKED: &str = "/run/waifud/asked";
const WRITTEN_MIB: u64 = 64;

async fn two_hosts_and_a_witness() -> Result<Cluster> {
    let commands = format!(
        "reboot_command = ['touch', '{ASKED}']\npoweroff_command = ['touch', '{ASKED}']\nforce_poweroff_command = []\n"
    );
    let mut cluster = Cluster::start_on(Lab::new(3)?, 2, &format!("{commands}{WITH_GUESTS}")).await?;
    cluster.join_as_witness(3, 1)?;
    cluster.daemon(3).kill9()?;
    cluster.configure(3, "reboot_command = []\npoweroff_command = []\n")?;
    cluster.start_daemon(3)?;
    with_tiny(cluster)
}

async fn go_down(cluster: &mut Cluster, node: usize) -> Result<()> {
    wait(&format!("n{node} to go down"), async || cluster.host(node).path(ASKED).exists().then_some(())).await?;
    cluster.shut_down(node)?;
    let new_boot = "cat /proc/sys/kernel/random/uuid > $0 && mount --bind $0 /proc/sys/kernel/random/boot_id";
    cluster.host(node).exec("sh", ["-c", new_boot, &format!("/var/lib/libvirt/boot-{node}")]).map(drop)
}

async fn is_on(cluster: &Cluster, vm: &str, node: usize) -> Result<Guest> {
    wait(&format!("{vm} on n{node}"), async || Guest::named(cluster, vm).ok().filter(|guest| guest.owner == node))
        .await?;
    until(&cluster.client(node), vm, VmState::Running).await?;
    Guest::named(cluster, vm)
}

fn sent_by(cluster: &Cluster, node: usize) -> Result<u64> {
    Ok(cluster.host(node).exec("cat", ["/sys/class/net/eth0/statistics/tx_bytes"])?.trim().parse()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn hosts_reboot_and_shut_down() -> Result<()> {
    let mut cluster = two_hosts_and_a_witness().await?;
    let web = tiny(&cluster, "web", "n1", &["--add-disk", "data=1G"]).await?;
    let fill = |at| {
        format!(
            "dd if=/dev/urandom of=/r bs=1M count=1; for i in $(seq {WRITTEN_MIB}); do dd if=/r of=/dev/vdb bs=1M seek=$(({at}+i)) oflag=direct 2>&-; done; sync"
        )
    };
    run(&cluster, &web, &fill(100))?;
    write(&cluster, &web, 0, 'a')?;
    ctl(&cluster, 1, &words("snapshot create web before"))?;
    let boot_id = |cluster: &Cluster, guest: &Guest| run(cluster, guest, "cat /proc/sys/kernel/random/boot_id");
    let booted = boot_id(&cluster, &web)?;

    refused(&cluster, 1, &words("cluster reboot n3 --yes"), "forbids")?;
    assert!(says(&cluster, &words("cluster reboot --yes --no-wait"))?.contains("n3 is left out"));
    refused(&cluster, 1, &words("cluster reboot --yes"), "already")?;
    wait("n1 to be empty", async || cluster.host(1).path(ASKED).exists().then_some(())).await?;
    let away = is_on(&cluster, "web", 2).await?;
    write(&cluster, &away, 1, 'b')?;
    go_down(&mut cluster, 1).await?;
    cluster.boot(1)?;
    go_down(&mut cluster, 2).await?;
    cluster.boot(2)?;
    let is_done =
        async || cluster.client(1).cluster_reboot().await.ok()?.value.hosts.pop().filter(|last| last.phase == "done");
    wait("the end of the reboot", is_done).await?;
    let web = is_on(&cluster, "web", 1).await?;
    expect(&cluster, &web, "ab").await?;
    assert_eq!((boot_id(&cluster, &web)?, snapshots(&cluster, &web)?), (booted, vec!["before".to_owned()]));

    let mut sent = Vec::new();
    for (written, stops) in [(None, false), (Some(300), false), (Some(400), true)] {
        ctl(&cluster, 1, &words("node evacuate n1 --to n2 --rate 1G --parallel 2 --leave-stopped --yes"))?;
        let away = is_on(&cluster, "web", 2).await?;
        written.map(|at| run(&cluster, &away, &fill(at))).transpose()?;
        stops.then(|| ctl(&cluster, 1, &words("stop web"))).transpose()?;
        let before = sent_by(&cluster, 2)?;
        ctl(&cluster, 1, &words("node restore n1"))?;
        sent.push((sent_by(&cluster, 2)? - before) as f64 / (WRITTEN_MIB << 20) as f64);
    }
    // The first return has only the guest's memory, and the last one only its disks.
    let (live, stopped) = (sent[1] - sent[0], sent[2]);
    print_measurement(&format!(
        "beside {WRITTEN_MIB} MiB written, a return sends {live:.2} live, and {stopped:.2} stopped"
    ));
    ensure!(live < 1.5 && (1.0..1.5).contains(&stopped), "the returns have sent {sent:?} times what was written");

    ctl(&cluster, 1, &words("start web"))?;
    ctl(&cluster, 1, &words("set web --autostart no"))?;
    tiny(&cluster, "app", "n2", &["--start-after", "web"]).await?;
    assert!(says(&cluster, &words("cluster shutdown --within 2m --yes"))?.contains("n3 is left out"));
    for node in [1, 2] {
        go_down(&mut cluster, node).await?;
    }
    for node in [2, 1] {
        cluster.boot(node)?;
    }
    expect(&cluster, &is_on(&cluster, "web", 1).await?, "ab").await?;
    is_on(&cluster, "app", 2).await.map(drop)
}
