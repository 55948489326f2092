//! Join tokens and API tokens: creation, use, revocation, and the rate limit for requests without a token.

use crate::fixture::{Cluster, DEADLINE, delete, get, json, node_id};
use axum::{Router, middleware::from_fn_with_state};
use expect_test::expect;
use http::{Method, StatusCode};
use http_body_util::BodyExt;
use std::sync::Arc;
use tower::ServiceExt;
use waifud_control::ports::Clock;
use waifud_model::{command::Actor, scope::Scope, time::Timestamp, token::Role};
use waifud_web::{App, Parts, bearer, caller::Caller, router};

#[tokio::test]
async fn join_token_secret_is_shown_once() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    let keyed = || {
        let mut request = json(Method::POST, "/api/v1/cluster/join-tokens", r#"{"uses":2}"#);
        request.headers_mut().insert("idempotency-key", "once".parse().unwrap());
        request
    };
    let created = node.call(keyed()).await;
    expect![[r#"
        201
        {
          "info": {
            "created_at": "2025-10-09T08:53:20.000Z",
            "expires_at": "2025-10-09T09:53:20.000Z",
            "id": "0300000001000000",
            "uses_left": 2
          },
          "token": "01010101-0101-4101-8101-010101010101/0300000001000000/192.0.2.1:7443,192.0.2.2:7443"
        }
    "#]]
    .assert_eq(&created.shown());
    let list = node.get("/api/v1/cluster/join-tokens").await;
    assert!(list.json().as_array().unwrap().contains(&created.json()["info"]));
    expect![[r#"
        422 key_reused: an earlier request with this Idempotency-Key made the token, and its secret is shown only once
        → make another with a fresh key, and revoke the one whose secret nobody has
    "#]]
    .assert_eq(&node.call(keyed()).await.summary());

    let path = format!("/api/v1/cluster/join-tokens/{}", created.json()["info"]["id"].as_str().unwrap());
    assert_eq!(node.call(delete(&path)).await.status, StatusCode::NO_CONTENT);
    assert_eq!(node.call(delete(&path)).await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn each_stored_secret_is_shown_to_exactly_one_request() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[1];
    for path in ["/api/v1/cluster/join-tokens", "/api/v1/tokens"] {
        let create = async |key: Option<&str>| {
            let body = if path.contains("join") { "{}" } else { r#"{"role":"viewer","description":"ci"}"# };
            let mut request = json(Method::POST, path, body);
            if let Some(key) = key {
                request.headers_mut().insert("idempotency-key", format!("{path}/{key}").parse().unwrap());
            }
            node.call(request).await
        };
        let mut answers = Vec::new();
        for key in [None, Some("lost")] {
            cluster.lose_answer();
            answers.push(create(key).await);
        }
        let (first, second) = tokio::join!(create(Some("twice")), create(Some("twice")));
        let (created, refused) = if first.status == StatusCode::CREATED { (first, second) } else { (second, first) };
        assert!(refused.summary().contains("key_reused"), "{}", refused.shown());
        let list = node.get(path).await.json();
        for answer in answers.iter().chain([&created]) {
            assert!(list.as_array().unwrap().contains(&answer.json()["info"]), "{path}: {}", answer.shown());
        }
    }
}

/// A clock that is earlier than every entry in the consensus log.
#[derive(Debug)]
struct Behind;

impl Clock for Behind {
    fn now(&self) -> Timestamp {
        Timestamp(1_000)
    }
}

#[tokio::test]
async fn tokens_can_be_created_after_the_clock_went_back() {
    let cluster = Cluster::start(1).await;
    let control =
        waifud_control::Parts { clock: Arc::new(Behind), ..waifud_control::Parts::clone(&cluster.nodes[0].app) };
    let app = App::new(Parts { control: waifud_control::Control::new(control), ..Parts::clone(&cluster.nodes[0].app) });
    let caller = Caller { actor: Actor::Local { node: app.node, uid: 0 }, role: Role::Admin, scope: Scope::default() };
    for (path, body) in [
        ("/api/v1/cluster/join-tokens", r#"{"valid_seconds":60}"#),
        ("/api/v1/tokens", r#"{"role":"viewer","description":"ci","valid_seconds":60}"#),
    ] {
        let mut request = json(Method::POST, path, body);
        request.extensions_mut().insert(caller.clone());
        let made = router(app.clone(), |_| None).oneshot(request).await.unwrap();
        assert_eq!(made.status(), StatusCode::CREATED, "{path}");
    }
}

#[tokio::test]
async fn revoked_token_is_rejected_and_its_event_stream_ends() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let https: Router = node.router.clone().layer(from_fn_with_state(node.app.clone(), bearer::identify));
    let created = node.post("/api/v1/tokens", r#"{"role":"operator","description":"ci"}"#).await;
    assert_eq!(created.status, StatusCode::CREATED);
    let token = created.json()["token"].as_str().unwrap().to_owned();
    let ask = |token: String, path: &str| {
        let mut request = get(path);
        request.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        let https = https.clone();
        async move { https.oneshot(request).await.unwrap().status() }
    };
    assert_eq!(ask(token.clone(), "/api/v1/vms").await, StatusCode::OK);
    assert_eq!(ask(token.clone(), "/api/v1/tokens").await, StatusCode::FORBIDDEN);
    let forged = format!("{}{}", &token[..token.len() - 2], if token.ends_with("00") { "11" } else { "00" });
    assert_eq!(ask(forged, "/api/v1/vms").await, StatusCode::UNAUTHORIZED);

    let mut live = get("/api/v1/events");
    live.headers_mut().insert("accept", "text/event-stream".parse().unwrap());
    live.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    let stream = https.clone().oneshot(live).await.unwrap();

    let path = format!("/api/v1/tokens/{}", created.json()["info"]["id"].as_str().unwrap());
    assert_eq!(node.call(delete(&path)).await.status, StatusCode::NO_CONTENT);
    let rest = tokio::time::timeout(DEADLINE, stream.into_body().collect()).await.expect("the stream ends");
    let rest = rest.unwrap().to_bytes();
    assert!(!String::from_utf8_lossy(&rest).contains("event:"), "no event after the revocation");
    assert_eq!(ask(token, "/api/v1/vms").await, StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn unauthenticated_requests_are_rate_limited() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let https: Router = node.router.clone().layer(from_fn_with_state(node.app.clone(), bearer::identify));
    let ask = async || {
        let mut request = get("/healthz");
        request.extensions_mut().insert(bearer::Remote([192, 0, 2, 9].into()));
        https.clone().oneshot(request).await.unwrap()
    };
    let mut rejected = None;
    for _ in 0..2000 {
        let answer = ask().await;
        if answer.status() != StatusCode::OK {
            rejected = Some(answer);
            break;
        }
    }
    let answer = rejected.expect("2000 requests exceed the limit");
    assert_eq!((answer.status().as_u16(), &answer.headers()["retry-after"]), (429, &"1".parse().unwrap()));
    assert_eq!(node.send(get("/healthz")).await.status, StatusCode::OK, "requests on other listeners are not limited");
}

#[tokio::test]
async fn revocation_names_nodes_that_are_cut_off() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    let revoke = async || {
        let made = node.post("/api/v1/tokens", r#"{"role":"viewer"}"#).await.json();
        node.call(delete(&format!("/api/v1/tokens/{}", made["info"]["id"].as_str().unwrap()))).await
    };
    assert_eq!(revoke().await.header("waifu-warning"), "");
    node.observe(|observed| Arc::make_mut(observed.nodes.get_mut(&node_id(2)).unwrap()).alive = false);
    let revoked = revoke().await;
    assert_eq!(revoked.status, StatusCode::NO_CONTENT);
    assert!(revoked.header("waifu-warning").ends_with(": n2"), "{}", revoked.header("waifu-warning"));
}

#[tokio::test]
async fn revocation_names_the_tokens_that_were_created() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let first = node.post("/api/v1/tokens", r#"{"role":"admin","description":"first"}"#).await.json();
    let holder = crate::scope::Bearer::with(node, first["token"].as_str().unwrap());
    let mut created = Vec::new();
    for (path, body) in [("/api/v1/tokens", r#"{"role":"admin"}"#), ("/api/v1/cluster/join-tokens", "{}")] {
        let id = holder.post(path, body).await.json()["info"]["id"].clone();
        let list = node.get(path).await.json();
        let listed = list.as_array().unwrap().iter().find(|token| token["id"] == id).unwrap();
        assert_eq!(listed["creators"][0], first["info"]["id"]);
        created.push(id.as_str().unwrap().to_owned());
    }
    let revoked = node.call(delete(&format!("/api/v1/tokens/{}", first["info"]["id"].as_str().unwrap()))).await;
    assert!(revoked.header("waifu-warning").ends_with(&created.join(", ")), "{}", revoked.header("waifu-warning"));
    assert!(node.get("/api/v1/audit?limit=1").await.text().contains(r#""old":"first""#));
}
