//! The web panel: public static files with a strict content security policy.

mod types;

use crate::fixture::{Cluster, get, json};
use http::{Method, StatusCode};
use waifud_model::digest::Sha256;
use waifud_web::PanelFile;

pub(crate) fn only_a_page(name: &str) -> Option<PanelFile> {
    (name == "index.html").then(|| PanelFile { bytes: b"<!doctype html>".into(), digest: Sha256([1; 32]) })
}

#[tokio::test]
async fn panel_is_public_and_has_a_strict_content_security_policy() {
    let cluster = Cluster::bare(1).await;
    let node = &cluster.nodes[0];
    let page = node.send(get("/")).await;
    assert_eq!((page.status, page.header("content-type")), (StatusCode::OK, "text/html; charset=utf-8"));
    assert_eq!(page.header("cache-control"), "no-cache");
    let policy = page.header("content-security-policy");
    assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
    assert!(policy.ends_with("frame-ancestors 'none'") && page.header("x-frame-options") == "DENY", "{policy}");

    let mut again = get("/");
    again.headers_mut().insert("if-none-match", page.headers["etag"].clone());
    assert_eq!(node.send(again).await.status, StatusCode::NOT_MODIFIED);

    // The panel's own URLs return the page, so that a browser can open them directly. Missing assets are not found.
    let mut opened = get("/vms/web-1");
    opened.headers_mut().insert("accept", "text/html,*/*".parse().unwrap());
    assert_eq!(node.send(opened).await.bytes, page.bytes);
    assert_eq!(node.send(get("/assets/none.js")).await.status, StatusCode::NOT_FOUND);
    assert_eq!(node.send(json(Method::POST, "/", "{}")).await.status, StatusCode::METHOD_NOT_ALLOWED);
}
