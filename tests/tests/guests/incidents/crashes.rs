//! Guests crash, or lose their address.

use super::super::{
    guest::Guest,
    shell::Shell,
    support::{ctl, one_with_tiny, tiny, until},
};
use anyhow::{Context, Result};
use std::time::Duration;
use waifud_api::{
    console::ConsoleQuery,
    event::{EventsQuery, Subject},
};
use waifud_model::{event::EventKind, observed::VmState};
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::{Lab, eventually},
};

/// Enough for waifud to notice that a guest does not answer.
const TIMEOUT: Duration = Duration::from_mins(5);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; tests/lab/test.sh incidents runs it"]
async fn crashed_guest_is_restarted_and_the_reason_reported() -> Result<()> {
    let cluster = one_with_tiny(Lab::new(1)?).await?;
    let guest = tiny(&cluster, "web-1", "n1", &["--add-disk", "data=50M"]).await?;
    kernel_without_panic_driver_panics(&cluster, &guest).await?;
    killed_process_is_reported(&cluster, &guest).await?;
    // This comes last, because an open console takes the output that the shell above reads.
    console_opens_with_additional_disks(&cluster).await
}

async fn console_opens_with_additional_disks(cluster: &Cluster) -> Result<()> {
    let query = ConsoleQuery { read_only: true, ..ConsoleQuery::default() };
    cluster.client(1).console(&"web-1".parse()?, query).await.map(drop).context("no console")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; tests/lab/test.sh incidents runs it"]
async fn guest_with_a_wrong_address_is_reported() -> Result<()> {
    let cluster = one_with_tiny(Lab::new(1)?).await?;
    let guest = tiny(&cluster, "web-1", "n1", &[]).await?;
    let shown = |text: &str| {
        eventually(text, TIMEOUT, || ctl(&cluster, 1, &["show", "web-1"]).ok().filter(|shown| shown.contains(text)))
    };
    shown("seen: DHCP lease")?;
    let mut shell = Shell::open(&cluster, &guest)?;
    assert!(shell.run("ifconfig eth0 192.168.7.7")?.succeeded());
    shown("the guest does not answer at its address")?;
    let named = "web-1 on n1 does not answer at its address";
    let status = || ctl(&cluster, 1, &["cluster", "status"]).ok().filter(|status| status.contains(named));
    eventually(named, TIMEOUT, status)?;
    assert!(shell.run(&format!("ifconfig eth0 {}", guest.ip))?.succeeded());
    shown("seen: ARP").map(drop)
}

/// The tiny guest has no driver for its panic device, like a kernel that does not find its root file system.
async fn kernel_without_panic_driver_panics(cluster: &Cluster, guest: &Guest) -> Result<()> {
    // The command never ends.
    Shell::open(cluster, guest)?.type_line("echo c > /proc/sysrq-trigger")?;
    let reason = crash_reason(cluster, 1).await?;
    assert_eq!(reason, "its kernel panicked: sysrq triggered crash");
    until(&cluster.client(1), "web-1", VmState::Running).await?;
    guest.serves(cluster).await
}

async fn killed_process_is_reported(cluster: &Cluster, guest: &Guest) -> Result<()> {
    guest.kill(cluster)?;
    let reason = crash_reason(cluster, 2).await?;
    assert!(reason.contains("was killed") && reason.contains("memory"), "{reason}");
    until(&cluster.client(1), "web-1", VmState::Running).await.map(drop)
}

/// Waits for this number of crashes, and returns the reason of the last one.
async fn crash_reason(cluster: &Cluster, times: usize) -> Result<String> {
    let client = cluster.client(1);
    let last = wait("another crash of web-1", async || {
        let events = client.events(EventsQuery::default()).await.ok()?.value;
        let is_of_vm = |subject: &Subject| matches!(subject, Subject::Vm { name, .. } if name.as_str() == "web-1");
        let crashes = events.into_iter().filter(|event| event.kind == EventKind::Crashed && is_of_vm(&event.subject));
        crashes.collect::<Vec<_>>().into_iter().nth(times - 1)
    })
    .await?;
    let error = last.changes.into_iter().find(|change| change.field == "error");
    error.and_then(|change| change.new).context("the crash has no reason")
}
