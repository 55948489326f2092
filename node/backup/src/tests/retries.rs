//! Which failed requests are repeated, and for how long.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use super::{servers::*, *};
use crate::restic::lock::Lock;

/// A REST server with one lock. `fault` gets the number of each request, from zero, and may answer instead.
fn target(timing: Timing, fault: impl Fn(usize) -> Option<Reply> + Send + Sync + 'static) -> (Fake, Storage) {
    let requests = AtomicUsize::new(0);
    let server = Fake::new(move |_| {
        fault(requests.fetch_add(1, SeqCst)).unwrap_or_else(|| Reply::Status(200, br#"["a"]"#.to_vec()))
    });
    let storage = Storage::new(&server.access(), timing).unwrap();
    (server, storage)
}

#[test]
fn patient_control_outlasts_a_target_that_has_answered() {
    let patient = || Control::default().patient();
    for (control, answers, status, survives) in [
        (patient(), 1, 503, true),
        (patient(), 0, 503, false),
        (patient(), 1, 500, false),
        (Control::default(), 1, 503, false),
    ] {
        let outage = answers..answers + 5;
        let (_server, storage) =
            target(quick(), move |n| outage.contains(&n).then(|| Reply::Status(status, Vec::new())));
        for _ in 0..answers {
            storage.list(Kind::Lock, &control).unwrap();
        }
        assert_eq!(storage.list(Kind::Lock, &control).is_ok(), survives, "{status} after {answers} answers");
    }
}

#[test]
fn patience_ends_even_if_the_server_asks_for_more() {
    let timing = Timing { patience: Duration::from_millis(50), ..quick() };
    let (_server, storage) = target(timing, |n| (n > 0).then_some(Reply::Busy(u64::MAX)));
    let control = Control::default().patient();
    storage.list(Kind::Lock, &control).unwrap();
    assert_fails!(storage.list(Kind::Lock, &control), Unreachable(_), "429");
}

#[test]
fn patience_ends_when_the_lock_expires() {
    let (_dir, _, repository) = in_directory();
    let control = Control::default().patient();
    let left = || control.patience_left(Instant::now() + Duration::from_hours(1)).unwrap();
    let lock = Lock::shared(&repository, &control).unwrap();
    assert!(left() <= quick().lock_valid);
    drop(lock);
    assert!(left() > quick().lock_valid);
}

#[test]
fn patient_control_waits_as_long_as_the_server_asks() {
    let (_server, storage) = target(quick(), |n| (n == 1).then_some(Reply::Busy(1)));
    let control = Control::default().patient();
    storage.list(Kind::Lock, &control).unwrap();
    let begun = Instant::now();
    storage.list(Kind::Lock, &control).unwrap();
    assert!(begun.elapsed() >= Duration::from_secs(1));
}

#[test]
fn list_is_empty_only_after_repeated_404() {
    for (failures, listed) in [(2, 1), (usize::MAX, 0)] {
        let (_server, storage) = target(quick(), move |n| (n < failures).then(|| Reply::Status(404, Vec::new())));
        assert_eq!(storage.list(Kind::Lock, &Control::default()).unwrap().len(), listed);
    }
}
