//! The connection between the two nodes of a move or a replica, and what the source asks on its streams.

use super::{judge::Guest, notes::MoveNote};
use crate::jobs::{JobError, Result};
use async_trait::async_trait;
use futures::{StreamExt as _, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt::Debug, io, path::PathBuf, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, split},
    sync::mpsc,
    time::timeout,
};
use waifud_common::causes::chain;
use waifud_hypervisor::{Channel, HostFacts, IoUring, Line};
use waifud_model::{
    ids::{NodeId, TaskId, VmId},
    name::{NodeName, PoolName},
    size::ByteSize,
};
use waifud_storage::volumes::{
    VolumeError,
    wire::{Wire, read_frame, write_frame},
};

/// The most bytes of a guest in one frame.
const PIECE: usize = 256 << 10;

/// A guest freezes if its writes to the target hang for half a minute, and goes on when the connection is closed.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// Connects to other nodes.
#[async_trait]
pub trait Links: Send + Sync + Debug {
    async fn connect(&self, to: NodeId) -> io::Result<Box<dyn Link>>;
}

/// Its streams end when it is dropped, or when the other node is silent for a few seconds.
#[async_trait]
pub trait Link: Send + Sync + Debug {
    async fn open(&self) -> io::Result<Box<dyn Line>>;
}

/// The first message of a stream.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Could the target take so many bytes of a VM? The answer is a [`Verdict`].
    Survey(VmId, BTreeMap<PoolName, ByteSize>),
    /// Bytes follow, to measure the speed.
    Probe,
    /// With the names and sizes of the images that it needs. The answer is a [`Welcome`], and each [`Delivery`] follows.
    Offer(VmId, Box<MoveNote>, BTreeMap<String, u64>),
    /// After the answer, the stream is [joined](join) with the hypervisor.
    Channel(VmId, TaskId, Channel),
    HasGuest(VmId, TaskId),
    /// Is the asking node still the owner, as it was in this epoch? The answer is a [`Ownership`](crate::failover::ownership::Ownership).
    #[serde(rename = "Standing")]
    Ownership(VmId, u32),
    /// Has this replica snapshots from before a failover? If so, they follow the answer.
    HandIn(VmId, TaskId),
    /// A round for this replica, which needs these images, follows the answer.
    Round(VmId, TaskId, BTreeMap<String, u64>),
    /// Why could the node not start this guest?
    Judge(Guest),
    /// A [`Self::Survey`] for a VM that [returns](super::returns).
    SurveyReturn(VmId, BTreeMap<PoolName, ByteSize>),
    /// Each gets an [`Answer`](crate::leases::Answer).
    Leases(Vec<crate::leases::Ask>),
    /// The last lease that the sender has given back to the quorum, for a VM in this epoch.
    EndedLease(VmId, u32),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Verdict {
    pub(crate) host: HostFacts,
    pub(crate) problems: Vec<String>,
    /// The copies that would give way.
    pub(crate) erases: Vec<String>,
    /// How much it has of a returning VM, in an old copy.
    pub(crate) has: ByteSize,
}

/// The target's paths.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Welcome {
    pub(crate) images: BTreeMap<String, PathBuf>,
    pub(crate) log: PathBuf,
    pub(crate) io_uring: IoUring,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Delivery {
    Disks,
    /// The guest's output follows.
    Log {
        is_new_boot: bool,
    },
    /// What the guest has used in the last week follows.
    Usage,
}

/// An error as text that names the other node.
pub(crate) fn explain(error: &JobError, other: &NodeName) -> String {
    match error {
        JobError::Volume(VolumeError::Target(_)) => format!("on {other}: {error}"),
        JobError::Volume(VolumeError::Link(cause)) => format!("the connection to {other} broke: {}", chain(cause)),
        _ => chain(error),
    }
}

pub(crate) async fn open(link: &dyn Link) -> Result<Wire> {
    Ok(Wire(link.open().await.map_err(VolumeError::Link)?))
}

/// Joins each channel that the hypervisor opens with a stream of its own, until one fails.
pub(crate) async fn carry(
    link: &dyn Link,
    vm: VmId,
    id: TaskId,
    mut opened: mpsc::UnboundedReceiver<(Channel, Box<dyn Line>)>,
) -> Result<()> {
    let mut joined = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(ended) = joined.next() => ended?,
            Some((channel, line)) = opened.recv() => joined.push(async move {
                let mut wire = open(link).await?;
                wire.ask::<()>(&Request::Channel(vm, id, channel)).await?;
                join(line, wire).await
            }),
            else => return Ok(()),
        }
    }
}

/// Carries bytes both ways, until both sides have ended or one fails.
pub(crate) async fn join(local: Box<dyn Line>, Wire(remote): Wire) -> Result<()> {
    let (mut local_in, mut local_out) = split(local);
    let (mut remote_in, mut remote_out) = split(remote);
    let outward = async {
        let mut piece = vec![0; PIECE];
        loop {
            // An empty frame is the end.
            let length = local_in.read(&mut piece).await?;
            timeout(STALLED_AFTER, write_frame(&mut remote_out, &piece[..length])).await??;
            if length == 0 {
                return Ok::<_, io::Error>(());
            }
        }
    };
    let inward = async {
        loop {
            match read_frame(&mut remote_in).await?.as_slice() {
                [] => return local_out.shutdown().await,
                bytes => local_out.write_all(bytes).await?,
            }
        }
    };
    Ok(tokio::try_join!(outward, inward).map(drop).map_err(VolumeError::Link)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{
        io::{copy, duplex},
        time::{Instant, sleep},
    };

    /// A target that takes each channel, and sends its frames back.
    #[derive(Debug)]
    struct Echo;

    #[async_trait]
    impl Link for Echo {
        async fn open(&self) -> io::Result<Box<dyn Line>> {
            let (near, far) = duplex(PIECE);
            tokio::spawn(async {
                let mut wire = Wire(Box::new(far));
                wire.receive::<Request>().await.unwrap();
                wire.answer(()).await.unwrap();
                let (mut from, mut to) = split(wire.0);
                copy(&mut from, &mut to).await
            });
            Ok(Box::new(near))
        }
    }

    /// The guest is paused when the channels of its disks and its memory end.
    #[tokio::test(start_paused = true)]
    async fn end_of_one_channel_does_not_delay_the_others() {
        let (channels, opened) = mpsc::unbounded_channel::<(_, Box<dyn Line>)>();
        tokio::spawn(carry(&Echo, VmId::from_random([1; 16]), TaskId::from_random(1), opened));
        let [mut control, disks] = [Channel::Control, Channel::Disks].map(|channel| {
            let (near, far) = duplex(PIECE);
            channels.send((channel, Box::new(far))).unwrap();
            near
        });
        drop(disks);
        sleep(Duration::from_millis(1)).await;

        let began = Instant::now();
        control.write_u8(7).await.unwrap();
        assert_eq!(timeout(STALLED_AFTER, control.read_u8()).await.unwrap().unwrap(), 7);
        assert_eq!(began.elapsed(), Duration::ZERO);
    }
}
