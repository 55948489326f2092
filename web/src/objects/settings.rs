//! The settings of the cluster and of its nodes.

use super::{Found, Job, Result, Served, needed, seconds};
use crate::{app::App, auth::roles::Access, ops::windows::spell_zone, request::merge_patch::without, view};
use waifud_api::{
    object::{ClusterSpec, CountMemory, NodeSpec},
    problem::ProblemCode,
    settings::ClusterSettings,
};
use waifud_control::error::ControlError;
use waifud_model::{
    cluster_settings::{Overcommit, SettingsChange},
    command::Command,
    host::HostCommand,
    node::Node,
    safety::HEAL_AFTER,
    scope::Scope,
    time::with_unit,
};

pub(crate) async fn of_cluster(app: &App) -> Result<ClusterSettings> {
    let settings = app.consensus.read(|view| view.settings()).await?;
    let heal_after = Some(settings.heal_after());
    let time_zone = if settings.time_zone.is_none() { "UTC".parse().unwrap_or_default() } else { settings.time_zone };
    Ok(ClusterSettings { time_zone, overcommit: settings.overcommit.into(), heal_after, ipv6: settings.ipv6 })
}

const fn counted(running_only: bool) -> CountMemory {
    if running_only { CountMemory::Running } else { CountMemory::All }
}

/// The value of a field, unless it is `other`.
fn unless<T: PartialEq>(value: Option<T>, other: Option<T>) -> Option<T> {
    if value == other { None } else { value }
}

impl Served for ClusterSpec {
    const READS: Access = Access::ANYONE;
    const WRITES: Access = Access::ADMIN;

    async fn list(app: &App, _: &Scope) -> Result<Vec<Found<Self>>> {
        let ClusterSettings { time_zone, overcommit, heal_after, ipv6 } = of_cluster(app).await?;
        let (count_memory, overcommit_disk) = (Some(counted(overcommit.running_only)), Some(overcommit.disk));
        let heal_after = unless(heal_after, Some(HEAL_AFTER)).map(with_unit);
        Ok(vec![Found::new(Self {
            time_zone: Some(time_zone),
            count_memory,
            overcommit_disk,
            heal_after,
            ipv6: Some(ipv6),
        })])
    }

    async fn complete(mut self, job: &Job<'_>, old: Option<&Self>) -> Result<Self> {
        needed("time_zone", self.time_zone.as_ref())?;
        let old_zone = old.and_then(|old| old.time_zone.clone());
        let mut new_zone = unless(self.time_zone, old_zone.clone());
        new_zone.iter_mut().try_for_each(|zone| spell_zone(job.app, zone))?;
        self.time_zone = new_zone.or(old_zone);
        self.ipv6 = self.ipv6.or(old.and_then(|old| old.ipv6));
        self.count_memory.get_or_insert(counted(Overcommit::default().running_only));
        self.overcommit_disk.get_or_insert(Overcommit::default().disk);
        self.heal_after = unless(seconds("heal_after", self.heal_after.as_deref())?, Some(HEAL_AFTER)).map(with_unit);
        Ok(self)
    }

    async fn put(&self, job: &mut Job<'_>, old: Option<&Self>) -> Result<()> {
        let old = old.cloned().unwrap_or_default();
        let change = SettingsChange {
            time_zone: unless(self.time_zone.clone(), old.time_zone.clone()),
            running_only: unless(self.count_memory, old.count_memory).map(|count| count == CountMemory::Running),
            disk: unless(self.overcommit_disk, old.overcommit_disk),
            heal_after: (self.heal_after != old.heal_after)
                .then_some(seconds("heal_after", self.heal_after.as_deref())?.unwrap_or(HEAL_AFTER)),
            ipv6: unless(self.ipv6, old.ipv6),
        };
        let nodes = job.app.consensus.read(|view| view.nodes()).await?;
        job.propose(Command::Host(HostCommand::Configure(None, change.clone()))).await?;
        // The command replaces the values that single nodes have, so they get them back.
        for Node { id, host, .. } in nodes {
            let Overcommit { running_only, disk } = host.overcommit;
            let is_own = old.count_memory != Some(counted(running_only));
            let own = SettingsChange {
                running_only: change.running_only.and(is_own.then_some(running_only)),
                disk: change.disk.and(unless(Some(disk), old.overcommit_disk)),
                ..SettingsChange::default()
            };
            if own != SettingsChange::default() {
                job.propose_step(&id.to_string(), Command::Host(HostCommand::Configure(Some(id), own))).await?;
            }
        }
        Ok(())
    }
}

impl Served for NodeSpec {
    const READS: Access = Access::ANYONE;
    const WRITES: Access = Access::ADMIN;

    async fn list(app: &App, _: &Scope) -> Result<Vec<Found<Self>>> {
        let (nodes, settings) = app.consensus.read(|view| Ok((view.nodes()?, view.settings()?))).await?;
        let found = |node: Node| {
            let spec = Self {
                cordoned: Some(node.cordoned && node.evacuation.is_none() && !node.is_witness()),
                count_memory: Some(counted(node.host.overcommit.running_only)),
                overcommit_disk: Some(node.host.overcommit.disk),
                name: node.name,
                labels: Some(node.labels),
            };
            Found::new(own(spec, settings.overcommit))
        };
        Ok(nodes.into_iter().map(found).collect())
    }

    async fn complete(self, job: &Job<'_>, _: Option<&Self>) -> Result<Self> {
        Ok(own(self, job.app.consensus.read(|view| view.settings()).await?.overcommit))
    }

    async fn put(&self, job: &mut Job<'_>, old: Option<&Self>) -> Result<()> {
        let name = self.name.clone();
        let read = job.app.consensus.read(move |view| Ok((view::find_node(view, &name)?, view.settings()?.overcommit)));
        let (node, of_cluster) = read.await?;
        let node = node.map_err(|missing| ControlError::Conflict {
            code: ProblemCode::NoSuchNode,
            detail: ControlError::Missing(missing).to_string(),
            remedy:
                "a machine must join the cluster itself: waifud join, with a token from waifuctl cluster token create"
                    .to_owned(),
        })?;
        let running_only = self.count_memory.map_or(of_cluster.running_only, |count| count == CountMemory::Running);
        let disk = self.overcommit_disk.unwrap_or(of_cluster.disk);
        if (Overcommit { running_only, disk }) != node.host.overcommit {
            let change = SettingsChange { running_only: Some(running_only), disk: Some(disk), ..Default::default() };
            job.propose(Command::Host(HostCommand::Configure(Some(node.id), change))).await?;
        }
        let wanted = self.labels.clone().unwrap_or_default();
        if wanted != node.labels {
            let mut labels = without(&node.labels);
            labels.0.extend(wanted.iter().map(|(key, value)| (key.to_owned(), Some(value.to_owned()))));
            job.propose(Command::SetNodeLabels { node: node.id, labels }).await?;
        }
        let cordoned = self.cordoned == Some(true);
        if cordoned != old.is_some_and(|old| old.cordoned == Some(true)) {
            job.propose(Command::SetCordon { node: node.id, cordoned }).await?;
        }
        Ok(())
    }
}

/// Without what the node has from the cluster.
fn own(node: NodeSpec, of_cluster: Overcommit) -> NodeSpec {
    NodeSpec {
        count_memory: unless(node.count_memory, Some(counted(of_cluster.running_only))),
        overcommit_disk: unless(node.overcommit_disk, Some(of_cluster.disk)),
        ..node
    }
}
