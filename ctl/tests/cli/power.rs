//! Guests that do not shut down, and hosts that do not go off.

use crate::fake::{Fake, ok, refuse, vm};
use expect_test::expect;
use serde_json::json;
use waifud_api::problem::ProblemCode;

#[tokio::test]
async fn stop_of_a_guest_that_stays_on_fails() {
    let fake = Fake::serve(|line, _| {
        if !line.contains("/vms/web-1") {
            return refuse(ProblemCode::NoSuchEndpoint);
        }
        let mut stopping = vm("web-1", "stopping");
        stopping["desired"] = "stopped".into();
        ok(stopping)
    });
    let ended = fake.run(&["stop", "web-1", "--timeout", "1s"]).await;
    assert_eq!(ended.code, 6);
    expect![[r#"
        the guest of web-1 has not shut down after 1s, and is still on; the stop stays requested. To cut its power: waifuctl stop --force web-1
        follow: waifuctl wait web-1 --for settled
    "#]]
    .assert_eq(&ended.err);
}

/// The exit code of a shutdown that `node` takes, when n1 answers and then has this advice.
async fn shut_down(node: &'static str, advice: &'static str, more: &str) -> i32 {
    let fake = Fake::serve(move |line, _| match line {
        "GET /api/v1/cluster" => ok(json!({
            "id": "01010101-0101-4101-8101-010101010101", "cidr": "10.77.0.0/16", "answered_by": "n1", "quorum": true,
            "leader": "n1", "term": 3, "vms": 0, "members": [], "feature_level": 4,
            "state": { "index": 812, "digest": "9".repeat(64) }, "advice": [{ "code": advice, "message": "why" }]
        })),
        _ if node.is_empty() => refuse(ProblemCode::Stale),
        _ => ok(json!({ "nodes": [node], "left_out": [] })),
    });
    let line = format!("cluster shutdown --within 1s --timeout 1s --yes {more}");
    fake.run(&Vec::from_iter(line.split_whitespace())).await.code
}

#[tokio::test]
async fn script_of_a_ups_learns_why_its_host_is_on() {
    assert_eq!(shut_down("n1", "shutting_down", "").await, 0);
    assert_eq!(shut_down("n2", "other", "").await, 8);
    assert_eq!(shut_down("n2", "other", "--until-off").await, 8);
    assert_eq!(shut_down("n1", "shutting_down", "--until-off").await, 6);
    assert_eq!(shut_down("n1", "shutdown_failed", "--until-off").await, 1);
    assert_eq!(shut_down("n1", "other", "--until-off").await, 7);
    assert_eq!(shut_down("", "other", "--until-off").await, 1, "a refusal is no cancellation");
}
