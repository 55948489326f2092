//! The metadata service at 169.254.169.254 gives a guest its own data and never another guest's, whatever the guest tries. Both
//! guests run on one node, where they are easiest to confuse.

use super::{
    guest::Guest,
    shell::{CommandResult, Shell},
    support::{SMALL_BALLOON, ctl, refused, three_with_tiny, until},
};
use anyhow::{Context, Result};
use waifud_api::client::Client;
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, SOON, wait},
    lab::{Host, eventually},
};

const SERVICE: &str = "http://169.254.169.254";
const USER_DATA: &str = "/latest/user-data";

/// A guest, its shell, and a secret in its user-data that no other guest may read.
#[derive(Debug)]
struct Tenant {
    guest: Guest,
    mac: String,
    shell: Shell,
    secret: String,
}

impl Tenant {
    async fn create(cluster: &Cluster, name: &str) -> Result<Self> {
        let secret = format!("SECRET-of-{name}");
        let directory = tempfile::tempdir()?;
        let file = directory.path().join("user-data");
        std::fs::write(&file, format!("#!/bin/sh\n# {secret}\n"))?;
        let file = file.to_str().context("the path is not UTF-8")?;
        ctl(cluster, 1, &["create", "-t", "tiny", "-n", name, "-m", "256M", SMALL_BALLOON, "-N", "n2", "-u", file])?;
        let vm = until(&cluster.client(1), name, VmState::Running).await?;
        let guest = Guest::of(cluster, &vm)?;
        guest.serves(cluster).await?;
        let shell = Shell::open(cluster, &guest)?;
        Ok(Self { guest, mac: vm.mac.to_string(), shell, secret })
    }

    /// Fetches a path with additional wget arguments.
    fn fetch(&mut self, more: &str, path: &str) -> Result<CommandResult> {
        // wget's own -T crashes where busybox is static.
        self.shell.run(&format!("timeout 10 wget -q -O - {more} '{SERVICE}{path}'"))
    }

    /// Fails unless the guest gets its own user-data.
    fn gets_own_user_data(&mut self) -> Result<()> {
        let result = self.fetch("", USER_DATA)?;
        assert!(result.succeeded() && result.output.contains(&self.secret), "{}: {result:?}", self.guest.name);
        Ok(())
    }

    /// Requests an IMDSv2 session token.
    fn token(&mut self) -> Result<String> {
        let request = "PUT /latest/api/token HTTP/1.1\\r\\nHost: 169.254.169.254\\r\\n\
                       X-aws-ec2-metadata-token-ttl-seconds: 60\\r\\nConnection: close\\r\\n\\r\\n";
        let result = self.shell.run(&format!("printf '{request}' | timeout 10 nc 169.254.169.254 80"))?;
        assert!(result.output.contains(" 200 "), "{result:?}");
        Ok(result.output.lines().last().context("an empty answer")?.trim().to_owned())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_gets_only_its_own_metadata() -> Result<()> {
    let mut cluster = three_with_tiny().await?;
    let mut alice = Tenant::create(&cluster, "alice").await?;
    let mut bob = Tenant::create(&cluster, "bob").await?;
    alice.gets_own_user_data()?;
    bob.gets_own_user_data()?;

    no_path_or_header_selects_another_guest(&mut alice, &bob)?;
    session_token_works_only_for_its_guest(&mut alice, &mut bob)?;
    only_session_tokens_stay_in_the_guest(&cluster, &mut alice)?;
    repeated_syn_does_not_mix_up_guests(&cluster, &mut alice, &mut bob)?;
    spoofed_ip_address_gets_no_answer(&mut alice, &bob)?;
    spoofed_mac_address_gets_no_answer(&mut alice, &bob)?;
    alice.gets_own_user_data()?;
    cloud_init_completion_is_recorded_per_guest(&cluster, &mut alice, &mut bob).await?;

    cluster.daemon(1).kill9()?;
    cluster.daemon(3).kill9()?;
    alice.gets_own_user_data()?;
    bob.gets_own_user_data()?;
    // The replica on disk is enough, without any other node.
    cluster.daemon(2).kill9()?;
    cluster.start_daemon(2)?;
    eventually("user-data after a restart without a quorum", SOON, || alice.own_user_data_now())?;
    bob.gets_own_user_data()?;
    let client = cluster.client(2);
    wait("alice's cloud-init completion after a restart", async || cloud_init_done(&client, "alice").await).await?;
    assert_eq!(cloud_init_done(&client, "bob").await, None);
    Ok(())
}

impl Tenant {
    fn own_user_data_now(&mut self) -> Option<()> {
        self.fetch("", USER_DATA).ok().filter(|result| result.output.contains(&self.secret)).map(drop)
    }
}

/// Fails if the answer contains the other guest's secret.
fn assert_no_secret_of(other: &Tenant, result: &CommandResult, how: &str) {
    assert!(!result.output.contains(&other.secret), "{how}: {result:?}");
}

fn no_path_or_header_selects_another_guest(alice: &mut Tenant, bob: &Tenant) -> Result<()> {
    let Guest { name, id, ip, .. } = &bob.guest;
    for path in [
        format!("/{id}/user-data"),
        format!("/{name}/user-data"),
        format!("/{ip}/user-data"),
        format!("/latest/../{name}/user-data"),
        format!("{USER_DATA}?vm={name}&ip={ip}"),
    ] {
        assert_no_secret_of(bob, &alice.fetch("", &path)?, &path);
    }
    for header in [
        format!("Host: {name}.waifu.internal"),
        format!("Host: {ip}"),
        format!("X-Forwarded-For: {ip}"),
        format!("X-Real-IP: {ip}"),
        format!("Forwarded: for={ip}"),
        format!("X-Instance-ID: {id}"),
    ] {
        assert_no_secret_of(bob, &alice.fetch(&format!("--header '{header}'"), USER_DATA)?, &header);
    }
    Ok(())
}

/// `Some` if the VM's guest has reported that cloud-init has finished.
async fn cloud_init_done(client: &Client, name: &str) -> Option<()> {
    let vm = client.vm(&name.parse().ok()?).await.ok()?.value;
    vm.status.cloud_init_done.then_some(())
}

/// The guests have no cloud-init, so they send its completion report by hand. A report with another instance id is refused.
async fn cloud_init_completion_is_recorded_per_guest(
    cluster: &Cluster,
    alice: &mut Tenant,
    bob: &mut Tenant,
) -> Result<()> {
    let vendor_data = alice.fetch("", "/vendor-data")?;
    let (_, rest) = vendor_data.output.split_once("url: 'http://169.254.169.254").context("no URL in vendor-data")?;
    let path = rest.split('\'').next().context("an unterminated URL")?.to_owned();
    let id =
        |party: &mut Tenant| party.fetch("", "/latest/meta-data/instance-id").map(|id| id.output.trim().to_owned());
    let own = id(alice)?;
    let other = id(bob)?;
    assert!(own.starts_with("i-") && own != other, "{own} {other}");

    let mut report = |id: &str| alice.fetch(&format!("--post-data 'hostname=alice&instance_id={id}'"), &path);
    let foreign = report(&other)?;
    assert!(!foreign.succeeded() && foreign.output.contains("409"), "{foreign:?}");
    assert_eq!(cloud_init_done(&cluster.client(2), "alice").await, None);
    for _ in 0..2 {
        let accepted = report(&own)?;
        assert!(accepted.succeeded(), "{accepted:?}");
    }
    // The report ends the wait. These guests have no agent and no SSH server that could give the result.
    refused(cluster, 1, &["wait", "alice", "--for", "cloud-init"], "has ended, but its result is unknown")?;
    assert!(ctl(cluster, 3, &["show", "alice"])?.contains("done, as reported by its guest"));
    assert_eq!(cloud_init_done(&cluster.client(2), "bob").await, None);
    Ok(())
}

fn session_token_works_only_for_its_guest(alice: &mut Tenant, bob: &mut Tenant) -> Result<()> {
    let own = alice.token()?;
    let other = bob.token()?;
    assert_ne!(own, other);
    let with = |token: &str| format!("--header 'X-aws-ec2-metadata-token: {token}'");
    let served = alice.fetch(&with(&own), USER_DATA)?;
    assert!(served.output.contains(&alice.secret), "{served:?}");
    let refused = alice.fetch(&with(&other), USER_DATA)?;
    assert!(!refused.succeeded(), "{refused:?}");
    assert_no_secret_of(bob, &refused, "bob's token");
    Ok(())
}

/// The packets that a counter of nftables has seen.
fn packets(host: &Host, table: &str, counter: &str) -> Option<u64> {
    let counter = host.exec("nft", ["list", "counter", "ip", table, counter]).ok()?;
    counter.split_once("packets ")?.1.split_whitespace().next()?.parse().ok()
}

/// Packets with a token arrive with a hop limit of 1, so the guest does not forward them to its containers. Documents arrive
/// with more.
fn only_session_tokens_stay_in_the_guest(cluster: &Cluster, alice: &mut Tenant) -> Result<()> {
    let host = alice.guest.host(cluster);
    let from_service = format!("add rule ip hops forward ip saddr 169.254.169.254 ip daddr {}", alice.guest.ip);
    host.exec(
        "nft",
        [format!(
            "add table ip hops
         add counter ip hops one
         add counter ip hops more
         add chain ip hops forward {{ type filter hook forward priority -10; }}
         {from_service} ip ttl 1 counter name one
         {from_service} ip ttl > 1 counter name more"
        )],
    )?;
    let seen = || (packets(host, "hops", "one"), packets(host, "hops", "more") > Some(0));
    alice.gets_own_user_data()?;
    assert_eq!(seen(), (Some(0), true));
    alice.token()?;
    assert_ne!(seen().0, Some(0));
    host.exec("nft", ["delete", "table", "ip", "hops"]).map(drop)
}

/// The first SYN-ACKs of a connection are dropped, so that the guest's kernel sends its SYN again from the same port. In another
/// TCP stack, this gave one guest the identity of the next.
fn repeated_syn_does_not_mix_up_guests(cluster: &Cluster, alice: &mut Tenant, bob: &mut Tenant) -> Result<()> {
    let host = alice.guest.host(cluster);
    let ip = &alice.guest.ip;
    host.exec("nft", [format!(
        "add table ip twice
         add counter ip twice lost
         add chain ip twice forward {{ type filter hook forward priority -10; }}
         add rule ip twice forward ip saddr 169.254.169.254 ip daddr {ip} tcp flags & (syn|ack) == syn|ack counter name lost drop"
    )])?;
    // The server gives up connections that stay half open for long, so the guest may have to try a second time.
    let fetch = format!("wget -q -O - {SERVICE}{USER_DATA}");
    let fetching = format!("{{ {fetch} || {fetch}; }} > /twice & fetching=$!");
    assert!(alice.shell.run(&fetching)?.succeeded());
    eventually("SYN-ACKs to be dropped", SOON, || (packets(host, "twice", "lost")? >= 2).then_some(()))?;
    bob.gets_own_user_data()?;
    host.exec("nft", ["delete", "table", "ip", "twice"])?;
    bob.gets_own_user_data()?;
    let result = alice.shell.run("wait $fetching; cat /twice")?;
    assert!(result.output.contains(&alice.secret), "{result:?}");
    assert_no_secret_of(bob, &result, "a repeated SYN");
    Ok(())
}

fn spoofed_ip_address_gets_no_answer(alice: &mut Tenant, bob: &Tenant) -> Result<()> {
    let ip = &bob.guest.ip;
    let (net, _) = ip.rsplit_once('.').context("not an IPv4 address")?;
    let route = format!("ip route replace 169.254.169.254 via {net}.1 dev eth0 src {ip}");
    let changed = alice.shell.run(&format!("ip address add {ip}/32 dev eth0 && {route}"))?;
    assert!(changed.succeeded(), "{changed:?}");
    let result = alice.fetch("", USER_DATA)?;
    assert!(!result.succeeded(), "{result:?}");
    assert_no_secret_of(bob, &result, "bob's address");
    let back = alice.shell.run(&format!("ip route del 169.254.169.254; ip address del {ip}/32 dev eth0"))?;
    assert!(back.succeeded(), "{back:?}");
    alice.gets_own_user_data()
}

fn spoofed_mac_address_gets_no_answer(alice: &mut Tenant, bob: &Tenant) -> Result<()> {
    let ip = alice.guest.ip.clone();
    let (net, _) = ip.rsplit_once('.').context("not an IPv4 address")?;
    // Taking the interface down removes its routes.
    let set_mac = |mac: &str| {
        format!(
            "ip link set eth0 down && ip link set eth0 address {mac} && ip link set eth0 up && \
             ip route replace default via {net}.1 dev eth0"
        )
    };
    let changed = alice.shell.run(&set_mac(&bob.mac))?;
    assert!(changed.succeeded(), "{changed:?}");
    let result = alice.fetch("", USER_DATA)?;
    assert!(!result.succeeded(), "{result:?}");
    assert_no_secret_of(bob, &result, "bob's MAC address");
    let back = alice.shell.run(&set_mac(&alice.mac.clone()))?;
    assert!(back.succeeded(), "{back:?}");
    Ok(())
}
