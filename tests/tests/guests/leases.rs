//! A VM that fails over to its replica by itself, on two hosts and a witness, as a machine in their LAN hears it.

use super::{
    cells::snapshots,
    guest::Guest,
    moves::run,
    support::{ctl, print_measurement, refused, says, tiny, with_tiny, words},
};
use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;
use std::time::{SystemTime, UNIX_EPOCH};
use waifud_api::{cluster::ClusterStatus, replica::Protection, vm::Vm};
use waifud_tests::{
    cluster::{Cluster, SOON, WITH_GUESTS, wait},
    lab::{Host, Lab, Process, eventually, program},
};

const WITNESS: usize = 3;
const CLIENT: usize = 4;
const FLOATING: &str = "192.0.2.50";
/// The address of the guest's card in the LAN. A guest that has just booted lacks it.
const IN_LAN: &str = "192.0.2.60";
const READ_BLOCK: &str = "echo 0$(dd bs=512 skip=200000 count=1 iflag=direct if=/dev/vda 2>&- | tr -dc 0-9)";

fn now() -> Result<f64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64())
}

fn add_bridge(host: &Host) -> Result<()> {
    let script = format!(
        "ip link add br0 address $(cat /sys/class/net/eth0/address) up type bridge
         ip address flush eth0; ip link set eth0 master br0
         ip address add {}/24 dev br0; ip route replace default via 192.0.2.254",
        host.address()
    );
    host.exec("sh", ["-ec", &script]).map(drop)
}

async fn two_hosts_and_a_witness() -> Result<Cluster> {
    let lab = Lab::new(CLIENT)?;
    (1..WITNESS).try_for_each(|host| add_bridge(lab.host(host)))?;
    let mut cluster = Cluster::start_on(lab, 2, &format!("{WITH_GUESTS}[network]\nbridges = [\"br0\"]\n")).await?;
    cluster.join_as_witness(WITNESS, 1)?;
    let cluster = with_tiny(cluster)?;
    tiny(&cluster, "web", "n1", &["--bridge", "br0"]).await?;
    refused(&cluster, 1, &words("set web --failover automatic"), "first a replica")?;
    ctl(&cluster, 1, &words("replicate web --every 10s"))?;
    let said = says(&cluster, &words("set web --failover automatic"))?;
    ensure!(said.contains("loses at most 100 s") && said.contains("nor a quorum for 20 s"), "{said}");
    ctl(&cluster, 1, &words(&format!("net forward add web 80 --at {FLOATING}")))?;
    Ok(cluster)
}

async fn shown(cluster: &Cluster, node: usize, what: &str, is_so: impl Fn(&Protection) -> bool) -> Result<Vm> {
    let (client, name) = (cluster.client(node), "web".parse()?);
    let found = async || Some(client.vm(&name).await.ok()?.value).filter(|vm| vm.status.protection.iter().any(&is_so));
    wait(what, found).await.with_context(|| ctl(cluster, node, &["show", "web"]).unwrap_or_default())
}

async fn protected(cluster: &Cluster) -> Result<Guest> {
    Guest::of(cluster, &shown(cluster, 1, "the VM to be ready to fail over", |now| now.protected).await?)
}

/// Lets the guest write numbered blocks, and serve the number of the last one that is on its disk.
fn count(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let write = "echo $n | dd bs=512 seek=200000 conv=notrunc,sync,fsync of=/dev/vda 2>&-";
    let serve = "echo block $n > /srv/new; mv /srv/new /srv/index.html";
    let counter = format!("n=$({READ_BLOCK} | sed s/^0*//); while sleep 0.5; do n=$((n+1)); {write}; {serve}; done");
    let lan =
        format!("ip address add {IN_LAN}/32 dev eth1; ip link set eth1 up; ip route add 192.0.2.4 dev eth1 table 9");
    run(cluster, guest, &format!("{lan}; ip rule add from {IN_LAN} table 9"))?;
    run(cluster, guest, &format!("(setsid sh -c '{counter}' &)")).map(drop)
}

/// The machine in the LAN. It asks for the guest's page at both addresses, and logs the time of each answer.
struct Client([Process; 2]);

const AT_FLOATING: usize = 0;
const AT_CARD: usize = 1;
const BOTH: [usize; 2] = [AT_FLOATING, AT_CARD];

impl Client {
    fn start(cluster: &Cluster) -> Result<Self> {
        let poll = |place| {
            let ask = format!("page=$(curl -sf -m 1 http://{place}/) && echo $(date +%s.%N) $page");
            cluster.host(CLIENT).spawn("sh", ["-c", &format!("for _ in $(seq 9000); do {ask}; sleep 0.2; done")])
        };
        let client = Self([poll(FLOATING)?, poll(IN_LAN)?]);
        client.hears(&BOTH, 1.0).map(|()| client)
    }

    /// The answers at one address: when each came, and its block.
    fn heard(&self, at: usize) -> Vec<(f64, Option<u64>)> {
        let answer = |line: &str| {
            let (time, page) = line.split_once(' ')?;
            Some((time.parse().ok()?, page.strip_prefix("block ").and_then(|number| number.parse().ok())))
        };
        self.0[at].log().lines().filter_map(answer).collect()
    }

    /// Waits for a block at these addresses that comes so many seconds from now.
    fn hears(&self, places: &[usize], seconds: f64) -> Result<()> {
        let end = now()? + seconds;
        let has_heard = |at: &usize| self.heard(*at).last().is_some_and(|(time, block)| block.is_some() && *time > end);
        eventually("the client to hear the guest", SOON, || places.iter().all(has_heard).then_some(()))
    }

    fn longest_gap(&self, at: usize, since: f64) -> f64 {
        self.heard(at).windows(2).filter(|two| two[1].0 > since).map(|two| two[1].0 - two[0].0).fold(0.0, f64::max)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn vm_runs_again_when_its_host_is_lost() -> Result<()> {
    let mut cluster = two_hosts_and_a_witness().await?;
    type Step = fn(&mut Cluster, usize) -> Result<()>;
    let losses: [(&str, Step, Step); 3] = [
        (
            "loses power",
            |cluster, host| cluster.host(host).cut_power(),
            |cluster, host| add_bridge(cluster.host(host)).and_then(|()| cluster.boot(host)),
        ),
        (
            "is cut off",
            |cluster, host| {
                let others = [cluster.host(3 - host), cluster.host(WITNESS)];
                cluster.lab().wire().partition(&[cluster.host(host)], &others)
            },
            |cluster, _| cluster.lab().wire().heal(),
        ),
        (
            "has its daemon frozen",
            |cluster, host| cluster.daemon(host).signal(Signal::SIGSTOP),
            |cluster, host| cluster.daemon(host).signal(Signal::SIGCONT),
        ),
    ];
    for (loss, strike, mend) in losses {
        let old = protected(&cluster).await?;
        count(&cluster, &old)?;
        let (client, before) = (Client::start(&cluster)?, snapshots(&cluster, &old)?);
        client.hears(&BOTH, 12.0)?;
        let (new, struck) = (Guest { owner: 3 - old.owner, ..old.clone() }, now()?);
        strike(&mut cluster, old.owner)?;
        wait("the new guest", async || new.process(&cluster)).await?;
        let started = now()?;
        let is_new = |(time, block): &(f64, Option<u64>)| block.is_none() && *time > struck;
        let (answered, _) = wait("its page", async || client.heard(AT_FLOATING).into_iter().find(is_new)).await?;
        let blocks =
            || BOTH.into_iter().flat_map(|at| client.heard(at)).filter_map(|(time, block)| Some((time, block?)));
        let (last_at, last) = blocks().max_by(|one, other| one.0.total_cmp(&other.0)).context("no block")?;
        ensure!(last_at < started, "the client has heard the old guest after the new one had started");
        let kept: u64 = run(&cluster, &new, READ_BLOCK)?.trim().parse()?;
        let told = ctl(&cluster, new.owner, &["history", "web"])?;
        print_measurement(&format!(
            "its host {loss}: started after {:.0} s, answered after {:.0} s; {} blocks of {:.0} s lost; {}",
            started - struck,
            answered - struck,
            last.saturating_sub(kept),
            last_at - blocks().find(|(_, block)| *block > kept).map_or(last_at, |(time, _)| time),
            told.lines().rfind(|line| line.contains("automatically")).context("no event")?
        ));
        mend(&mut cluster, old.owner)?;
        let is_lost = |name: &String| name.starts_with("lost-") && !before.contains(name);
        let lost = wait("the lost writes", async || snapshots(&cluster, &new).ok()?.into_iter().find(is_lost)).await?;
        ensure!(blocks().all(|(time, _)| time < started), "the old guest was heard when its node returned");
        ctl(&cluster, 1, &words(&format!("copy web@{lost} found")))?;
        ctl(&cluster, 1, &words("start found"))?;
        let found = Guest::named(&cluster, "found")?;
        found.serves(&cluster).await?;
        ensure!(run(&cluster, &found, READ_BLOCK)?.trim().parse::<u64>()? >= last, "{lost} lacks block {last}");
        let shown = ctl(&cluster, 1, &["show", "found"])?;
        ensure!(shown.contains("not ready to fail over") && shown.contains("it has no replica"), "{shown}");
        ctl(&cluster, 1, &words("delete found --yes --now"))?;
    }
    let has_no_tries = |now: &Protection| now.why.as_ref().is_some_and(|why| why.contains("3 times within an hour"));
    shown(&cluster, 1, "the limit", has_no_tries).await.map(drop)
}

/// Whether the kernel has dropped a frame of a guest since the table was made.
fn has_dropped(host: &Host) -> Result<bool> {
    Ok(!host.exec("nft", ["list", "counter", "bridge", "waifud-lease", "dropped"])?.contains("packets 0 "))
}

#[tokio::test(flavor = "multi_thread")]
async fn vms_that_fail_over_keep_their_start_order() -> Result<()> {
    let cluster = two_hosts_and_a_witness().await?;
    protected(&cluster).await?;
    // This one waits for a person, so it fails over much later.
    for line in
        ["create -t tiny -n db -m 128M -N n1", "replicate db --every 1h", "set db --failover automatic --max-loss 40s"]
    {
        ctl(&cluster, 1, &words(line))?;
    }
    ctl(&cluster, 1, &words("set web --start-after db"))?;
    let db_is_too_old = || ctl(&cluster, 1, &["show", "db"]).ok().filter(|shown| shown.contains("could lose more"));
    wait("db to lose its lease", async || db_is_too_old()).await?;
    let web = Guest { owner: 2, ..protected(&cluster).await? };
    cluster.host(1).cut_power()?;
    let waits = || ctl(&cluster, 2, &["show", "web"]).ok().filter(|shown| shown.contains("starts when db is up"));
    wait("web to wait for db", async || waits()).await?;
    ensure!(web.process(&cluster).is_none(), "web has started before db");
    ctl(&cluster, 2, &words("failover db --yes"))?;
    wait("web to start", async || web.process(&cluster)).await.map(drop)
}

fn kill_the_leader(cluster: &mut Cluster) -> Result<()> {
    let status: ClusterStatus = serde_json::from_str(&ctl(cluster, 1, &words("cluster status -o json"))?)?;
    cluster.daemon(status.leader.context("there is no leader")?.as_str()[1..].parse()?).kill9()
}

#[tokio::test(flavor = "multi_thread")]
async fn ordinary_events_cut_nobody_off() -> Result<()> {
    let mut cluster = two_hosts_and_a_witness().await?;
    count(&cluster, &protected(&cluster).await?)?;
    let client = Client::start(&cluster)?;
    /// Each lasts for so many seconds, and then all daemons run again.
    type Event = (&'static str, fn(&mut Cluster) -> Result<()>, f64);
    let events: [Event; 7] = [
        ("a crash of its daemon", |cluster| cluster.daemon(1).kill9(), 8.0),
        ("a stop of its daemon", |cluster| cluster.daemon(1).terminate(SOON).map(drop), 25.0),
        ("the death of the replica's daemon", |cluster| cluster.daemon(2).kill9(), 25.0),
        ("the death of the witness", |cluster| cluster.daemon(WITNESS).kill9(), 8.0),
        ("an election", kill_the_leader, 8.0),
        ("a reload of the firewall", |cluster| cluster.host(1).exec("nft", ["flush", "ruleset"]).map(drop), 4.0),
        ("a move", |cluster| ctl(cluster, 1, &["migrate", "web"]).map(drop), 4.0),
    ];
    for (event, begin, seconds) in events {
        let began = now()?;
        begin(&mut cluster)?;
        client.hears(&BOTH, seconds)?;
        for node in 1..=WITNESS {
            if !cluster.daemon(node).is_running() {
                cluster.start_daemon(node)?;
            }
        }
        client.hears(&BOTH, 4.0)?;
        protected(&cluster).await?;
        ensure!(!has_dropped(cluster.host(1))?, "{event} has cut the guest off");
        let [floating, card] = BOTH.map(|at| client.longest_gap(at, began));
        print_measurement(&format!(
            "{event}: the longest gap is {card:.1} s, and {floating:.1} s at the floating address"
        ));
    }
    ensure!(!ctl(&cluster, 1, &["history", "web"])?.contains("automatically"), "it has failed over");
    guest_is_silent_without_both_others(&mut cluster, &client).await
}

async fn guest_is_silent_without_both_others(cluster: &mut Cluster, client: &Client) -> Result<()> {
    cluster.lab().wire().partition(&[cluster.host(2)], &[cluster.host(1), cluster.host(WITNESS)])?;
    cluster.lab().wire().cut(cluster.host(1), cluster.host(WITNESS))?;
    shown(cluster, 2, "the guest to be cut off", |now| now.silenced.is_some()).await?;
    cluster.lab().wire().heal()?;
    client.hears(&BOTH, 1.0).context("after the restart of a switch")?;
    ensure!(protected(cluster).await?.owner == 2, "it has failed over");

    [1, WITNESS].into_iter().try_for_each(|node| cluster.daemon(node).kill9())?;
    shown(cluster, 2, "the guest to be cut off", |now| now.silenced.is_some()).await?;
    let said = ctl(cluster, 2, &["show", "web"])?;
    ensure!(said.contains("waifud end-lease web") && has_dropped(cluster.host(2))?, "{said}");
    cluster.daemon(2).kill9()?;
    cluster.host(2).exec(program("waifud")?, ["end-lease", "web", "--yes"])?;
    let began = now()?;
    wait("its card in the LAN", async || client.heard(AT_CARD).last().filter(|(time, _)| *time > began).copied())
        .await?;
    cluster.start_daemon(2)?;
    client.hears(&BOTH, 8.0)
}
