//! `--watch`: shows a list or a VM, and updates it whenever something changes.
//!
//! ```text
//!   relevant event ──────────┐                    ┌─ on a terminal: redraw the table in place
//!   no stream: poll ─────────┼──> read ──> show ──┤
//!   every second (for ages) ─┘                    └─ otherwise: one line for each new, changed or deleted VM
//! ```
//!
//! Events only trigger a new request; their content is never shown. A lost event therefore delays an update, but never causes a
//! wrong one.

use crate::{
    context::Context,
    exit::Failure,
    output::{Cell, Column, Out, Row, Screen, Style, Tone},
};
use futures::{Stream, StreamExt as _, stream::BoxStream};
use serde::Serialize;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;
use waifud_api::{
    client::ClientError,
    event::{Observed, StreamItem, Subject},
    vm::Vm,
};
use waifud_model::ids::VmId;

/// The poll interval while the event stream is unavailable. People still perceive this as immediate.
const POLL: Duration = Duration::from_secs(2);
/// The poll interval while the stream works, in case an event was lost.
const ANYWAY: Duration = Duration::from_secs(10);
/// The delay after an event. A starting VM causes several events, for which one request is enough.
const SETTLE: Duration = Duration::from_millis(50);
/// How often to update ages on a terminal.
const AGES: Duration = Duration::from_secs(1);

/// Decides when to read the state again.
struct Wakeups {
    stream: BoxStream<'static, Result<StreamItem, ClientError>>,
    away: bool,
    over: bool,
}

impl Wakeups {
    fn new(stream: impl Stream<Item = Result<StreamItem, ClientError>> + Send + 'static) -> Self {
        Self { stream: stream.boxed(), away: false, over: false }
    }

    /// Returns when it is time to read the state again.
    async fn next(&mut self, concerns: impl Fn(&StreamItem) -> bool) {
        let last = Instant::now();
        loop {
            let pause = if self.away || self.over { POLL } else { ANYWAY };
            tokio::select! {
                () = tokio::time::sleep_until(last + pause) => return,
                item = self.stream.next(), if !self.over => match item {
                    Some(Ok(item)) => {
                        self.away = false;
                        if concerns(&item) {
                            tokio::time::sleep(SETTLE).await;
                            return;
                        }
                    }
                    // The stream reconnects by itself; until then, polls more often.
                    Some(Err(ClientError::Unreachable(_))) => self.away = true,
                    Some(Err(_)) | None => self.over = true,
                },
            }
        }
    }
}

/// Whether the event may change a list of VMs.
fn moves_lists(item: &StreamItem) -> bool {
    match item {
        StreamItem::Event(event) => matches!(event.subject, Subject::Vm { .. } | Subject::Node { .. }),
        StreamItem::Observed(_) | StreamItem::Forgotten(_) => true,
    }
}

/// What happened to a VM since the last update.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum ChangeKind {
    /// It is new, or this is the first output.
    There,
    Changed,
    /// It is deleted; the last known state is shown.
    Gone,
}

/// A VM and what happened to it: one line of the output in a pipe.
#[derive(Debug, Serialize)]
struct Update {
    change: ChangeKind,
    vm: Vm,
}

impl Row for Update {
    const COLUMNS: &'static [Column] = Vm::COLUMNS;

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let mut cells = self.vm.cells(style);
        if self.change == ChangeKind::Gone
            && let Some(n) = Self::COLUMNS.iter().position(|column| column.head == "STATUS")
        {
            cells[n] = Cell { text: "gone".to_owned(), tone: Tone::Plain };
        }
        cells
    }

    fn name(&self) -> String {
        self.vm.name.to_string()
    }
}

fn updates(known: &mut BTreeMap<VmId, Vm>, now: Vec<Vm>) -> Vec<Update> {
    let mut before = std::mem::take(known);
    let mut updates = Vec::new();
    for vm in now {
        match before.remove(&vm.id) {
            Some(old) if old == vm => {}
            Some(_) => updates.push(Update { change: ChangeKind::Changed, vm: vm.clone() }),
            None => updates.push(Update { change: ChangeKind::There, vm: vm.clone() }),
        }
        known.insert(vm.id, vm);
    }
    let mut gone: Vec<_> = before.into_values().map(|vm| Update { change: ChangeKind::Gone, vm }).collect();
    gone.sort_by(|a, b| a.vm.name.cmp(&b.vm.name));
    updates.append(&mut gone);
    updates
}

/// Shows the VMs that `fetch` returns, and updates them whenever they change, until Ctrl-C or until `fetch` returns its
/// last result. `text` formats them for a terminal.
pub(crate) async fn vms(
    context: &Context,
    fetch: impl AsyncFn() -> Result<Snapshot, Failure>,
    text: impl Fn(&Out, &[Vm]) -> Result<String, Failure>,
) -> Result<(), Failure> {
    tokio::select! {
        end = follow(context, fetch, text) => end,
        // Ctrl-C is the normal end, not a failure.
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

pub(crate) struct Snapshot {
    pub(crate) vms: Vec<Vm>,
    /// A remark, for example that the answer may be out of date.
    pub(crate) note: Option<String>,
    /// There will be no further results.
    pub(crate) last: bool,
}

async fn follow(
    context: &Context,
    fetch: impl AsyncFn() -> Result<Snapshot, Failure>,
    text: impl Fn(&Out, &[Vm]) -> Result<String, Failure>,
) -> Result<(), Failure> {
    let drawn = context.out.is_table_on_terminal();
    let mut wakeups = Wakeups::new(context.client.event_stream(None));
    let (mut screen, mut known, mut shown) = (Screen::default(), BTreeMap::new(), Vec::new());
    let mut reported = None;
    context.out.head::<Update>()?;
    loop {
        let (seen, note) = match fetch().await {
            Ok(seen) => (Some((seen.vms, seen.last)), seen.note),
            // Keeps running if the node becomes unreachable. Shows the last known state and the reason.
            Err(Failure::Client(error @ ClientError::Unreachable(_))) => (None, Some(error.to_string())),
            Err(failure) => return Err(failure),
        };
        let last = seen.as_ref().is_some_and(|(_, last)| *last);
        if !drawn {
            if note.is_some() && note != reported {
                context.hint(note.as_deref().unwrap_or_default());
            }
            reported = note;
            for update in seen.map(|(vms, _)| updates(&mut known, vms)).unwrap_or_default() {
                context.out.item(&update)?;
            }
            if last {
                return Ok(());
            }
            wakeups.next(moves_lists).await;
            continue;
        }
        if let Some((vms, _)) = seen {
            shown = vms;
        }
        let draw = |screen: &mut Screen| {
            let note = note.as_ref().map(|note| format!("{note}\n")).unwrap_or_default();
            screen.draw(&format!("{}{note}", text(&context.out.later(), &shown)?))
        };
        draw(&mut screen)?;
        if last {
            return Ok(());
        }
        let mut woken = std::pin::pin!(wakeups.next(moves_lists));
        loop {
            tokio::select! {
                () = &mut woken => break,
                () = tokio::time::sleep(AGES) => draw(&mut screen)?,
            }
        }
    }
}

/// Whether the event is about the VM or its node.
pub(crate) fn concerns(item: &StreamItem, vm: &Vm) -> bool {
    match item {
        StreamItem::Event(event) => matches!(&event.subject, Subject::Vm { id, .. } if *id == vm.id),
        StreamItem::Observed(Observed::Vm { id, .. }) => *id == vm.id,
        StreamItem::Observed(Observed::Node { name, .. }) => *name == vm.node,
        StreamItem::Observed(Observed::Skipped) | StreamItem::Forgotten(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        output::{Format, Terminal},
        views::vm::tests::{style, vm},
    };
    use expect_test::expect;
    use waifud_model::observed::VmState;

    #[test]
    fn lines_show_new_changed_and_deleted_vms() {
        let mut known = BTreeMap::new();
        let out = |format| Out::of(format, style(false), Terminal::default());
        let show = |updates: &[Update]| out(None).list_text(updates).unwrap().replace('\t', "|");
        let first = updates(&mut known, vec![vm()]);
        expect![[r#"
            web-1|running|n2|12|4294967296|10.77.2.14|2026-03-01T12:00:10.000Z
        "#]]
        .assert_eq(&show(&first));
        assert!(updates(&mut known, vec![vm()]).is_empty(), "nothing has changed");
        let mut stopping = vm();
        stopping.status.state = VmState::Stopping;
        let second = updates(&mut known, vec![stopping]);
        assert_eq!((second.len(), second[0].change), (1, ChangeKind::Changed));
        let third = updates(&mut known, vec![]);
        expect![[r#"
            web-1|gone|n2|12|4294967296|10.77.2.14|-
        "#]]
        .assert_eq(&show(&third));
        let names = out(Some(Format::Name)).list_text(&third).unwrap();
        assert_eq!(names, "web-1\n");
    }

    #[tokio::test(start_paused = true)]
    async fn polls_while_the_event_stream_is_unavailable() {
        let refused = || Err(ClientError::Unreachable(Vec::new()));
        let mut away = Wakeups::new(futures::stream::iter([refused()]).chain(futures::stream::pending()));
        let start = Instant::now();
        away.next(moves_lists).await;
        assert_eq!(start.elapsed(), POLL);
        let mut silent = Wakeups::new(futures::stream::pending());
        let start = Instant::now();
        silent.next(moves_lists).await;
        assert_eq!(start.elapsed(), ANYWAY);
        let event = || Ok(StreamItem::Observed(Observed::Skipped));
        let mut busy = Wakeups::new(futures::stream::iter([event(), event()]).chain(futures::stream::pending()));
        let start = Instant::now();
        busy.next(moves_lists).await;
        assert_eq!(start.elapsed(), SETTLE);
    }
}
