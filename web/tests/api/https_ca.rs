//! Replacing the CA for HTTPS.

use crate::fixture::Cluster;
use serde_json::json;

#[tokio::test]
async fn https_ca_is_replaced_in_two_steps() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let (add, retire) = ("/api/v1/cluster/https-ca", "/api/v1/cluster/https-ca/retire");
    let old = node.get("/api/v1/cluster").await.json()["ca"].clone();

    let refused = node.post(retire, "").await;
    assert_eq!(refused.problem().code.as_str(), "invalid", "{}", refused.text());
    let added = node.post(add, "").await.json();
    assert_eq!(added["current"], old);
    assert_ne!(added["next"], old);
    let status = node.get("/api/v1/cluster").await.json();
    assert_eq!(status["ca"], old, "nodes still use it");
    assert!(status["advice"].to_string().contains("unused_https_ca"), "{status}");

    assert_eq!(node.post(retire, "").await.json(), json!({ "current": added["next"] }));
    let status = node.get("/api/v1/cluster").await.json();
    assert_eq!(status["ca"], added["next"]);
    assert!(!status["advice"].to_string().contains("unused_https_ca"), "{status}");
}
