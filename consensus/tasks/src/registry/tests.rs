//! The life of tasks, on a clock that the tests set.

use super::*;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use waifud_model::{ids::NodeId, time::Timestamp};

#[derive(Debug, Default)]
struct SetClock(AtomicU64);

impl Clock for SetClock {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.load(Relaxed))
    }
}

fn registry(earlier: Vec<Record>) -> (Tasks, Arc<SetClock>) {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    let clock = Arc::new(SetClock::default());
    (Tasks::new(clock.clone(), || NEXT.fetch_add(1, Relaxed), earlier), clock)
}

fn begin(tasks: &Tasks, detail: &str) -> Task {
    tasks.begin(Kind::Backup, Object::Cluster, detail, None)
}

fn outcomes(tasks: &Tasks) -> Vec<Option<Outcome>> {
    tasks.records().into_iter().map(|record| Some(record.end?.outcome)).collect()
}

#[tokio::test]
async fn each_way_to_end_has_its_outcome() {
    let (tasks, _) = registry(Vec::new());
    begin(&tasks, "").end(None);
    begin(&tasks, "").end(Some("full".to_owned()));
    drop(begin(&tasks, ""));
    let [cancelled, too_late, running] = ["cancel", "cancel", ""].map(|detail| begin(&tasks, detail));
    let (waited, ()) = tokio::join!(cancelled.cancellable(std::future::pending::<()>()), async {
        tasks.cancel(|record| record.detail == "cancel");
    });
    assert_eq!(waited, Err(Cancelled));
    cancelled.end(Some("cancelled".to_owned()));
    too_late.end(None);
    assert!(!running.is_cancelled());
    let ended =
        [Outcome::Done, Outcome::Failed("full".to_owned()), Outcome::Interrupted, Outcome::Cancelled, Outcome::Done];
    assert_eq!(outcomes(&tasks), ended.map(Some).into_iter().chain([None]).collect::<Vec<_>>());
}

#[test]
fn restart_keeps_results_and_interrupts_running_tasks() {
    let (tasks, _) = registry(Vec::new());
    begin(&tasks, "").end(None);
    let _running = begin(&tasks, "");
    assert_eq!(outcomes(&registry(tasks.records()).0), [Some(Outcome::Done), Some(Outcome::Interrupted)]);
}

#[test]
fn finished_tasks_expire_a_day_after_their_end() {
    let (tasks, clock) = registry(Vec::new());
    let day = KEPT_FOR.as_millis() as u64;
    let [long, _running] = ["", ""].map(|detail| begin(&tasks, detail));
    clock.0.store(day, Relaxed);
    long.end(None);
    clock.0.store(2 * day - 1, Relaxed);
    assert_eq!(outcomes(&tasks), [Some(Outcome::Done), None]);
    clock.0.store(2 * day, Relaxed);
    assert_eq!(outcomes(&tasks), [None]);
}

#[test]
fn routine_tasks_make_room_first() {
    let (tasks, _) = registry(Vec::new());
    let user = Actor::Local { node: NodeId::from_random(1), uid: 0 };
    tasks.begin(Kind::Backup, Object::Cluster, "asked for", Some(user)).end(None);
    begin(&tasks, "failed").end(Some("full".to_owned()));
    (0..FINISHED_MAX).for_each(|number| begin(&tasks, &number.to_string()).end(None));
    let details: Vec<_> = tasks.records().into_iter().map(|record| record.detail).collect();
    assert_eq!(details.len(), FINISHED_MAX);
    assert_eq!(details[..3], ["asked for", "failed", "2"]);
}

#[test]
fn log_keeps_its_last_lines_without_repetitions() {
    let (tasks, _) = registry(Vec::new());
    let task = begin(&tasks, "");
    (0..40).for_each(|number| task.log((number / 2).to_string()));
    let lines: Vec<_> = tasks.records().remove(0).log.into_iter().map(|(_, line)| line).collect();
    assert_eq!(lines, (10..20).map(|number| number.to_string()).collect::<Vec<_>>());
}
