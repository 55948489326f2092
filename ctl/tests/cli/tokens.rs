//! Tests of what `token revoke` and `cluster sso` take with them.

use crate::fake::{Fake, Reply, ok, refuse};
use serde_json::{Value, json};
use waifud_api::problem::ProblemCode;

fn id(n: u8) -> String {
    format!("{n:016}")
}

fn token(n: u8, creators: &[u8], (person, subject): (&str, &str)) -> Value {
    json!({
        "id": id(n), "description": "", "role": "admin", "uses_left": 1, "expires_at": "2099-03-01T12:00:00Z",
        "created_at": format!("2026-03-01T12:00:0{n}Z"), "creators": Vec::from_iter(creators.iter().copied().map(id)),
        "person": person, "subject": subject,
    })
}

/// The person `a` has renamed themselves, and now shares a name with `b`. The caller has the token `own`.
fn cluster(own: u8) -> Fake {
    Fake::serve(move |line, _| match line {
        "GET /api/v1/tokens" => ok(json!([
            token(1, &[], ("old", "a")),
            token(2, &[1], ("old", "a")),
            token(3, &[2, 1], ("old", "a")),
            token(4, &[], ("new", "a")),
            token(5, &[], ("old", "b")),
        ])),
        "GET /api/v1/cluster/join-tokens" => ok(json!([token(6, &[1], ("old", "a"))])),
        "GET /api/v1/session" => {
            ok(json!({ "name": "", "token_id": id(own), "role": "admin", "scope": {}, "cookie": false }))
        }
        _ if line.contains("/sso/rules") => ok(json!({
            "sso": { "redirect_uris": [], "rules": [] }, "sessions": 0, "tokens": [], "warnings": [],
            "revoked": [token(2, &[], ("old", "a"))],
        })),
        _ if line.starts_with("DELETE") => {
            let mut gone = Reply::default();
            *gone.status_mut() = http::StatusCode::NO_CONTENT;
            gone
        }
        _ => refuse(ProblemCode::NoSuchEndpoint),
    })
}

#[tokio::test]
async fn revocation_follows_creators_and_subjects() {
    for (own, options, code, revoked) in [
        (5, "0000000000000001", 2, ""),
        (5, "0000000000000001 --dry-run", 0, ""),
        (5, "0000000000000001 --yes", 0, "6321"),
        (5, "0000000000000001 --keep-created", 0, "1"),
        (5, "0000000000000004", 0, "4"),
        (3, "0000000000000002", 0, "2"),
        (5, "--person new --yes", 0, "64321"),
        (3, "--person new --yes", 0, "64213"),
        (5, "--person old --yes", 7, ""),
        (4, "--subject b --yes", 0, "5"),
    ] {
        let fake = cluster(own);
        let ended = fake.run(&Vec::from_iter(format!("token revoke {options}").split(' '))).await;
        let deleted = fake.asked().into_iter().filter(|line| line.starts_with("DELETE"));
        let deleted: String = deleted.filter_map(|line| line.chars().last()).collect();
        assert_eq!((ended.code, deleted.as_str()), (code, revoked), "{options}: {}", ended.err);
    }
}

#[tokio::test]
async fn unmap_asks_before_it_revokes_tokens() {
    let fake = cluster(5);
    let ended = fake.run(&["cluster", "sso", "unmap", "admins"]).await;
    assert!(ended.code == 2 && ended.err.contains(&id(2)), "{ended:?}");
    assert!(fake.asked().iter().all(|line| line.contains("dry_run=true")), "{:?}", fake.asked());
    let ended = fake.run(&["cluster", "sso", "unmap", "admins", "--yes"]).await;
    assert!(ended.code == 0 && ended.err.contains("tokens revoked: 1"), "{ended:?}");
}
