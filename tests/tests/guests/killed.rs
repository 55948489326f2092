//! waifud is killed with SIGKILL during each operation on a VM. The restarted daemon must finish the operation, and nothing may be left
//! after the delete.
//!
//! The test first runs all operations undisturbed and measures them. Then it repeats them, and kills the daemon after a part of the
//! measured time, a different part in each round. `WAIFUD_TEST_LIVES` sets the number of rounds; the default is [`ROUNDS`].

use super::{
    guest::virsh,
    support::{ctl, print_measurement},
};
use anyhow::{Context, Result, ensure};
use std::{
    fs,
    time::{Duration, Instant},
};
use waifud_api::problem::ProblemCode;
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::{Lab, tiny_image},
};

/// The simulation tries many more moments.
const ROUNDS: u32 = 1;

/// The arguments of `waifuctl`, and the state that the VM must reach. `None`: the VM must be gone.
type Operation = (&'static [&'static str], Option<VmState>);

const OPERATIONS: [Operation; 6] = [
    (&["create", "-t", "tiny", "-n", "web-1", "-m", "192M", "--add-disk", "data=64M"], Some(VmState::Running)),
    (&["disk", "add", "web-1", "more", "64M"], Some(VmState::Running)),
    // A guest that is still booting ignores the power button and is switched off after a second.
    (&["stop", "web-1", "--grace", "1s"], Some(VmState::Stopped)),
    (&["start", "web-1"], Some(VmState::Running)),
    (&["reinit", "web-1", "--yes"], Some(VmState::Running)),
    (&["delete", "web-1", "--yes"], None),
];

#[tokio::test(flavor = "multi_thread")]
async fn killed_daemon_finishes_interrupted_operations() -> Result<()> {
    let rounds = std::env::var("WAIFUD_TEST_LIVES").map_or(Ok(ROUNDS), |rounds| rounds.parse())?;
    let mut cluster = Cluster::start(Lab::new(1)?, WITH_GUESTS).await?;
    let image = tiny_image()?;
    ctl(&cluster, 1, &["template", "add", "tiny", "--file", image.to_str().context("the path is not UTF-8")?])?;
    let mut took = Vec::new();
    for (operation, end) in OPERATIONS {
        let started = Instant::now();
        request(&cluster, operation)?;
        done(&cluster, end).await?;
        took.push(started.elapsed());
    }
    nothing_is_left(&cluster)?;
    print_measurement(&format!("undisturbed, the operations took {took:.1?}"));
    for round in 0..rounds {
        for ((operation, end), took) in OPERATIONS.into_iter().zip(&took) {
            request(&cluster, operation)?;
            let after = *took * (2 * round + 1) / (2 * rounds);
            kill_after(&mut cluster, after).await?;
            done(&cluster, end).await.with_context(|| format!("{operation:?}, killed after {after:?}"))?;
            let guests = cluster.host(1).exec("sh", ["-c", "pgrep -c qemu-system || true"])?;
            let on = if end == Some(VmState::Running) { "1" } else { "0" };
            ensure!(guests.trim() == on, "{operation:?}, killed after {after:?}: {guests} guests");
        }
        nothing_is_left(&cluster)?;
    }
    Ok(())
}

fn request(cluster: &Cluster, arguments: &[&str]) -> Result<()> {
    ctl(cluster, 1, &[arguments, &["--no-wait"]].concat()).map(drop)
}

async fn done(cluster: &Cluster, end: Option<VmState>) -> Result<()> {
    let client = cluster.client(1);
    let name = "web-1".parse()?;
    wait(&format!("{end:?}"), async || match (client.vm(&name).await, end) {
        (Ok(vm), Some(state)) => {
            let status = vm.value.status;
            let is_well = status.silent.is_none() && !status.pending && status.last_error.is_none();
            (status.state == state && is_well && status.waits.is_empty()).then_some(())
        }
        (Err(error), None) => (error.problem()?.code == ProblemCode::NoSuchVm).then_some(()),
        _ => None,
    })
    .await
    .with_context(|| ctl(cluster, 1, &["show", "web-1"]).unwrap_or_else(|error| format!("{error:#}")))
}

/// Fails if libvirt, the network or the data directory still has anything of the VM.
fn nothing_is_left(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(1);
    for what in [&["list", "--all", "--name"][..], &["nwfilter-binding-list"]] {
        ensure!(virsh(host, what)?.trim().is_empty(), "{what:?}: {}", virsh(host, what)?);
    }
    let network = virsh(host, &["net-dumpxml", "waifud"])?;
    ensure!(!network.contains("<host "), "{network}");
    let taps = host.exec("sh", ["-c", "ls /sys/class/net | grep vnet || true"])?;
    ensure!(taps.is_empty(), "{taps}");
    for dir in ["volumes", "serial"] {
        let files = fs::read_dir(host.path(&format!("/var/lib/waifud/{dir}")))?;
        let mut files: Vec<_> = files.map(|file| Ok(file?.file_name())).collect::<Result<_>>()?;
        // The disks of deleted VMs are kept for a while.
        files.retain(|file| file != "deleted" && file != "pool-id" && file != "pool-owner");
        ensure!(files.is_empty(), "{dir}: {files:?}");
    }
    Ok(())
}

/// Kills and restarts the daemon after this time. The sleep is intended: the time of the kill is what the test varies.
async fn kill_after(cluster: &mut Cluster, time: Duration) -> Result<()> {
    tokio::time::sleep(time).await;
    cluster.daemon(1).kill9()?;
    cluster.start_daemon(1)
}
