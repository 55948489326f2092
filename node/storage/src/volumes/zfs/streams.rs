//! Sends the snapshots of a VM to a ZFS pool of another node, one stream for each part. ZFS checks the streams, and keeps
//! what has arrived of an interrupted one (`zfs-receive(8)`, `-s`).

use super::{
    ZfsPool,
    datasets::{OLD, change},
    tool::{CLUSTER, DISK, SNAPSHOT, VM, failed, properties},
};
use crate::volumes::{
    Snapshot, VolumeError, Which,
    pool::Area,
    shipment::{Order, Piece, Receiver, Sender},
    work::Result,
};
use serde::{Deserialize, Serialize};
use std::process::Stdio;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    process::{Child, Command},
};
use waifud_model::{digest::Blake3, ids::VmId, name::PoolName};

const FRAME: u64 = 1 << 20;

/// How many frames arrive between two checks of the pool's reserve.
const CHECK_EVERY: usize = 64;

/// One disk in one snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::volumes) struct Part {
    /// The last part of its volume's name on the target.
    leaf: String,
    disk: String,
    snapshot: Snapshot,
    /// The earlier part that the stream starts from, as `leaf@id` on the target.
    base: Option<String>,
    /// The source's names for the part and for that base.
    #[serde(skip)]
    names: (String, Option<String>),
}

#[derive(Debug, Serialize, Deserialize)]
enum Wanted {
    Nothing,
    All,
    /// The rest after this token.
    Rest(String),
}

fn spawn(arguments: &[&str]) -> Result<Child> {
    let mut command = Command::new("zfs");
    command.args(arguments).env("LC_ALL", "C").kill_on_drop(true);
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    child.map_err(|error| failed(arguments[0], error.to_string()))
}

async fn succeed(command: &str, child: Child) -> Result<()> {
    let output = child.wait_with_output().await.map_err(|error| failed(command, error.to_string()))?;
    let message = String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    if output.status.success() { Ok(()) } else { Err(failed(command, message)) }
}

impl Part {
    fn short_name(&self) -> String {
        format!("{}@{}", self.leaf, self.snapshot.id)
    }

    pub(in crate::volumes) async fn send(&self, pool: &PoolName, sender: &mut Sender) -> Result<()> {
        let wanted = sender.wire.ask(&Order::Piece(pool.clone(), Piece::Part(Box::new(self.clone())))).await?;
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
                parts.push(Part { leaf, disk, snapshot: snapshot.clone(), base: base.map(Part::short_name), names });
            }
        }
        Ok(parts)
    }

    pub(super) async fn receive(&self, vm: VmId, part: &Part, receiver: &mut Receiver<'_>) -> Result<()> {
        let home = self.home(Area::Live, vm);
        let (volume, name) = (format!("{home}/{}", part.leaf), format!("{home}/{}", part.short_name()));
        change(vm, &["create", "-p", "-u", &home]).await?;
        let token = properties(&volume, "receive_resume_token").await?.map(|token| token.trim().to_owned());
        let wanted = match token.filter(|token| token != "-") {
            _ if properties(&name, "name").await?.is_some() => Wanted::Nothing,
            Some(token) => Wanted::Rest(token),
            None => Wanted::All,
        };
        receiver.wire.answer(&wanted).await?;
        // By itself, ZFS may choose an origin that an earlier move of the VM has left behind.
        let origin = part.base.as_ref().filter(|base| !base.starts_with(&format!("{}@", part.leaf)));
        match (wanted, origin.map(|origin| format!("origin={home}/{origin}"))) {
            (Wanted::Nothing, _) => {}
            (Wanted::All, Some(origin)) => fill(&["receive", "-s", "-o", &origin, &volume], receiver).await?,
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
