//! The fake's part in moves. A guest travels within the process, and only its ticket and the last answer use the channel.

use super::{FakeHypervisor, Guest, HypervisorOp, OpenDisks, off, refused};
use crate::{
    Channel, Channels, DomainEventKind, DomainSpec, DomainState, HostFacts, HypervisorError, Line, Migrations,
    OffReason, Outbound, PauseReason,
};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::{collections::BTreeMap, io, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex},
    time::sleep,
};
use waifud_model::{host::DeviceSource, ids::VmId, size::ByteSize};
use waifud_storage::volumes::fake_files::{Layer, Sectors};

type Result<T> = std::result::Result<T, HypervisorError>;

/// How long the guest runs on while it is copied, and how long the last answer takes.
const TAKES: Duration = Duration::from_millis(700);

/// A guest, and what it has written to each disk.
type Parcel = (Guest, BTreeMap<Option<u8>, Sectors>);

/// The guests on their way, by their tickets.
static PARCELS: Mutex<Vec<Option<Parcel>>> = Mutex::new(Vec::new());

fn pack(guest: &Guest, outbound: &Outbound) -> io::Result<Parcel> {
    let relocated = |mut spec: DomainSpec| {
        for disk in spec.disks.iter_mut().map(|extra| &mut extra.disk).chain([&mut spec.disk]) {
            *disk = outbound.volumes.get(&disk.path).map_or(disk.clone(), |volume| volume.clone().into());
        }
        spec
    };
    let mut copy = Guest { started: guest.started, since: guest.since, booted: guest.booted, ..Guest::found(true) };
    copy.ip = guest.ip;
    copy.spec = guest.spec.clone().map(relocated);
    copy.running = guest.running.clone().map(|(mut spec, live)| {
        let slots =
            spec.disks.iter_mut().map(|extra| (Some(extra.slot), &mut extra.disk)).chain([(None, &mut spec.disk)]);
        for (slot, disk) in slots {
            live.iter().filter(|live| live.slot == slot).for_each(|live| disk.path.clone_from(&live.path));
        }
        (relocated(spec), live)
    });
    let mut written = BTreeMap::new();
    for (slot, chain) in &guest.open.chains {
        let top = if outbound.only_tops { chain.paths().next() } else { None };
        let layer = top.map_or_else(|| chain.content(), |top| Layer::read(&std::fs::File::open(top)?))?;
        written.insert(*slot, layer.sectors);
    }
    Ok((copy, written))
}

impl FakeHypervisor {
    /// Plants a bug: guests run before the cluster has recorded their arrival, and before Ceph has registered them.
    pub fn run_at_once(&self) {
        self.world.lock().runs_at_once = true;
    }

    pub fn hide_open_disks(&self) {
        self.world.lock().hides_open_disks = true;
    }

    /// The guests that have this disk of the host open.
    pub fn guests_with(&self, disk: &str) -> Vec<VmId> {
        let disk = DeviceSource::Disk(disk.to_owned());
        let world = self.world.lock();
        let running = world.guests.iter().filter_map(|(vm, guest)| Some((*vm, &guest.running.as_ref()?.0)));
        running
            .filter(|(_, spec)| spec.extras.devices.values().any(|source| *source == disk))
            .map(|(vm, _)| vm)
            .collect()
    }

    async fn take_guest(self, vm: VmId, mut line: DuplexStream) -> io::Result<()> {
        let ticket = line.read_u64().await? as usize;
        let (mut guest, written) = PARCELS.lock()[ticket].take().ok_or(io::ErrorKind::NotFound)?;
        {
            let world = &mut *self.world.lock();
            if let (Some(files), Some((spec, _))) = (&world.files, &guest.running) {
                guest.open = OpenDisks::open(files, spec)?;
            }
            for ((_, chain), (_, sectors)) in guest.open.chains.iter().zip(written) {
                chain.change(|layer| layer.sectors.extend(sectors))?;
            }
            guest.with_disks(vm, |_| Ok(())).map_err(io::Error::other)?;
            guest.state =
                if world.runs_at_once { DomainState::Running } else { DomainState::Paused(PauseReason::Asked) };
            if world.down || world.guests.contains_key(&vm) {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            world.guests.insert(vm, guest);
        }
        self.emit(Some(vm), DomainEventKind::Paused);
        sleep(TAKES).await;
        line.write_u8(1).await
    }
}

#[async_trait]
impl Migrations for FakeHypervisor {
    async fn host_facts(&self, vm: VmId) -> Result<HostFacts> {
        self.meet(HypervisorOp::Find, "look at", Some(vm)).await?;
        Ok(HostFacts { uuid: self.world.lock().variables.display().to_string(), ..HostFacts::default() })
    }

    async fn start_obstacle(&self, _domain: &str) -> Result<Option<crate::Cause>> {
        Ok(None)
    }

    async fn send_guest(&self, vm: VmId, outbound: Outbound, channels: Channels) -> Result<Duration> {
        self.meet(HypervisorOp::Disks, "move", Some(vm)).await?;
        let (mut line, far) = duplex(64);
        channels.send((Channel::Control, Box::new(far))).map_err(|_| off("move", vm))?;
        sleep(TAKES).await;
        let (before, parcel) = self.with(vm, |guest| {
            let parcel = pack(guest, &outbound).map_err(refused(vm))?;
            let before = guest.state;
            guest.state = if before == DomainState::Running { DomainState::Paused(PauseReason::Busy) } else { before };
            if before.is_active() { Ok((before, parcel)) } else { Err(off("move", vm)) }
        })?;
        let ticket = {
            let mut parcels = PARCELS.lock();
            parcels.push(Some(parcel));
            parcels.len() as u64 - 1
        };
        let answer = async { line.write_u64(ticket).await.and(line.read_u8().await) }.await;
        match (answer, self.state(vm)) {
            (_, Some(DomainState::Off(_)) | None) => return Err(off("move", vm)),
            (Ok(_), _) => self.stop(vm, OffReason::Migrated, None),
            (Err(error), _) => {
                self.set(vm, before, DomainEventKind::Started);
                return Err(refused(vm)(error));
            }
        }
        Ok(TAKES)
    }

    async fn accept_channel(&self, vm: VmId, _: Channel) -> Result<Box<dyn Line>> {
        self.meet(HypervisorOp::Start, "move", Some(vm)).await?;
        let (near, far) = duplex(64);
        tokio::spawn(self.clone().take_guest(vm, far));
        Ok(Box::new(near))
    }

    async fn sending(&self, _: VmId) -> Result<Option<(ByteSize, ByteSize)>> {
        Ok(None)
    }

    async fn end_migration(&self, vm: VmId) -> Result<()> {
        self.meet(HypervisorOp::Find, "look at", Some(vm)).await
    }
}
