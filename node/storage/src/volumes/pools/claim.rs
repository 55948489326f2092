//! Marks a pool as this node's, or finds out whose it is. [`marks`] decides.

use super::{
    departure::departures_in,
    marks::{self, Applicant, Past, User, Verdict},
    status::WatchedPool,
};
use crate::{
    owner::Owner,
    volumes::{
        Deleted, VolumeError,
        dir::DirPool,
        pool::{Area, Examined},
        records::Records,
        share::Share,
        work::{Result, on_thread},
    },
};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::{collections::BTreeSet, fmt::Debug, path::PathBuf, sync::Arc, time::Duration};
use tokio::time::Instant;
use waifud_common::causes::chain;
use waifud_model::{
    ids::{ClusterId, NodeId, VmId},
    name::{NodeName, PoolName},
    side_files,
    storage::PoolKind,
};

/// How long a decision to use a pool holds while its mark stays. Then a mark that could not be written is tried again.
const HOLDS_FOR: Duration = Duration::from_mins(1);

/// What this node's copy of the cluster's state knows about pools.
#[async_trait]
pub trait Members: Send + Sync + Debug {
    /// The nodes that have recorded a pool with this id, and their names for it.
    async fn users(&self, id: &str) -> Result<Vec<(NodeId, NodeName, PoolName)>>;

    /// The VMs of this node, and those that it keeps a replica of for other nodes than these.
    async fn own_vms(&self, sharers: BTreeSet<NodeId>) -> Result<BTreeSet<VmId>>;
}

/// The node that opens pools.
#[derive(Debug, Clone)]
pub struct Claimant {
    pub cluster: ClusterId,
    pub owner: Owner,
    /// None without a cluster.
    pub members: Option<Arc<dyn Members>>,
}

#[derive(Debug)]
pub(super) struct Claim {
    pub(super) applicant: Applicant,
    pub(super) members: Option<Arc<dyn Members>>,
    /// The default pool, which has the records of deleted and moved VMs.
    pub(super) home: PathBuf,
    /// The last decision to use the pool, with its time and the mark.
    pub(super) decided: Mutex<Option<(Instant, String, Sharing)>>,
}

/// Each text says who else uses the pool, and the remedy.
#[derive(Debug, Clone)]
pub(super) enum Sharing {
    Alone,
    Shared(String),
    Foreign(String),
}

pub(super) fn past_of(pool: &PoolName) -> String {
    format!("{pool}{}", side_files::POOL_CLAIM.suffix())
}

impl Claim {
    fn share_note(&self) -> String {
        format!("{}.share-{}", self.applicant.me.pool, self.applicant.me.owner.node)
    }

    async fn own_vms(&self, others: &[User]) -> Result<BTreeSet<VmId>> {
        let Some(members) = &self.members else { return Ok(BTreeSet::new()) };
        members.own_vms(others.iter().map(|user| user.owner.node).collect()).await
    }

    fn names(&self, users: &[User]) -> String {
        let me = &self.applicant.me.owner;
        let name = |User { pool, owner, .. }: &User| match owner {
            Owner { node, .. } if *node == me.node && *pool != self.applicant.me.pool => {
                format!("this node's pool {pool}")
            }
            Owner { name, .. } if *name == me.name => format!("another machine that is or was node {name}"),
            Owner { name, .. } => format!("node {name}"),
        };
        Vec::from_iter(users.iter().map(name)).join(" and ")
    }
}

impl WatchedPool {
    pub(super) fn is_drill(&self) -> bool {
        self.claim.as_ref().is_some_and(|claim| claim.applicant.me.owner.is_drill())
    }

    /// The refusal for a pool with another id than the expected one, if it is another node's. Changing that id would take it away.
    pub(super) fn foreign(&self, mark: &str) -> Option<String> {
        let (claim, users) = self.claim.as_ref().zip(marks::parse(mark).filter(|users| !users.is_empty()))?;
        let is_own = |user: &User| claim.applicant.has_data_of(user) && user.pool == self.settings.name;
        (!users.iter().any(is_own)).then(|| self.refuse(claim, &users))
    }

    /// The refusal that a pool with this mark would get at its first use.
    pub(super) fn other_owner(&self, mark: &str) -> Option<String> {
        let claim = self.claim.as_ref()?;
        match marks::parse(mark).map(|users| claim.applicant.judge(users, &Past::Nothing, Vec::new())) {
            Some(Verdict::Leave(users)) => Some(self.refuse(claim, &users)),
            Some(Verdict::Use(..) | Verdict::Inherit(_)) => None,
            None => Some(self.refuse(claim, &[])),
        }
    }

    /// `is_known`: whether this node has noted the pool's id.
    pub(super) async fn claim(&self, found: &Examined, is_known: bool) -> Result<Sharing> {
        let Some(claim) = &self.claim else { return Ok(Sharing::Alone) };
        let last = claim.decided.lock().take().filter(|(at, mark, _)| *mark == found.mark && at.elapsed() < HOLDS_FOR);
        if let Some((.., sharing)) = last.clone() {
            *claim.decided.lock() = last;
            return Ok(sharing);
        }
        let Some(marked) = marks::parse(&found.mark) else { return Ok(Sharing::Foreign(self.refuse(claim, &[]))) };
        let past = self.past(claim, &marked, is_known).await?;
        let (me, others) = match claim.applicant.judge(marked, &past, self.recorded(claim, &found.id).await?) {
            Verdict::Use(me, others) => (me, others),
            Verdict::Inherit(others) if !self.is_in_use().await? => (claim.applicant.me.clone(), others),
            Verdict::Inherit(mut others) => {
                self.note_past(Past::Contested).await?;
                others.push(claim.applicant.me.clone());
                return Ok(Sharing::Foreign(self.refuse(claim, &others)));
            }
            Verdict::Leave(users) => return Ok(Sharing::Foreign(self.refuse(claim, &users))),
        };
        self.divide(claim, &others).await?;
        let mark = marks::text(others.iter().chain([&me]));
        let mark = match self.write_mark(claim, &mark, &found.mark, &past).await {
            // A full pool must be usable, so that disks can be deleted.
            Err(error) if matches!(past, Past::Unmarked | Past::Held(..)) => {
                tracing::warn!(pool = %self.settings.name, error = chain(&error), "could not mark a pool as this node's");
                found.mark.clone()
            }
            written => written.map(|()| mark)?,
        };
        let sharing = if others.is_empty() { Sharing::Alone } else { Sharing::Shared(self.warn(claim, &others)) };
        *claim.decided.lock() = Some((Instant::now(), mark, sharing.clone()));
        Ok(sharing)
    }

    async fn past(&self, claim: &Claim, marked: &[User], is_known: bool) -> Result<Past> {
        if is_known {
            let note = past_of(&self.settings.name);
            let mut past =
                on_thread(&self.records, move |records| records.json(&note)).await?.unwrap_or(Past::Unmarked);
            // An empty directory that was accepted in place of a shared one has no other users.
            if let (Past::Held(_, mark), [], Some(dir)) = (&mut past, marked, self.pool.directory())
                && !self.is_drill()
                && !on_thread(dir, DirPool::has_files).await?
            {
                mark.clear();
            }
            return Ok(past);
        }
        // Version 0.1 noted no ids, and had only the default pool.
        if self.settings.name.is_default() && !marked.is_empty() {
            let own = claim.own_vms(marked).await?;
            if self.pool.inventory(Area::Live).await?.iter().any(|item| own.contains(&item.vm)) {
                return Ok(Past::Unmarked);
            }
        }
        Ok(Past::Nothing)
    }

    async fn recorded(&self, claim: &Claim, id: &str) -> Result<Vec<User>> {
        let Some(members) = claim.members.as_ref().filter(|_| self.pool.shared().is_none()) else {
            return Ok(Vec::new());
        };
        let user = |(node, name, pool)| User::new(pool, Owner::new(name, node, "", false));
        Ok(members.users(id).await?.into_iter().map(user).collect())
    }

    /// Whether a guest has one of the disks open. Only one machine at a time can reach a pool on ZFS.
    async fn is_in_use(&self) -> Result<bool> {
        if self.settings.kind == PoolKind::Zfs {
            return Ok(false);
        }
        for item in self.pool.inventory(Area::Live).await? {
            let Some(which) = &item.which else { continue };
            match self.pool.check_closed(item.vm, which).await {
                Err(VolumeError::InUse { .. }) => return Ok(true),
                checked => checked?,
            }
        }
        Ok(false)
    }

    async fn write_mark(&self, claim: &Claim, mark: &str, found: &str, past: &Past) -> Result<()> {
        if mark != found {
            self.pool.set_mark(mark).await?;
        }
        let held = Past::Held(claim.applicant.me.owner.node, mark.to_owned());
        if held == *past { Ok(()) } else { self.note_past(held).await }
    }

    async fn note_past(&self, past: Past) -> Result<()> {
        let note = past_of(&self.settings.name);
        on_thread(&self.records, move |records| records.set_json(&note, &past)).await
    }

    /// Limits a directory to this node's files, or lifts that limit.
    async fn divide(&self, claim: &Claim, others: &[User]) -> Result<()> {
        let Some(share) = self.pool.directory().map(|dir| Arc::clone(&dir.share)) else { return Ok(()) };
        let note = claim.share_note();
        if others.is_empty() {
            *share.lock() = Share::All;
            return on_thread(&self.records, move |records| records.set(&note, None)).await;
        }
        if matches!(*share.lock(), Share::Only(_)) {
            return Ok(());
        }
        let mut own = claim.own_vms(others).await?;
        let home = claim.home.clone();
        let User { pool, owner, .. } = claim.applicant.me.clone();
        let limit = move |records: &Records| {
            if let Some(noted) = records.json(&note)? {
                own = noted;
            } else {
                let deleted =
                    Deleted::new(&home, Arc::default()).list()?.into_iter().filter_map(|(_, record)| record.vm);
                own.extend(deleted.filter(|vm| vm.node == owner.node).map(|vm| vm.id));
                // These records do not say which node has written them.
                own.extend(departures_in(&home)?.iter().filter(|_| !pool.is_default()).map(|departure| departure.vm));
                own.extend(records.with_kept_disks()?);
                records.set_json(&note, &own)?;
            }
            // Earlier versions have noted all disks that they found there.
            records.forget_places_in(&pool, |vm| !own.contains(&vm))?;
            *share.lock() = Share::Only(own);
            Ok(())
        };
        on_thread(&self.records, limit).await
    }

    /// Adds a VM to this node's share of a directory, before it gets a file there.
    pub(super) async fn admit(&self, vm: VmId) -> Result<()> {
        let Some((claim, dir)) = self.claim.as_ref().zip(self.pool.directory()) else { return Ok(()) };
        if dir.share.lock().has(vm) {
            return Ok(());
        }
        let note = claim.share_note();
        on_thread(&(self.records.clone(), Arc::clone(&dir.share)), move |(records, share)| {
            if let Share::Only(own) = &mut *share.lock() {
                records.set_json(&note, &BTreeSet::from_iter(own.iter().chain([&vm])))?;
                own.insert(vm);
            }
            Ok(())
        })
        .await
    }

    fn warn(&self, claim: &Claim, others: &[User]) -> String {
        let Applicant { me, .. } = &claim.applicant;
        format!(
            "{} is also used by {}. Add a pool with a directory of its own, and move the disks there: waifuctl disk move VM \
             --pool POOL. Only when the others have no disks or snapshots left in it, and no longer use it, keep it for {}: {}",
            self.settings.place,
            claim.names(others),
            me.owner.name,
            self.pool.mark_command(&marks::text([me]))
        )
    }

    /// Keeps this node out of a pool, and returns the reason. Without users, its mark is damaged.
    fn refuse(&self, claim: &Claim, users: &[User]) -> String {
        *claim.decided.lock() = None;
        if let Some(dir) = self.pool.directory() {
            *dir.share.lock() = Share::Nothing;
        }
        let applicant @ Applicant { me, .. } = &claim.applicant;
        let has_twin = users.iter().any(|user| applicant.has_place_of(user));
        let staying = users.iter().filter(|user| has_twin && !applicant.has_place_of(user));
        let command = self.pool.mark_command(&marks::text(staying.chain([me])));
        let place = &self.settings.place;
        let names = claim.names(users);
        let advice = match self.settings.kind {
            _ if users.is_empty() => {
                return format!(
                    "the mark of the owner of {place} is damaged. Only if no other node uses it: {command}"
                );
            }
            _ if me.owner.is_drill() => "A recovery drill leaves it alone. Only if no other machine can reach it",
            _ if has_twin => "Only if that machine and its guests are off for good",
            _ if users.iter().all(|user| user.owner.node == me.owner.node) => {
                "Give each [[pool]] a place of its own. Only if this is a copy, and no link or mount"
            }
            PoolKind::Dir => {
                "Nodes cannot share a directory: give each one a path of its own, such as a subdirectory. Only if its disk has \
                 moved to this machine, or that node is gone for good"
            }
            PoolKind::Zfs | PoolKind::Rbd | PoolKind::Nfs => "If its disks have moved to this machine",
        };
        let is_copy = has_twin || me.owner.is_drill();
        let here = if is_copy { "the machine that reports this" } else { me.owner.name.as_str() };
        let what = if self.pool.shared().is_some() { format!("this node's part of {place}") } else { place.clone() };
        format!("{what} belongs to {names}. {advice}, hand it over, on {here}: {command}")
    }
}
