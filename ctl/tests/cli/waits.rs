//! Tests of waits with a slow guest or a lost daemon.

use crate::fake::{Fake, ok, refuse, vm};
use http_body_util::Full;
use serde_json::json;
use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};
use waifud_api::problem::ProblemCode;

#[tokio::test]
async fn slow_agent_is_asked_again_for_the_result_of_cloud_init() {
    let asked = AtomicUsize::new(0);
    let fake = Fake::serve(move |line, _| match line {
        "GET /api/v1/vms/web-1" => {
            let mut vm = vm("web-1", "running");
            vm["status"]["cloud_init_done"] = true.into();
            vm["status"]["met"] = ["lease"].into();
            ok(vm)
        }
        "POST /api/v1/vms/web-1/exec" => {
            let end = match asked.fetch_add(1, Ordering::Relaxed) {
                0 | 1 => r#"{"type":"lost","detail":"the guest agent has stopped answering"}"#,
                _ => r#"{"type":"exited","code":1}"#,
            };
            http::Response::new(Full::from(format!("{end}\n")))
        }
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let waited = fake.run(&["wait", "web-1", "--for", "cloud-init"]).await;
    assert!(waited.err.contains("cloud-init of web-1 failed"), "{}", waited.err);
}

#[tokio::test]
async fn lost_daemon_is_reported_once() {
    let fake = Fake::serve(|line, _| match line {
        "GET /api/v1/vms/web-1" => ok(vm("web-1", "pending")),
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let die = async {
        while !fake.heads().iter().any(|head| head.uri.path().contains("/events")) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        fake.die();
    };
    let (waited, ()) = tokio::join!(fake.run(&["wait", "web-1", "--for", "running", "--timeout", "10s"]), die);
    assert_eq!(waited.err.matches("is unreachable; waiting until it is back").count(), 1, "{}", waited.err);
}

#[tokio::test]
async fn returning_vms_are_followed_while_the_daemon_is_away() {
    let mut guest = vm("web-1", "running");
    guest["status"]["home"] = json!("n9");
    let node = crate::apply::node("n9", &json!({}));
    let fake = Fake::serve(move |line, _| ok(if line.contains("/nodes/") { node.clone() } else { json!([guest]) }));
    let die = async {
        while !fake.asked().iter().any(|line| line == "GET /api/v1/nodes/n9") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        fake.die();
    };
    let (waited, ()) = tokio::join!(fake.run(&["node", "restore", "n9", "--timeout", "10s"]), die);
    assert_eq!(waited.err.matches("is unreachable; waiting until it is back").count(), 1, "{}", waited.err);
    assert_eq!(waited.code, 6, "{}", waited.err);
}

#[tokio::test]
async fn short_silence_does_not_end_the_wait_for_returning_vms() {
    let looks = AtomicUsize::new(0);
    let node = crate::apply::node("n9", &json!({}));
    let fake = Fake::serve(move |line, _| {
        if line != "GET /api/v1/vms" {
            return ok(node.clone());
        }
        let mut guest = vm("web-1", "running");
        let look = looks.fetch_add(1, Ordering::Relaxed);
        guest["status"]["home"] = json!((look < 2).then_some("n9"));
        guest["status"]["silent"] = json!((look == 1).then(|| json!({})));
        ok(json!([guest]))
    });
    let waited = fake.run(&["node", "restore", "n9"]).await;
    assert_eq!(waited.code, 0, "{}", waited.err);
}
