//! A client that joins concurrent requests into batches.

use crate::fake::{Fake, Seen, config, created, problem};
use axum::{
    Json, Router,
    extract::Path,
    http::HeaderMap,
    routing::{get, post},
};
use futures::{FutureExt as _, future::join_all};
use serde_json::{Value, json};
use std::time::Duration;
use waifud_api::{
    batch::Batch,
    client::{Client, ClientError, Config},
    headers, paths,
    problem::{Problem, ProblemCode},
};

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

fn vm(name: &str) -> Value {
    let mut vm = created()["vm"].clone();
    vm["name"] = name.into();
    vm
}

/// A node that has no route for batches.
fn singly(seen: &Seen<String>) -> Router {
    let seen = seen.clone();
    let show = async move |Path(name): Path<String>| {
        seen.push(name.clone());
        Json(vm(&name))
    };
    Router::new().route(paths::VM, get(show))
}

/// A node that answers at most `most` parts of a batch. Its plan is the names in that batch, and it lacks the VM `gone`.
fn batching(seen: &Seen<String>, most: usize) -> Router {
    let (routes, seen) = (singly(seen), seen.clone());
    let send = async move |headers: HeaderMap, Json(batch): Json<Batch>| {
        let names = Vec::from_iter(batch.parts.iter().map(|part| part.path.rsplit('/').next().unwrap()));
        let planned = headers.get(headers::PLANNED).map(|text| format!(" after {}", text.to_str().unwrap()));
        seen.push(names.join("+") + &planned.unwrap_or_default());
        let answer = |name: &&str| match *name {
            "gone" => json!({"status": 404, "headers": {}, "body": Problem::new(ProblemCode::NoSuchEndpoint, "gone")}),
            _ => json!({"status": 200, "headers": {"waifu-node": ["n7"]}, "body": vm(name)}),
        };
        let names = &names[..most.min(names.len())];
        ([(headers::PLANNED, names.concat())], Json(json!({"parts": Vec::from_iter(names.iter().map(answer))})))
    };
    routes.route(paths::BATCH, post(send))
}

async fn read(client: &Client, name: &str) -> Result<String, ClientError> {
    Ok(client.vm(&name.parse().unwrap()).await?.value.name.to_string())
}

async fn read_all(client: &Client) {
    let names = join_all(NAMES.map(|name| read(client, name))).await;
    assert_eq!(Vec::from_iter(names.into_iter().map(Result::unwrap)), NAMES);
}

#[tokio::test]
async fn concurrent_requests_share_a_batch() {
    let seen = Seen::default();
    let fake = Fake::serve(batching(&seen, 100)).await;
    let client = Client::new(config(&[crate::missing(), fake.endpoint()])).unwrap().batching();
    read_all(&client).await;
    assert_eq!(read(&client, "alone").await.unwrap(), "alone");
    let name = "a".parse().unwrap();
    let (gone, found) = futures::join!(read(&client, "gone"), client.vm(&name));
    assert_eq!(gone.unwrap_err().problem().unwrap().detail, "gone");
    assert_eq!(found.unwrap().freshness.node.as_deref(), Some("n7"));
    assert_eq!(seen.all(), ["a+b+c+d+e", "alone", "gone+a"]);
}

#[tokio::test]
async fn unanswered_parts_follow_with_the_newest_plan() {
    let seen = Seen::default();
    let fake = Fake::serve(batching(&seen, 2)).await;
    read_all(&Client::new(config(&[fake.endpoint()])).unwrap().batching().planning()).await;
    assert_eq!(seen.all(), ["a+b+c+d+e", "c+d+e after ab", "e"]);
}

#[tokio::test]
async fn refused_batch_is_sent_part_by_part() {
    for is_too_large in [false, true] {
        let seen = Seen::default();
        let mut routes = singly(&seen);
        if is_too_large {
            routes = routes.route(paths::BATCH, post(async || problem(ProblemCode::TooLarge)));
        }
        let fake = Fake::serve(routes).await;
        read_all(&Client::new(config(&[fake.endpoint()])).unwrap().batching()).await;
        assert_eq!(seen.all(), NAMES);
    }
}

#[tokio::test]
async fn batch_goes_on_to_the_next_endpoint() {
    let seen = Seen::default();
    let halted = Fake::serve(Router::new().route(paths::BATCH, post(async || problem(ProblemCode::Halted)))).await;
    let ((broken, _), fake) = (Fake::break_off().await, Fake::serve(batching(&seen, 100)).await);
    read_all(&Client::new(config(&[halted.endpoint(), broken.endpoint(), fake.endpoint()])).unwrap().batching()).await;
    assert_eq!(seen.all(), ["a+b+c+d+e"]);
}

#[tokio::test]
async fn dropped_request_is_not_sent_and_strands_no_other() {
    let seen = Seen::default();
    let fake = Fake::serve(batching(&seen, 100)).await;
    let client = Client::new(config(&[fake.endpoint()])).unwrap().batching();
    assert!(read(&client, "dropped").now_or_never().is_none());
    read_all(&client).await;
    assert_eq!(seen.all(), ["a+b+c+d+e"]);
}

#[tokio::test]
async fn node_that_hangs_fails_all_queued_requests() {
    let hanging = Fake::serve(Router::new().route(paths::VM, get(std::future::pending::<()>))).await;
    let config = Config { answer_timeout: Duration::from_millis(200), ..config(&[hanging.endpoint()]) };
    let client = Client::new(config).unwrap().batching();
    for result in join_all(NAMES.map(|name| read(&client, name))).await {
        assert!(matches!(&result, Err(ClientError::Unreachable(_))), "{result:?}");
    }
}
