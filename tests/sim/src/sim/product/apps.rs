//! An app is updated, backed up and moved during faults, while a client writes to it whenever its ports are open.
//!
//! Each update must end with open ports. No client, snapshot or backup may meet the data of a bad version, and no acknowledged row
//! may be lost.

use super::{
    ledger::{Content, Disks, content},
    stored::{self, Stored},
    user::User,
};
use anyhow::{Context as _, Result, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use serde_json::{Value, json};
use std::{io, time::Duration};
use waifud_api::{
    agent::{Base64, ExecOutput, ExecRequest, GuestAgent},
    app::{App, DATA_DISK},
    vm::VmCreated,
};
use waifud_control::ports::{AgentError, GuestAgents, NewFile};
use waifud_hypervisor::{DomainState, fake::FakeHypervisor};
use waifud_model::ids::VmId;
use waifud_storage::volumes::fake_files::SECTOR;

const UPDATES: u64 = 4;
const STEP: Duration = Duration::from_millis(300);
/// A silent guest is given up after ten minutes.
const ENDS_WITHIN: Duration = Duration::from_mins(15);

// The sectors of the data disk.
/// [`TRYING`], or the time of the boot in which the stack was halted. So a halted stack starts at the next boot.
const MARK: u64 = 1;
/// The version that the registry has. Odd ones are bad.
const OFFERED: u64 = 2;
const RUNNING: u64 = 3;
const DAMAGED: u64 = 4;
const ROWS: u64 = 5;
const TRYING: u64 = u64::MAX;

/// The guests of a host, which keep the rules of the real program in `web/appliance`.
#[derive(Debug, Clone)]
pub(super) struct Guests(pub(super) FakeHypervisor);

/// A running guest at one moment.
struct Guest<'a> {
    host: &'a FakeHypervisor,
    vm: VmId,
    boot: u64,
    disk: Content,
}

impl<'a> Guest<'a> {
    fn on(host: &'a FakeHypervisor, vm: VmId) -> Option<Self> {
        let boot = host.booted_at(vm).filter(|_| host.state(vm) == Some(DomainState::Running))?.0;
        let disk = host.read_disks(vm).ok()?.remove(&DATA_DISK.parse().ok())?;
        Some(Self { host, vm, boot, disk: content(disk.sectors.iter().map(|(at, data)| (*at, data))) })
    }

    fn get(&self, sector: u64) -> u64 {
        self.disk.get(&sector).copied().unwrap_or(0)
    }

    fn set(&self, sector: u64, value: u64) -> Option<()> {
        let data = value.to_be_bytes().repeat(SECTOR / 8);
        self.host.write_disk(self.vm, DATA_DISK.parse().ok().as_ref(), sector, data).then_some(())
    }

    fn is_closed(&self) -> bool {
        [TRYING, self.boot].contains(&self.get(MARK))
    }

    /// None if a write has failed.
    fn answer(&self, verb: &str) -> Option<Value> {
        let refusal = |error| Some(json!({ "error": error }));
        match verb {
            "status" => {
                return Some(json!({ "health": { "state": if self.is_closed() { "updating" } else { "healthy" } } }));
            }
            "pull" => return Some(json!({ "newer": ["shop"] })),
            "halt" if self.get(MARK) != TRYING => self.set(MARK, self.boot)?,
            "switch" if self.is_closed() => {
                self.set(MARK, TRYING).and_then(|()| self.set(RUNNING, self.get(OFFERED)))?
            }
            "try" if self.get(MARK) == TRYING && self.get(RUNNING) % 2 == 1 => {
                return self.set(DAMAGED, 1).and(refusal("web is unhealthy"));
            }
            "try" if self.get(MARK) == TRYING => {}
            "resume" => self.set(MARK, 0)?,
            _ => return refusal("the update is at another step"),
        }
        Some(json!({}))
    }
}

impl Guests {
    /// Takes a moment. Like the real agent, it waits for a guest that a snapshot has paused.
    async fn reach(&self, vm: VmId) -> Option<Guest<'_>> {
        for _ in 0..10 {
            tokio::time::sleep(STEP / 2).await;
            if let Some(guest) = Guest::on(&self.0, vm) {
                return Some(guest);
            }
        }
        None
    }
}

#[async_trait]
impl GuestAgents for Guests {
    async fn info(&self, _: VmId) -> Option<GuestAgent> {
        None
    }

    async fn exec(&self, vm: VmId, request: ExecRequest) -> Result<BoxStream<'static, ExecOutput>, AgentError> {
        let answer = self.reach(vm).await.ok_or(AgentError::Absent)?.answer(&request.command[1]);
        let answer = self.reach(vm).await.and(answer).ok_or(AgentError::Unanswered)?;
        let stdout = ExecOutput::Stdout { data: Base64(answer.to_string().into_bytes()) };
        Ok(stream::iter([stdout, ExecOutput::Exited { code: answer.get("error").is_some().into() }]).boxed())
    }

    async fn read(&self, _: VmId, _: String) -> Result<BoxStream<'static, io::Result<Bytes>>, AgentError> {
        Err(AgentError::Absent)
    }

    async fn write(&self, _: VmId, _: NewFile, _: BoxStream<'static, io::Result<Bytes>>) -> Result<(), AgentError> {
        Err(AgentError::Absent)
    }
}

struct Client {
    vm: VmId,
    acknowledged: u64,
}

impl Client {
    fn guest<'a>(&self, user: &'a User) -> Option<(usize, Guest<'a>)> {
        user.cluster.hosts.iter().enumerate().find_map(|(at, host)| Some((at, Guest::on(&host.hypervisor, self.vm)?)))
    }

    /// Lets a step pass, and then writes a row. Returns whether that was possible.
    fn write(&mut self, user: &mut User) -> Result<bool> {
        user.cluster.run_for(STEP);
        user.strike()?;
        let Some((_, guest)) = self.guest(user).filter(|(_, guest)| !guest.is_closed()) else { return Ok(false) };
        ensure!(guest.get(DAMAGED) == 0 && guest.get(RUNNING) % 2 == 0, "a client has met a bad version");
        ensure!(guest.get(ROWS) == self.acknowledged, "{} of {} rows are left", guest.get(ROWS), self.acknowledged);
        let is_written = guest.set(ROWS, self.acknowledged + 1).is_some();
        self.acknowledged += u64::from(is_written);
        Ok(is_written)
    }

    /// Writes until no update is open, and returns how the last one has ended.
    fn settle(&mut self, user: &mut User) -> Result<String> {
        let end = user.cluster.uptime + ENDS_WITHIN;
        loop {
            let writes = (0..10).map(|_| self.write(user)).collect::<Result<Vec<_>>>()?;
            let app = user.get::<App>(&format!("vms/{}/app", self.vm))?;
            let phase = app.map(|app| app.update.map(|update| update.phase).unwrap_or_default());
            if let Some(phase) = phase.clone().filter(|phase| phase != "trying" && !writes.contains(&false)) {
                return Ok(phase);
            }
            ensure!(user.cluster.uptime < end, "the update does not end; it is {phase:?}: {}", user.refusal);
        }
    }
}

pub(super) fn steps(user: &mut User) -> Result<()> {
    user.cluster.hosts.iter_mut().for_each(|host| host.has_apps = true);
    user.cluster.daemons.fill_with(|| None);
    user.end_faults()?;
    user.add_template("apps")?;
    let request = json!({ "name": "shop", "template": "apps", "disk": "64M", "disks": { DATA_DISK: "64M" } });
    let vm = serde_json::from_value::<VmCreated>(user.insist("POST vms", &request)?)?.vm.id;
    let mut client = Client { vm, acknowledged: 0 };
    client.settle(user)?;
    (0..UPDATES).try_for_each(|round| update(user, &mut client, round))
}

fn update(user: &mut User, client: &mut Client, round: u64) -> Result<()> {
    let (vm, version) = (client.vm, 2 * round + user.rng.within(2..4));
    let (at, guest) = client.guest(user).context("the guest does not run")?;
    guest.set(OFFERED, version).context("the guest cannot write")?;
    user.cluster.tally.steps += 1;
    let ask = |user: &mut User, line: String, body| {
        user.cluster.trace.line(format_args!("{line}, with version {version}"));
        let (key, through) = (user.rng.number(), user.rng.within(0..3) as usize);
        user.cluster.send(through, &line, &body, key)
    };
    let updating = ask(user, format!("POST vms/{vm}/app"), json!({ "update": {} }))?;
    for _ in 0..user.rng.within(0..12) {
        client.write(user)?;
    }
    let (trouble, mut backup, mut snapshot) = (user.rng.within(0..10), None, None);
    match trouble {
        0 => snapshot = Some(ask(user, format!("POST vms/{vm}/snapshots?snapshot=during-{round}"), Value::Null)?),
        1..3 => backup = Some(ask(user, format!("POST vms/{vm}/backups"), Value::Null)?),
        3..5 => {
            let moving = ask(user, format!("POST vms/{vm}/migrate?to=n{}", (at + 1) % 3 + 1), Value::Null)?;
            user.cluster.wait_for(&moving);
        }
        5..7 => user.cause_fault()?,
        _ => user.arm(at),
    }
    for _ in 0..user.rng.within(10..100) {
        client.write(user)?;
    }
    user.end_faults()?;
    user.cluster.wait_for(&updating);
    let phase = client.settle(user)?;
    user.cluster.trace.line(format_args!("the update is {phase}, with {} rows", client.acknowledged));
    let expected = if version % 2 == 0 { "done" } else { "rolled_back" };
    ensure!(trouble >= 3 || phase == expected, "without a fault, version {version} is {phase}");
    if let Some(pending) = snapshot {
        user.cluster.wait_for(&pending);
        let taken = Stored::read(&user.cluster.hosts[at].dir)?.snapshots.remove(&(vm, format!("during-{round}")));
        check_saved("snapshot", taken.map(|(_, disks)| disks))?;
    }
    if let Some(pending) = backup {
        user.cluster.wait_for(&pending);
        let (_, answer) = user.cluster.answer(pending);
        check_saved("backup", answer["id"].as_str().and_then(|id| stored::backup(&user.cluster.network.target, id)))?;
    }
    user.check()
}

fn check_saved(what: &str, disks: Option<Disks>) -> Result<()> {
    let disk = disks.and_then(|mut disks| disks.remove(&DATA_DISK.parse().ok()));
    let disk = disk.with_context(|| format!("the {what} during an update has failed"))?;
    ensure!(disk.get(&MARK) != Some(&TRYING) && !disk.contains_key(&DAMAGED), "a {what} has an untested stack");
    Ok(())
}
