//! Runs the fence of several nodes against a fake Ceph, in virtual time. No node ever learns that it was replaced.
//!
//! Nodes freeze at any step, for up to a day. Calls are slow, fail, or take effect after their failure. One case is left out,
//! because Ceph has no command that could exclude it: a `blocklist rm` so late that it removes the next node's entry.

use super::{
    CephAccess, RbdPool,
    client::{Client, failed},
    names::{Image, LIVE, content_of},
};
use crate::volumes::{
    VolumeError, Which,
    fence::{Fence as _, ImageOwnership},
    work::Result,
};
use async_trait::async_trait;
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep, sleep_until};
use waifud_model::ids::{NodeId, TaskId, VmId};

const DAY: Duration = Duration::from_hours(24);
const WATCH_LASTS: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    ResumeBeforeRegister,
    NoCheckOfNames,
    NoSecondRead,
    NoReadBack,
    MoveWithoutRename,
    TwoFailoversAtOnce,
}

/// Its number is its address.
#[derive(Debug)]
struct Guest {
    host: usize,
    epoch: u32,
    is_alive: bool,
    is_running: bool,
}

#[derive(Debug)]
struct Ceph {
    random: StdRng,
    has_faults: bool,
    /// Each with the guest that has its lock. A guest's handle survives a rename.
    images: Vec<(String, Option<usize>)>,
    register: BTreeSet<String>,
    blocklist: BTreeMap<usize, Instant>,
    guests: Vec<Guest>,
    frozen: [std::ops::Range<Instant>; 4],
    /// The guests that have written, in the order of their first writes.
    writers: Vec<usize>,
    /// The host and the epoch that the cluster's record has.
    owner: (usize, u32),
    violation: Option<String>,
}

impl Ceph {
    fn chance(&mut self, percent: u32) -> bool {
        self.has_faults && self.random.random_ratio(percent, 100)
    }

    fn any_time(&mut self) -> Duration {
        let most = [5, 60, 60, 300, 7200, DAY.as_secs()][self.random.random_range(0..6)];
        Duration::from_millis(self.random.random_range(0..most * 1000))
    }

    fn is_blocked(&self, guest: usize) -> bool {
        self.blocklist.get(&guest).is_some_and(|until| *until > Instant::now())
    }

    fn is_watching(&self, guest: usize) -> bool {
        let frozen = &self.frozen[self.guests[guest].host];
        let has_lapsed = (frozen.start + WATCH_LASTS..frozen.end).contains(&Instant::now());
        self.guests[guest].is_alive && !self.is_blocked(guest) && !has_lapsed
    }

    /// A second entry changes nothing.
    fn block(&mut self, guest: usize, time: Duration) {
        if !self.is_blocked(guest) {
            self.blocklist.insert(guest, Instant::now() + time);
        }
    }

    /// The lock keeps no client out: its holder hands it over, or librbd breaks it.
    fn free_lock(&mut self, image: usize) {
        if let Some(holder) = self.images[image].1.take().filter(|holder| !self.is_watching(*holder)) {
            self.block(holder, Duration::from_hours(1));
        }
    }

    fn let_guests_write(&mut self) {
        for guest in 0..self.guests.len() {
            let Guest { host, epoch, is_alive, is_running } = self.guests[guest];
            if !is_alive || !is_running || self.is_blocked(guest) || self.frozen[host].contains(&Instant::now()) {
                continue;
            }
            match self.writers.last() {
                Some(&last) if last == guest => {}
                Some(&last) if self.writers.contains(&guest) || self.guests[last].epoch > epoch => {
                    self.violation.get_or_insert(format!("guest {guest} wrote after guest {last}: {:?}", self.guests));
                }
                _ => self.writers.push(guest),
            }
            for image in 0..self.images.len() {
                self.free_lock(image);
                self.images[image].1 = Some(guest);
            }
        }
    }

    /// None if the image does not exist.
    fn execute(&mut self, command: &[&str]) -> Option<String> {
        self.let_guests_write();
        // As a snapshot does.
        if self.chance(10) {
            self.free_lock(0);
        }
        let find = |name: &str| self.images.iter().position(|(other, _)| other == name);
        let addressed = |guest: usize| json!({ "address": guest.to_string() });
        match *command {
            ["rbd", "ls", _] => {
                return Some(self.images.iter().map(|(name, _)| &**name).collect::<serde_json::Value>().to_string());
            }
            ["rbd", "lock", "ls", name, _] => {
                return Some(json!(Vec::from_iter(self.images[find(name)?].1.map(addressed))).to_string());
            }
            ["rbd", "status", name, _] => {
                let watchers: Vec<_> =
                    (0..self.guests.len()).filter(|one| self.is_watching(*one)).map(addressed).collect();
                return find(name).map(|_| json!({ "watchers": watchers }).to_string());
            }
            ["rbd", "rename", old, new] => {
                let image = find(old)?;
                self.free_lock(image);
                new.clone_into(&mut self.images[image].0);
            }
            ["rados", "listomapkeys", _] => return Some(Vec::from_iter(self.register.iter().cloned()).join("\n")),
            ["rados", "setomapval", _, key] => drop(self.register.insert(key.to_owned())),
            ["rados", "rmomapkey", _, key] => drop(self.register.remove(key)),
            ["ceph", "osd", "blocklist", "ls"] => {
                let blocked = self.blocklist.keys().filter(|guest| self.is_blocked(**guest));
                let line = |guest: &usize| format!("{guest} {}", if self.is_short(*guest) { 1970 } else { 9999 });
                return Some(blocked.map(line).collect::<Vec<_>>().join("\n"));
            }
            ["ceph", "osd", "blocklist", "rm", guest] => {
                if self.is_short(guest.parse().unwrap()) {
                    self.blocklist.remove(&guest.parse().unwrap());
                }
            }
            ["ceph", "osd", "blocklist", "add", guest, seconds] => {
                let Guest { host, epoch, is_alive, .. } = self.guests[guest.parse::<usize>().unwrap()];
                if is_alive && (host, epoch) == self.owner {
                    self.violation.get_or_insert(format!("guest {guest} of the owner was blocked"));
                }
                self.block(guest.parse().unwrap(), Duration::from_secs(seconds.parse().unwrap()));
            }
            _ => panic!("the fake Ceph lacks {command:?}"),
        }
        Some(String::new())
    }

    fn is_short(&self, guest: usize) -> bool {
        self.blocklist.get(&guest).is_some_and(|until| *until < Instant::now() + DAY)
    }
}

#[derive(Debug)]
struct Host {
    number: usize,
    ceph: Arc<Mutex<Ceph>>,
    bug: Option<Bug>,
    /// What a planted bug takes for the list of images.
    stale: Mutex<Option<String>>,
}

impl Host {
    /// Passes a little time, or freezes the host with its guest.
    async fn step(&self, percent: u32) {
        let pause = Duration::from_millis(self.ceph.lock().random.random_range(0..2000));
        sleep(pause).await;
        let until = {
            let (mut ceph, now) = (self.ceph.lock(), Instant::now());
            ceph.let_guests_write();
            if ceph.frozen[self.number].end <= now && ceph.chance(percent) {
                ceph.frozen[self.number] = now..now + ceph.any_time();
            }
            ceph.frozen[self.number].end
        };
        sleep_until(until).await;
    }

    fn destroy_guest(&self) {
        self.ceph.lock().guests.iter_mut().filter(|one| one.host == self.number).for_each(|one| one.is_alive = false);
    }

    /// The order of reconcile's claim and of a start. Returns whether the guest runs.
    async fn start(&self, pool: &RbdPool, vm: VmId, epoch: u32) -> Result<bool> {
        self.destroy_guest();
        pool.list().await?;
        if pool.image_ownership(vm, epoch, &[]).await? > ImageOwnership::Takeable {
            return Ok(false);
        }
        let is_failover = pool.has_older(vm, epoch, true).await?;
        if is_failover {
            pool.take(vm, epoch).await?;
        }
        if !is_failover || self.bug != Some(Bug::NoSecondRead) {
            pool.fence(vm).await?;
        }
        let images = pool.live(vm).await?.into_iter().map(|image| pool.held(image)).collect::<Result<Vec<_>>>()?;
        self.step(10).await;
        let guest = {
            let mut ceph = self.ceph.lock();
            let open = |image: &Image| ceph.execute(&["rbd", "status", &image.to_string(), ""]);
            images.iter().map(open).collect::<Option<Vec<_>>>().ok_or_else(|| failed(&["open", ""], String::new()))?;
            let is_running = self.bug == Some(Bug::ResumeBeforeRegister);
            ceph.guests.push(Guest { host: self.number, epoch, is_alive: true, is_running });
            ceph.guests.len() - 1
        };
        // QEMU has the images open, and waifud has not learnt that yet.
        self.step(20).await;
        let names = json!(images.iter().map(Image::to_string).collect::<Vec<_>>()).to_string();
        *self.stale.lock() = (self.bug == Some(Bug::NoCheckOfNames)).then_some(names);
        let registered = pool.register(vm, &images.iter().map(|image| pool.volume(image).path).collect()).await;
        *self.stale.lock() = None;
        registered?;
        self.step(30).await;
        self.ceph.lock().guests[guest].is_running = true;
        Ok(true)
    }

    /// Keeps a guest running, and restarts it now and then.
    async fn run(&self, pool: &RbdPool, vm: VmId, epoch: u32) {
        for _ in 0..8 {
            match self.start(pool, vm, epoch).await {
                Ok(true) => self.step(60).await,
                Ok(false) | Err(VolumeError::HeldElsewhere(_)) => return self.destroy_guest(),
                Err(_) => continue,
            }
            if !self.ceph.lock().chance(30) {
                return;
            }
        }
    }
}

#[async_trait]
impl Client for Host {
    async fn run(&self, command: &[&str], _: &[u8]) -> Result<Vec<u8>> {
        // Most races need another host to act just before a rename.
        self.step(if command[1] == "rename" { 40 } else { 5 }).await;
        let answer = {
            let mut ceph = self.ceph.lock();
            if ceph.chance(3) {
                let (shared, delay) = (Arc::clone(&self.ceph), ceph.any_time());
                let words: Vec<_> = command.iter().map(ToString::to_string).collect();
                tokio::spawn(async move {
                    sleep(delay).await;
                    shared.lock().execute(&words.iter().map(String::as_str).collect::<Vec<_>>())
                });
                return Err(failed(command, "timed out".to_owned()));
            }
            let stale = self.stale.lock().clone().filter(|_| command[1] == "ls");
            let answer = stale.or_else(|| ceph.execute(command));
            answer.map(|text| if self.bug == Some(Bug::NoReadBack) { text.replace(" 1970", " 9999") } else { text })
        };
        self.step(2).await;
        answer.map(String::into_bytes).ok_or_else(|| failed(command, "no such image".to_owned()))
    }
}

/// Host 0 has the VM, and may move it to host 3. Hosts 1 and 2 may take it over.
async fn story(seed: u64, bug: Option<Bug>) -> Option<String> {
    let (vm, now, mut random) = (VmId::from_random([1; 16]), Instant::now(), StdRng::seed_from_u64(seed));
    let id =
        |host: usize| NodeId::from_random(if bug == Some(Bug::MoveWithoutRename) { host % 3 } else { host } as u64 + 1);
    let (is_moved, failovers) = (random.random_ratio(1, 3), random.random_range(0..=2));
    let ceph = Arc::new(Mutex::new(Ceph {
        random,
        has_faults: true,
        images: [Which::Root(0), Which::Root(1)]
            .map(|which| (Image::new(LIVE, content_of(vm, &which), 0, id(0)).to_string(), None))
            .into(),
        register: BTreeSet::new(),
        blocklist: BTreeMap::new(),
        guests: Vec::new(),
        frozen: std::array::from_fn(|_| now..now),
        writers: Vec::new(),
        owner: (0, 0),
        violation: None,
    }));
    let hosts =
        [0, 1, 2, 3].map(|number| Arc::new(Host { number, ceph: Arc::clone(&ceph), bug, stale: Mutex::default() }));
    let pools = [0, 1, 2, 3].map(|host| {
        let access = CephAccess { user: String::new(), config: "".into(), keyring: "".into() };
        let pool = RbdPool::new("ceph".parse().unwrap(), "vms", access, id(host), "".into());
        RbdPool { client: Arc::clone(&hosts[host]) as Arc<dyn Client>, ..pool }
    });
    let run = async |host: usize, epoch| Host::run(&hosts[host], &pools[host], vm, epoch).await;
    let first = async {
        run(0, 0).await;
        hosts[0].destroy_guest();
        if is_moved && pools[0].lend(vm, id(3), TaskId::from_random(1)).await.is_ok() && ceph.lock().owner == (0, 0) {
            ceph.lock().owner = (3, 0);
            // The source has an older state put back.
            tokio::join!(run(3, 0), run(0, 0));
        } else if !is_moved || pools[0].reclaim(vm, TaskId::from_random(1)).await.is_ok() {
            run(0, 0).await;
        }
    };
    let fail_over = async |host: usize| {
        if host <= failovers {
            let delay = Duration::from_secs(ceph.lock().random.random_range(0..200));
            sleep(delay).await;
            let epoch = if bug == Some(Bug::TwoFailoversAtOnce) { 1 } else { ceph.lock().owner.1 + 1 };
            ceph.lock().owner = (host, epoch);
            run(host, epoch).await;
        }
    };
    tokio::join!(first, fail_over(1), fail_over(2));

    ceph.lock().has_faults = false;
    sleep(DAY * 2).await;
    let (host, epoch) = ceph.lock().owner;
    if (host, epoch) == (0, 0) {
        pools[0].reclaim(vm, TaskId::from_random(1)).await.unwrap();
    }
    let started = hosts[host].start(&pools[host], vm, epoch).await;
    sleep(DAY).await;
    let mut ceph = ceph.lock();
    ceph.let_guests_write();
    let is_writing = matches!(started, Ok(true)) && ceph.writers.last() == Some(&(ceph.guests.len() - 1));
    ceph.violation.take().or_else(|| (!is_writing).then(|| format!("the owner's guest does not run: {started:?}")))
}

fn first_violation(seeds: u64, bug: Option<Bug>) -> Option<(u64, String)> {
    (0..seeds).find_map(|seed| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        Some((seed, runtime.block_on(story(seed, bug))?))
    })
}

#[test]
fn replaced_guest_never_writes_and_the_owners_runs() {
    let seeds = std::env::var("WAIFUD_TEST_SEEDS").map_or(1000, |text| text.parse().unwrap());
    assert_eq!(first_violation(seeds, None), None);
}

#[test]
fn planted_bugs_are_found() {
    use Bug::*;
    for bug in [ResumeBeforeRegister, NoCheckOfNames, NoSecondRead, NoReadBack, MoveWithoutRename, TwoFailoversAtOnce] {
        assert!(first_violation(3000, Some(bug)).is_some(), "{bug:?} was not found");
    }
}
