//! Tests on a busy machine, where Raft's thread is interrupted between its two reports of a change.

use crate::{commands::id, harness::Cluster};
use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use tracing::{
    Event, Level, Metadata, Subscriber,
    span::{Attributes, Id, Record},
};
use waifud_consensus::Storage;

static HAS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// openraft logs a line at just that place.
struct Interrupter;

impl Subscriber for Interrupter {
    fn enabled(&self, of: &Metadata<'_>) -> bool {
        of.is_event() && *of.level() == Level::DEBUG && of.target().ends_with("raft_core")
    }

    fn event(&self, event: &Event<'_>) {
        if format!("{event:?}").contains("report metrics") {
            HAS_INTERRUPTED.store(true, Ordering::Relaxed);
            tokio::task::block_in_place(|| std::thread::sleep(Duration::from_millis(5)));
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

#[test]
fn new_leader_changes_the_membership() {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.worker_threads(2).on_thread_start(|| std::mem::forget(tracing::subscriber::set_default(Interrupter)));
    runtime.enable_all().build().unwrap().block_on(async {
        let mut cluster = Cluster::new(Storage::Inline { durable: false }).patient().grown(3).await;
        let first = cluster.leader().await;
        cluster.shut_down(first).await;
        cluster.join(4).await;
        cluster.until(4, "a learner", |status| status.learners.contains(&id(4))).await;
    });
    assert!(HAS_INTERRUPTED.load(Ordering::Relaxed));
}
