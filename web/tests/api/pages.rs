//! Paged lists: for every list and every page size, the pages add up to the whole list.

use crate::fixture::Cluster;
use serde_json::Value;
use waifud_model::mesh::MeshKey;

/// Reads all pages of `path`. `with` is added to the query of each request.
async fn read_pages(node: &crate::fixture::Node, path: &str, with: &str, limit: usize) -> Vec<Value> {
    let (mut all, mut after) = (Vec::new(), String::new());
    loop {
        let part = node.get(&format!("{path}?limit={limit}{with}{after}")).await;
        let items = part.json().as_array().unwrap().clone();
        assert!(items.len() <= limit);
        all.extend(items);
        match part.header("waifu-next") {
            "" => return all,
            next => after = format!("&after={next}"),
        }
    }
}

#[tokio::test]
async fn pages_add_up_to_the_whole_list() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    for n in [3_u8, 1, 10, 2] {
        let body = format!(r#"{{"name":"vm-{n}","template":"tiny","start":false,"labels":{{"odd":"{}"}}}}"#, n % 2);
        assert_eq!(node.post("/api/v1/vms", &body).await.status, 201);
        assert_eq!(node.upload(&format!("disk-{n}"), b"another image").await.status, 201);
        let peer = format!(r#"{{"name":"laptop-{n}","key":"{}"}}"#, MeshKey([n; 32]));
        assert_eq!(node.post("/api/v1/net/peers", &peer).await.status, 201);
        assert_eq!(node.post("/api/v1/tokens", r#"{"role":"viewer"}"#).await.status, 201);
        assert_eq!(node.post("/api/v1/cluster/join-tokens", "{}").await.status, 201);
    }
    for (path, with, count) in [
        ("/api/v1/vms", "", 4),
        ("/api/v1/vms", "&filter=label.odd%3D1", 2),
        ("/api/v1/templates", "", 5),
        ("/api/v1/nodes", "", 3),
        ("/api/v1/net/peers", "", 4),
        ("/api/v1/tokens", "", 4),
        ("/api/v1/cluster/join-tokens", "", 4),
    ] {
        let whole = node.get(&format!("{path}?{}", with.trim_start_matches('&'))).await;
        assert_eq!(whole.header("waifu-next"), "", "{path}");
        let whole = whole.json().as_array().unwrap().clone();
        assert!(whole.len() >= count, "{path}: {whole:?}");
        for limit in 1..=whole.len() + 1 {
            assert_eq!(read_pages(node, path, with, limit).await, whole, "{path}{with} by {limit}");
        }
    }
    // Paging continues after a name that no longer exists.
    assert_eq!(node.get("/api/v1/vms?limit=2").await.header("waifu-next"), "vm-10");
    node.post("/api/v1/vms/vm-10/rename", r#"{"name":"web-1"}"#).await;
    let rest = node.get("/api/v1/vms?limit=2&after=vm-10").await;
    assert_eq!((&rest.json()[0]["name"], rest.header("waifu-next")), (&"vm-2".into(), "vm-3"));
    let end = node.get("/api/v1/vms?after=web-1").await;
    assert_eq!((end.text(), end.header("waifu-next")), ("[]", ""));
}

#[tokio::test]
async fn invalid_page_parameters_are_rejected() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut problems = String::new();
    for query in [
        "vms?limit=0",
        "templates?limit=1001",
        "nodes?limit=ten",
        "vms?after=Web_1",
        "net/peers?after=",
        "tokens?after=x",
        "cluster/join-tokens?before=1",
    ] {
        problems.push_str(&node.get(&format!("/api/v1/{query}")).await.summary());
    }
    expect_test::expect![[r#"
        400 invalid: the query is not valid: limit: "0" is not a number from 1 to 1000; leave it out for the whole list
        → -
        400 invalid: the query is not valid: limit: "1001" is not a number from 1 to 1000; leave it out for the whole list
        → -
        400 invalid: the query is not valid: limit: "ten" is not a number from 1 to 1000; leave it out for the whole list
        → -
        400 invalid: the query is not valid: after: "Web_1" is not a VM name: only lower-case letters, digits and '-' are allowed
        → -
        400 invalid: the query is not valid: after: a peer name must not be empty
        → -
        400 invalid: the query is not valid: after: "x" is not a token id (16 hex digits)
        → -
        400 invalid: the query is not valid: before: there is no such field; possible are limit, after
        → -
    "#]].assert_eq(&problems);
}
