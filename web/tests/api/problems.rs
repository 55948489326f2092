//! Malformed requests and internal failures return problem documents like all other errors.

use crate::fixture::{Answer, Cluster, get, json};
use axum::body::Body;
use expect_test::expect;
use http::{Method, Request};
use std::sync::atomic::Ordering;

#[tokio::test]
async fn malformed_requests_return_problem_documents() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let large = format!("{{\"template\":\"{}\"}}", "x".repeat(2 << 20));
    let patch = json(Method::PATCH, "/api/v1/vms", "{}");
    let text = Request::post("/api/v1/vms").header("content-type", "text/plain").body(Body::from("x")).unwrap();
    let mut key = json(Method::POST, "/api/v1/vms", r#"{"template":"tiny"}"#);
    key.headers_mut().insert("idempotency-key", "k".repeat(200).parse().unwrap());
    let mut index = get("/api/v1/vms");
    index.headers_mut().insert("waifu-index", "soon".parse().unwrap());
    let answers = [
        node.get("/api/v1/machines").await,
        node.get("/nothing/here").await,
        node.call(patch).await,
        node.call(text).await,
        node.post("/api/v1/vms", &large).await,
        node.post("/api/v1/vms", "{").await,
        node.post("/api/v1/vms", "{}").await,
        node.post("/api/v1/vms", r#"{"template":"tiny","memroy":"4G"}"#).await,
        node.post("/api/v1/vms", r#"{"template":"tiny","cpus":"many"}"#).await,
        node.post("/api/v1/vms", r#"{"template":"tiny","name":"../x"}"#).await,
        node.get("/api/v1/vms?filter=colour%3Dred").await,
        node.get("/api/v1/vms?colour=red").await,
        node.call(key).await,
        node.call(index).await,
        node.post("/api/v1/cluster/join-tokens", r#"{"uses":0}"#).await,
    ];
    let problems: String = answers.iter().map(Answer::summary).collect();
    expect![[r#"
        404 no_such_endpoint: there is nothing at /api/v1/machines
        → all paths are listed in /api/v1/openapi.json
        404 no_such_endpoint: there is nothing at /nothing/here
        → all paths are listed in /api/v1/openapi.json
        405 no_such_endpoint: this method is not possible here; the Allow header lists what is
        → -
        415 unsupported_media: the body must be application/json, as Content-Type says it
        → -
        413 too_large: the body has more than 1 MiB, which is the most taken here
        → -
        400 invalid: the body is not JSON: EOF while parsing an object at line 1 column 1
        → -
        422 invalid: template: it is required
        → -
        422 invalid: memroy: there is no such field; did you mean memory?
        → -
        422 invalid: cpus: it must be a whole number from 0 to 4294967295, not this text
        → -
        422 invalid: name: "../x" is not a VM name: only lower-case letters, digits and '-' are allowed
        → -
        400 invalid: the query is not valid: filter: "colour" cannot be filtered by; there are id, node, safety, status, template and label.<key>
        → -
        400 invalid: the query is not valid: colour: there is no such field; possible are filter, limit, after
        → -
        400 invalid: the header Idempotency-Key is not valid: it must be 1 to 128 printable ASCII characters; a fresh UUID for each request is best
        → -
        400 invalid: the header Waifu-Index is not valid: it must be a number
        → -
        400 invalid: uses: 1 to 1000
        → -
    "#]].assert_eq(&problems);
    assert_eq!(answers[2].header("allow"), "GET,HEAD,POST");
}

#[tokio::test]
async fn valid_request_id_is_kept_and_invalid_one_replaced() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut request = get("/api/v1/vms/none");
    request.headers_mut().insert("x-request-id", "abc-1".parse().unwrap());
    let answer = node.call(request).await;
    assert_eq!((answer.header("x-request-id"), answer.json()["request_id"].as_str()), ("abc-1", Some("abc-1")));
    let mut request = get("/api/v1/vms/none");
    request.headers_mut().insert("x-request-id", "a b\"c".parse().unwrap());
    let made = node.call(request).await.header("x-request-id").to_owned();
    assert!(made.len() == 16 && made.bytes().all(|b| b.is_ascii_hexdigit()), "{made}");
}

#[tokio::test]
async fn node_without_a_cluster_is_not_initialised() {
    let cluster = Cluster::bare(1).await;
    let node = &cluster.nodes[0];
    assert_eq!(node.get("/healthz").await.text(), "ok\n");
    let problems: String =
        [node.get("/readyz").await, node.get("/api/v1/cluster").await].iter().map(Answer::summary).collect();
    expect![[r#"
        503 not_initialised: this node has not received the cluster's state from the others yet
        → ask another node. If this lasts although the others work, here: systemctl stop waifud; waifud rejoin; systemctl start waifud
        503 not_initialised: this node has not received the cluster's state from the others yet
        → ask another node. If this lasts although the others work, here: systemctl stop waifud; waifud rejoin; systemctl start waifud
    "#]]
    .assert_eq(&problems);
}

#[tokio::test]
async fn panic_fails_only_its_own_request() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    node.post("/api/v1/vms", r#"{"name":"web-1","template":"tiny"}"#).await;
    node.reconciler.broken.store(true, Ordering::SeqCst);
    expect![[r#"
        500 internal: this node could not answer, because of a fault of its own
        → look for the request id in the log of the node, or ask another node
    "#]]
    .assert_eq(&node.get("/api/v1/vms/web-1").await.summary());
    assert_eq!(node.get("/api/v1/vms").await.status.as_u16(), 200);
}

#[tokio::test]
async fn all_wrong_fields_and_parameters_are_named() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let wrong = |answer: &Answer| -> Vec<String> {
        answer.problem().errors.iter().map(|error| format!("{}: {}", error.field, error.message)).collect()
    };
    let body = r#"{"cpus":"two","memory":"12X","start":1,"colour":"red"}"#;
    let answer = node.post("/api/v1/vms", body).await;
    assert_eq!(answer.status.as_u16(), 422);
    expect![[r#"
        cpus: it must be a whole number from 0 to 4294967295, not this text
        memory: "12X" is not a size; write a number with K, M, G or T, for example 512M or 10G
        start: it must be true or false, not a number
        template: it is required"#]]
    .assert_eq(&wrong(&answer).into_iter().filter(|error| !error.starts_with("colour")).collect::<Vec<_>>().join("\n"));
    assert_eq!(answer.problem().errors.len(), 5, "{}", answer.text());
    assert_eq!(wrong(&node.post("/api/v1/net/peers", "{}").await), ["name: it is required", "key: it is required"]);
    let query = node.get("/api/v1/events?limit=x&colour=red&since=yesterday&kind=created").await;
    let fields: Vec<String> = query.problem().errors.into_iter().map(|error| error.field).collect();
    assert_eq!((query.status.as_u16(), fields), (400, ["limit", "colour", "since"].map(str::to_owned).to_vec()));
    assert!(!query.text().contains("invalid digit"), "{}", query.text());
}
