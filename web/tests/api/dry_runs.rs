//! Dry runs of changes to existing VMs.

use crate::{
    fixture::{Cluster, Node, delete, json},
    vms::web_1,
};
use http::{HeaderValue, Method};

/// Sends each change of web-1 as a dry run and then for real, which must give the same answer. Returns the codes.
async fn refusals(node: &Node, etag: Option<&'static str>, changes: &[(Method, &str, &str)]) -> Vec<String> {
    let mut codes = Vec::new();
    for (method, path, body) in changes {
        let mut summaries = Vec::new();
        for query in ["?dry_run=true", ""] {
            let mut request = json(method.clone(), &format!("/api/v1/vms/web-1{path}{query}"), body);
            if let Some(etag) = etag {
                request.headers_mut().insert("if-match", HeaderValue::from_static(etag));
            }
            let answer = node.call(request).await;
            assert!(answer.status.is_client_error(), "{method} {path}{query}: {}", answer.text());
            summaries.push((answer.summary(), answer.problem().code.as_str().to_owned()));
        }
        assert_eq!(summaries[0], summaries[1], "{method} {path}");
        codes.extend(summaries.pop().map(|(_, code)| code));
    }
    codes
}

#[tokio::test]
async fn dry_run_refuses_what_the_change_refuses() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    web_1(node, "n1", node).await;
    let protected = node.call(json(Method::PATCH, "/api/v1/vms/web-1", r#"{"protected":true}"#)).await;
    assert_eq!(protected.header("etag"), "\"2-ec200001000040048000000100000004\"");

    let changes = [
        (Method::PATCH, "", r#"{"cpus":64}"#),
        (Method::PUT, "/cloud-init", r#"{"ssh_keys":["two\nlines"]}"#),
        (Method::POST, "/reinit", ""),
        (Method::DELETE, "", ""),
    ];
    // With two reasons to refuse a change, the answer depends on the order of the checks.
    assert_eq!(refusals(node, Some("\"1\""), &changes).await, ["stale", "invalid", "stale", "stale"]);
    assert_eq!(refusals(node, None, &changes).await, ["invalid", "invalid", "protected", "protected"]);

    node.call(json(Method::PATCH, "/api/v1/vms/web-1", r#"{"protected":false}"#)).await;
    assert_eq!(node.call(delete("/api/v1/vms/web-1")).await.status, 202);
    let deleting = ["being_deleted", "invalid", "being_deleted"];
    assert_eq!(refusals(node, Some("\"1\""), &changes[..3]).await, deleting);
}
