//! The hub's side of one viewer: output that is still to be sent, output that was lost, and input.
//!
//! The channel to the viewer is bounded. A viewer that does not keep up loses output, gets a message
//! with the lost amount, and never blocks others.

use super::screen::Screen;
use bytes::Bytes;
use std::task::{Context, Poll};
use tokio::sync::mpsc;
use waifud_api::console::{FromConsole, Replay, Seat, Size};
use waifud_control::ports::{Attached, FromViewer, ToViewer, Viewer as Who};

/// How many pieces of output may wait for a viewer: the output of some seconds, at most 2 MiB.
const OUTPUT: usize = 256;
/// After a loss, output resumes only when this much of the queue is free. Otherwise there would be a notice of loss
/// for each piece.
const ROOM: usize = OUTPUT / 2;
/// How many pieces of input may wait: a paste arrives in a few pieces, and the sender then waits.
const INPUT: usize = 8;

#[derive(Debug)]
pub(super) struct Viewer {
    pub(super) id: u64,
    pub(super) who: Who,
    /// The size of their terminal, if they have sent it.
    pub(super) size: Option<Size>,
    /// Whether they got the message that their input is ignored.
    pub(super) warned: bool,
    output: mpsc::Sender<ToViewer>,
    input: mpsc::Receiver<FromViewer>,
    lost: u64,
    /// A notice could not be sent, because the queue was full.
    missed_notice: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct State {
    pub(super) seat: Seat,
    pub(super) on: bool,
}

impl Viewer {
    /// Creates a viewer, and the ends of the channels for it.
    pub(super) fn new(id: u64, who: Who) -> (Self, Attached) {
        let (output, to_viewer) = mpsc::channel(OUTPUT);
        let (from_viewer, input) = mpsc::channel(INPUT);
        let viewer = Self { id, who, size: None, warned: false, output, input, lost: 0, missed_notice: false };
        (viewer, Attached { output: to_viewer, input: from_viewer })
    }

    /// The next input from the viewer; none when they have left.
    pub(super) fn poll_heard(&mut self, cx: &mut Context<'_>) -> Poll<Option<FromViewer>> {
        self.input.poll_recv(cx)
    }

    pub(super) fn is_gone(&self) -> bool {
        self.output.is_closed()
    }

    /// Whether output or notices were lost that have to be made up for.
    pub(super) fn is_behind(&self) -> bool {
        self.lost > 0 || self.missed_notice
    }

    /// Sends output of the guest, which the screen has already processed.
    pub(super) fn show(&mut self, bytes: &Bytes) {
        if self.is_behind() || self.output.try_send(ToViewer::Bytes(bytes.clone())).is_err() {
            self.lost += bytes.len() as u64;
        }
    }

    pub(super) fn notify(&mut self, notice: FromConsole) {
        if self.is_behind() || self.output.try_send(ToViewer::Control(notice)).is_err() {
            self.missed_notice = true;
        }
    }

    /// Sends the greeting and the current screen.
    pub(super) fn welcome(&mut self, hello: FromConsole, screen: &mut Screen) {
        self.notify(hello);
        let replay = match self.who.replay {
            Replay::Screen => screen.appended(),
            Replay::Text => screen.text(),
            Replay::None => Vec::new(),
        };
        if !replay.is_empty() {
            self.show(&replay.into());
        }
    }

    /// If there is room again, sends how much was lost, and the current state.
    pub(super) fn catch_up(&mut self, screen: &mut Screen, state: State) {
        if !self.is_behind() || self.output.capacity() < ROOM {
            return;
        }
        self.missed_notice = false;
        let lost = std::mem::take(&mut self.lost);
        let State { seat, on } = state;
        if lost > 0 {
            self.notify(FromConsole::Lost { bytes: lost });
        }
        self.notify(FromConsole::Seat { seat });
        self.notify(FromConsole::Power { on });
        if lost > 0 && self.who.replay == Replay::Screen {
            self.show(&screen.drawn().into());
        }
    }
}
