//! Cloud-init documents, tokens and keys never leak: not into logs, events, error messages, metrics, or answers to users who may only
//! view.
//!
//! The test searches all output of three daemons with verbose logging for each secret, as plain text and in the usual encodings of
//! bytes. It also searches for a name that is not secret, to show that the search works.

use super::support::{disk_image, text};
use anyhow::{Context, Result};
use base64::{Engine as _, engine::general_purpose};
use serde_json::{Value, json};
use waifud_api::token::{ApiTokenCreate, JoinTokenCreate};
use waifud_model::{
    digest::Sha256,
    ids::{ClusterId, TokenId},
    token::Role,
};
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::Lab,
};

/// A secret that must not be found: its description and its bytes.
type Secret = (&'static str, Vec<u8>);

/// Each document contains its own secret word, so that a leak shows which document it comes from.
const WORDS: [(&str, &str); 8] = [
    ("user-data", "waldmeister-7f3a91c2"),
    ("network-config", "quellwasser-20be6d45"),
    ("replaced user-data", "holunder-b81c04fe"),
    ("default user-data", "brennnessel-5e9d7710"),
    ("vendor-data", "sauerampfer-c3f2a688"),
    ("refused YAML", "schafgarbe-91d04b3c"),
    ("broken JSON", "beinwell-64e8aa07"),
    ("no base64", "loewenzahn-0c7b52ed"),
];

/// The name of the VM, which is not a secret.
const NAME: &str = "web-1";

fn word(of: &str) -> &'static str {
    WORDS.iter().find(|(name, _)| *name == of).expect("a word of the list").1
}

/// All captured output, each part with a description of its source.
#[derive(Default)]
struct Captured(Vec<(String, String)>);

impl Captured {
    fn add(&mut self, place: impl Into<String>, text: impl Into<String>) {
        self.0.push((place.into(), text.into()));
    }

    /// The sources that contain these bytes in any form.
    fn places(&self, bytes: &[u8]) -> Vec<&str> {
        let forms = forms(bytes);
        let holds = |text: &str| forms.iter().any(|form| text.contains(form));
        self.0.iter().filter(|(_, text)| holds(text)).map(|(place, _)| place.as_str()).collect()
    }
}

/// These bytes as text, in hexadecimal, as `Debug` prints them, and in base64 at any offset in a longer document.
fn forms(bytes: &[u8]) -> Vec<String> {
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let list = format!("{bytes:?}");
    let mut forms = vec![hex, list[1..list.len() - 1].to_owned(), list[1..list.len() - 1].replace(", ", ",")];
    forms.extend(std::str::from_utf8(bytes).ok().map(str::to_owned));
    for shift in 0..3 {
        let shifted = [&vec![0; shift], bytes].concat();
        for engine in [&general_purpose::STANDARD_NO_PAD, &general_purpose::URL_SAFE_NO_PAD] {
            let encoded = engine.encode(&shifted);
            // The first and the last group of four also encode neighbouring bytes, so they are cut off. Nothing is left of a short word.
            forms.extend(
                encoded.get(4..encoded.len().saturating_sub(4)).filter(|rest| rest.len() >= 8).map(str::to_owned),
            );
        }
    }
    forms
}

/// A request to a node's Unix socket, which gives every client the admin role.
fn local(cluster: &Cluster, node: usize, path: &str, more: &[&str]) -> Result<String> {
    let url = format!("http://localhost{path}");
    let mut curl = cluster.host(node).command("curl");
    curl.args(["-sS", "--max-time", "5", "--unix-socket", "/run/waifud/api.sock", &url]).args(more);
    Ok(String::from_utf8_lossy(&curl.output()?.stdout).into_owned())
}

/// A request over HTTPS with a token. Streams are read for five seconds.
fn with_token(cluster: &Cluster, node: usize, path: &str, token: &str, more: &[&str]) -> Result<String> {
    let url = format!("https://{}:7443{path}", cluster.host(node).address());
    let mut curl = cluster.host(node).command("curl");
    curl.args(["-sSk", "--max-time", "5", "-H", &format!("Authorization: Bearer {token}"), &url]).args(more);
    Ok(String::from_utf8_lossy(&curl.output()?.stdout).into_owned())
}

/// Sends a JSON body to a node's Unix socket.
fn send(cluster: &Cluster, node: usize, method: &str, path: &str, body: &str, more: &[&str]) -> Result<String> {
    let mut all = vec!["-X", method, "-H", "Content-Type: application/json", "--data-binary", body];
    all.extend(more);
    local(cluster, node, path, &all)
}

/// All paths with a GET operation in the OpenAPI document, with names filled in.
fn paths(document: &str) -> Result<Vec<String>> {
    let document: Value = serde_json::from_str(document)?;
    let paths = document["paths"].as_object().context("a document without paths")?;
    let readable = paths.iter().filter(|(_, path)| path.get("get").is_some());
    Ok(readable
        .map(|(path, _)| {
            let name = match path {
                path if path.contains("/templates/") => "disk",
                path if path.contains("/nodes/") => "n1",
                path if path.contains("/peers/") => "laptop",
                _ => NAME,
            };
            path.replace("{name}", name).replace("{kind}", "vm")
        })
        .collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_never_leak_into_logs_events_or_answers() -> Result<()> {
    let mut cluster = Cluster::start_talkative(Lab::plain(3)?, WITHOUT_GUESTS).await?;
    let dir = tempfile::tempdir()?;
    let image = disk_image(dir.path())?;
    assert!(cluster.waifuctl(1, &["template", "add", "disk", "--file", text(&image)])?.status.success());
    let mut secrets: Vec<Secret> = WORDS.map(|(name, word)| (name, word.as_bytes().to_vec())).to_vec();
    let mut captured = Captured::default();
    let leader = cluster.leader(1).await?;
    let (owner, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);

    // Create the VM through a node that is neither leader nor owner, so that the request is forwarded.
    let create = json!({
        "name": NAME, "template": "disk", "node": format!("n{owner}"), "memory": "64M", "disk": "16M", "start": false,
        "user_data": format!("#cloud-config\npassword: {}\n", word("user-data")),
        "network_config": format!("version: 2\n# {}\n", word("network-config")),
    });
    let created = send(&cluster, other, "POST", "/api/v1/vms", &create.to_string(), &["-H", "X-Request-Id: create/1"])?;
    assert!(created.contains("\"id\""), "{created}");
    captured.add("the answer to a create", created);
    let path = format!("/api/v1/vms/{NAME}/cloud-init");
    let replace = json!({ "user_data": format!("#!/bin/sh\necho {}\n", word("replaced user-data")) }).to_string();
    let defaults = json!({
        "user_data": format!("#cloud-config\npassword: {}\n", word("default user-data")),
        "vendor_data": format!("#cloud-config\npassword: {}\n", word("vendor-data")),
    })
    .to_string();
    let first = ["-H", "If-Match: \"1\""];
    let none = ["-H", "If-Match: \"0\""];
    for (place, path, body, expect) in [
        ("the answer to new documents", path.as_str(), replace, first),
        ("the answer to new defaults", "/api/v1/cluster/cloud-init", defaults, none),
    ] {
        let saved = send(&cluster, other, "PUT", path, &body, &expect)?;
        assert!(saved.contains("\"generation\""), "{place}: {saved}");
        captured.add(place, saved);
    }

    // Errors must not repeat the invalid input.
    let refused = [
        json!({ "user_data": format!("#cloud-config\n{}: [\n", word("refused YAML")) }).to_string(),
        format!("{{\"user_data\": \"#cloud-config\\npassword: {}", word("broken JSON")),
        json!({ "user_data": { "base64": word("no base64") } }).to_string(),
    ];
    for body in refused {
        let problem = send(&cluster, other, "PUT", &path, &body, &["-H", "If-Match: *"])?;
        assert!(problem.contains("\"request_id\""), "a problem: {problem}");
        captured.add("a problem", problem);
    }

    let client = cluster.client(other);
    let mut tokens = Vec::new();
    for role in [Role::Viewer, Role::Operator] {
        let description = "to look around".to_owned();
        let token = ApiTokenCreate { description, ..ApiTokenCreate::new(role) };
        tokens.push(client.create_api_token(&token).await?.value.token);
    }
    let (viewer, operator) = (&tokens[0], &tokens[1]);
    let unknown = format!("{}{}", &viewer[..viewer.len() - 8], "01234567");
    for (name, token) in [("viewer's token", viewer), ("operator's token", operator), ("a wrong token", &unknown)] {
        let secret = token.rsplit('_').next().context("a token without a secret")?;
        secrets.push((name, secret.as_bytes().to_vec()));
    }
    captured.add("the answer to a wrong token", with_token(&cluster, other, "/api/v1/vms", &unknown, &[])?);
    let fresh = JoinTokenCreate { valid_seconds: JoinTokenCreate::default_seconds(), uses: 1 };
    let fresh = client.create_join_token(&fresh).await?.value.token;
    let used = std::fs::read_to_string(cluster.host(2).path("/run/waifud/token"))?;
    for (name, key, token) in
        [("a join token", "its key", fresh.trim()), ("a used join token", "the used one's key", used.trim())]
    {
        secrets.push((name, token.as_bytes().to_vec()));
        secrets.push((key, key_of_join_token(token)?));
    }
    let conf = cluster.waifuctl(other, &["net", "peer", "add", "laptop"])?;
    let conf = String::from_utf8_lossy(&conf.stdout).into_owned();
    let key = conf.lines().find_map(|line| line.strip_prefix("PrivateKey = ")).context("a peer without a key")?;
    secrets.push(("a peer's private key", key.trim().as_bytes().to_vec()));

    // Only the owner can answer this, and the forwarded request must keep its id.
    let logs = format!("/api/v1/vms/{NAME}/logs");
    captured.add("a guest's log", local(&cluster, other, &logs, &["-H", "X-Request-Id: logs/1"])?);

    let document = with_token(&cluster, other, "/api/v1/openapi.json", viewer, &["--max-time", "300"])?;
    let paths = paths(&document)?;
    assert!(paths.len() > 20, "{paths:?}");
    for node in 1..=3 {
        let client = cluster.client(node);
        wait("the peer on all nodes", async || {
            let peers = client.net_peers().await.ok()?.value;
            (peers.len() == 1).then_some(())
        })
        .await?;
        for path in &paths {
            captured.add(format!("GET {path} of n{node}"), with_token(&cluster, node, path, viewer, &[])?);
        }
        let live = ["-H", "Accept: text/event-stream", "-H", "Last-Event-ID: 0"];
        captured.add(format!("stream of n{node}"), with_token(&cluster, node, "/api/v1/events", viewer, &live)?);
        for path in ["/api/v1/events?limit=1000", "/api/v1/audit?limit=1000", "/metrics?cluster=true"] {
            captured.add(format!("GET {path} of n{node}, for an admin"), local(&cluster, node, path, &[])?);
        }
    }
    for node in 1..=3 {
        captured.add(format!("log of n{node}"), cluster.daemon(node).log());
    }

    for (name, secret) in &secrets {
        let places = captured.places(secret);
        assert!(places.is_empty(), "{name} has leaked into {places:?}");
    }
    // The same search must find the VM's name wherever it is expected.
    let places = captured.places(NAME.as_bytes());
    for node in 1..=3 {
        for place in [
            format!("log of n{node}"),
            format!("stream of n{node}"),
            format!("GET /api/v1/vms of n{node}"),
            format!("GET /api/v1/events of n{node}"),
            format!("GET /api/v1/history/vm/{NAME} of n{node}"),
            format!("GET /api/v1/audit?limit=1000 of n{node}, for an admin"),
        ] {
            assert!(places.contains(&place.as_str()), "{NAME} is not in {place}, but in {places:?}");
        }
        let log = cluster.daemon(node).log();
        assert!(log.contains("DEBUG"), "n{node} does not log verbosely");
    }
    // An operator may read the guest's documents.
    let mut open = Captured::default();
    open.add("operator", with_token(&cluster, other, &path, operator, &[])?);
    assert_eq!(open.places(word("replaced user-data").as_bytes()), ["operator"]);

    for (node, id) in [(other, "create/1"), (leader, "create/1"), (other, "logs/1"), (owner, "logs/1")] {
        assert!(cluster.daemon(node).log().contains(id), "{id} is not in the log of n{node}");
    }
    Ok(())
}

#[test]
fn leak_search_finds_secrets_in_every_encoding() {
    let secret = b"waldmeister-7f3a91c2";
    let document = [b"#cloud-config\npassword: ".as_slice(), secret, b"\n"].concat();
    for text in [
        String::from_utf8_lossy(&document).into_owned(),
        format!("{document:?}"),
        document.iter().map(|byte| format!("{byte:02x}")).collect(),
        general_purpose::STANDARD.encode(&document),
        general_purpose::STANDARD.encode(&document[1..]),
        general_purpose::URL_SAFE_NO_PAD.encode(&document[2..]),
    ] {
        let mut captured = Captured::default();
        captured.add("here", text.clone());
        assert_eq!(captured.places(secret), ["here"], "{text}");
        assert_eq!(captured.places(b"waldmeister_7f3a91c2"), [] as [&str; 0], "{text}");
    }
}

/// The key that the cluster stores for a join token. Nodes of all releases derive it in this way.
fn key_of_join_token(token: &str) -> Result<Vec<u8>> {
    let bytes =
        general_purpose::URL_SAFE_NO_PAD.decode(token.strip_prefix("waifu1").context("another kind of token")?)?;
    let (_, _, _, secret): (ClusterId, Sha256, TokenId, [u8; 16]) = postcard::from_bytes(&bytes)?;
    Ok(blake3::derive_key("waifud 2026 join token v1", &secret).to_vec())
}
