//! Consoles, VNC and guest logs, requested from the VM's owner and from other nodes.

use super::fixture::{Answer, Answers, Cluster, DEADLINE, LOG, Log, Node, delete, get};
use axum::body::Body;
use expect_test::expect;
use futures::{SinkExt, StreamExt};
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use std::sync::atomic::Ordering;
use tokio::time::timeout;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Message,
        handshake::derive_accept_key,
        protocol::{Role, frame::coding::CloseCode},
    },
};
use waifud_api::{
    console::FromConsole,
    problem::{Problem, ProblemCode},
};
use waifud_model::{command::Actor, scope::Scope, token};
use waifud_web::Caller;

/// Three nodes, with vm-0 on n1, vm-1 on n2 and vm-2 on n3.
async fn start() -> Cluster {
    let cluster = Cluster::start(3).await;
    cluster.fill(3, 0).await;
    cluster
}

const KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";

fn handshake(path: &str) -> http::request::Builder {
    Request::get(path)
        .header("host", "n1.lan:7443")
        .header("connection", "Upgrade")
        .header("upgrade", "websocket")
        .header("sec-websocket-version", "13")
        .header("sec-websocket-key", KEY)
}

async fn ask(node: &Node, role: token::Role, request: http::request::Builder) -> Response<hyper::body::Incoming> {
    let caller = Caller { actor: Actor::Local { node: node.app.node, uid: 7 }, role, scope: Scope::default() };
    ask_as(node, caller, request).await
}

async fn ask_as(node: &Node, caller: Caller, request: http::request::Builder) -> Response<hyper::body::Incoming> {
    let (mut sender, _) = node.connect(caller).await;
    let sent = sender.send_request(request.body(Body::empty()).unwrap());
    timeout(DEADLINE, sent).await.expect("an answer in time").unwrap()
}

type Socket = WebSocketStream<TokioIo<Upgraded>>;

async fn open(node: &Node, path: &str) -> Socket {
    accepted(ask(node, token::Role::Operator, handshake(path)).await).await
}

async fn accepted(mut response: Response<hyper::body::Incoming>) -> Socket {
    assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
    assert_eq!(response.headers()["sec-websocket-accept"], derive_accept_key(KEY.as_bytes()));
    let upgraded = hyper::upgrade::on(&mut response).await.unwrap();
    WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Client, None).await
}

async fn next(socket: &mut Socket) -> Message {
    loop {
        match timeout(DEADLINE, socket.next()).await.expect("a frame in time").unwrap().unwrap() {
            Message::Ping(_) => {}
            message => return message,
        }
    }
}

async fn refused(node: &Node, role: token::Role, request: http::request::Builder) -> (StatusCode, Problem) {
    let response = ask(node, role, request).await;
    let answer = Answer::read(response.map(Body::new)).await;
    (answer.status, answer.problem())
}

#[tokio::test]
async fn any_node_opens_the_console_of_any_vm() {
    let cluster = start().await;
    for (n, node) in cluster.nodes.iter().enumerate() {
        for vm in 0..3 {
            let mut socket = open(node, &format!("/api/v1/vms/vm-{vm}/console?take=true")).await;
            let Message::Text(hello) = next(&mut socket).await else { panic!("no hello message") };
            let hello: FromConsole = serde_json::from_str(&hello).unwrap();
            let FromConsole::Hello { vm: greeted, seat, .. } = hello else { panic!("{hello:?}") };
            assert_eq!(greeted.as_str(), format!("vm-{vm}"));
            // The node that authenticated the caller passes the identity on to the owner.
            let actor = Actor::Local { node: node.app.node, uid: 7 };
            assert!(format!("{seat:?}").contains(&actor.to_string()), "{seat:?}");

            socket.send(Message::Binary(b"ls\r"[..].into())).await.unwrap();
            assert_eq!(next(&mut socket).await, Message::Binary(b"LS\r"[..].into()));
            socket.send(Message::Text(r#"{"type":"resize","rows":2,"cols":3}"#.into())).await.unwrap();
            let Message::Binary(resized) = next(&mut socket).await else { panic!("no echo") };
            assert!(resized.starts_with(b"Resize"), "{resized:?}");
            // Invalid control messages are ignored.
            socket.send(Message::Text("{".into())).await.unwrap();

            socket.send(Message::Binary(b"end"[..].into())).await.unwrap();
            let Message::Close(Some(close)) = next(&mut socket).await else { panic!("no close frame from n{n}") };
            assert_eq!(close.code, CloseCode::Away, "the close code asks the client to reconnect");
        }
    }
}

/// Waits until this node's audit trail has `count` entries for opened consoles of vm-1, and returns them.
async fn openings(node: &Node, count: usize) -> Vec<String> {
    let mut applied = node.consensus.applied();
    let found = timeout(DEADLINE, async {
        loop {
            let answer = node.get("/api/v1/audit?subject=vm/vm-1").await.json();
            let entries = answer.as_array().unwrap().iter().filter(|entry| entry["command"] == "open_console");
            let openings: Vec<String> = entries
                .map(|entry| {
                    let effect = &entry["effects"][0];
                    let fields = [&entry["actor"], &entry["role"], &effect["kind"], &effect["changes"]];
                    fields.map(ToString::to_string).join(" ")
                })
                .collect();
            if openings.len() >= count {
                return openings;
            }
            applied.changed().await.unwrap();
        }
    });
    found.await.expect("the audit entries in time")
}

#[tokio::test]
async fn console_sessions_are_audited_on_every_node() {
    let cluster = start().await;
    let [n1, n2, n3] = &cluster.nodes[..] else { panic!("three nodes") };
    let created = n1.post("/api/v1/tokens", r#"{"role":"operator"}"#).await.json();
    let id = created["info"]["id"].as_str().unwrap();
    let actor = Actor::Token(id.parse().unwrap());
    let bearer = Caller { actor, role: token::Role::Operator, scope: Scope::default() };

    // Neither of these requests opens a console.
    refused(n3, token::Role::Viewer, handshake("/api/v1/vms/vm-1/console")).await;
    *n2.consoles.answers.lock() = Answers::Off;
    refused(n3, token::Role::Operator, handshake("/api/v1/vms/vm-1/console")).await;
    *n2.consoles.answers.lock() = Answers::Opens;

    // The owner is n2. A repeated idempotency key does not hide the second session.
    for count in [1, 2] {
        let keyed = handshake("/api/v1/vms/vm-1/console").header("idempotency-key", "k");
        accepted(ask(n2, token::Role::Operator, keyed).await).await;
        openings(n1, count).await;
    }
    open(n3, "/api/v1/vms/vm-1/console?read_only=true").await;
    openings(n1, 3).await;
    accepted(ask_as(n3, bearer, handshake("/api/v1/vms/vm-1/vnc")).await).await;
    expect![[r#"
        {"kind":"local","node":"n2","uid":7} "admin" "opened" [{"field":"console","new":"serial","old":null}]
        {"kind":"local","node":"n2","uid":7} "admin" "opened" [{"field":"console","new":"serial","old":null}]
        {"kind":"local","node":"n3","uid":7} "admin" "opened" [{"field":"console","new":"serial (read only)","old":null}]
        {"id":"ID","kind":"token"} "operator" "opened" [{"field":"console","new":"screen","old":null}]"#]]
    .assert_eq(&openings(n1, 4).await.join("\n").replace(id, "ID"));
}

#[tokio::test]
async fn console_session_without_quorum_is_logged_locally() {
    let cluster = start().await;
    let (mut lines, _guard) = Log::here();
    cluster.cut();
    let mut socket = open(&cluster.nodes[0], "/api/v1/vms/vm-0/console").await;
    next(&mut socket).await;
    let line = timeout(DEADLINE, async {
        loop {
            let line = lines.recv().await.unwrap();
            if line.contains("the cluster does not know") {
                return line;
            }
        }
    });
    let line = line.await.expect("a line in time");
    let actor = Actor::Local { node: cluster.nodes[0].app.node, uid: 7 };
    for part in ["WARN", "vm=vm-0", &format!("who={actor}"), "console=serial", "path=\"/api/v1/vms/vm-0/console\""] {
        assert!(line.contains(part), "{part}: {line}");
    }
}

#[tokio::test]
async fn console_closes_when_the_client_disconnects() {
    let cluster = start().await;
    let open_on = |n: usize| cluster.nodes[n].consoles.open.load(Ordering::SeqCst);
    for (through, node) in cluster.nodes[..2].iter().enumerate() {
        let mut socket = open(node, "/api/v1/vms/vm-1/console").await;
        next(&mut socket).await;
        assert_eq!(open_on(1), 1);
        drop(socket);
        timeout(DEADLINE, async {
            while open_on(1) > 0 {
                tokio::task::yield_now().await;
            }
        })
        .await
        .unwrap_or_else(|_| panic!("a session through n{} stays open", through + 1));
    }
}

#[tokio::test]
async fn vnc_passes_bytes_through_unchanged() {
    let cluster = start().await;
    for node in &cluster.nodes {
        let request = handshake("/api/v1/vms/vm-2/vnc").header("sec-websocket-protocol", "binary");
        let mut response = ask(node, token::Role::Operator, request).await;
        assert_eq!(response.headers()["sec-websocket-protocol"], "binary");
        let upgraded = hyper::upgrade::on(&mut response).await.unwrap();
        let mut socket = WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Client, None).await;
        assert_eq!(next(&mut socket).await, Message::Binary(b"RFB 003.008\n"[..].into()));
        socket.send(Message::Binary(b"RFB 003.003\n"[..].into())).await.unwrap();
        assert_eq!(next(&mut socket).await, Message::Binary(b"RFB 003.003\n"[..].into()));
        let Message::Close(Some(close)) = next(&mut socket).await else { panic!("no close frame") };
        assert_eq!(close.code, CloseCode::Normal);
    }
}

#[tokio::test]
async fn guest_logs_come_from_the_owner() {
    let cluster = start().await;
    for node in &cluster.nodes {
        let answer = node.get("/api/v1/vms/vm-0/logs?from=5").await;
        assert_eq!((answer.status, answer.text()), (StatusCode::OK, &LOG[5..]));
        assert_eq!(answer.header("waifu-log-offset"), "5");
        assert_eq!(answer.header("x-content-type-options"), "nosniff");
    }
    for bad in ["from=5&tail=1", "previous=true&follow=true", "tail=x", "lines=3"] {
        let answer = cluster.nodes[0].get(&format!("/api/v1/vms/vm-0/logs?{bad}")).await;
        assert_eq!(answer.problem().code, ProblemCode::Invalid, "{bad}");
    }
}

/// Tests both the owner and another node.
#[tokio::test]
async fn revoked_token_closes_consoles_and_logs() {
    let cluster = start().await;
    for node in &cluster.nodes[..2] {
        let created = node.post("/api/v1/tokens", r#"{"role":"operator"}"#).await.json();
        let id = created["info"]["id"].as_str().unwrap();
        let actor = Actor::Token(id.parse().unwrap());
        let caller = Caller { actor, role: token::Role::Operator, scope: Scope::default() };
        let open = async |what: &str| {
            let request = handshake(&format!("/api/v1/vms/vm-1/{what}"));
            timeout(DEADLINE, ask_as(node, caller.clone(), request)).await.expect("an answer in time")
        };
        let mut console = accepted(open("console").await).await;
        let mut screen = accepted(open("vnc").await).await;
        let log = open("logs?follow=true").await;
        next(&mut console).await;
        console.send(Message::Binary(b"ls"[..].into())).await.unwrap();
        assert_eq!(next(&mut console).await, Message::Binary(b"LS"[..].into()));

        let revoked = node.call(delete(&format!("/api/v1/tokens/{id}"))).await;
        assert_eq!(revoked.status, StatusCode::NO_CONTENT);
        next(&mut screen).await;
        for socket in [&mut console, &mut screen] {
            let Message::Close(Some(close)) = next(socket).await else { panic!("no close frame") };
            assert_eq!(
                (close.code, &*close.reason),
                (CloseCode::Policy, "the token was revoked, has expired or is not for this VM any more")
            );
        }
        let read = timeout(DEADLINE, log.into_body().collect()).await.expect("the log ends").unwrap();
        assert_eq!(read.to_bytes(), LOG);
    }
}

#[tokio::test]
async fn unauthorized_console_requests_are_rejected() {
    let cluster = start().await;
    let node = &cluster.nodes[0];
    let path = |vm: &str| format!("/api/v1/vms/{vm}/console");

    let plain = node.call_as(token::Role::Operator, get(&path("vm-0"))).await;
    assert_eq!(plain.status, StatusCode::UPGRADE_REQUIRED);
    for what in ["console", "vnc", "logs"] {
        let path = format!("/api/v1/vms/vm-1/{what}");
        let (_, problem) = refused(node, token::Role::Viewer, handshake(&path)).await;
        assert_eq!(problem.code, ProblemCode::NotAllowed, "{what}");
        assert_eq!(node.send(get(&path)).await.problem().code, ProblemCode::Unauthenticated, "{what}");
    }
    let (status, problem) = refused(node, token::Role::Operator, handshake(&path("vm-9"))).await;
    assert_eq!((status, problem.code), (StatusCode::NOT_FOUND, ProblemCode::NoSuchVm));
    for vm in ["vm-0", "vm-1"] {
        let request = handshake(&path(vm)).header("origin", "https://evil.example");
        let (status, problem) = refused(node, token::Role::Admin, request).await;
        assert_eq!((status, problem.code), (StatusCode::FORBIDDEN, ProblemCode::NotAllowed), "{vm}");
        let own = handshake(&path(vm)).header("origin", "https://n1.lan:7443");
        assert_eq!(ask(node, token::Role::Operator, own).await.status(), StatusCode::SWITCHING_PROTOCOLS, "{vm}");
    }
}

#[tokio::test]
async fn unavailable_console_fails_with_its_reason() {
    let cluster = start().await;
    let node = &cluster.nodes[0];
    let fails = async |vm: usize, expected: ProblemCode| {
        for what in ["console", "vnc", "logs"] {
            let (_, problem) =
                refused(node, token::Role::Operator, handshake(&format!("/api/v1/vms/vm-{vm}/{what}"))).await;
            assert_eq!(problem.code, expected, "{what}: {problem:?}");
        }
    };
    for owner in [0, 1] {
        *cluster.nodes[owner].consoles.answers.lock() = Answers::Off;
        fails(owner, ProblemCode::NotRunning).await;
        *cluster.nodes[owner].consoles.answers.lock() = Answers::Hangs;
        fails(owner, ProblemCode::Busy).await;
        *cluster.nodes[owner].consoles.answers.lock() = Answers::Opens;
    }
    // Without quorum, a node still opens consoles of its own VMs and reports that other owners are unreachable.
    cluster.cut();
    open(node, "/api/v1/vms/vm-0/console").await;
    fails(2, ProblemCode::NodeUnreachable).await;
}
