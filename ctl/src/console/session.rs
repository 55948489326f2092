//! A console session, which continues over several connections if one breaks.
//!
//! ```text
//!   open ─► forward bytes ─┬─ escape key, end of a script, signal ─────► closed by us
//!             ▲            ├─ console closed, permission revoked ──────► closed by the node
//!             └── reopen ──┴─ connection broken: report, retry for up to RETRY
//! ```

use super::{
    keys::{self, Escape},
    terminal::{self, Raw},
    text::Plain,
};
use crate::{context::Context, exit::Failure, output};
use bytes::Bytes;
use std::{future::pending, io, time::Duration};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};
use waifud_api::{
    client::{ClientError, ConsoleEnd, ConsoleReader, ConsoleWriter, Endpoint, Frame},
    console::{ConsoleQuery, FromConsole, Replay, Seat, ToConsole},
    exit::Exit,
    problem::ProblemCode,
};
use waifud_model::name::VmName;

/// How long to try to reopen a broken console: long enough for a node to restart, and for its guests to start again after a short
/// power failure.
const RETRY: Duration = Duration::from_secs(60);
const AGAIN: Duration = Duration::from_millis(500);
/// How long to show the line about the escape key before the guest's screen replaces it.
const READ: Duration = Duration::from_millis(1500);
/// The start of a full redraw, which clears the screen.
const WIPES: &[u8] = b"\x1b[H\x1b[J";

#[derive(Debug, Clone)]
pub(crate) struct ConsoleOptions {
    pub(crate) vm: VmName,
    pub(crate) escape: Escape,
    pub(crate) read_only: bool,
    pub(crate) take: bool,
    /// How long the guest must be silent after the end of a script.
    pub(crate) linger: Duration,
}

enum EndReason {
    /// The user ended the session, or the script is complete.
    ByUs,
    /// A local error, such as a closed pipe.
    Closed(Failure),
    /// The node ended it, or it broke.
    Ended(ConsoleEnd),
}

pub(crate) async fn run(context: &Context, options: &ConsoleOptions) -> Result<(), Failure> {
    let terminal = context.terminal;
    let typing = !options.read_only;
    let on_terminal = terminal.input && terminal.out;
    let query = ConsoleQuery {
        take: options.take,
        read_only: options.read_only,
        replay: match (terminal.out, typing && !terminal.input) {
            (true, _) => Replay::Screen,
            (false, false) => Replay::Text,
            // The output of a script should only contain what the script causes.
            (false, true) => Replay::None,
        },
    };
    let opened = context.client.console(&options.vm, query).await?;
    let mut session = Session {
        context,
        options,
        query,
        typed: (typing).then(keys::typed),
        plain: (!terminal.out).then(Plain::default),
        signals: Signals::new()?,
        window: listen(SignalKind::window_change())?,
        raw: None,
        greeting_shown: false,
        ours: false,
        quiet_from: None,
        size_sent: false,
    };
    if on_terminal && typing {
        session.raw = Some(Raw::enter().map_err(|source| Failure::Io { what: "the terminal", source })?);
    }
    session.stay(opened).await
}

struct Session<'a> {
    context: &'a Context,
    options: &'a ConsoleOptions,
    query: ConsoleQuery,
    /// Keyboard or script input; none after its end.
    typed: Option<mpsc::Receiver<io::Result<Bytes>>>,
    plain: Option<Plain>,
    signals: Signals,
    window: Signal,
    raw: Option<Raw>,
    greeting_shown: bool,
    /// Whether we may type. Restored after a broken connection.
    ours: bool,
    /// Set after the end of the script: when the guest last sent something.
    quiet_from: Option<Instant>,
    size_sent: bool,
}

impl Session<'_> {
    async fn stay(&mut self, opened: (Endpoint, ConsoleReader, ConsoleWriter)) -> Result<(), Failure> {
        let (mut endpoint, mut reader, mut writer) = opened;
        loop {
            self.size_sent = false;
            let end = match self.pass(&mut reader, &mut writer).await {
                EndReason::ByUs => {
                    writer.close().await;
                    return Ok(());
                }
                EndReason::Closed(failure) => return Err(failure),
                EndReason::Ended(end) => end,
            };
            let why = match end {
                ConsoleEnd::Broken(why) => why,
                ConsoleEnd::Over(why) => {
                    self.say(&format!("the console of {} is over: {why}", self.options.vm));
                    return Ok(());
                }
                ConsoleEnd::Forbidden(why) => {
                    self.raw = None;
                    let hint = "waifuctl login, or another --token-file".to_owned();
                    return Err(Failure::Ended { exit: Exit::NotAllowed, message: why, hint: Some(hint) });
                }
            };
            self.say(&format!("lost the connection to {endpoint} ({why}); connecting again"));
            let Some(again) = self.again().await? else { return Ok(()) };
            (endpoint, reader, writer) = again;
            self.say(&format!("connected again, by {endpoint}"));
        }
    }

    /// Reopens the console. Returns none if the user ends the session meanwhile.
    async fn again(&mut self) -> Result<Option<(Endpoint, ConsoleReader, ConsoleWriter)>, Failure> {
        let deadline = Instant::now() + self.context.timeout.unwrap_or(RETRY);
        // Takes over typing if we had it before, because the broken connection may still hold it.
        let query = ConsoleQuery { take: self.query.take || self.ours, ..self.query };
        loop {
            let opening = self.context.client.console(&self.options.vm, query);
            let error = tokio::select! {
                opened = opening => match opened {
                    Ok(opened) => return Ok(Some(opened)),
                    Err(error) => error,
                },
                () = leaves(&mut self.typed, self.options.escape) => return Ok(None),
                () = self.signals.next() => return Ok(None),
            };
            if Instant::now() >= deadline || !is_temporary(&error) {
                self.raw = None;
                return Err(error.into());
            }
            tokio::select! {
                () = sleep(AGAIN) => {}
                () = leaves(&mut self.typed, self.options.escape) => return Ok(None),
                () = self.signals.next() => return Ok(None),
            }
        }
    }

    async fn pass(&mut self, reader: &mut ConsoleReader, writer: &mut ConsoleWriter) -> EndReason {
        loop {
            if self.raw.is_some()
                && !std::mem::replace(&mut self.size_sent, true)
                && let Some(size) = terminal::size()
                && let Err(end) = writer.say(ToConsole::Resize(size)).await
            {
                return EndReason::Ended(end);
            }
            let silent = async {
                match self.quiet_from {
                    Some(from) => sleep_until(from + self.options.linger).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                frame = reader.next() => match frame {
                    Ok(Frame::Bytes(bytes)) => {
                        self.quiet_from = self.quiet_from.map(|_| Instant::now());
                        if let Err(failure) = self.show(&bytes).await {
                            return EndReason::Closed(failure);
                        }
                    }
                    Ok(Frame::Told(notice)) => self.notice(notice),
                    Err(end) => return EndReason::Ended(end),
                },
                piece = next(&mut self.typed) => match piece {
                    Some(Ok(piece)) => {
                        // The escape key only works on a terminal, because a script may contain any byte.
                        let escape = if self.context.terminal.input { self.options.escape } else { Escape::NONE };
                        let (piece, leaves) = escape.split(piece);
                        if !piece.is_empty() && let Err(end) = writer.send(piece).await {
                            return EndReason::Ended(end);
                        }
                        if leaves {
                            return EndReason::ByUs;
                        }
                    }
                    Some(Err(source)) => return EndReason::Closed(Failure::Io { what: "stdin", source }),
                    None => {
                        self.typed = None;
                        self.quiet_from = Some(Instant::now());
                    }
                },
                () = silent => return EndReason::ByUs,
                () = self.signals.next() => return EndReason::ByUs,
                _ = self.window.recv() => self.size_sent = false,
            }
        }
    }

    async fn show(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        if let Some(plain) = &mut self.plain {
            return output::stdout(&plain.filter(bytes));
        }
        // Gives the user time to read the greeting before the guest's screen clears it.
        if self.raw.is_some()
            && std::mem::take(&mut self.greeting_shown)
            && bytes.windows(WIPES.len()).any(|w| w == WIPES)
        {
            sleep(READ).await;
        }
        output::bytes(bytes)
    }

    fn notice(&mut self, notice: FromConsole) {
        let vm = &self.options.vm;
        match notice {
            FromConsole::Hello { node, seat, .. } => {
                let leave = match (self.raw.is_some(), self.options.escape.is_some()) {
                    (true, true) => format!(" Leave it with {}.", self.options.escape),
                    (true, false) => " There is no escape key; close the terminal to leave.".to_owned(),
                    (false, _) => String::new(),
                };
                self.say(&format!("This is the console of {vm}, on {node}.{leave}"));
                self.greeting_shown = true;
                self.show_seat(seat);
            }
            FromConsole::Seat { seat } => self.show_seat(seat),
            FromConsole::Lost { bytes } => self.say(&format!("{bytes} bytes were lost: this side was too slow")),
            FromConsole::Power { on: false } => {
                self.say(&format!("{vm} is off; the console continues when it starts again"))
            }
            FromConsole::Power { on: true } => self.say(&format!("{vm} is running again")),
            FromConsole::Other => {}
        }
    }

    fn show_seat(&mut self, seat: Seat) {
        let before = std::mem::replace(&mut self.ours, seat == Seat::Yours);
        if self.options.read_only {
            return;
        }
        match seat {
            Seat::Yours if before || self.greeting_shown && !self.query.take => {}
            Seat::Yours => self.say("You can type now."),
            Seat::Free => self.say("Nobody is typing; the first to type takes over."),
            Seat::Taken { by } => self.say(&format!("Only {by} can type here; use --force to take over.")),
        }
    }

    /// Prints a line on stderr, also in raw mode.
    fn say(&self, text: &str) {
        if self.context.quiet {
            return;
        }
        let text = output::printable(text);
        if self.raw.is_some() {
            output::stderr(&format!("\r\n[{text}]\r\n"));
        } else {
            output::stderr(&format!("[{text}]\n"));
        }
    }
}

fn is_temporary(error: &ClientError) -> bool {
    match error {
        ClientError::Problem(problem) => {
            let code = problem.code;
            code.is_momentary() || code.is_unreachable() || code.is_of_this_node() || code == ProblemCode::NotRunning
        }
        ClientError::Unreachable(_) | ClientError::Unanswered(_) => true,
        ClientError::Protocol { .. } | ClientError::File { .. } => false,
    }
}

async fn next(typed: &mut Option<mpsc::Receiver<io::Result<Bytes>>>) -> Option<io::Result<Bytes>> {
    match typed {
        Some(typed) => typed.recv().await,
        None => pending().await,
    }
}

/// Returns when the escape key is pressed. Discards other input, because there is no connection.
async fn leaves(typed: &mut Option<mpsc::Receiver<io::Result<Bytes>>>, escape: Escape) {
    while let Some(Ok(piece)) = next(typed).await {
        if escape.split(piece).1 {
            return;
        }
    }
    pending().await
}

fn listen(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|source| Failure::Io { what: "signals", source })
}

#[derive(Debug)]
struct Signals([Signal; 4]);

impl Signals {
    fn new() -> Result<Self, Failure> {
        Ok(Self([
            listen(SignalKind::interrupt())?,
            listen(SignalKind::terminate())?,
            listen(SignalKind::hangup())?,
            listen(SignalKind::quit())?,
        ]))
    }

    async fn next(&mut self) {
        let [interrupt, terminate, hangup, quit] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
            _ = quit.recv() => {}
        }
    }
}
