//! The pools of two machines alone, which keep the replica of one VM. Without daemons a seed is quick, so it has a longer history
//! of snapshots, restores and failovers, and a crash in many of its rounds.

use super::{
    daemon::{Host, POOLS},
    ledger::{Disks, TEMPLATE, content},
    process::Process,
    stored::Stored,
};
use crate::sim::{Outcome, Run, SimRng, Tally, clock, trace::Trace};
use anyhow::{Context as _, Result, anyhow, ensure};
use futures::{
    FutureExt as _,
    future::{join_all, maybe_done},
};
use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    fs, io,
};
use tokio::{
    io::duplex,
    runtime::{Builder, Runtime},
    sync::watch,
};
use waifud_model::{
    digest::Blake3,
    hardware::{DataDisk, Firmware},
    ids::{Generation, SnapshotId, TaskId, VmId},
    size::ByteSize,
    storage::DiskSet,
    template::ImageFormat,
    vm::ImageRef,
};
use waifud_storage::volumes::{
    NewDisk, Pools, Sender, Snapshot, SnapshotKind, VolumeError, Volumes as _, Which, fake_files::SECTOR, wire::Wire,
};
use waifud_vms::{jobs::Wanted, replicas::points};

const STEPS: u32 = 12;
const SIZE: ByteSize = ByteSize::bytes(16 << 10);
const IMAGE: &str = "images/base.raw";
/// About as many accesses to files as a round has.
const ACCESSES: u64 = 100;

struct Pair {
    /// The owner is the first.
    hosts: [Host; 2],
    pools: [Pools; 2],
    rng: SimRng,
    trace: Trace,
    tally: Tally,
    vm: VmId,
    disks: DiskSet,
    epoch: u32,
    /// What the guest has written, and what it had when each snapshot was taken.
    written: Disks,
    taken: BTreeMap<SnapshotId, Disks>,
    /// The snapshots that no user has deleted.
    kept: BTreeSet<SnapshotId>,
    /// The last point that the replica has confirmed. Ids count up.
    promised: Option<SnapshotId>,
}

pub(super) fn play(run: Run) -> Result<Outcome> {
    clock::simulate();
    let host = |number| Host::new(number, &run.dir, run.planted, None);
    let (hosts, mut rng) = ([host(1)?, host(2)?], SimRng::new(run.seed));
    hosts.iter().try_for_each(|host| fs::write(host.dir.join(IMAGE), [1; SECTOR]))?;
    let disks = DiskSet {
        instance: 1,
        disk_life: 1,
        image: ImageRef { template: "tiny".parse()?, version: Blake3::of(b"") },
        firmware: Firmware::Bios,
        root: SIZE,
        pool: Default::default(),
        data: vec![DataDisk { name: "db".parse()?, slot: 0, size: SIZE, born: Generation::FIRST }],
        data_pools: BTreeMap::new(),
        restored: None,
        secure_boot: false,
        tpm: false,
    };
    let mut pair = Pair {
        pools: [hosts[0].pools()?, hosts[1].pools()?],
        hosts,
        vm: VmId::from_random(rng.bytes()),
        rng,
        trace: Trace::new(run.echo),
        tally: Tally::default(),
        disks,
        epoch: 0,
        written: [(None, [(TEMPLATE, u64::from_be_bytes([1; 8]))].into()), (Some("db".parse()?), [].into())].into(),
        taken: BTreeMap::new(),
        kept: BTreeSet::new(),
        promised: None,
    };
    let violation = pair.steps().err().map(|error| format!("{error:#}"));
    Ok(Outcome { seed: run.seed, trace: pair.trace.digest(), violation, tally: pair.tally })
}

/// Runs work that no crash strikes, without the cost of a [`Process`]: its result does not depend on the order of its accesses.
fn finish<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    thread_local!(static RUNTIME: io::Result<Runtime> = Builder::new_current_thread().enable_time().start_paused(true).build());
    RUNTIME.with(|runtime| runtime.as_ref().map_err(|error| anyhow!("no runtime: {error}"))?.block_on(work))
}

impl Pair {
    fn steps(&mut self) -> Result<()> {
        finish(self.create_disks(None))?;
        for _ in 0..STEPS {
            self.tally.steps += 1;
            finish(self.write())?;
            let step = self.rng.within(0..100);
            match step {
                0..25 => self.round(true)?,
                25..40 => self.round(false)?,
                _ => finish(self.change(step))?,
            }
        }
        self.round(false)
    }

    async fn change(&mut self, step: u64) -> Result<()> {
        let mut all = self.pools[0].complete_snapshots(self.vm).await?;
        all.retain(Snapshot::is_lasting);
        match (step, self.rng.pick(&all)) {
            (..55, Some(snapshot)) => self.restore(snapshot).await?,
            (55..65, Some(snapshot)) => {
                self.trace.line(format_args!("{} is deleted", snapshot.name));
                self.pools[0].delete_snapshot(self.vm, snapshot.id).await?;
                self.kept.remove(&snapshot.id);
            }
            (65..70, _) => {
                self.disks.root = self.disks.root + SIZE;
                self.create_disks(None).await?;
            }
            (70..77, _) => self.move_disk().await?,
            (77..85, _) if self.promised.is_some() => self.fail_over().await?,
            _ => drop(self.take(SnapshotKind::Manual).await?),
        }
        Ok(self.pools[0].tidy_closed(self.vm).await?)
    }

    async fn create_disks(&self, snapshot: Option<SnapshotId>) -> Result<()> {
        self.trace.line(format_args!("the disks are now {:?}", Which::all(&self.disks)));
        let (pools, image) = (&self.pools[0], self.hosts[0].dir.join(IMAGE));
        for (which, pool, size) in Which::all(&self.disks) {
            let new = NewDisk { pool, snapshot };
            match &which {
                Which::Root(life) => pools.ensure(self.vm, *life, Some((&image, ImageFormat::Raw)), size, &new).await?,
                Which::Data(data) => pools.ensure_data(self.vm, data, size, &new).await?,
            };
        }
        Ok(())
    }

    /// Checks what the guest reads, and lets it write to each disk. Some writes are zeros.
    async fn write(&mut self) -> Result<()> {
        let found = self.pools[0].disks(self.vm).await?;
        let data = found.data.iter().map(|(disk, path)| (Some(disk.name.clone()), path));
        for (name, path) in data.chain(found.roots.values().map(|path| (None, path))) {
            let (chain, written) = (self.hosts[0].files.open_chain(path, true)?, self.written.entry(name).or_default());
            let read = content(chain.content()?.sectors.iter().map(|(at, data)| (*at, data)));
            ensure!(read == *written, "the guest reads {read:x?}, not {written:x?}");
            let (at, mark) = (self.rng.within(0..4) * 8, if self.rng.permille(200) { 0 } else { self.rng.number() });
            chain.change(|layer| layer.sectors.extend([(at, mark.to_be_bytes().repeat(SECTOR / 8))]))?;
            written.insert(at, mark);
            written.retain(|_, mark| *mark != 0);
            self.tally.writes += 1;
        }
        Ok(())
    }

    async fn take(&mut self, kind: SnapshotKind) -> Result<Snapshot> {
        let (pools, count) = (&self.pools[0], self.taken.len() as u64 + 1);
        let others = pools.snapshots(self.vm).await?;
        let prepared = pools.prepare_snapshot(self.vm, self.disks.clone()).await?;
        let wanted = Wanted { id: SnapshotId::from_random(count), name: Some(format!("s{count}").parse()?), kind };
        let snapshot = wanted.after(&others, prepared.disks.clone())?;
        self.trace.line(format_args!("{} is taken: {kind:?}", snapshot.name));
        pools.finish_snapshot(prepared, &snapshot, None).await?;
        self.taken.insert(snapshot.id, self.written.clone());
        self.kept.extend(snapshot.is_lasting().then_some(snapshot.id));
        Ok(snapshot)
    }

    async fn restore(&mut self, snapshot: &Snapshot) -> Result<()> {
        self.trace.line(format_args!("{} is restored", snapshot.name));
        let (old, born) = (Which::of(&self.disks), self.disks.data[0].born.next());
        self.disks = DiskSet { disk_life: self.disks.disk_life + 1, restored: Some(born), ..snapshot.disks.clone() };
        self.disks.data[0].born = born;
        self.written = self.taken[&snapshot.id].clone();
        self.create_disks(Some(snapshot.id)).await?;
        for which in &old {
            self.pools[0].remove_disk(self.vm, which).await?;
        }
        Ok(())
    }

    async fn move_disk(&mut self) -> Result<()> {
        let (pools, root) = (&self.pools[0], Which::Root(self.disks.disk_life));
        self.disks.pool = POOLS[usize::from(self.disks.pool.is_default())].0.parse()?;
        self.trace.line(format_args!("the root disk moves to {}", self.disks.pool));
        let begun = pools.begin_move(self.vm, &root, &self.disks.pool).await?;
        pools.copy_closed(&begun).await?;
        Ok(pools.settle(self.vm, &[begun.to.path].into()).await?)
    }

    async fn fail_over(&mut self) -> Result<()> {
        let point = self.check_point().await?.context("the replica has no point")?;
        self.trace.line(format_args!("a failover"));
        let all = self.pools[0].complete_snapshots(self.vm).await?;
        points::mark_unsent(&self.pools[0], self.vm, &all).await?;
        self.take(SnapshotKind::LostWrites).await?;
        self.pools[0].step_back(self.vm, &Which::of(&self.disks), TaskId::from_random(1)).await?;
        self.hosts.reverse();
        self.pools.reverse();
        (self.epoch, self.promised) = (self.epoch + 1, None);
        self.restore(&point).await
    }

    /// Checks that the replica has one moment of all disks, no older than it has confirmed.
    async fn check_point(&self) -> Result<Option<Snapshot>> {
        let point = Snapshot::newest_point(&self.pools[1].snapshots(self.vm).await?).cloned();
        ensure!(point.as_ref().map(|point| point.id) >= self.promised, "the replica has lost {:?}", self.promised);
        self.check_stored(1, point.as_slice()).map(|()| point)
    }

    fn check_stored(&self, host: usize, snapshots: &[Snapshot]) -> Result<()> {
        let stored = Stored::read(&self.hosts[host].dir)?.snapshots;
        for Snapshot { id, name, .. } in snapshots {
            let (found, taken) = (stored.get(&(self.vm, name.to_string())).map(|(_, disks)| disks), &self.taken[id]);
            ensure!(found == Some(taken), "on {}, {name} has {found:x?}, not {taken:x?}", self.hosts[host].node.name);
        }
        Ok(())
    }

    /// The steps of the daemons' round: it takes what an old owner has lost, and continues with an interrupted point.
    fn round(&mut self, may_crash: bool) -> Result<()> {
        let (vm, kind) = (self.vm, SnapshotKind::Point { epoch: self.epoch, comparisons: 0, claimed: None });
        let list = |pools: &Pools| finish(async { Ok(pools.complete_snapshots(vm).await?) });
        let has_lost = list(&self.pools[1])?.iter().any(|snapshot| snapshot.kind == SnapshotKind::LostWrites);
        if has_lost && !self.transfer(1, may_crash, async |pools, sender| pools.hand_in(vm, sender).await)? {
            return Ok(());
        }
        let (ours, theirs) = (list(&self.pools[0])?, list(&self.pools[1])?);
        let point = points::unsent(&ours, &theirs, self.epoch);
        let (point, confirmed) = (point.map_or_else(|| finish(self.take(kind)), Ok)?, Cell::new(self.promised));
        let is_complete = self.transfer(0, may_crash, async |pools, sender| {
            let theirs = sender.holdings().await?;
            let is_equal = pools.replicate(vm, (&point, BTreeSet::new()), theirs, sender).await?;
            confirmed.set(Some(point.id));
            for old in points::outdated(&pools.snapshots(vm).await?, point.id, is_equal) {
                pools.delete_snapshot(vm, old).await?;
            }
            pools.tidy_closed(vm).await
        })?;
        self.promised = confirmed.get();
        finish(self.check_point())?;
        let (ours, theirs) = (list(&self.pools[0])?, list(&self.pools[1])?);
        self.check_stored(0, &ours)?;
        self.check_stored(1, &theirs)?;
        let lost = self.kept.iter().find(|id| ours.iter().all(|own| own.id != **id));
        ensure!(lost.is_none(), "the owner lacks {lost:?}");
        if is_complete {
            let unsent = ours.iter().find(|own| own.number <= point.number && !theirs.iter().any(|one| one.is(own)));
            let left = theirs.iter().find(|other| !ours.iter().any(|own| own.is(other)));
            ensure!(unsent.or(left).is_none(), "after a round, the replica lacks {unsent:?}, and still has {left:?}");
            self.tally.redeemed += theirs.len() as u64;
        }
        Ok(())
    }

    /// Lets one node send and the other take. Returns false if one of them has crashed meanwhile.
    fn transfer(
        &mut self,
        from: usize,
        may_crash: bool,
        send: impl AsyncFnOnce(&Pools, &mut Sender) -> Result<(), VolumeError>,
    ) -> Result<bool> {
        let (near, far) = duplex(1 << 16);
        let (source, target, vm) = (&self.pools[from], &self.pools[1 - from], self.vm);
        let give = async { send(source, &mut Sender::new(Wire(Box::new(near)), None, watch::channel(0).0)).await };
        let take = async {
            target.take(vm, &mut Wire(Box::new(far))).await?;
            target.tidy_closed(vm).await
        };
        self.trace.line(format_args!("{} sends", self.hosts[from].node.name));
        if !may_crash {
            return finish(async { Ok(tokio::try_join!(give, take)?) }).map(|_| true);
        }
        let process = Process::new()?;
        process.set_alarm(Some(self.rng.within(0..ACCESSES)));
        let mut sides = Vec::from([give.boxed_local(), take.boxed_local()].map(|side| Box::pin(maybe_done(side))));
        if process.run(join_all(&mut sides)).is_some() {
            sides.iter_mut().filter_map(|side| side.as_mut().take_output()).collect::<Result<(), _>>()?;
            return Ok(true);
        }
        let side = self.rng.within(0..2) as usize;
        drop(sides.remove(side));
        // The other side goes on until it notices, and fails.
        process.run(join_all(sides));
        let host = from ^ side;
        self.trace.line(format_args!("{} has crashed", self.hosts[host].node.name));
        self.pools[host] = self.hosts[host].pools()?;
        self.tally.crashes += 1;
        Ok(false)
    }
}
