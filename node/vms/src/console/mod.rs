//! The consoles of this node's guests: shared serial ports, screens, and logs.
//!
//! The web API asks for the consoles of VMs that this node owns, and gets channels and streams. This module must not
//! decide who may view a console, must not block when the hypervisor hangs, and must not affect guests other than
//! through their consoles. One exception: a guest whose serial log shows that its kernel hangs after a panic is
//! switched off ([`switch_off_hanging`]).
//!
//! ```text
//!   web ──► Consoles ──┬── hub.rs, one a VM that somebody looks at ──► Hypervisor::console: a pseudo terminal
//!                      │     opening.rs  viewer.rs  screen.rs
//!                      ├── Hypervisor::screen: a connection for each viewer
//!                      └── logs.rs  log_files.rs  follow.rs: files that libvirt writes; bounded, read and removed here
//! ```
//!
//! The serial port is read from the pseudo terminal that QEMU created, not through libvirt's console stream. libvirt
//! is asked once for the path; after that, one descriptor in tokio's reactor is enough. This needs no blocking
//! thread, an open console survives a libvirtd that hangs or restarts, and the kernel reports when QEMU exits. The
//! disadvantage is that libvirt's own lock is bypassed: a `virsh console` at the same time takes some of the output.

mod follow;
mod hub;
mod opening;
mod screen;
mod viewer;

use hub::{Hub, HubContext, Join, refused};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, oneshot},
    time::{MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;
use waifud_api::console::LogsQuery;
use waifud_control::ports::{Attached, ConsoleError, Line, Log, Viewer};
use waifud_hypervisor::{Hypervisor, serial::SerialLogs, switch_off_hanging};
use waifud_model::{ids::VmId, name::NodeName};

/// How many viewers may wait for a hub, which accepts them at once.
const JOINS: usize = 8;
/// A hub may end just when a viewer joins; then a new hub is started.
const TRIES: usize = 3;
/// How often the size of the logs is checked. A serial port carries at most some hundred kilobytes a second.
const TRIM: Duration = Duration::from_secs(10);

/// The consoles of this node; see the module documentation.
#[derive(Debug)]
pub struct Consoles {
    node: NodeName,
    hypervisor: Arc<dyn Hypervisor>,
    logs: SerialLogs,
    stop: CancellationToken,
    hubs: Arc<Mutex<BTreeMap<VmId, mpsc::Sender<Join>>>>,
}

impl Consoles {
    /// Starts the background tasks, which run until `stop` is cancelled. HubContext a tokio runtime.
    pub fn start(node: NodeName, hypervisor: Arc<dyn Hypervisor>, logs: SerialLogs, stop: CancellationToken) -> Self {
        tokio::spawn(keep_bounded(logs.clone(), stop.clone()));
        tokio::spawn(switch_off_hanging(Arc::clone(&hypervisor), logs.clone(), stop.clone()));
        Self { node, hypervisor, logs, stop, hubs: Arc::default() }
    }

    /// Opens a serial console for another viewer.
    pub async fn attach(&self, vm: VmId, who: Viewer) -> Result<Attached, ConsoleError> {
        for _ in 0..TRIES {
            let (reply, answer) = oneshot::channel();
            if self.hub(vm).send(Join { who: who.clone(), reply }).await.is_ok()
                && let Ok(answer) = answer.await
            {
                return answer;
            }
        }
        Err(ConsoleError::Silent)
    }

    /// Opens a connection to a guest's screen.
    pub async fn screen(&self, vm: VmId) -> Result<Box<dyn Line>, ConsoleError> {
        let line = self.hypervisor.screen(vm).await.map_err(refused)?;
        line.map(|line| Box::new(line) as Box<dyn Line>).ok_or(ConsoleError::Off)
    }

    pub async fn log(&self, vm: VmId, part: LogsQuery) -> Result<Log, ConsoleError> {
        follow::log(self.logs.clone(), vm, part).await.map_err(|error| ConsoleError::Failed(Box::new(error)))
    }

    fn hub(&self, vm: VmId) -> mpsc::Sender<Join> {
        let mut hubs = self.hubs.lock();
        if let Some(hub) = hubs.get(&vm).filter(|hub| !hub.is_closed()) {
            return hub.clone();
        }
        let (sender, joins) = mpsc::channel(JOINS);
        let ctx = HubContext {
            vm,
            node: self.node.clone(),
            hypervisor: Arc::clone(&self.hypervisor),
            logs: self.logs.clone(),
            stop: self.stop.clone(),
        };
        let all = Arc::clone(&self.hubs);
        tokio::spawn(async move {
            Hub::new(ctx, joins).run().await;
            all.lock().retain(|_, hub| !hub.is_closed());
        });
        hubs.insert(vm, sender.clone());
        sender
    }
}

async fn keep_bounded(logs: SerialLogs, stop: CancellationToken) {
    let mut tick = interval(TRIM);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while stop.run_until_cancelled(tick.tick()).await.is_some() {
        let logs = logs.clone();
        if let Err(error) = tokio::task::spawn_blocking(move || logs.trim()).await {
            tracing::error!(%error, "limiting the size of the console logs failed");
        }
    }
}
