//! A web service and PostgreSQL, to which a client writes all the time, on two hosts and a witness.
//!
//! After each step, the database must have every row that it has acknowledged, except those that the step may lose.

use super::{SLOWLY, Site, fetch};
use crate::{guest::Guest, support::print_measurement};
use anyhow::{Context as _, Result, ensure};
use std::collections::BTreeSet;
use waifud_tests::{
    cluster::wait,
    lab::{BackupTargets, Process, Registry, WEBHOOK, apps_image, eventually},
};

const WITNESS: usize = 3;
const FLOATING: &str = "192.0.2.50";
const COMPOSE: &str = r#"services:
  db:
    image: REGISTRY/postgres
    healthcheck: {test: [CMD, grep, -q, ready, /var/lib/postgresql/data/postmaster.pid], interval: 5m, timeout: 5m, start_period: 15m, start_interval: 10s}
  web:
    image: REGISTRY/shop
    command: /srv/start
    environment: {PGHOST: db, PGUSER: postgres, PGGSSENCMODE: disable, PGSSLMODE: disable}
    depends_on: {db: {condition: service_healthy}}
    ports: ["80:80"]
    volumes: ["./site:/srv:ro"]
    healthcheck: {test: [CMD, test, -e, /tmp/healthy], interval: 5m, timeout: 5m, start_period: 15m, start_interval: 10s}
"#;
/// The version `bad` deletes all rows and serves clients, but never becomes healthy. Version 3 waits for the registry,
/// so that the test decides when its update ends.
const START: &str = r#"#!/bin/sh
until psql -c 'create table if not exists orders (n integer primary key)'; do sleep 2; done
[ "$VERSION" != 3 ] || until wget -qO- http://REGISTRY/v2/; do sleep 2; done
if [ "$VERSION" = bad ]; then
    psql -c 'delete from orders; alter table orders add column damage text'
else
    touch /tmp/healthy
fi
exec httpd -f -h /srv
"#;
const ADD: &str = r#"#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
psql -qc "insert into orders values ($QUERY_STRING)" && echo "$QUERY_STRING $VERSION"
"#;
const ROWS: &str = r#"#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
psql -Atc 'select * from orders' && echo end
"#;

/// The client, which logs each acknowledged row with the version that has stored it.
struct Client {
    writer: Process,
    /// The rows that earlier steps were allowed to lose.
    lost: BTreeSet<u64>,
}

impl Client {
    fn start(site: &Site) -> Result<Self> {
        let add = format!("curl --silent --fail --connect-timeout 2 --max-time 20 http://{FLOATING}/cgi-bin/add?$n");
        let writer = site.spawn(&format!("n=0; while sleep 1; do n=$((n + 1)); {add} || true; done"))?;
        Ok(Self { writer, lost: BTreeSet::new() })
    }

    fn acknowledged(&self) -> Vec<(u64, String)> {
        let answer = |line: &str| {
            let (row, version) = line.split_once(' ')?;
            Some((row.parse().ok()?, version.to_owned()))
        };
        self.writer.log().lines().filter_map(answer).collect()
    }

    /// Waits for three more rows, and returns the last one with its version.
    fn writes(&self) -> Result<(u64, String)> {
        let count = self.acknowledged().len();
        eventually("three more rows", SLOWLY, || self.acknowledged().into_iter().nth(count + 2))
    }

    /// Checks that this version serves, and that all rows up to `kept` exist.
    fn check(&mut self, site: &Site, version: &str, kept: u64) -> Result<()> {
        assert_eq!(self.writes()?.1, version);
        let acknowledged = self.acknowledged();
        ensure!(acknowledged.iter().all(|(_, version)| version != "bad"), "the bad version has answered");
        let listed = site.prints(&fetch(&format!("http://{FLOATING}/cgi-bin/rows")), "end")?;
        let rows =
            listed.lines().take_while(|line| *line != "end").map(str::parse).collect::<Result<BTreeSet<u64>, _>>();
        let rows = rows.with_context(|| format!("the table was altered: {listed}"))?;
        let is_missing = |row: &u64| !rows.contains(row) && !self.lost.contains(row);
        let missing = Vec::from_iter(acknowledged.iter().map(|(row, _)| *row).filter(is_missing));
        ensure!(missing.iter().all(|row| *row > kept), "these rows are lost: {missing:?}");
        print_measurement(&format!(
            "{} rows are acknowledged; this step has lost {}",
            acknowledged.len(),
            missing.len()
        ));
        self.lost.extend(missing);
        Ok(())
    }
}

const ALL: u64 = u64::MAX;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes many minutes; tests/lab/test.sh apps_walk runs it"]
async fn database_keeps_its_rows_through_every_operation() -> Result<()> {
    let targets = BackupTargets::new()?;
    let mut site = Site::start(2, 4, &["shop", "postgres"]).await?;
    site.cluster.join_as_witness(WITNESS, 1)?;
    for (name, text) in
        [("compose.yaml", COMPOSE), ("site/start", START), ("site/cgi-bin/add", ADD), ("site/cgi-bin/rows", ROWS)]
    {
        site.write(&format!("shop/{name}"), text)?;
    }
    let alerts = site.machine().spawn("python3", ["-c", WEBHOOK])?;
    site.run(&format!("waifuctl notify set --webhook http://{}:8099/", site.machine().address()))?;
    site.run(&format!(
        "cd shop; waifuctl compose up -N n1 -d 2G --at {FLOATING} --insecure-registry REGISTRY --timeout 15m"
    ))?;
    let mut client = Client::start(&site)?;
    client.check(&site, "1", ALL)?;

    site.run("waifuctl migrate shop --to n2 --timeout 15m")?;
    assert_eq!(Guest::named(&site.cluster, "shop")?.owner, 2);
    client.check(&site, "1", ALL)?;

    Registry::push(site.machine(), "shop", "2")?;
    let newer = add_system(&site, "32k")?;
    site.run("waifuctl compose update -n shop --system --yes --timeout 15m")?;
    assert_eq!(system(&site)?, newer);
    client.check(&site, "2", ALL)?;

    bad_update_goes_back_without_the_registry(&mut site, &mut client, &alerts)?;
    let before = update_outlasts_the_daemon(&mut site, &mut client)?;

    let (after, _) = client.writes()?;
    site.run("waifuctl compose rollback -n shop --yes")?;
    client.check(&site, "2", before)?;
    ensure!(client.lost.contains(&after), "the data has not gone back");

    site.run(&format!("waifuctl backup target add nas {} --yes", targets.text("nas")))?;
    site.registry = None;
    backup_restores_the_stack(&site, &mut client)?;
    stack_fails_over(&mut site, &mut client).await?;
    site.run("waifuctl delete shop --now --yes").map(drop)
}

fn snapshots(site: &Site) -> Result<BTreeSet<String>> {
    Ok(site.quietly("waifuctl snapshot list shop -o name")?.lines().map(str::to_owned).collect())
}

fn system(site: &Site) -> Result<String> {
    site.quietly("waifuctl show shop -o json | jq --exit-status --raw-output .template.version")
}

/// Adds a version of the template that differs only in the size of its clusters, and returns it.
fn add_system(site: &Site, cluster_size: &str) -> Result<String> {
    site.run(&format!(
        "qemu-img convert -O qcow2 -o cluster_size={cluster_size} {} newer.qcow2
         waifuctl template add apps --file newer.qcow2 -o json | jq --exit-status --raw-output .version",
        apps_image()?.display()
    ))
}

/// Begins an update, and returns when it has taken its snapshot.
fn begin_update(site: &Site, version: &str, options: &str) -> Result<Process> {
    Registry::push(site.machine(), "shop", version)?;
    let before = snapshots(site)?;
    let mut update = site.spawn(&format!("exec waifuctl compose update -n shop --yes {options}"))?;
    let has_snapshot = || snapshots(site).is_ok_and(|now| !now.is_subset(&before));
    eventually("the update's snapshot", SLOWLY, || (!update.is_running() || has_snapshot()).then_some(()))?;
    ensure!(update.is_running(), "{}", update.log());
    Ok(update)
}

fn bad_update_goes_back_without_the_registry(site: &mut Site, client: &mut Client, alerts: &Process) -> Result<()> {
    let old_system = system(site)?;
    assert_ne!(add_system(site, "16k")?, old_system);
    let mut update = begin_update(site, "bad", "--system --timeout 3m")?;
    site.registry = None;
    let before = snapshots(site)?;
    ensure!(!update.wait(SLOWLY)?.success(), "{}", update.log());
    client.check(site, "2", ALL)?;
    assert_eq!(system(site)?, old_system);

    let is_named = |name: &String| !before.contains(name) && update.log().contains(name);
    let discarded = snapshots(site)?.into_iter().find(is_named).with_context(|| update.log())?;
    eventually("the alert", SLOWLY, || alerts.log().contains(&discarded).then_some(()))
        .with_context(|| alerts.log())?;
    site.run(&format!("waifuctl copy shop@{discarded} discarded --no-start; waifuctl start discarded"))?;
    let count = "waifuctl compose exec -n discarded web -- psql -Atc \"select 'rows: ' || count(*) || ', ' || count(damage) from orders\"";
    site.prints(count, "rows: 0, 0")?;
    site.run("waifuctl delete discarded --now --yes")?;
    site.registry = Some(Registry::start(site.machine())?);
    Ok(())
}

/// Returns a row from before the update.
fn update_outlasts_the_daemon(site: &mut Site, client: &mut Client) -> Result<u64> {
    let (before, _) = client.writes()?;
    let _update = begin_update(site, "3", "--timeout 15m")?;
    site.registry = None;
    // The snapshot's record comes first. Without the update's record, the old stack would be a correct end too.
    site.prints("curl --silent --unix-socket ${WAIFU_HOST#unix:} http://n1/api/v1/vms/shop/app", "\"trying\"")?;
    site.cluster.daemon(2).kill9()?;
    site.cluster.start_daemon(2)?;
    site.registry = Some(Registry::start(site.machine())?);
    client.check(site, "3", ALL)?;
    Ok(before)
}

fn backup_restores_the_stack(site: &Site, client: &mut Client) -> Result<()> {
    let (before, _) = client.writes()?;
    site.run("waifuctl backup create shop --timeout 15m")?;
    let (after, _) = client.writes()?;
    site.run("waifuctl backup restore shop --yes --timeout 15m; waifuctl delete shop-old --now --yes")?;
    client.check(site, "2", before)?;
    ensure!(client.lost.contains(&after), "the data is not that of the backup");
    // The restored VM has no template, and is still an app.
    site.prints("waifuctl compose ps -n shop", "healthy").map(drop)
}

async fn stack_fails_over(site: &mut Site, client: &mut Client) -> Result<()> {
    // The user's waifuctl talks to n1, so that must be the host that stays.
    if Guest::named(&site.cluster, "shop")?.owner == 1 {
        site.run("waifuctl migrate shop --to n2 --timeout 15m")?;
    }
    site.run("waifuctl replicate shop --every 10s --timeout 15m; waifuctl set shop --failover automatic")?;
    let (before, _) = client.writes()?;
    let (api, name) = (site.cluster.client(1), "shop".parse()?);
    let mut rounds = Vec::new();
    // The third round that is seen has begun after that row.
    for _ in 0..3 {
        let round = wait("a round of a protected VM", async || {
            let status = api.vm(&name).await.ok()?.value.status;
            let at = status.replica?.at?;
            (status.protection?.protected && !rounds.contains(&at)).then_some(at)
        });
        rounds.push(round.await?);
    }
    site.cluster.host(2).cut_power()?;
    site.prints("waifuctl history shop", "automatically")?;
    client.check(site, "2", before)?;
    site.cluster.boot(2)
}
