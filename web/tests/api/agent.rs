//! Commands and files in guests, requested from the VM's owner and from other nodes.

use super::fixture::{Answer, Cluster, DEADLINE, Node, delete, get, json};
use axum::body::Body;
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, client::conn::http1::SendRequest};
use std::sync::atomic::Ordering;
use tokio::time::timeout;
use waifud_api::{
    agent::{Base64, ExecOutput, GuestAgent, NDJSON},
    problem::ProblemCode,
    vm::Vm,
};
use waifud_control::ports::AgentError;
use waifud_model::{
    command::Actor,
    ids::Generation,
    observed::{VmObservation, VmState},
    scope::Scope,
    time::Timestamp,
    token::Role,
};
use waifud_web::Caller;

/// Three nodes, with vm-0 on n1, vm-1 on n2 and vm-2 on n3.
async fn start() -> Cluster {
    let cluster = Cluster::start(3).await;
    cluster.fill(3, 0).await;
    cluster
}

/// Waits until all nodes have applied what this node has.
async fn catch_up(cluster: &Cluster, node: &Node) {
    let applied = node.consensus.applied().borrow().index;
    for node in &cluster.nodes {
        assert!(node.consensus.wait_applied(applied, DEADLINE).await);
    }
}

fn put(path: &str, contents: Vec<u8>) -> Request<Body> {
    Request::put(path).header("content-type", "application/octet-stream").body(Body::from(contents)).unwrap()
}

#[tokio::test]
async fn any_node_runs_commands_in_any_guest() {
    let cluster = start().await;
    for node in &cluster.nodes {
        for vm in 0..3 {
            let command = r#"{"command":["a b","*"],"stdin":"aGk="}"#;
            let answer = node.post(&format!("/api/v1/vms/vm-{vm}/exec"), command).await;
            assert_eq!((answer.status, answer.header("content-type")), (StatusCode::OK, NDJSON), "{}", answer.text());
            let lines: Vec<ExecOutput> =
                answer.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
            let data = |text: &str| Base64(text.as_bytes().to_vec());
            assert_eq!(
                lines,
                [
                    ExecOutput::Stdout { data: data("a b|*") },
                    ExecOutput::Stderr { data: data("hi") },
                    ExecOutput::Exited { code: 7 }
                ]
            );
        }
    }
}

#[tokio::test]
async fn files_pass_through_any_node() {
    let cluster = start().await;
    let contents: Vec<u8> = (0..3 << 20).map(|n: u32| n.to_le_bytes()[1]).collect();
    for (writer, reader, vm) in [(0, 1, 1), (1, 2, 1), (2, 0, 0)] {
        let path = format!("/api/v1/vms/vm-{vm}/file?path=/srv/a%20%26%20b-{writer}");
        let written = cluster.nodes[writer].call(put(&format!("{path}&mode=640"), contents.clone())).await;
        assert_eq!(written.status, StatusCode::NO_CONTENT, "{}", written.text());
        let file = cluster.nodes[vm].agents.files.lock()[&format!("/srv/a & b-{writer}")].clone();
        assert!(file == (Some(0o640), contents.clone()), "{:?}, {} bytes", file.0, file.1.len());
        let read = cluster.nodes[reader].get(&path).await;
        assert_eq!((read.status, read.header("x-content-type-options")), (StatusCode::OK, "nosniff"));
        assert!(read.bytes == contents, "{} bytes", read.bytes.len());
    }
}

#[tokio::test]
async fn refusals_of_the_agent_have_a_remedy() {
    let cluster = start().await;
    let refusals: [(fn() -> AgentError, ProblemCode); 6] = [
        (|| AgentError::Off, ProblemCode::NotRunning),
        (|| AgentError::Absent, ProblemCode::NotRunning),
        (|| AgentError::Silent, ProblemCode::Busy),
        (|| AgentError::Unanswered, ProblemCode::TimedOut),
        (|| AgentError::Blocked("guest-exec".to_owned()), ProblemCode::NotAllowed),
        (|| AgentError::Refused("write: No space left on device".to_owned()), ProblemCode::DiskFull),
    ];
    for (refusal, code) in refusals {
        *cluster.nodes[1].agents.refuses.lock() = Some(refusal);
        for node in &cluster.nodes[..2] {
            let path = "/api/v1/vms/vm-1/file?path=/a";
            for request in [
                json(Method::POST, "/api/v1/vms/vm-1/exec", r#"{"command":["true"]}"#),
                get(path),
                put(path, b"text".to_vec()),
            ] {
                let problem = node.call(request).await.problem();
                assert!(problem.code == code && problem.remedy.is_some(), "{problem:?}");
            }
        }
    }
}

#[tokio::test]
async fn invalid_and_unauthorized_requests_are_rejected() {
    let cluster = start().await;
    let code = async |request| cluster.nodes[0].call(request).await.problem().code;
    for vm in ["vm-0", "vm-1"] {
        let exec = format!("/api/v1/vms/{vm}/exec");
        for body in ["{}", r#"{"command":[]}"#, r#"{"command":["a\u0000"]}"#, r#"{"command":["a"],"shell":true}"#] {
            assert_eq!(code(json(Method::POST, &exec, body)).await, ProblemCode::Invalid, "{body}");
        }
        assert_eq!(code(Request::post(&exec).body(Body::from("{}")).unwrap()).await, ProblemCode::UnsupportedMedia);
        let file = format!("/api/v1/vms/{vm}/file");
        for query in ["", "?path=", "?path=etc/motd", "?path=/a&mode=640", "?path=/a&owner=0"] {
            assert_eq!(code(get(&format!("{file}{query}"))).await, ProblemCode::Invalid, "{query}");
        }
        for request in [json(Method::POST, &exec, r#"{"command":["a"]}"#), get(&format!("{file}?path=/a"))] {
            let refused = cluster.nodes[0].call_as(Role::Viewer, request).await;
            assert_eq!(refused.problem().code, ProblemCode::NotAllowed);
        }
    }
    cluster.cut();
    let silent = code(json(Method::POST, "/api/v1/vms/vm-1/exec", r#"{"command":["a"]}"#)).await;
    assert_eq!(silent, ProblemCode::NodeUnreachable);
}

/// The consoles, commands and files in the audit trail of vm-1, once there are so many.
async fn opened(node: &Node, count: usize) -> Vec<String> {
    let mut applied = node.consensus.applied();
    let found = timeout(DEADLINE, async {
        loop {
            let answer = node.get("/api/v1/audit?subject=vm/vm-1").await.json();
            let entries = answer.as_array().unwrap().iter().filter(|entry| entry["command"] == "open_console");
            let changes = entries.map(|entry| entry["effects"][0]["changes"][0]["new"].as_str().unwrap().to_owned());
            let opened: Vec<String> = changes.collect();
            if opened.len() >= count {
                return opened;
            }
            applied.changed().await.unwrap();
        }
    });
    found.await.expect("the audit entries in time")
}

#[tokio::test]
async fn commands_and_files_are_audited() {
    let cluster = start().await;
    let node = &cluster.nodes[0];
    catch_up(&cluster, node).await;
    let path = "/api/v1/vms/vm-1/file?path=/etc/secret";
    node.post("/api/v1/vms/vm-1/exec", r#"{"command":["secret"]}"#).await;
    opened(node, 1).await;
    node.call(put(path, Vec::new())).await;
    opened(node, 2).await;
    node.get(path).await;
    assert_eq!(opened(node, 3).await, ["command", "file (written)", "file (read)"]);
    assert!(!node.get("/api/v1/audit").await.text().contains("secret"), "arguments and paths may be secret");
}

/// Starts the command that ends only when its client leaves, and reads its first line.
async fn wait_in_guest(node: &Node, caller: Caller) -> (Response<Incoming>, SendRequest<Body>) {
    let (mut sender, _) = node.connect(caller).await;
    let request = json(Method::POST, "/api/v1/vms/vm-1/exec", r#"{"command":["wait"]}"#);
    let mut response = timeout(DEADLINE, sender.send_request(request)).await.expect("an answer in time").unwrap();
    let first = timeout(DEADLINE, response.body_mut().frame()).await.expect("a line in time").unwrap().unwrap();
    assert!(first.into_data().unwrap().starts_with(br#"{"type":"stdout""#));
    (response, sender)
}

async fn ended(cluster: &Cluster) {
    let ended = async {
        while cluster.nodes[1].agents.running.load(Ordering::SeqCst) > 0 {
            tokio::task::yield_now().await;
        }
    };
    timeout(DEADLINE, ended).await.expect("the command ends");
}

#[tokio::test]
async fn command_ends_with_its_client_or_its_token() {
    let cluster = start().await;
    for node in &cluster.nodes[..2] {
        let local = Caller {
            actor: Actor::Local { node: node.app.node, uid: 7 },
            role: Role::Operator,
            scope: Scope::default(),
        };
        drop(wait_in_guest(node, local.clone()).await);
        ended(&cluster).await;

        let created = node.post("/api/v1/tokens", r#"{"role":"operator"}"#).await.json();
        let id = created["info"]["id"].as_str().unwrap();
        let bearer = Caller { actor: Actor::Token(id.parse().unwrap()), ..local };
        catch_up(&cluster, node).await;
        let (response, _sender) = wait_in_guest(node, bearer).await;
        assert_eq!(node.call(delete(&format!("/api/v1/tokens/{id}"))).await.status, StatusCode::NO_CONTENT);
        let rest = timeout(DEADLINE, Answer::read(response.map(Body::new))).await.expect("the answer ends");
        assert!(!rest.text().contains("exited"), "{}", rest.text());
        ended(&cluster).await;
    }
}

#[tokio::test]
async fn every_node_shows_the_agent_of_a_running_vm() {
    let cluster = start().await;
    let vm: Vm = serde_json::from_value(cluster.nodes[0].get("/api/v1/vms/vm-1").await.json()).unwrap();
    let agent = GuestAgent { answers: true, version: Some("7.2.0".to_owned()), blocks: vec!["guest-exec".to_owned()] };
    *cluster.nodes[1].agents.info.lock() = Some(agent.clone());
    for node in &cluster.nodes {
        assert!(node.get("/api/v1/vms/vm-1").await.json()["status"]["agent"].is_null(), "the guest does not run");
    }
    for node in &cluster.nodes {
        node.observe_vm(2, vm.id, VmObservation::new(VmState::Running, Generation(1), Timestamp(7)));
    }
    for node in &cluster.nodes {
        let shown: Vm = serde_json::from_value(node.get("/api/v1/vms/vm-1").await.json()).unwrap();
        assert_eq!(shown.status.agent.as_ref(), Some(&agent));
    }
}
