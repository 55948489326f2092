//! The console of one guest: one reader of its serial port and several viewers, one of whom can type.
//!
//! ```text
//!            ┌───────────── hub (one task) ─────────────┐
//!   guest ──►│ port ─► screen ─► every viewer (bounded) │──► WebSockets
//!         ◄──│ typed ◄─ the viewer in the seat          │◄──
//!            └──────────────────────────────────────────┘
//!   opening ──► open ──(guest off)──► closed, looked for ──(started)──► opening …
//!                 └──(nobody has looked for a while)──► no hub
//! ```
//!
//! The inputs are new viewers, their keystrokes, the guest's output, and the hypervisor's events; the output goes to
//! all viewers. The hub must never wait for one viewer, for a guest that does not read, or for a hypervisor that does
//! not respond, so it polls all of them concurrently. The guest's output is logged whether or not there is a hub.

use super::{
    opening::{self, Open, Opened, Opening},
    screen::Screen,
    viewer::{State, Viewer},
};
use bytes::{Buf as _, Bytes, BytesMut};
use futures::FutureExt as _;
use std::{
    fmt,
    future::{pending, poll_fn},
    io,
    sync::Arc,
    task::Poll,
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf},
    sync::{broadcast, mpsc, oneshot},
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;
use waifud_api::console::{FromConsole, Seat, ToConsole};
use waifud_control::ports::{Attached, ConsoleError, FromViewer, Viewer as Who};
use waifud_hypervisor::{DomainEvent, DomainEventKind, Hypervisor, HypervisorError, Line, serial::SerialLogs};
use waifud_model::{ids::VmId, name::NodeName};

/// How much is read from a port at once.
const CHUNK: usize = 8 << 10;
/// The maximum number of viewers of one guest. People do not need more; only runaway programs do.
pub(super) const VIEWERS: usize = 32;
/// How long a hub stays open after the last viewer has left, so that one who comes back finds the screen unchanged.
pub(super) const LINGER: Duration = Duration::from_secs(60);
/// How often to check whether a guest has started while somebody waits for it: the event may have been lost.
const RETRY_OPEN: Duration = Duration::from_secs(2);
/// How often to check whether a viewer that is behind has room again, and whether one with pending input has left.
const UPDATE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Join {
    pub(super) who: Who,
    pub(super) reply: oneshot::Sender<Result<Attached, ConsoleError>>,
}

#[derive(Debug, Clone)]
pub(super) struct HubContext {
    pub(super) vm: VmId,
    pub(super) node: NodeName,
    pub(super) hypervisor: Arc<dyn Hypervisor>,
    pub(super) logs: SerialLogs,
    pub(super) stop: CancellationToken,
}

/// The hub of one guest; see the module documentation.
pub(super) struct Hub {
    ctx: HubContext,
    joins: mpsc::Receiver<Join>,
    events: broadcast::Receiver<DomainEvent>,
    port: Option<Port>,
    /// The offset in the log up to which the guest's output was shown; a reopened port continues from there.
    seen: Option<u64>,
    opening: Option<Opening>,
    /// Viewers who wait for the port to open.
    waiting: Vec<Join>,
    retry_at: Instant,
    screen: Screen,
    viewers: Vec<Viewer>,
    next_id: u64,
    /// The viewer whose input is polled first. It rotates, so that one who floods the console cannot block others.
    turn: usize,
    writer: Option<u64>,
    /// Input that the guest has not read yet.
    typed: BytesMut,
    empty_since: Instant,
}

impl fmt::Debug for Hub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hub").field("vm", &self.ctx.vm).field("viewers", &self.viewers.len()).finish_non_exhaustive()
    }
}

struct Port {
    from_guest: ReadHalf<Box<dyn Line>>,
    to_guest: WriteHalf<Box<dyn Line>>,
}

enum HubEvent {
    Join(Option<Join>),
    FromViewer(u64, Option<FromViewer>),
    Read(io::Result<Bytes>),
    Written(io::Result<usize>),
    Opened(Opened),
    Event(Result<DomainEvent, broadcast::error::RecvError>),
    Retry,
    UpdateViewers,
    Stop,
}

impl Hub {
    /// Creates a hub. It opens nothing before the first viewer joins.
    pub(super) fn new(ctx: HubContext, joins: mpsc::Receiver<Join>) -> Self {
        let events = ctx.hypervisor.events();
        let now = Instant::now();
        Self {
            ctx,
            joins,
            events,
            port: None,
            seen: None,
            opening: None,
            waiting: Vec::new(),
            retry_at: now,
            screen: Screen::default(),
            viewers: Vec::new(),
            next_id: 0,
            turn: 0,
            writer: None,
            typed: BytesMut::new(),
            empty_since: now,
        }
    }

    /// Runs until there has been no viewer for a while, or the node stops.
    pub(super) async fn run(mut self) {
        loop {
            match self.next_event().await {
                HubEvent::Join(Some(join)) => self.join(join),
                HubEvent::FromViewer(id, heard) => self.heard(id, heard),
                HubEvent::Read(Ok(bytes)) if !bytes.is_empty() => self.show(&bytes),
                HubEvent::Read(end) => self.off(end.err()),
                HubEvent::Written(Ok(count)) => self.typed.advance(count),
                // The reader also detects the end of the port, and reports it.
                HubEvent::Written(Err(_)) => self.typed.clear(),
                HubEvent::Opened(opened) => self.opened(opened),
                HubEvent::Event(event) => self.event(event),
                HubEvent::Retry => self.open(),
                HubEvent::UpdateViewers => {}
                HubEvent::Join(None) | HubEvent::Stop => return,
            }
            self.update_viewers();
            if self.viewers.is_empty() && self.port.is_none() && self.opening.is_none() {
                return;
            }
        }
    }

    async fn next_event(&mut self) -> HubEvent {
        let is_closed = self.port.is_none() && self.opening.is_none();
        let empty = self.viewers.is_empty();
        let Self { ctx, joins, events, port, opening, retry_at, viewers, turn, writer, typed, empty_since, .. } = self;
        let (reads, writes) = match port {
            Some(Port { from_guest, to_guest }) => (Some(from_guest), Some(to_guest)),
            None => (None, None),
        };
        let stuck = !typed.is_empty();
        let read = async {
            let Some(port) = reads else { return pending().await };
            let mut chunk = BytesMut::with_capacity(CHUNK);
            port.read_buf(&mut chunk).await.map(|_| chunk.freeze())
        };
        let write = async {
            match writes {
                Some(port) if stuck => port.write(typed).await,
                _ => pending().await,
            }
        };
        let opened = async {
            match opening {
                Some(opening) => opening.await,
                None => pending().await,
            }
        };
        let tends = stuck || viewers.iter().any(Viewer::is_behind);
        let blocked = if stuck { *writer } else { None };
        tokio::select! {
            () = ctx.stop.cancelled() => HubEvent::Stop,
            join = joins.recv() => HubEvent::Join(join),
            (id, heard) = next_heard(viewers, turn, blocked) => HubEvent::FromViewer(id, heard),
            read = read => HubEvent::Read(read),
            written = write => HubEvent::Written(written),
            opened = opened => HubEvent::Opened(opened),
            event = events.recv() => HubEvent::Event(event),
            () = sleep_until(*retry_at), if is_closed => HubEvent::Retry,
            () = sleep(UPDATE_INTERVAL), if tends => HubEvent::UpdateViewers,
            () = sleep_until(*empty_since + LINGER), if empty => HubEvent::Stop,
        }
    }

    fn join(&mut self, join: Join) {
        if self.viewers.len() + self.waiting.len() >= VIEWERS {
            // An error means that the requester has gone.
            let _ = join.reply.send(Err(ConsoleError::Full(VIEWERS)));
        } else if self.port.is_some() {
            self.admit(join);
        } else {
            self.waiting.push(join);
            self.open();
        }
    }

    fn admit(&mut self, Join { who, reply }: Join) {
        let id = self.next_id;
        self.next_id += 1;
        let wants = !who.read_only && (who.take || self.writer.is_none());
        let (viewer, ends) = Viewer::new(id, who);
        if reply.send(Ok(ends)).is_err() {
            return;
        }
        self.viewers.push(viewer);
        let hello = |hub: &Self, viewer: &Viewer, seat| FromConsole::Hello {
            vm: viewer.who.vm.clone(),
            node: hub.ctx.node.clone(),
            seat,
        };
        if wants {
            self.writer = Some(id);
            self.typed.clear();
            self.notify_seats(Some(id));
        }
        let seat = self.seat(id);
        if let Some(mut viewer) = self.viewers.pop() {
            viewer.welcome(hello(self, &viewer, seat), &mut self.screen);
            self.viewers.push(viewer);
        }
    }

    fn heard(&mut self, id: u64, heard: Option<FromViewer>) {
        let Some(heard) = heard else { return self.left(id) };
        let Some(viewer) = self.viewers.iter_mut().find(|viewer| viewer.id == id) else { return };
        let may = !viewer.who.read_only;
        match heard {
            FromViewer::Bytes(bytes) if self.writer == Some(id) => self.type_in(&bytes),
            FromViewer::Bytes(bytes) if may && self.writer.is_none() => {
                self.take_seat(id);
                self.type_in(&bytes);
            }
            FromViewer::Bytes(_) => {
                // Send this once for each change of the writer, not for every key.
                if !std::mem::replace(&mut viewer.warned, true) {
                    let seat = self.seat(id);
                    self.notify(id, FromConsole::Seat { seat });
                }
            }
            FromViewer::Control(ToConsole::Take) if may => self.take_seat(id),
            FromViewer::Control(ToConsole::Resize(size)) => {
                viewer.size = Some(size);
                if self.writer == Some(id) {
                    self.screen.resize(size);
                }
            }
            FromViewer::Control(ToConsole::Take | ToConsole::Other) => {}
        }
    }

    /// Input for a guest that is off is discarded, as on a real serial port.
    fn type_in(&mut self, bytes: &[u8]) {
        if self.port.is_some() {
            self.typed.extend_from_slice(bytes);
        }
    }

    fn take_seat(&mut self, id: u64) {
        if self.writer != Some(id) {
            self.writer = Some(id);
            self.typed.clear();
            self.notify_seats(None);
        }
        let size = self.viewers.iter().find(|viewer| viewer.id == id).and_then(|viewer| viewer.size);
        if let Some(size) = size {
            self.screen.resize(size);
        }
    }

    fn left(&mut self, id: u64) {
        self.viewers.retain(|viewer| viewer.id != id);
        if self.writer == Some(id) {
            self.writer = None;
            self.typed.clear();
            self.notify_seats(None);
        }
        if self.viewers.is_empty() {
            self.empty_since = Instant::now();
        }
    }

    fn show(&mut self, bytes: &Bytes) {
        self.seen = self.seen.map(|seen| seen + bytes.len() as u64);
        self.screen.write(bytes);
        for viewer in &mut self.viewers {
            viewer.show(bytes);
        }
    }

    fn off(&mut self, error: Option<io::Error>) {
        if let Some(error) = error {
            tracing::debug!(vm = %self.ctx.vm, %error, "a serial port broke off");
        }
        self.port = None;
        self.typed.clear();
        self.retry_at = Instant::now() + RETRY_OPEN;
        self.notify_all(&FromConsole::Power { on: false });
    }

    fn open(&mut self) {
        if self.opening.is_none() && self.port.is_none() {
            let HubContext { vm, hypervisor, logs, .. } = self.ctx.clone();
            self.opening = Some(Box::pin(opening::open(hypervisor, logs, vm, self.seen)));
        }
    }

    fn opened(&mut self, opened: Opened) {
        self.opening = None;
        self.retry_at = Instant::now() + RETRY_OPEN;
        let refusal = match opened {
            Ok(Some(Open { line, before, at })) => {
                // Discard pending input, because the guest was off when it was typed.
                while let Some((id, heard)) = next_heard(&mut self.viewers, &mut self.turn, None).now_or_never() {
                    self.heard(id, heard);
                }
                let (from_guest, to_guest) = tokio::io::split(line);
                self.port = Some(Port { from_guest, to_guest });
                self.notify_all(&FromConsole::Power { on: true });
                self.show(&before);
                self.seen = Some(at);
                for join in std::mem::take(&mut self.waiting) {
                    self.admit(join);
                }
                return;
            }
            Ok(None) => None,
            Err(error) => {
                tracing::debug!(vm = %self.ctx.vm, error = &error as &dyn std::error::Error, "no serial port");
                Some(error)
            }
        };
        for join in self.waiting.drain(..) {
            let error = match &refusal {
                None => ConsoleError::Off,
                Some(error) => refused(error.clone()),
            };
            let _ = join.reply.send(Err(error));
        }
    }

    fn event(&mut self, event: Result<DomainEvent, broadcast::error::RecvError>) {
        let started = match event {
            Ok(DomainEvent { vm: Some(vm), kind }) => vm == self.ctx.vm && kind == DomainEventKind::Started,
            // Events may have been lost, so the guest may have started.
            Ok(DomainEvent { vm: None, .. }) | Err(broadcast::error::RecvError::Lagged(_)) => true,
            Err(broadcast::error::RecvError::Closed) => false,
        };
        if started && !self.viewers.is_empty() {
            self.open();
        }
    }

    /// Removes viewers whose connection has closed, and updates those who were behind.
    fn update_viewers(&mut self) {
        let gone: Vec<u64> = self.viewers.iter().filter(|viewer| viewer.is_gone()).map(|viewer| viewer.id).collect();
        for id in gone {
            self.left(id);
        }
        let on = self.port.is_some();
        for n in 0..self.viewers.len() {
            if self.viewers[n].is_behind() {
                let state = State { seat: self.seat(self.viewers[n].id), on };
                self.viewers[n].catch_up(&mut self.screen, state);
            }
        }
    }

    fn seat(&self, of: u64) -> Seat {
        match self.writer {
            None => Seat::Free,
            Some(writer) if writer == of => Seat::Yours,
            Some(writer) => {
                let holder = self.viewers.iter().find(|viewer| viewer.id == writer);
                Seat::Taken { by: holder.map(|viewer| viewer.who.who.clone()).unwrap_or_default() }
            }
        }
    }

    fn notify(&mut self, id: u64, notice: FromConsole) {
        if let Some(viewer) = self.viewers.iter_mut().find(|viewer| viewer.id == id) {
            viewer.notify(notice);
        }
    }

    fn notify_all(&mut self, notice: &FromConsole) {
        for viewer in &mut self.viewers {
            viewer.notify(notice.clone());
        }
    }

    /// Tells all viewers who can type now, except `but`, who learns it in another message.
    fn notify_seats(&mut self, but: Option<u64>) {
        let seats: Vec<_> = self.viewers.iter().map(|viewer| self.seat(viewer.id)).collect();
        for (viewer, seat) in self.viewers.iter_mut().zip(seats).filter(|(viewer, _)| Some(viewer.id) != but) {
            viewer.warned = false;
            viewer.notify(FromConsole::Seat { seat });
        }
    }
}

/// The next input of any viewer. `blocked` is skipped, because that viewer's previous input is still pending.
async fn next_heard(viewers: &mut [Viewer], turn: &mut usize, blocked: Option<u64>) -> (u64, Option<FromViewer>) {
    let count = viewers.len();
    poll_fn(|cx| {
        for n in (0..count).map(|n| (*turn + n) % count) {
            let viewer = &mut viewers[n];
            if Some(viewer.id) == blocked {
                continue;
            }
            if let Poll::Ready(heard) = viewer.poll_heard(cx) {
                *turn = n + 1;
                return Poll::Ready((viewer.id, heard));
            }
        }
        Poll::Pending
    })
    .await
}

pub(super) fn refused(error: HypervisorError) -> ConsoleError {
    if error.is_unresponsive() { ConsoleError::Silent } else { ConsoleError::Failed(Box::new(error)) }
}

#[cfg(test)]
mod tests;
