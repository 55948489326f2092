//! Sends the snapshots of a VM to a ZFS pool of another node, one stream for each part. ZFS checks the streams, and keeps
//! what has arrived of an interrupted one (`zfs-receive(8)`, `-s`).

use super::{
    ZfsPool,
    datasets::{OLD, change},
    tool::{CLUSTER, DISK, Dataset, SNAPSHOT, VM, failed, if_exists, properties, zfs},
};
use crate::volumes::{
    Snapshot, VolumeError, Which,
    pool::{Area, Pool as _},
    shipment::{Holdings, Order, Piece, Receiver, Sender},
    work::Result,
};
use serde::{Deserialize, Serialize};
use std::process::Stdio;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    process::{Child, Command},
};
use waifud_model::{
    digest::Blake3,
    ids::{SnapshotId, VmId},
    name::PoolName,
};

const FRAME: u64 = 1 << 20;

/// How many frames arrive between two checks of the pool's reserve.
const CHECK_EVERY: usize = 64;

/// One disk in one snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::volumes) struct Part {
    /// The last part of its volume's name on the target. A replica chooses it, and `base`, by itself.
    leaf: String,
    disk: String,
    snapshot: Snapshot,
    /// The earlier part that the stream starts from, as `leaf@id` on the target.
    base: Option<String>,
    /// Only for a replica.
    start: Option<Start>,
    /// The source's names for the part and for that base.
    #[serde(skip)]
    names: (String, Option<String>),
}

/// What the stream for a replica starts from. The two nodes have other names for their volumes, so it is a disk of a snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
enum Start {
    Nothing,
    SameVolume(SnapshotId),
    Origin(SnapshotId, String),
}

#[derive(Debug, Serialize, Deserialize)]
enum Wanted {
    Nothing,
    All,
    /// The rest after this token.
    Rest(String),
}

pub(super) fn spawn(arguments: &[&str]) -> Result<Child> {
    let mut command = Command::new("zfs");
    command.args(arguments).env("LC_ALL", "C").kill_on_drop(true);
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    child.map_err(|error| failed(arguments[0], error.to_string()))
}

pub(super) async fn succeed(command: &str, child: Child) -> Result<()> {
    let output = child.wait_with_output().await.map_err(|error| failed(command, error.to_string()))?;
    let message = String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    if output.status.success() { Ok(()) } else { Err(failed(command, message)) }
}

impl Part {
    fn short_name(&self) -> String {
        format!("{}@{}", self.leaf, self.snapshot.id)
    }

    pub(in crate::volumes) async fn send(&self, pool: &PoolName, sender: &mut Sender) -> Result<()> {
        let mut wanted = sender.wire.ask(&Order::Piece(pool.clone(), Piece::Part(Box::new(self.clone())))).await?;
        if let Wanted::Rest(token) = &wanted {
            // It may be for a snapshot that was deleted since, and would then block the volume for ever.
            let contents = zfs(&["send", "-nv", "-t", token]).await.unwrap_or_default();
            let is_this = contents.lines().any(|line| line.trim().strip_prefix("toname = ") == Some(&self.names.0));
            sender.wire.send(&is_this).await?;
            wanted = if is_this { wanted } else { Wanted::All };
        }
        let mut child = match (&wanted, &self.names) {
            (Wanted::Nothing, _) => return sender.wire.reply().await,
            (Wanted::Rest(token), _) => spawn(&["send", "-t", token])?,
            (Wanted::All, (name, Some(base))) => spawn(&["send", "-c", "-i", base, name])?,
            (Wanted::All, (name, None)) => spawn(&["send", "-c", name])?,
        };
        while let Some(output) = &mut child.stdout {
            let mut frame = Vec::new();
            if output.take(FRAME).read_to_end(&mut frame).await.map_err(|error| failed("send", error.to_string()))? == 0
            {
                break;
            }
            sender.send_data(&frame).await?;
        }
        succeed("send", child).await?;
        sender.wire.send_bytes(&[]).await?;
        sender.wire.reply().await
    }
}

impl ZfsPool {
    /// The parts of these snapshots, each after its base. A volume that is none of `disks` arrives as a deleted one.
    pub(super) async fn parts(&self, vm: VmId, disks: &[Which], snapshots: &[Snapshot]) -> Result<Vec<Part>> {
        let all = self.ours(&self.home(Area::Live, vm)).await?;
        let mut parts: Vec<Part> = Vec::new();
        for snapshot in snapshots {
            for found in all.iter().filter(|found| found.part_of() == Some(snapshot.id)) {
                let (Some((volume, _)), Some(disk)) = (found.name.split_once('@'), found.disk.clone()) else {
                    continue;
                };
                let leaf = match volume
                    .rsplit_once('/')
                    .filter(|_| disks.iter().any(|which| self.name(vm, which) == volume))
                {
                    Some((_, leaf)) => leaf.to_owned(),
                    None => format!("{OLD}{}", &Blake3::of(volume.as_bytes()).to_string()[..16]),
                };
                let mut base = parts.iter().rfind(|earlier| earlier.leaf == leaf);
                if base.is_none() {
                    let origin = properties(volume, "origin").await?.unwrap_or_default();
                    base = parts.iter().find(|earlier| earlier.names.0 == origin.trim());
                }
                let names = (found.name.clone(), base.map(|base| base.names.0.clone()));
                let base = base.map(Part::short_name);
                parts.push(Part { leaf, disk, snapshot: snapshot.clone(), base, start: None, names });
            }
        }
        Ok(parts)
    }

    /// The parts of one snapshot for a replica, each as its difference from the newest part that the replica has.
    pub(super) async fn increments(
        &self,
        vm: VmId,
        snapshot: &Snapshot,
        (theirs, pool): (&Holdings, &PoolName),
    ) -> Result<Vec<Part>> {
        let (all, ours) = (self.ours(&self.home(Area::Live, vm)).await?, self.contents(vm).await?.snapshots);
        let shared = |part: &Dataset| {
            let (own, disk) = (ours.iter().find(|own| Some(own.id) == part.part_of())?, part.disk.clone()?);
            theirs.has(own, &disk, pool).then(|| (own.id, disk, part.name.clone()))
        };
        let mut parts = Vec::new();
        // ZFS lists the snapshots of a volume in the order in which they were taken.
        for (at, found) in all.iter().enumerate().filter(|(_, found)| found.part_of() == Some(snapshot.id)) {
            let mut earlier = all[..at].iter().rev().filter(|other| other.volume() == found.volume());
            let mut base = earlier.find_map(shared).map(|(id, _, name)| (Start::SameVolume(id), name));
            if base.is_none() {
                let origin = properties(found.volume(), "origin").await?.unwrap_or_default();
                let origin = all.iter().find(|other| other.name == origin.trim()).and_then(shared);
                base = origin.map(|(id, disk, name)| (Start::Origin(id, disk), name));
            }
            let (start, base) = base.unzip();
            parts.push(Part {
                leaf: String::new(),
                disk: found.disk.clone().unwrap_or_default(),
                snapshot: snapshot.clone(),
                base: None,
                start: Some(start.unwrap_or(Start::Nothing)),
                names: (found.name.clone(), base),
            });
        }
        Ok(parts)
    }

    /// Names the volume of a part for a replica. It continues that of its base if it can, and is otherwise a new one.
    async fn place(&self, vm: VmId, mut part: Part) -> Result<Part> {
        let Some(start) = part.start.take() else { return Ok(part) };
        let all = self.ours(&self.home(Area::Live, vm)).await?;
        let find = |id: SnapshotId, disk: &str| {
            all.iter().find(|found| found.part_of() == Some(id) && found.disk.as_deref() == Some(disk))
        };
        let base = match &start {
            Start::Nothing => None,
            Start::SameVolume(id) => Some(find(*id, &part.disk).ok_or(VolumeError::NoSnapshot(*id))?),
            Start::Origin(id, disk) => Some(find(*id, disk).ok_or(VolumeError::NoSnapshot(*id))?),
        };
        let continued = base.filter(|base| {
            let own = format!("{}@{}", base.volume(), part.snapshot.id);
            let last = all.iter().rfind(|other| other.volume() == base.volume() && other.name != own);
            matches!(start, Start::SameVolume(_))
                && base.leaf().starts_with(OLD)
                && last.is_some_and(|last| last.name == base.name)
        });
        let volume = find(part.snapshot.id, &part.disk).or(continued).and_then(|found| found.volume().rsplit_once('/'));
        let new = Blake3::of(format!("{} {} {start:?}", part.snapshot.id, part.disk).as_bytes()).to_string();
        part.leaf = volume.map_or_else(|| format!("{OLD}{}", &new[..16]), |(_, leaf)| leaf.to_owned());
        Ok(Part { base: base.map(|base| base.leaf().to_owned()), ..part })
    }

    /// Deletes what has arrived of interrupted streams.
    pub(super) async fn abort_streams(&self, vm: VmId) -> Result<()> {
        let list = ["list", "-Hr", "-t", "volume", "-o", "name,receive_resume_token", &self.home(Area::Live, vm)];
        let all = if_exists(zfs(&list).await)?.unwrap_or_default();
        for (volume, _) in all.lines().filter_map(|line| line.split_once('\t')).filter(|(_, token)| *token != "-") {
            change(vm, &["receive", "-A", volume]).await?;
        }
        Ok(())
    }

    pub(super) async fn receive(&self, vm: VmId, part: Part, receiver: &mut Receiver<'_>) -> Result<()> {
        let (home, part) = (self.home(Area::Live, vm), self.place(vm, part).await?);
        let (volume, name) = (format!("{home}/{}", part.leaf), format!("{home}/{}", part.short_name()));
        change(vm, &["create", "-p", "-u", &home]).await?;
        let token = properties(&volume, "receive_resume_token").await?.map(|token| token.trim().to_owned());
        let mut wanted = match token.filter(|token| token != "-") {
            _ if properties(&name, "name").await?.is_some() => Wanted::Nothing,
            Some(token) => Wanted::Rest(token),
            None => Wanted::All,
        };
        receiver.wire.answer(&wanted).await?;
        if matches!(wanted, Wanted::Rest(_)) && !receiver.wire.receive::<bool>().await? {
            change(vm, &["receive", "-A", &volume]).await?;
            wanted = Wanted::All;
        }
        // By itself, ZFS may choose an origin that an earlier move of the VM has left behind.
        let origin = part.base.as_ref().filter(|base| !base.starts_with(&format!("{}@", part.leaf)));
        match (wanted, origin.map(|origin| format!("origin={home}/{origin}"))) {
            (Wanted::Nothing, _) => {}
            (Wanted::All, Some(origin)) => fill(&["receive", "-s", "-o", &origin, &volume], receiver).await?,
            // It was a disk, so it has more than its last snapshot. Only that is dropped: the base is that snapshot.
            (_, None) if part.base.is_some() && part.leaf.starts_with(OLD) => {
                fill(&["receive", "-s", "-F", &volume], receiver).await?;
            }
            _ => fill(&["receive", "-s", &volume], receiver).await?,
        }
        let own = [format!("{CLUSTER}={}", self.cluster), format!("{DISK}={}", part.disk), format!("{VM}={vm}")];
        change(vm, &["set", &own[0], &own[1], &own[2], &volume]).await?;
        let count = Which::all(&part.snapshot.disks).iter().filter(|(_, pool, _)| pool == receiver.pool).count();
        change(vm, &["set", &format!("{SNAPSHOT}={}", serde_json::json!([part.snapshot, count])), &name]).await
    }
}

async fn fill(arguments: &[&str], receiver: &mut Receiver<'_>) -> Result<()> {
    let mut child = spawn(arguments)?;
    let copied = async {
        for number in 0.. {
            if number % CHECK_EVERY == 0 {
                receiver.check_room().await?;
            }
            let frame = receiver.wire.bytes().await?;
            let Some(input) = child.stdin.as_mut().filter(|_| !frame.is_empty()) else { break };
            // Its exit status tells why it has stopped reading.
            if input.write_all(&frame).await.is_err() {
                break;
            }
        }
        Ok::<_, VolumeError>(())
    };
    let copied = copied.await;
    // It must see the end of its input, and not be killed, to keep what has arrived.
    copied.and(succeed("receive", child).await)
}
