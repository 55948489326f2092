//! VM lists: cached lists are never stale, and a benchmark prints the time for a list of a thousand VMs.

use crate::fixture::{Cluster, NOW, get};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use waifud_api::vm::Vm;
use waifud_model::{
    ids::Generation,
    observed::{VmObservation, VmState},
};

/// The median duration of 51 runs.
async fn median<F: Future>(mut what: impl FnMut() -> F) -> Duration {
    let mut took = Vec::new();
    for _ in 0..51 {
        let begun = Instant::now();
        what().await;
        took.push(begun.elapsed());
    }
    took.sort_unstable();
    took[took.len() / 2]
}

/// Run it alone and optimised: `cargo test --release -p waifud-web --test api -- --ignored --nocapture thousand`.
#[tokio::test]
#[ignore = "prints times, which are meaningful only on an idle machine"]
#[allow(clippy::print_stdout, reason = "the test exists to print times")]
async fn list_latency_with_a_thousand_vms() {
    let cluster = Cluster::start(4).await;
    cluster.fill(1000, 2 << 10).await;
    let node = &cluster.nodes[1];
    let read = median(|| node.consensus.read(|view| view.vms())).await;
    let brief = median(|| node.consensus.read(|view| view.vms_brief())).await;
    let list = median(|| node.get("/api/v1/vms")).await;
    let bytes = node.get("/api/v1/vms").await.bytes;
    let hash = median(|| async { blake3::hash(&bytes) }).await;
    let filtered = median(|| node.get("/api/v1/vms?filter=label.n%3D7")).await;
    let answer = node.get("/api/v1/vms").await;
    let vms: Vec<Vm> = serde_json::from_slice(&answer.bytes).unwrap();
    let written = median(|| async { serde_json::to_vec(&vms).unwrap() }).await;
    let mut n = 0;
    let moving = median(|| {
        n += 1;
        let observation = VmObservation::new(VmState::Running, Generation(n), NOW);
        node.observe_vm(1, vms[0].id, observation);
        node.get("/api/v1/vms")
    })
    .await;
    let missing = median(|| node.call(get("/api/v1/vms/nobody"))).await;
    let metrics = median(|| node.get("/metrics")).await;
    let templates = median(|| node.get("/api/v1/templates")).await;
    println!(
        "{} VMs, {} bytes\nread {read:?}\nread in brief {brief:?}\nwrite JSON {written:?}\nBLAKE3 of it {hash:?}\nlist {list:?}\nlist after an observation {moving:?}\n\
         filtered {filtered:?}\nno such VM {missing:?}\nmetrics {metrics:?}\ntemplates {templates:?}",
        vms.len(),
        answer.bytes.len()
    );
    assert_eq!(vms.len(), 1000);
}

#[tokio::test]
async fn cached_vm_list_is_replaced_after_every_change() {
    let cluster = Cluster::start(3).await;
    let [near, far] = [&cluster.nodes[0], &cluster.nodes[1]];
    let made = near.post("/api/v1/vms", r##"{"name":"web-1","template":"tiny","user_data":"#!/bin/sh\n"}"##).await;
    let vm: Vm = serde_json::from_value(made.json()["vm"].clone()).unwrap();
    let list = |since: &crate::fixture::Answer| {
        let mut request = get("/api/v1/vms");
        request.headers_mut().insert("waifu-index", since.headers["waifu-index"].clone());
        far.call(request)
    };
    let first = list(&made).await;
    assert_eq!(first.header("content-type"), "application/json");
    let shown = serde_json::json!([far.get("/api/v1/vms/web-1").await.json()]);
    assert_eq!(first.json(), shown, "a list shows a VM exactly like a request for the VM alone");
    let again = list(&made).await;
    assert_eq!((&again.bytes, again.header("etag")), (&first.bytes, first.header("etag")));
    assert_eq!(first.header("cache-control"), "private, no-cache", "clients must revalidate a list");

    let observation = VmObservation::new(VmState::Running, Generation(1), NOW);
    far.observe(|observed| {
        for node in observed.nodes.values_mut() {
            Arc::make_mut(node).vms.insert(vm.id, observation);
        }
    });
    let seen = list(&made).await;
    assert_eq!(seen.json()[0]["status"]["state"], "running", "the list shows a new observation immediately");
    assert_ne!(seen.header("etag"), first.header("etag"));
    let stopped = near.post("/api/v1/vms/web-1/stop", "").await;
    assert_eq!(list(&stopped).await.json()[0]["desired"], "stopped", "the list shows a new desired state immediately");
    assert_eq!(far.get("/api/v1/vms?filter=web").await.json(), list(&stopped).await.json());
    cluster.cut();
    assert_ne!(far.get("/api/v1/vms").await.json()[0]["status"].get("silent").is_some(), vm.node.as_str() == "n2");
}
