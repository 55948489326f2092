//! Clusters with the template `tiny`, and helpers that create VMs and wait for them.

use super::guest::Guest;
use anyhow::{Context, Result, ensure};
use waifud_api::{client::Client, event::EventsQuery, event::Subject, vm::Vm};
use waifud_model::{event::EventKind, observed::VmState};
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::{Lab, tiny_image},
};

/// Adds the template `tiny` on n1.
pub(crate) fn with_tiny(cluster: Cluster) -> Result<Cluster> {
    ctl(&cluster, 1, &["template", "add", "tiny", "--file", tiny_image()?.to_str().context("the path is not UTF-8")?])?;
    Ok(cluster)
}

/// One daemon that runs guests, and the template `tiny`.
pub(crate) async fn one_with_tiny(lab: Lab) -> Result<Cluster> {
    with_tiny(Cluster::start(lab, WITH_GUESTS).await?)
}

/// Three daemons that run guests, and the template `tiny`, added on n1.
pub(crate) async fn three_with_tiny() -> Result<Cluster> {
    three_of(Lab::new(3)?, "").await
}

/// Like [`three_with_tiny`], on the first three hosts of this lab and with additional settings.
pub(crate) async fn three_of(lab: Lab, settings: &str) -> Result<Cluster> {
    with_tiny(Cluster::start_on(lab, 3, &format!("{WITH_GUESTS}{settings}")).await?)
}

/// For guests with 256 MiB. With the default, an emulated guest spends a third of its boot on filling the balloon.
pub(crate) const SMALL_BALLOON: &str = "--memory-max=264M";

/// Creates a VM on this node through n1, with additional arguments, and waits until its guest serves its page.
pub(crate) async fn tiny(cluster: &Cluster, name: &str, node: &str, more: &[&str]) -> Result<Guest> {
    let mut arguments = [&["create", "-t", "tiny", "-n", name, "-m", "256M", "-N", node, "--no-wait"], more].concat();
    if !more.contains(&"--memory-max") {
        arguments.push(SMALL_BALLOON);
    }
    ctl(cluster, 1, &arguments)?;
    let guest = Guest::of(cluster, &until(&cluster.client(1), name, VmState::Running).await?)?;
    guest.serves(cluster).await?;
    Ok(guest)
}

/// Runs `waifuctl` against a node, where it must succeed, and returns its stdout and stderr.
fn outputs(cluster: &Cluster, node: usize, arguments: &[&str]) -> Result<(String, String)> {
    let output = cluster.waifuctl(node, arguments)?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "waifuctl {} failed ({}): {stderr}", arguments.join(" "), output.status);
    Ok((String::from_utf8_lossy(&output.stdout).into_owned(), stderr))
}

/// Runs `waifuctl` against a node and returns its stdout.
pub(crate) fn ctl(cluster: &Cluster, node: usize, arguments: &[&str]) -> Result<String> {
    outputs(cluster, node, arguments).map(|(stdout, _)| stdout)
}

pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// The stderr of a `waifuctl` that succeeds.
pub(crate) fn says(cluster: &Cluster, arguments: &[&str]) -> Result<String> {
    outputs(cluster, 1, arguments).map(|(_, stderr)| stderr)
}

/// Prints a measurement. No test asserts it, because durations depend on the machine.
#[expect(clippy::print_stdout, reason = "for whoever runs the test to see it, with --nocapture")]
pub(crate) fn print_measurement(text: &str) {
    println!("{text}");
}

/// Waits until a node reports the VM in this state, with its latest definition applied and its owner reachable.
pub(crate) async fn until(client: &Client, name: &str, state: VmState) -> Result<Vm> {
    let known = name.parse()?;
    wait(&format!("{name} to be {state}"), async || {
        let vm = client.vm(&known).await.ok()?.value;
        (vm.status.state == state && vm.status.silent.is_none() && !vm.status.pending).then_some(vm)
    })
    .await
}

/// The starts, stops, crashes and failures of a VM in the cluster's event history, oldest first.
pub(crate) async fn guest_events(client: &Client, name: &str) -> Result<Vec<EventKind>> {
    let events = client.events(EventsQuery::default()).await?.value;
    let of_guest = [EventKind::Started, EventKind::Stopped, EventKind::Crashed, EventKind::Failed];
    let about = |subject: &Subject| matches!(subject, Subject::Vm { name: vm, .. } if vm.as_str() == name);
    let kinds = events.into_iter().filter(|event| about(&event.subject)).map(|event| event.kind);
    Ok(kinds.filter(|kind| of_guest.contains(kind)).collect())
}

/// Checks that `waifuctl` fails, with these words in its message.
pub(crate) fn refused(cluster: &Cluster, node: usize, arguments: &[&str], words: &str) -> Result<()> {
    let result = ctl(cluster, node, arguments);
    ensure!(
        result.as_ref().is_err_and(|error| error.to_string().contains(words)),
        "{arguments:?} should fail with {words:?}: {result:?}"
    );
    Ok(())
}

/// Waits until a command prints these words, whatever its status.
pub(crate) async fn shows(cluster: &Cluster, node: usize, line: &str, words: &str) -> Result<()> {
    let output = || cluster.waifuctl(node, &Vec::from_iter(line.split(' ')));
    let output = || output().map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    wait(words, async || output().ok()?.contains(words).then_some(())).await.with_context(|| format!("{:?}", output()))
}
