//! The pools of the cluster. The hosts that a change concerns try the place first; one that is silent stops nothing.

use super::{Found, Job, Result, Served, device::find_host, wrong};
use crate::{
    app::App,
    auth::roles::Access,
    problem::{Failure, conflict},
    request::forward::{ANSWER_MAX, WHILE_ALIVE, at_node},
};
use axum::body::to_bytes;
use futures::future::join_all;
use http::{HeaderMap, Method};
use std::{collections::BTreeSet, path::Path, time::Duration};
use waifud_api::{
    document::Size,
    object::{PoolSpec, PoolTrial, PoolTrialQuery},
    paths,
    problem::{NodeEvidence, Problem, ProblemCode},
};
use waifud_model::{
    command::Command,
    failover::unproven,
    host::DeviceSource,
    name::PoolName,
    node::Node,
    scope::Scope,
    storage::{ClusterPool, PoolHealth, PoolSource, SourceKind, StorageCommand},
};

/// How long a request waits for the hosts to record a new pool. Only then can a VM be placed in it.
const OPENS_WITHIN: Duration = Duration::from_secs(30);

impl Served for PoolSpec {
    const READS: Access = Access::VIEWER;
    const WRITES: Access = Access::ADMIN;

    async fn list(app: &App, _: &Scope) -> Result<Vec<Found<Self>>> {
        let (pools, hosts) = app.consensus.read(|view| Ok((view.settings()?.pools, view.hosts()?))).await?;
        let readings = |host: &Node| app.observed().alive(host.id).map(|_| app.observer.pools(host.id));
        let readings = Vec::from_iter(hosts.iter().map(|host| (host, readings(host).unwrap_or_default())));
        let found = |pool: ClusterPool| {
            let health = readings.iter().filter(|(host, _)| pool.is_on(host.id)).map(|(host, readings)| {
                let health = readings.get(&pool.name).map(|reading| reading.health.to_string());
                format!("{} {}", host.name, health.as_deref().unwrap_or("unknown"))
            });
            Found::new(spec(&pool, &hosts)).with("hosts", Some(Vec::from_iter(health).join(", ")))
        };
        Ok(pools.into_iter().map(found).collect())
    }

    async fn complete(mut self, job: &Job<'_>, old: Option<&Self>) -> Result<Self> {
        // So the rule can say that a pool cannot move.
        if let Some(old) =
            old.filter(|_| places(&mut self).into_iter().filter(|(_, place)| place.is_some()).count() > 1)
        {
            for ((_, new), (_, old)) in places(&mut self).into_iter().zip(places(&mut old.clone())) {
                new.take_if(|new| Some(&*new) == old.as_ref());
            }
        }
        if self.nodes.as_ref().is_some_and(Vec::is_empty) && old.is_none_or(|old| old.nodes != self.nodes) {
            return Err(wrong("nodes", "name a host, or leave this out for all hosts"));
        }
        Ok(spec(&record(job.app, &self).await?, &hosts(job.app).await?))
    }

    async fn put(&self, job: &mut Job<'_>, old: Option<&Self>) -> Result<()> {
        let (new, hosts) = (record(job.app, self).await?, hosts(job.app).await?);
        let command = Command::Storage(StorageCommand::DefinePool(Box::new(new.clone())));
        job.check(command.clone()).await.map_err(in_use)?;
        let had = |host: &&Node| old.is_some_and(|old| is_on(old, host));
        check_empty(job, &new, hosts.iter().filter(had).filter(|host| !new.is_on(host.id))).await?;
        let opening = check_fit(job, &new, hosts.iter().filter(|host| new.is_on(host.id) && !had(host))).await?;
        if let Some(reserve) = new.reserve.filter(|_| old.is_some_and(|old| old.reserve != self.reserve)) {
            for host in hosts.iter().filter(had).filter(|host| new.is_on(host.id)) {
                let reading = job.app.observer.pools(host.id).remove(&new.name);
                let tight =
                    reading.filter(|it| it.health < PoolHealth::Full && it.free.as_bytes() < reserve.as_bytes() / 2);
                job.losses.extend(tight.map(|it| {
                    format!(
                        "{} has only {} free, so with this reserve its VMs in {} are paused",
                        host.name, it.free, new.name
                    )
                }));
            }
        }
        job.propose(command).await?;
        if old.is_none() && new.source.kind == SourceKind::Nfs {
            job.notes
                .push("VMs cannot reach NFS on this server; waifuctl net storage open makes exceptions".to_owned());
        }
        if !job.dry_run {
            let needs_proof = new.source.kind == SourceKind::Nfs && old.is_none();
            let can_prove = opening.len() > 1;
            job.notes.extend(wait_until_open(job.app, &new.name, opening, can_prove).await?);
            if needs_proof {
                job.notes.push(proof(job.app, &new.name).await?);
            }
        }
        Ok(())
    }

    async fn delete(&self, job: &mut Job<'_>) -> Result<()> {
        let (pool, hosts) = (record(job.app, self).await?, hosts(job.app).await?);
        let command = Command::Storage(StorageCommand::DeletePool(self.name.clone()));
        job.check(command.clone()).await.map_err(in_use)?;
        check_empty(job, &pool, hosts.iter().filter(|host| pool.is_on(host.id))).await?;
        job.propose(command).await
    }
}

/// What this host finds.
pub(crate) async fn try_here(app: &App, host: &Node, name: PoolName, source: PoolSource) -> PoolTrial {
    let own = Path::new(&source.place).join("waifud");
    let exposes =
        |dir: &String| source.kind == SourceKind::Dir && (own.starts_with(dir) || Path::new(dir).starts_with(&own));
    let shared = host.host.devices.iter().find(|(_, device)| matches!(device, DeviceSource::Dir(dir) if exposes(dir)));
    let mut trial = app.disk_status.try_pool(name, source.clone()).await;
    if let Some((device, _)) = shared.filter(|_| !trial.is_open) {
        trial.obstacle =
            Some(format!("guests with the device {device} could read its disks; choose another directory"));
    }
    trial
}

/// What each host finds; none for one that is silent.
async fn try_all<'a>(
    job: &Job<'_>,
    ClusterPool { name, source, .. }: &ClusterPool,
    hosts: impl Iterator<Item = &'a Node>,
) -> Result<Vec<(&'a Node, Option<PoolTrial>)>> {
    let Job { app, caller, .. } = job;
    let query = PoolTrialQuery { kind: source.kind, place: source.place.clone() };
    let ask = async |host: &Node| {
        if host.id == app.node {
            return Ok(Some(try_here(app, host, name.clone(), source.clone()).await));
        }
        let path = paths::POOL_TRIAL.replace("{name}", host.name.as_str()).replace("{pool}", name.as_str());
        let (path, headers) = (paths::queried(&path, &query), HeaderMap::new());
        let Ok(answer) = at_node(app, caller, host, Method::POST, path, &headers, WHILE_ALIVE).await else {
            return Ok(None);
        };
        let Ok(body) = to_bytes(answer.into_body(), ANSWER_MAX).await else { return Ok(None) };
        match serde_json::from_slice(&body) {
            Ok(problem) => Err(Failure::Forwarded(problem)),
            Err(_) => Ok(serde_json::from_slice(&body).ok()),
        }
    };
    let hosts = Vec::from_iter(hosts);
    let trials = join_all(Vec::from_iter(hosts.iter().map(|host| ask(host)))).await;
    hosts.into_iter().zip(trials).map(|(host, trial)| Ok((host, trial?))).collect()
}

/// Refuses a pool that one of these hosts cannot use. Returns those that will open it now.
async fn check_fit<'a>(
    job: &mut Job<'_>,
    pool: &ClusterPool,
    hosts: impl Iterator<Item = &'a Node>,
) -> Result<Vec<Node>> {
    let (mut opening, mut unfit) = (Vec::new(), Vec::new());
    for (host, trial) in try_all(job, pool, hosts).await? {
        let line = match trial {
            None => "silent; it opens the pool when it is back".to_owned(),
            Some(PoolTrial { obstacle: Some(reason), .. }) => {
                unfit.push(NodeEvidence { node: host.name.clone(), reason });
                continue;
            }
            Some(PoolTrial { is_open: true, .. }) => "has it already".to_owned(),
            Some(PoolTrial { free, .. }) => {
                opening.push(host.clone());
                free.map_or_else(|| "ok".to_owned(), |free| format!("ok, {free} free"))
            }
        };
        job.notes.push(format!("{}: {line}", host.name));
    }
    let detail =
        format!("not all hosts can use {} as the pool {}, so nothing has changed", pool.source.place, pool.name);
    refuse(
        unfit,
        ProblemCode::NotNow,
        detail,
        "mend that and repeat the command, or name only the other hosts with --node",
    )?;
    Ok(opening)
}

/// Refuses to take a pool from hosts that have anything in it.
async fn check_empty<'a>(job: &mut Job<'_>, pool: &ClusterPool, hosts: impl Iterator<Item = &'a Node>) -> Result<()> {
    let (name, mut holding) = (&pool.name, Vec::new());
    // One that could never use the pool has nothing there.
    for (Node { name: node, .. }, trial) in
        try_all(job, pool, hosts.filter(|host| host.pools.contains_key(name))).await?
    {
        match trial {
            None => job
                .notes
                .push(format!("{node}: silent; if it has anything in {name}, it keeps the pool until that is gone")),
            Some(PoolTrial { obstacle: Some(why), .. }) => {
                job.losses.push(format!("{node} cannot look into {name}, so what it has there stays unlisted: {why}"));
            }
            Some(PoolTrial { first_file: Some(first), files, .. }) => {
                let reason = if files == 1 {
                    format!("it has {first}")
                } else {
                    format!("it has {first} and {} more", files - 1)
                };
                holding.push(NodeEvidence { node: node.clone(), reason });
            }
            Some(_) => {}
        }
    }
    let remedy = "waifuctl disk list shows them, and waifuctl disk delete FILE deletes one. Snapshots go with waifuctl snapshot delete";
    refuse(
        holding,
        ProblemCode::InUse,
        format!("the pool {name} still holds snapshots, or disks that no VM uses"),
        remedy,
    )
}

fn refuse(nodes: Vec<NodeEvidence>, code: ProblemCode, detail: String, remedy: &str) -> Result<()> {
    if nodes.is_empty() {
        return Ok(());
    }
    Err(Failure::Forwarded(Box::new(Problem { nodes, ..conflict(code, detail, remedy).problem() })))
}

/// The rules name the field `pool` if a VM has a disk there. That is no mistake in the request.
fn in_use(failure: Failure) -> Failure {
    match failure.problem().errors.into_iter().find(|error| error.field == "pool") {
        Some(error) => conflict(ProblemCode::InUse, error.message, "waifuctl show VM names the pool of each disk"),
        None => failure,
    }
}

/// Returns a line for each host that is late. If they `can_prove` its locks, it also waits for that.
async fn wait_until_open(app: &App, pool: &PoolName, opening: Vec<Node>, can_prove: bool) -> Result<Vec<String>> {
    let (mut setup, until) = (app.consensus.setup(), tokio::time::Instant::now() + OPENS_WITHIN);
    loop {
        setup.mark_unchanged();
        let mut now = hosts(app).await?;
        now.retain(|host| opening.iter().any(|other| other.id == host.id));
        let is_ready = |host: &Node| host.pools.get(pool).is_some_and(|pool| !(can_prove && pool.is_unproven));
        if now.iter().all(is_ready) || !matches!(tokio::time::timeout_at(until, setup.changed()).await, Ok(Ok(()))) {
            let late = now.iter().filter(|host| !host.pools.contains_key(pool));
            return Ok(late.map(|host| format!("{} has not opened it yet; see waifuctl doctor", host.name)).collect());
        }
    }
}

async fn proof(app: &App, pool: &PoolName) -> Result<String> {
    let is_proven = hosts(app).await?.iter().any(|host| host.pools.get(pool).is_some_and(|pool| !pool.is_unproven));
    Ok(match is_proven {
        true => "the server enforces locks between hosts, so VMs there can fail over by themselves".to_owned(),
        false => format!("{}, so VMs there cannot fail over by themselves yet", unproven(pool)),
    })
}

async fn hosts(app: &App) -> Result<Vec<Node>> {
    Ok(app.consensus.read(|view| view.hosts()).await?)
}

fn is_on(spec: &PoolSpec, host: &Node) -> bool {
    spec.nodes.as_ref().is_none_or(|nodes| nodes.contains(&host.name))
}

const fn places(PoolSpec { nfs, dir, zfs, ceph, .. }: &mut PoolSpec) -> [(SourceKind, &mut Option<String>); 4] {
    [(SourceKind::Nfs, nfs), (SourceKind::Dir, dir), (SourceKind::Zfs, zfs), (SourceKind::Ceph, ceph)]
}

fn spec(pool: &ClusterPool, hosts: &[Node]) -> PoolSpec {
    let names = BTreeSet::from_iter(hosts.iter().filter(|host| pool.is_on(host.id)).map(|host| host.name.clone()));
    let nodes = pool.nodes.is_some().then(|| Vec::from_iter(names));
    let mut spec = PoolSpec { name: pool.name.clone(), nodes, reserve: pool.reserve.map(Size), ..PoolSpec::default() };
    for (kind, place) in places(&mut spec) {
        *place = (kind == pool.source.kind).then(|| pool.source.place.clone());
    }
    spec
}

async fn record(app: &App, spec: &PoolSpec) -> Result<ClusterPool> {
    let given =
        Vec::from_iter(places(&mut spec.clone()).into_iter().filter_map(|(kind, place)| Some((kind, place.take()?))));
    let [(kind, place)] = given.try_into().map_err(|_| wrong("dir", "give one of nfs, dir, zfs and ceph"))?;
    let source = PoolSource::new(kind, &place).map_err(|why| wrong(kind.word(), why))?;
    let mut ids = BTreeSet::new();
    for name in spec.nodes.iter().flatten() {
        ids.insert(find_host(app, name.clone()).await?.id);
    }
    let nodes = spec.nodes.is_some().then_some(ids);
    Ok(ClusterPool { name: spec.name.clone(), source, reserve: spec.reserve.map(|size| size.0), nodes })
}
