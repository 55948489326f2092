//! Tests of what `doctor` prints on a terminal.

use crate::fake::{Ended, Fake, ok, refuse};
use expect_test::expect;
use serde_json::json;
use waifud_api::problem::ProblemCode;

/// n1 has a finding of each kind, and n2 has one that is well.
fn nodes() -> Fake {
    let report = |node: &str, findings: serde_json::Value| {
        ok(json!({ "node": node, "at": "2026-03-01T12:00:00Z", "version": "0.1.0", "findings": findings }))
    };
    Fake::serve(move |line, _| match line {
        "GET /api/v1/nodes/n1/doctor" => report(
            "n1",
            json!([
                { "check": "libvirt", "verdict": "well", "seen": "it answers" },
                { "check": "disk", "verdict": "wrong", "seen": "full", "means": "guests pause", "remedy": "make room" },
                { "check": "kvm", "verdict": "warning", "seen": "missing", "acknowledged": true },
                { "check": "clock", "verdict": "unknown", "seen": "no other node is heard" },
                { "check": "routes", "verdict": "well", "seen": "none overlap" }
            ]),
        ),
        "GET /api/v1/nodes/n2/doctor" => {
            report("n2", json!([{ "check": "libvirt", "verdict": "well", "seen": "it answers" }]))
        }
        _ => refuse(ProblemCode::NoSuchEndpoint),
    })
}

async fn on_terminal(fake: &Fake, line: &str) -> Ended {
    let dir = tempfile::tempdir().unwrap();
    fake.on_terminal(&line.split(' ').collect::<Vec<_>>(), "true", "", dir.path()).await
}

#[tokio::test]
async fn terminal_gets_one_line_for_all_that_is_well() {
    let fake = nodes();
    let ill = on_terminal(&fake, "doctor --node n1 --quiet").await;
    assert_eq!(ill.code, 1, "{}", ill.out);
    expect![[r#"
        n1
          ✗ disk   full
                   guests pause
                   try: make room
          - kvm    missing (acknowledged)
          - clock  no other node is heard
        ✓ 2 checks found nothing wrong; waifuctl doctor -o wide lists them
    "#]]
    .assert_eq(&ill.out);
    let well = on_terminal(&fake, "doctor --node n2 --quiet").await;
    assert_eq!(well.code, 0, "{}", well.out);
    assert_eq!(well.out, "✓ 1 check found nothing wrong; waifuctl doctor -o wide lists it\n");
}

#[tokio::test]
async fn pipes_formats_and_filters_keep_what_is_well() {
    let fake = nodes();
    let mut all = vec![fake.run(&["doctor", "--node", "n1"]).await];
    for more in ["-o wide", "-o table", "-o json", "-o yaml", "-o csv", "-o name", "--columns check", "subject=n1"] {
        all.push(on_terminal(&fake, &format!("doctor --node n1 {more}")).await);
    }
    for done in all {
        let is_complete = ["libvirt", "disk", "kvm", "clock", "routes"].iter().all(|check| done.out.contains(check));
        assert!(done.code == 1 && is_complete && !done.out.contains("nothing wrong"), "{done:?}");
    }
}
