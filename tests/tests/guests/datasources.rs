//! A real Debian with its own cloud-init finds its documents through each datasource and applies them. The tests check this over
//! SSH from a node that does not run the guest, so the traffic also crosses the mesh.
//!
//! A boot takes minutes on an emulated CPU, so two guests boot at a time, one on each of two nodes.

mod backups;
mod lan;
mod moves;
mod run;

use super::{
    agent,
    guest::Guest,
    support::{ctl, until},
};
use anyhow::{Context, Result};
use std::{
    path::Path,
    time::{Duration, SystemTime},
};
use tempfile::TempDir;
use waifud_api::client::Client;
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, SOON, WITH_GUESTS, wait},
    lab::{Lab, SshKey, debian_13_image, debian_image, eventually, program},
};

/// Enough for a whole boot on a busy machine, while other guests boot.
const BOOT: Duration = Duration::from_secs(1200);
/// The node from which guests are checked. It runs none of them.
const OBSERVER: usize = 3;
/// A VM that never starts. Guests look up its name.
const NEIGHBOUR: &str = "neighbour";

/// One guest: its name, its node, additional arguments of `create`, the expected output of `cloud-id`, and whether it gets the
/// default vendor-data as a whole, with which its cloud-init reports its end to the node.
struct Case(&'static str, &'static str, &'static [&'static str], &'static str, bool);

const PLAIN: Case = Case("web-1", "n2", &[], "nocloud", true);
const OTHERS: [&[Case]; 2] = [
    &[
        Case("stack", "n1", &["--datasource", "open_stack"], "openstack", true),
        Case("amazon", "n2", &["--datasource", "ec2", "--imds", "v2"], "aws", false),
    ],
    &[Case("wired", "n2", &["--network-config", "NETWORK"], "nocloud", false)],
];

/// DHCP would not set this MTU, so it shows that the guest has applied the document.
const NETWORK: &str = "version: 2\nethernets:\n  any:\n    match: {name: \"e*\"}\n    dhcp4: true\n    mtu: 1300\n";

#[tokio::test(flavor = "multi_thread")]
async fn debian_applies_its_documents_and_obeys_its_agent() -> Result<()> {
    let bench = Bench::start(&debian_image()?).await?;
    let guests = bench.check(&[PLAIN]).await?;
    clock_is_right_after_a_pause(&bench.cluster, &bench.key, &guests[0]).await?;
    new_memory_comes_online(&bench, &guests[0])?;
    agent::check(&bench.cluster, &guests[0])
}

/// Debian 12 leaves new memory offline. The rule from the vendor-data and the agent each bring it online without the other.
fn new_memory_comes_online(Bench { cluster, key, .. }: &Bench, guest: &Guest) -> Result<()> {
    let on = |command: &str| key.run(cluster.host(OBSERVER), "tester", &guest.ip, command);
    let total =
        || -> Result<u64> { Ok(on("awk '/MemTotal/ { print $2 }' /proc/meminfo")?.trim().parse::<u64>()? >> 10) };
    let first = total()?;
    let grow = |more: u64| {
        ctl(cluster, 1, &["resize", &guest.name, "-m", &format!("{}M", 1024 + more)])?;
        eventually("the new memory", SOON, || (total().ok()? == first + more).then_some(()))
    };
    on("sudo systemctl mask --now qemu-guest-agent")?;
    grow(256)?;
    on("sudo rm /etc/udev/rules.d/80-waifud-memory.rules && sudo udevadm control --reload")?;
    on("sudo systemctl unmask qemu-guest-agent && sudo systemctl start qemu-guest-agent")?;
    eventually("the agent", SOON, || ctl(cluster, 1, &["exec", &guest.name, "-n", "--", "true"]).ok())?;
    grow(512)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; tests/lab/test.sh incidents runs it"]
async fn debian_applies_documents_from_each_datasource() -> Result<()> {
    let bench = Bench::start(&debian_image()?).await?;
    for cases in OTHERS {
        for guest in &bench.check(cases).await? {
            if guest.name == "stack" {
                an_edit_with_rerun_takes_effect(&bench.cluster, bench.directory.path(), &bench.key, guest).await?;
            }
            ctl(&bench.cluster, OBSERVER, &["delete", &guest.name, "--yes"])?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; tests/lab/test.sh incidents runs it"]
async fn copy_gets_a_new_identity_and_a_restore_does_not() -> Result<()> {
    let bench = Bench::start(&debian_image()?).await?;
    let cluster = &bench.cluster;
    let original = bench.check(&[PLAIN]).await?.remove(0);
    let on = |guest: &Guest, command: &str| bench.key.run(cluster.host(OBSERVER), "tester", &guest.ip, command);
    let identity =
        "cat /etc/hostname /etc/machine-id /etc/ssh/ssh_host_ed25519_key.pub /var/lib/cloud/data/instance-id";
    let before = on(&original, identity)?;
    // Only the freeze brings this file to the disk in time.
    on(&original, "sudo rm /var/lib/ran; echo kept > unsynced")?;
    ctl(cluster, 1, &["snapshot", "create", "web-1", "one"])?;
    on(&original, "rm unsynced")?;
    ctl(cluster, 1, &["copy", "web-1@one", "twin", "--timeout", "20m"])?;
    ctl(cluster, 1, &["snapshot", "restore", "web-1", "one", "--yes", "--timeout", "20m"])?;

    let twin = Guest::of(cluster, &until(&cluster.client(1), "twin", VmState::Running).await?)?;
    finished(cluster, &twin, 1)?;
    finished(cluster, &original, 2)?;
    let copied = on(&twin, identity)?;
    assert!(copied.lines().count() == 4 && copied.lines().all(|line| !before.contains(line)), "{before}{copied}");
    assert_eq!(on(&twin, "cat unsynced")?, "kept\n");
    assert_eq!(on(&original, identity)?, before);
    assert_eq!(on(&original, "[ ! -e /var/lib/ran ] && cat unsynced")?, "kept\n", "cloud-init did not run again");
    Ok(())
}

/// A user's own packages from the image's repository, and a command that fails.
const WITH_MIRROR: &str = "#cloud-config\n\
    apt: {preserve_sources_list: true}\n\
    bootcmd: ['echo deb [trusted=yes] file:/srv/mirror ./ > /etc/apt/sources.list']\n\
    packages: [hello]\n\
    runcmd: ['false']\n";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; tests/lab/test.sh incidents runs it"]
async fn debian_13_gets_the_agent_if_a_mirror_answers() -> Result<()> {
    let bench = Bench::start(&debian_13_image()?).await?;
    let cluster = &bench.cluster;
    let user_data = written(bench.directory.path(), "with-mirror", WITH_MIRROR)?;
    ctl(
        cluster,
        1,
        &["create", "-t", "golden", "-n", "mirrored", "-m", "1G", "-N", "n1", "-u", &user_data, "--no-wait"],
    )?;
    let guests = bench.check(&[PLAIN]).await?;

    // Without a mirror there is no agent, but cloud-init has neither errors nor warnings, for which it would exit with 2.
    let on = |command| bench.key.run(cluster.host(OBSERVER), "tester", &guests[0].ip, command);
    assert!(on("cloud-init --version 2>&1")?.contains(" 25."));
    on("sudo cloud-init status --long")?;
    assert_eq!(
        cluster.client(2).vm(&"web-1".parse()?).await?.value.status.agent.map(|agent| agent.answers),
        Some(false)
    );
    let resized = cluster.waifuctl(2, &["resize", "web-1", "-c", "2"])?;
    assert!(String::from_utf8_lossy(&resized.stderr).contains("may stay offline"), "{resized:?}");

    finished(cluster, &Guest::of(cluster, &until(&cluster.client(1), "mirrored", VmState::Running).await?)?, 1)?;
    let waited = cluster.waifuctl(OBSERVER, &["wait", "mirrored", "--for", "cloud-init"])?;
    assert!(String::from_utf8_lossy(&waited.stderr).contains("cloud-init of mirrored failed"), "{waited:?}");
    assert_eq!(ctl(cluster, OBSERVER, &["exec", "mirrored", "-n", "--", "hello"])?, "Hello, world!\n");
    Ok(())
}

/// A cluster with the template `golden`, and an operator's SSH key.
struct Bench {
    cluster: Cluster,
    directory: TempDir,
    key: SshKey,
}

impl Bench {
    async fn start(image: &Path) -> Result<Self> {
        Self::on(Cluster::start(Lab::new(3)?, WITH_GUESTS).await?, image)
    }

    fn on(cluster: Cluster, image: &Path) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let key = SshKey::make(directory.path())?;
        ctl(
            &cluster,
            1,
            &[
                "template",
                "add",
                "golden",
                "--user",
                "debian",
                "--file",
                image.to_str().context("the path is not UTF-8")?,
            ],
        )?;
        ctl(&cluster, 1, &["create", "-t", "golden", "-n", NEIGHBOUR, "-m", "512M", "--no-start", "--no-wait"])?;
        Ok(Self { cluster, directory, key })
    }

    /// Creates the guests in parallel and checks each of them.
    async fn check(&self, cases: &[Case]) -> Result<Vec<Guest>> {
        let mut guests = Vec::new();
        for case in cases {
            guests.push(created(&self.cluster, self.directory.path(), &self.key, case).await?);
        }
        for (case, guest) in cases.iter().zip(&guests) {
            finished(&self.cluster, guest, 1)?;
            documents_were_applied(&self.cluster, &self.key, case, guest)?;
            if case.4 {
                short_names_resolve(&self.cluster, &self.key, guest).await?;
            }
            completion_is_reported(&self.cluster, case).await?;
            waifuctl_connects_over_ssh(&self.cluster, &self.key, guest)?;
        }
        Ok(guests)
    }
}

/// A cloud-config with an additional user, a file and a command; the latter two contain the guest's name.
fn user_data(name: &str, word: &str, key: &SshKey) -> String {
    format!(
        "#cloud-config\n\
         users:\n\
         - default\n\
         - {{name: tester, sudo: 'ALL=(ALL) NOPASSWD:ALL', shell: /bin/bash, ssh_authorized_keys: ['{}']}}\n\
         write_files:\n\
         - {{path: /etc/told, content: \"{word} {name}\\n\"}}\n\
         runcmd:\n\
         - 'echo {word} $(hostname) > /var/lib/ran'\n",
        key.public()
    )
}

fn written(directory: &Path, name: &str, text: &str) -> Result<String> {
    let file = directory.join(name);
    std::fs::write(&file, text)?;
    file.into_os_string().into_string().ok().context("the path is not UTF-8")
}

async fn created(cluster: &Cluster, directory: &Path, key: &SshKey, case: &Case) -> Result<Guest> {
    let Case(name, node, more, ..) = case;
    let user_data = written(directory, "user-data", &user_data(name, "first", key))?;
    let network = written(directory, "network-config", NETWORK)?;
    let public = written(directory, "key.pub", key.public())?;
    let mut arguments = vec!["create", "-t", "golden", "-n", *name, "-m", "1G", "-N", *node, "-u", &user_data];
    // An emulated Debian takes minutes to boot on a busy machine.
    arguments.extend(["--ssh-key", &public, "--timeout", "20m"]);
    arguments.extend(more.iter().map(|word| if *word == "NETWORK" { network.as_str() } else { word }));
    ctl(cluster, OBSERVER, &arguments)?;
    Guest::of(cluster, &until(&cluster.client(1), name, VmState::Running).await?)
}

/// Waits until cloud-init has finished this many times.
fn finished(cluster: &Cluster, guest: &Guest, times: usize) -> Result<()> {
    let ends = || {
        let serial = guest.serial(cluster);
        serial.lines().filter(|line| line.contains("Cloud-init v.") && line.contains(" finished at ")).count()
    };
    eventually(&format!("the end of cloud-init on {}", guest.name), BOOT, || (ends() >= times).then_some(()))
        .with_context(|| guest.serial(cluster))
}

fn documents_were_applied(cluster: &Cluster, key: &SshKey, case: &Case, guest: &Guest) -> Result<()> {
    let Case(name, _, more, cloud, _) = case;
    let on = |user: &str, command: &str| {
        key.run(cluster.host(OBSERVER), user, &guest.ip, command).map(|output| output.trim().to_owned())
    };
    assert_eq!(on("tester", "hostname")?, *name);
    assert_eq!(on("debian", "whoami")?, "debian", "the default user accepts the key too");
    assert_eq!(on("tester", "cloud-id")?, *cloud);
    let uuid = on("tester", "sudo cat /sys/class/dmi/id/product_uuid")?;
    assert_eq!(uuid.starts_with("ec2"), *cloud == "aws", "newer versions of cloud-init detect EC2 by this alone");
    assert_eq!(on("tester", "cat /etc/told")?, format!("first {name}"));
    assert_eq!(on("tester", "cat /var/lib/ran")?, format!("first {name}"));
    let routes = on("tester", "ip -4 -o link show up")?;
    assert_eq!(routes.contains("mtu 1300"), more.contains(&"NETWORK"), "{routes}");
    Ok(())
}

/// The image's network configuration is cloud-init's own, with which systemd-networkd ignores the search domain from DHCP.
async fn short_names_resolve(cluster: &Cluster, key: &SshKey, guest: &Guest) -> Result<()> {
    let ip = cluster.client(OBSERVER).vm(&NEIGHBOUR.parse()?).await?.value.ip;
    let found = key.run(cluster.host(OBSERVER), "tester", &guest.ip, &format!("getent hosts {NEIGHBOUR}"))?;
    assert_eq!(found.split_whitespace().next(), Some(ip.to_string().as_str()), "{found}");
    Ok(())
}

/// Sets the guest's clock back, which stands for a pause of months.
async fn clock_is_right_after_a_pause(cluster: &Cluster, key: &SshKey, guest: &Guest) -> Result<()> {
    let on = |command: &str| key.run(cluster.host(OBSERVER), "tester", &guest.ip, command);
    on("sudo date --set @1000000000")?;
    ctl(cluster, OBSERVER, &["pause", &guest.name])?;
    ctl(cluster, OBSERVER, &["resume", &guest.name])?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_secs();
    let right = async || on("date +%s").ok()?.trim().parse::<u64>().ok().filter(|time| *time >= now);
    wait("the right time in the guest", right).await.map(drop)
}

/// Cloud-init has finished. If it reports that to the node, it did so a moment earlier.
async fn completion_is_reported(cluster: &Cluster, case: &Case) -> Result<()> {
    let Case(name, .., reports) = case;
    let client = cluster.client(OBSERVER);
    if *reports {
        wait(&format!("cloud-init of {name} to end"), async || done(&client, name).await.ok()?.then_some(())).await?;
    }
    assert_eq!(done(&client, name).await?, *reports, "{name}");
    Ok(())
}

/// `waifuctl` connects by name with an operator's key, as the user of the template, and reads the status of cloud-init over SSH.
fn waifuctl_connects_over_ssh(cluster: &Cluster, key: &SshKey, guest: &Guest) -> Result<()> {
    let host = cluster.host(OBSERVER);
    let identity = key.lay(host)?;
    let run = |arguments: &[&str]| {
        let waifuctl = program("waifuctl")?.into_os_string().into_string().ok().context("the path is not UTF-8")?;
        // This directory belongs to the host alone, like that of the key. The API is at its default address.
        let mut line = vec!["XDG_STATE_HOME=/var/lib/libvirt", waifuctl.as_str()];
        line.extend(arguments);
        host.exec("env", line).map(|output| output.trim().to_owned())
    };
    let name = guest.name.as_str();
    assert_eq!(run(&["wait", name, "--for", "ssh"])?, guest.ip);
    assert_eq!(run(&["wait", name, "--for", "cloud-init", "-i", identity])?, guest.ip);
    assert_eq!(run(&["ssh", name, "-i", identity, "--", "hostname"])?, name);
    run(&["shell", name, "-i", identity])?;
    Ok(())
}

async fn done(client: &Client, name: &str) -> Result<bool> {
    Ok(client.vm(&name.parse()?).await?.value.status.cloud_init_done)
}

async fn an_edit_with_rerun_takes_effect(
    cluster: &Cluster,
    directory: &Path,
    key: &SshKey,
    guest: &Guest,
) -> Result<()> {
    let name = guest.name.as_str();
    let instance = || key.run(cluster.host(OBSERVER), "tester", &guest.ip, "cat /var/lib/cloud/data/instance-id");
    let before = instance()?;
    let file = written(directory, "edited", &user_data(name, "second", key))?;
    ctl(cluster, OBSERVER, &["edit", name, "--file", &file, "--rerun"])?;
    ctl(cluster, OBSERVER, &["stop", name])?;
    ctl(cluster, OBSERVER, &["start", name])?;
    until(&cluster.client(1), name, VmState::Running).await?;
    assert!(!done(&cluster.client(1), name).await?, "the earlier report was for the old instance");
    finished(cluster, guest, 2)?;
    ctl(cluster, OBSERVER, &["wait", name, "--for", "cloud-init"])?;
    assert!(done(&cluster.client(OBSERVER), name).await?);
    let files = key.run(cluster.host(OBSERVER), "tester", &guest.ip, "cat /etc/told /var/lib/ran")?;
    assert_eq!(files, format!("second {name}\nsecond {name}\n"));
    // The guest has new host keys, and waifuctl accepts them.
    waifuctl_connects_over_ssh(cluster, key, guest)?;
    assert_ne!(instance()?, before, "the instance id is new");
    Ok(())
}
