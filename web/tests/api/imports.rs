//! What an import is refused for before its disks are read, and where it is sent.

use crate::fixture::{Answer, Cluster, Node, node_id};
use axum::body::Body;
use futures::stream;
use http::Request;
use serde_json::{Value, json};
use std::io;
use waifud_api::paths::{IMPORT_PREVIEW, IMPORTS, UPLOADS};

const VM: &str = r#"{"name":"old","cpus":1,"memory":"64M","node":"n2","root":{"format":"raw","length":0,"size":"1G"}}"#;

async fn import(node: &Node, vm: &str) -> Answer {
    send(node, Body::from([vm.as_bytes(), b"\n", &[0xff; 16]].concat())).await
}

async fn send(node: &Node, body: Body) -> Answer {
    node.call(Request::post(IMPORTS).header("content-type", "application/octet-stream").body(body).unwrap()).await
}

#[tokio::test]
async fn import_is_checked_first_and_then_forwarded() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    assert_eq!(node.post(IMPORT_PREVIEW, VM).await.json()["placement"]["node"], "n2");
    for (vm, code) in [(VM.replace("1G", "900T"), "no_node_fits"), (VM.replace("raw", "vdi"), "invalid")] {
        assert_eq!(node.post(IMPORT_PREVIEW, &vm).await.json()["code"], code);
        assert_eq!(import(node, &vm).await.json()["code"], code);
    }
    let before = cluster.forwarded().len();
    assert_eq!(import(node, VM).await.json()["detail"], "old: pool default is full");
    // The first request asks whether the node answers.
    assert_eq!(cluster.forwarded().into_iter().skip(before).map(|(to, _)| to).collect::<Vec<_>>(), [node_id(2); 2]);
    assert_eq!(node.get("/api/v1/vms/old").await.status, 404);
}

#[tokio::test]
async fn broken_upload_is_not_blamed_on_the_owner() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    let body = Body::from_stream(stream::iter([Ok(format!("{VM}\n")), Err(io::Error::other("the client left"))]));
    let answer = send(node, body).await.json();
    assert_eq!(answer["detail"], "the connection closed before the end of the body");
}

async fn upload(node: &Node, name: &str, bytes: &[u8], length: usize) -> Answer {
    let request = Request::post(format!("{UPLOADS}?file={name}&length={length}"));
    node.call(request.header("content-type", "application/octet-stream").body(Body::from(bytes.to_vec())).unwrap())
        .await
}

#[tokio::test]
async fn uploaded_files_are_planned_and_name_no_other_file() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let id = async |name, bytes: &[u8]| upload(node, name, bytes, bytes.len()).await.json()["id"].clone();
    let post = async |step: &str, ids: &[&Value]| {
        node.post(&format!("{UPLOADS}/{step}"), &json!({ "uploads": ids }).to_string()).await
    };
    let config =
        id("100.conf", b"name: shop\nmemory: 64\nusb0: host=1a86:55d4\nvirtio0: local:100/vm-100-disk-0.raw\n").await;
    let (disk, other) = (id("vm-100-disk-0.raw", &[1; 512]).await, id("other.raw", b"a").await);
    let plan = post("plan", &[&disk, &other, &config]).await;
    assert_eq!(
        (&plan.json()["vm"]["name"], &plan.json()["obstacle"]),
        (&json!("shop"), &Value::Null),
        "{}",
        plan.text()
    );
    let notes = plan.json()["parts"].as_array().unwrap().last().unwrap().to_string();
    assert!(
        notes.contains("--usb 1a86:55d4") && notes.contains("other.raw is not imported") && !notes.contains("disk-0"),
        "{notes}"
    );
    assert_eq!(post("import", &[&disk, &config]).await.json()["detail"], "shop: pool default is full");

    let outside = id("101.conf", b"memory: 64\nvirtio0: /etc/passwd\n").await;
    for ids in [&[&outside], &[&config]] {
        assert_eq!(post("plan", ids).await.json()["code"], "bad_image");
    }
    assert_eq!(post("plan", &[&config]).await.json()["remedy"], "upload it together with its disks");
    for length in [1, 3] {
        assert!(upload(node, "a.raw", b"ab", length).await.status.is_client_error());
    }
    node.call(Request::delete(format!("{UPLOADS}/{}", disk.as_str().unwrap())).body(Body::empty()).unwrap()).await;
    assert!(post("plan", &[&disk, &config]).await.text().contains("upload them again"));
}
