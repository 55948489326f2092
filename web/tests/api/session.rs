//! Browsers that sign in with a token or a one-time link, and other sites that try to use their cookie.

use crate::{
    fixture::{Answer, Cluster, Node, json},
    scope::Bearer,
};
use axum::middleware::from_fn_with_state;
use http::StatusCode;
use serde_json::json;
use tower::ServiceExt as _;
use waifud_web::bearer;

const SESSION: &str = "/api/v1/session";
const OWN: (&str, &str) = ("origin", "https://n1:7443");

/// Sends a request to `n1:7443` as a browser does.
pub(crate) async fn send(
    node: &Node,
    method: &str,
    path: &str,
    headers: &[(&'static str, &str)],
    body: &str,
) -> Answer {
    let mut request = json(method.parse().unwrap(), path, body);
    for (name, value) in [("host", "n1:7443")].iter().chain(headers) {
        request.headers_mut().insert(*name, value.parse().unwrap());
    }
    let router = node.router.clone().layer(from_fn_with_state(node.app.clone(), bearer::identify));
    Answer::read(router.oneshot(request).await.unwrap()).await
}

async fn sign_in(node: &Node, token: &str) -> Answer {
    send(node, "POST", SESSION, &[OWN], &json!({ "token": token }).to_string()).await
}

pub(crate) fn cookie(answer: &Answer) -> String {
    assert_eq!(answer.status, StatusCode::OK, "{}", answer.text());
    format!("other=1; {}", answer.header("set-cookie").split(';').next().unwrap())
}

fn secret(created: &Answer) -> String {
    assert_eq!(created.status, StatusCode::CREATED, "{}", created.text());
    created.json()["token"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn cookie_works_only_for_the_nodes_own_pages() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let token = secret(&node.post("/api/v1/tokens", r#"{"role":"admin"}"#).await);
    let signed_in = sign_in(node, &format!("\u{feff}{token}\r\n")).await;
    assert!(signed_in.header("set-cookie").ends_with("; Path=/; Secure; HttpOnly; SameSite=Strict"));
    let cookie = cookie(&signed_in);
    let cookie = ("cookie", cookie.as_str());
    let cordon = async |headers: &[_]| send(node, "POST", "/api/v1/nodes/n1/cordon", headers, "").await.status;
    assert_eq!(cordon(&[cookie, OWN]).await, StatusCode::OK);
    assert_eq!(cordon(&[cookie, ("sec-fetch-site", "same-origin"), ("host", "behind-a-proxy")]).await, StatusCode::OK);
    for foreign in [
        ("origin", "https://n1:8443"),
        ("origin", "http://n1:7443"),
        ("origin", "https://n1:7443.example.org"),
        ("origin", "null"),
        ("sec-fetch-site", "same-site"),
        ("sec-fetch-site", "cross-site"),
    ] {
        let upgrade = [cookie, foreign, ("connection", "upgrade"), ("upgrade", "websocket")];
        let statuses = [
            cordon(&[cookie, foreign]).await,
            send(node, "GET", "/api/v1/vms", &[cookie, foreign], "").await.status,
            send(node, "GET", "/api/v1/vms/web-1/console", &upgrade, "").await.status,
            send(node, "POST", SESSION, &[foreign], &json!({ "token": token }).to_string()).await.status,
        ];
        assert_eq!(statuses, [StatusCode::UNAUTHORIZED; 4], "{foreign:?}");
    }
    assert_eq!(cordon(&[cookie]).await, StatusCode::UNAUTHORIZED, "a change without an origin");
    // After DNS rebinding, a site has its own name for the node, for which the browser has no cookie.
    let rebound = [("host", "example.org:7443"), ("origin", "https://example.org:7443")];
    assert_eq!(cordon(&rebound).await, StatusCode::UNAUTHORIZED);

    let data = send(node, "GET", "/api/v1/vms", &[cookie], "").await;
    assert_eq!(data.header("content-security-policy"), "default-src 'none'; frame-ancestors 'none'");
    assert_eq!((data.status, data.header("x-content-type-options")), (StatusCode::OK, "nosniff"));
}

#[tokio::test]
async fn link_works_once_on_any_node_with_its_creators_rights() {
    let cluster = Cluster::start(3).await;
    let [first, second, third] = &cluster.nodes[..] else { unreachable!() };
    let token = secret(&first.post("/api/v1/tokens", r#"{"role":"viewer","scope":{"team":"web"}}"#).await);
    let created = Bearer::with(first, &token).post("/api/v1/session/links", "").await;
    let link = secret(&created);
    assert_eq!(created.json()["urls"][0], format!("https://192.0.2.1:7443/sign-in#{link}"));
    assert_eq!(Bearer::with(first, &link).post("/api/v1/session/links", "").await.status, StatusCode::UNAUTHORIZED);

    let (one, other) = tokio::join!(sign_in(second, &link), sign_in(third, &link));
    let (node, won, lost) = if one.status == StatusCode::OK { (second, one, other) } else { (third, other, one) };
    assert_eq!([lost.status, sign_in(node, &link).await.status], [StatusCode::UNAUTHORIZED; 2]);
    let cookie = cookie(&won);
    let headers = [("cookie", cookie.as_str()), OWN];
    let session = send(node, "GET", SESSION, &headers, "").await.json();
    assert_eq!(json!([session["role"], session["scope"], session["cookie"]]), json!(["viewer", {"team": "web"}, true]));

    assert!(send(node, "DELETE", SESSION, &headers, "").await.header("set-cookie").contains("=; Max-Age=0"));
    assert_eq!(send(node, "GET", SESSION, &headers, "").await.status, StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn token_signs_in_without_a_quorum() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    let token = secret(&node.post("/api/v1/tokens", r#"{"role":"viewer","description":"hall"}"#).await);
    cluster.cut();
    assert_eq!(sign_in(node, &token).await.json()["name"], "hall");
    assert_eq!(sign_in(node, "waifu_1").await.status, StatusCode::UNAUTHORIZED);
}
