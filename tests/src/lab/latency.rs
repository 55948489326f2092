//! Adds network latency between a host and the others, as between two sites.
//!
//! The host's link is moved to a separate bridge, and a thread forwards frames between this bridge and the others' network with a
//! delay. `tc` with netem would do the same, but not every kernel has it.

use super::{Host, Wire, wire::on_the_wire};
use anyhow::{Context, Result};
use nix::sched::{CloneFlags, setns};
use std::{fs::File, io, sync::Arc, time::Duration};
use tokio::{
    runtime::Builder,
    sync::{
        mpsc::{self, UnboundedReceiver, UnboundedSender},
        oneshot,
    },
    time::{Instant, sleep_until},
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tun_rs::{AsyncDevice, DeviceBuilder, Layer};

/// The largest Ethernet frame with a VLAN tag.
const FRAME: usize = 1518;

/// A frame and its arrival time.
type Sent = (Instant, Vec<u8>);

/// A connection with latency. Dropping it disconnects the host from the others.
#[derive(Debug)]
pub struct AddedLatency(#[expect(dead_code, reason = "held to be dropped")] DropGuard);

impl Wire {
    /// Delays every packet to and from a host by `way`.
    pub async fn add_latency(&self, host: &Host, way: Duration) -> Result<AddedLatency> {
        let [here, there, end] = ["here", "there", "end"].map(|part| format!("{}-{part}", host.name()));
        let stop = CancellationToken::new();
        let (ready, made) = oneshot::channel();
        let network = File::open(format!("/proc/{}/ns/net", self.holder()))?;
        let (names, until) = ([here.clone(), there.clone()], stop.clone());
        std::thread::spawn(move || {
            let run = async {
                let [here, there] = names.map(open);
                let (here, there) = (here?, there?);
                let _ = ready.send(());
                until.run_until_cancelled(join(here, there, way)).await.unwrap_or(Ok(()))
            };
            setns(network, CloneFlags::CLONE_NEWNET)?;
            Builder::new_current_thread().enable_all().build()?.block_on(run)
        });
        made.await.context("cannot create the interfaces of the long line")?;
        for command in [
            vec!["ip", "link", "add", &end, "type", "bridge", "stp_state", "0", "forward_delay", "0"],
            vec!["ip", "link", "set", host.name(), "master", &end],
            vec!["ip", "link", "set", &there, "master", &end, "up"],
            vec!["ip", "link", "set", &here, "master", "lan0", "up"],
            vec!["ip", "link", "set", &end, "up"],
        ] {
            on_the_wire(self.holder(), command)?;
        }
        Ok(AddedLatency(stop.drop_guard()))
    }
}

fn open(name: String) -> io::Result<AsyncDevice> {
    DeviceBuilder::new().name(name).layer(Layer::L2).inherit_enable_state().build_async()
}

async fn join(here: AsyncDevice, there: AsyncDevice, way: Duration) -> io::Result<()> {
    let (here, there) = (Arc::new(here), Arc::new(there));
    tokio::try_join!(carry(&here, &there, way), carry(&there, &here, way)).map(drop)
}

async fn carry(from: &AsyncDevice, to: &AsyncDevice, way: Duration) -> io::Result<()> {
    let (sent, arriving) = mpsc::unbounded_channel();
    tokio::try_join!(take(from, sent, way), give(arriving, to)).map(drop)
}

async fn take(from: &AsyncDevice, sent: UnboundedSender<Sent>, way: Duration) -> io::Result<()> {
    let mut frame = [0; FRAME];
    loop {
        let length = from.recv(&mut frame).await?;
        sent.send((Instant::now() + way, frame[..length].to_vec())).map_err(io::Error::other)?;
    }
}

async fn give(mut arriving: UnboundedReceiver<Sent>, to: &AsyncDevice) -> io::Result<()> {
    while let Some((at, frame)) = arriving.recv().await {
        sleep_until(at).await;
        to.send(&frame).await?;
    }
    Ok(())
}
