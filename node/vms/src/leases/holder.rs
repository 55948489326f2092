//! The owner's part: it renews the leases of its VMs, and keeps the kernel's table in step with its notes.
//!
//! A round only plans. Questions to other nodes and [errands](super::errands) run beside it, so a silent node delays no renewal.

use super::{Answer, Ask, errands::Errand};
use crate::{
    failover::cards_of,
    jobs::{Jobs, Result},
    moves::{
        Link, Migrator,
        link::{self, Request},
    },
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;
use waifud_common::{
    causes::chain,
    clock::{Clock as _, SystemClock},
};
use waifud_model::{
    ids::{NodeId, VmId},
    lease::LASTS,
    name::VmName,
    storage::PoolHealth,
    time::Timestamp,
    vm::{Mac, Phase, Vm},
};
use waifud_net::lease::{Ticket, Tickets};
use waifud_storage::volumes::VolumeError;

pub(super) const ANSWERS_WITHIN: Duration = Duration::from_secs(4);
/// After so long without an answer, the lease goes back to the quorum. That leaves time for an election before it runs out.
const SILENT_AFTER: Duration = Duration::from_secs(6);

/// The note of a lease that another node may take over. It is stored before the cluster records the lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    pub name: VmName,
    pub(super) number: u64,
    /// Also those that the guest still has, and its record no more.
    pub cards: BTreeSet<Mac>,
}

/// What this run of the daemon knows.
#[derive(Debug, Default)]
pub(super) struct Holder {
    /// The VMs that concern it, and the index of the state that they are from.
    records: (Arc<BTreeMap<VmId, Vm>>, Option<u64>),
    pub(super) known: BTreeMap<VmId, Known>,
    /// The kernel's table at the start, whose tickets may still run.
    found: Option<Tickets>,
    /// None if another program may have removed it since.
    written: Option<Tickets>,
    links: BTreeMap<NodeId, Arc<dyn Link>>,
    asking: BTreeMap<NodeId, AbortOnDropHandle<()>>,
}

#[derive(Debug)]
pub(super) struct Known {
    /// The highest lease that can no longer be taken over.
    pub(super) ended: u64,
    /// The highest one that the replica's node wants to see ended in the log.
    pub(super) contested: u64,
    /// The last renewal: its lease, its ticket, and when that began to run.
    pub(super) renewal: Option<(u64, Ticket, Instant)>,
    /// When the replica's node last decided on the lease.
    heard: Instant,
    /// Why it has ended the lease then, or cannot decide.
    refusal: Option<String>,
    pool_failed_at: Option<Timestamp>,
    is_silenced: bool,
    errand: Option<AbortOnDropHandle<()>>,
}

impl Default for Known {
    fn default() -> Self {
        let (ended, contested, renewal, refusal, pool_failed_at, is_silenced, errand) = Default::default();
        Self { ended, contested, renewal, heard: Instant::now(), refusal, pool_failed_at, is_silenced, errand }
    }
}

impl Jobs {
    /// Must succeed before a guest starts or gets a card, because after a boot the kernel knows of no lease.
    pub(crate) async fn cover_cards(&self, vm: &Vm) -> Result<()> {
        let mut holder = self.leases.holder.lock().await;
        let Some(mut held) = self.leases.held.of(vm.id) else { return Ok(()) };
        held.name = vm.name.clone();
        held.cards.extend(cards_of(vm));
        if self.leases.held.of(vm.id).as_ref() != Some(&held) {
            self.leases.held.set(vm.id, held.clone()).await?;
        }
        if holder.written.as_ref().is_none_or(|written| held.cards.iter().any(|card| !written.contains_key(card))) {
            self.start_ticket(&mut holder).await?;
        }
        self.write_tickets(&mut holder).await
    }

    async fn start_ticket(&self, holder: &mut Holder) -> Result<(Ticket, Instant)> {
        let started = (rand::random::<Ticket>().max(1), Instant::now());
        holder.written = None;
        self.network.start_ticket(started.0).await?;
        Ok(started)
    }

    pub(super) async fn write_tickets(&self, holder: &mut Holder) -> Result<()> {
        let found = match &mut holder.found {
            Some(found) => found,
            unread => unread.insert(self.network.tickets().await?),
        };
        let mut wanted = Tickets::new();
        for (vm, held) in self.leases.held.all() {
            let known = holder.known.get(&vm);
            if known.is_some_and(|known| known.ended >= held.number) {
                continue;
            }
            let renewed = known.and_then(|known| known.renewal).map(|(_, ticket, _)| ticket);
            let ticket = renewed.or(held.cards.iter().find_map(|card| found.get(card).copied()));
            wanted.extend(held.cards.iter().map(|card| (*card, ticket.unwrap_or(0))));
        }
        if holder.written.as_ref() != Some(&wanted) {
            self.network.give_tickets(&wanted).await?;
            holder.written = Some(wanted);
        }
        Ok(())
    }

    /// For leases up to this one, which can no longer be taken over.
    pub(super) async fn lift(&self, holder: &mut Holder, vm: VmId, number: u64) -> Result<()> {
        let known = holder.known.entry(vm).or_default();
        known.ended = known.ended.max(number);
        if self.leases.held.of(vm).is_some_and(|held| held.number <= number) {
            // The note goes last, so that a failure is tried again.
            self.write_tickets(holder).await?;
            self.leases.held.remove(vm).await?;
        }
        Ok(())
    }
}

impl Migrator {
    /// One round. Returns whether there are leases to look after.
    pub(super) async fn hold_leases(self: &Arc<Self>) -> Result<bool> {
        let (jobs, leases) = (&self.jobs, &self.jobs.leases);
        let mut holder = leases.holder.lock().await;
        let holder = &mut *holder;
        let records = self.records(holder).await?;
        let held = leases.held.all();
        // The kernel may have tickets whose notes are lost.
        if holder.found.is_none() && !holder.found.insert(jobs.network.tickets().await?).is_empty() {
            jobs.write_tickets(holder).await?;
        }
        // `waifud end-lease` removes a note.
        let on_disk = if held.is_empty() { BTreeSet::new() } else { leases.held.on_disk().await? };
        for (id, held) in held {
            let is_lifted = holder.known.get(&id).is_some_and(|known| known.ended >= held.number);
            if is_lifted || !on_disk.contains(&id) || records.get(&id).is_some_and(|vm| vm.has_ended_lease(held.number))
            {
                jobs.lift(holder, id, held.number).await?;
            }
        }
        let held = leases.held.all();
        let vms: BTreeSet<_> = records.keys().chain(held.keys()).chain(holder.known.keys()).copied().collect();
        let mut asks = BTreeMap::<_, Vec<_>>::new();
        for id in vms {
            let (known, number) = (holder.known.entry(id).or_default(), held.get(&id).map(|held| held.number));
            self.tell_silence(id, known, number.is_some());
            let (ask, errand) = match records.get(&id) {
                Some(vm) => self.plan(vm, number, known),
                None if number.is_some() => (None, number.map(Errand::Leave)),
                None => {
                    holder.known.remove(&id);
                    continue;
                }
            };
            ask.into_iter().for_each(|(node, ask)| asks.entry(node).or_default().push(ask));
            if let Some(errand) = errand.filter(|_| known.errand.as_ref().is_none_or(|task| task.is_finished())) {
                known.errand = Some(AbortOnDropHandle::new(tokio::spawn(Arc::clone(self).run(id, errand))));
            }
        }
        holder.asking.retain(|_, task| !task.is_finished());
        holder.links.retain(|node, _| asks.contains_key(node));
        asks.retain(|node, _| !holder.asking.contains_key(node));
        if !asks.is_empty() || !held.is_empty() {
            let ticket = jobs.start_ticket(holder).await?;
            // If the firewall was reloaded, the older tickets are gone. So guests that may talk wait for the answer.
            if asks.is_empty() || holder.known.values().any(|known| known.is_silenced) {
                jobs.write_tickets(holder).await?;
            }
            for (node, asks) in asks {
                let task = tokio::spawn(Arc::clone(self).renew(node, asks, ticket));
                holder.asking.insert(node, AbortOnDropHandle::new(task));
            }
        }
        let counts = |vm: &Vm| !leases.is_leaving() || vm.held_lease().is_some();
        Ok(!held.is_empty() || records.values().any(counts))
    }

    async fn records(&self, holder: &mut Holder) -> Result<Arc<BTreeMap<VmId, Vm>>> {
        let (me, applied) = (self.me, *self.jobs.consensus.applied().borrow());
        if holder.records.1 != Some(applied.index) {
            let read = self.jobs.consensus.read(move |view| {
                let pools = view.node(me)?.map(|node| node.pools).unwrap_or_default();
                let wants_one = |vm: &Vm| !vm.spec.failover.is_manual() && !vm.spec.is_all_shared(&pools);
                let concerns = |vm: &Vm| vm.moves.lease.is_some() || (wants_one(vm) && vm.phase == Phase::Live);
                Ok(view.vms_on(me)?.into_iter().filter(concerns).map(|vm| (vm.id, vm)).collect())
            });
            holder.records = (Arc::new(read.await?), Some(applied.index));
        }
        Ok(Arc::clone(&holder.records.0))
    }

    fn tell_silence(&self, vm: VmId, known: &mut Known, is_held: bool) {
        let since = known.renewal.map_or(self.jobs.leases.started, |(.., at)| at);
        let is_silenced = is_held && since.elapsed() >= LASTS;
        if std::mem::replace(&mut known.is_silenced, is_silenced) != is_silenced {
            self.observations.publish_silenced(vm, is_silenced);
            if is_silenced {
                tracing::warn!(%vm, "a guest is cut off the network, because its lease was not renewed");
            }
        }
    }

    /// What to ask the replica's node, and what else to do. `held` is the lease of its note.
    fn plan(&self, vm: &Vm, held: Option<u64>, known: &mut Known) -> (Option<(NodeId, Ask)>, Option<Errand>) {
        let (jobs, now) = (&self.jobs, SystemClock.now());
        let is_leaving = jobs.leases.is_leaving();
        if jobs.leases.old_guest_may_talk(vm) || (is_leaving && held.or(vm.held_lease()).is_none()) {
            return (None, None);
        }
        let pools = jobs.observer.pools(self.me);
        let has_failed = |(pool, _)| pools.get(pool).is_some_and(|pool| pool.health == PoolHealth::Unavailable);
        known.pool_failed_at = vm.spec.disks().any(has_failed).then(|| known.pool_failed_at.unwrap_or(now));

        let wish = if is_leaving { Err("waifud on its node is stopped".to_owned()) } else { vm.replica_to_lease(now) };
        let last = vm.last_lease().max(known.ended).max(known.contested);
        let (number, until) = match wish {
            Ok(_) => (held.unwrap_or(last + 1), Some(known.pool_failed_at.unwrap_or(now.plus(LASTS)))),
            Err(_) => (held.unwrap_or(last), None),
        };
        let replica = vm.moves.replica.as_ref();
        let is_alive = |node| jobs.observer.observed().borrow().alive(node).is_some();
        let has_lease = held.or(vm.held_lease().filter(|number| *number > known.ended)).is_some();
        let asked = replica.filter(|replica| has_lease || (wish.is_ok() && is_alive(replica.node)));
        if wish.is_err() {
            (known.heard, known.refusal) = (Instant::now(), None);
        }
        let silent = replica.filter(|_| known.heard.elapsed() >= SILENT_AFTER).map(|replica| {
            let refusal = known.refusal.clone().filter(|_| is_alive(replica.node));
            refusal.unwrap_or_else(|| replica.does_not_answer())
        });
        let contested =
            (known.contested >= held.unwrap_or(vm.last_lease() + 1)).then(|| "a failover was tried".to_owned());
        let refusal = known.refusal.clone().filter(|_| held.is_none());
        let is_renewed = known.renewal.is_some_and(|(renewed, _, at)| renewed == number && at.elapsed() < SILENT_AFTER);
        let errand = match (wish.as_ref().err().cloned().or(contested).or(silent).or(refusal), wish) {
            (None, Ok(replica)) if is_renewed && vm.held_lease() != Some(number) => {
                Some(Errand::Take(Box::new(vm.clone()), number, replica.id))
            }
            (Some(why), _) => {
                let is_recorded = vm.moves.lease.as_ref().is_some_and(|lease| lease.why_ended() == Some(&why));
                let is_due = held.is_some() || known.contested > vm.last_lease() || vm.spec.failover.is_manual();
                (is_due || !is_recorded).then(|| Errand::End(held.unwrap_or(0).max(last), why))
            }
            (None, _) => None,
        };
        (asked.map(|replica| (replica.node, Ask { vm: vm.id, epoch: vm.moves.epoch, number, until })), errand)
    }

    async fn renew(self: Arc<Self>, node: NodeId, asks: Vec<Ask>, ticket: (Ticket, Instant)) {
        let answers = match timeout(ANSWERS_WITHIN, self.ask(node, &asks)).await {
            Ok(Ok(answers)) => answers,
            failed => {
                tracing::debug!(%node, ?failed, "a replica's node has not answered for its leases");
                Vec::new()
            }
        };
        if let Err(error) = self.take_answers(asks.into_iter().zip(answers).collect(), ticket).await {
            tracing::warn!(error = chain(&error), "could not renew leases");
        }
    }

    async fn ask(&self, node: NodeId, asks: &[Ask]) -> Result<Vec<Answer>> {
        let holder = &self.jobs.leases.holder;
        let known = holder.lock().await.links.remove(&node);
        let link = match known {
            Some(link) => link,
            None => self.links.connect(node).await.map_err(VolumeError::Link)?.into(),
        };
        let answers = link::open(&*link).await?.ask(&Request::Leases(asks.to_vec())).await?;
        holder.lock().await.links.insert(node, link);
        Ok(answers)
    }

    async fn take_answers(&self, answers: Vec<(Ask, Answer)>, (ticket, at): (Ticket, Instant)) -> Result<()> {
        let mut holder = self.jobs.leases.holder.lock().await;
        for (Ask { vm, number, .. }, answer) in answers {
            let Some(known) = holder.known.get_mut(&vm) else { continue };
            match answer {
                Answer::Renewed => {
                    (known.heard, known.refusal, known.renewal) = (Instant::now(), None, Some((number, ticket, at)));
                }
                Answer::Ended(number, why) => {
                    (known.heard, known.refusal) = (Instant::now(), why);
                    self.jobs.lift(&mut holder, vm, number).await?;
                }
                Answer::Contested(number) => known.contested = number,
                Answer::Unable(why) => known.refusal = Some(why),
            }
        }
        self.jobs.write_tickets(&mut holder).await
    }
}
