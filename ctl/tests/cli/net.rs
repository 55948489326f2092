//! Tests of `waifuctl net`: the WireGuard configuration, its file, and that private keys are never sent.

use crate::fake::{Fake, ok, refuse};
use expect_test::expect;
use http::Response;
use http_body_util::Full;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{
    fs,
    io::Write as _,
    os::unix::fs::PermissionsExt as _,
    process::{Command, Stdio},
    sync::Arc,
};
use waifud_api::problem::ProblemCode;

const KEY: &str = "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=";

fn net() -> Value {
    json!({
        "cidr": "10.77.0.0/16", "peers_subnet": "10.77.255.0/24", "domain": "waifu.internal",
        "nodes": [
            { "node": "n1", "subnet": "10.77.1.0/24", "gateway": "10.77.1.1", "address": "192.168.1.11",
              "mesh": { "key": KEY, "endpoint": "192.168.1.11:7444" } },
            { "node": "n2", "subnet": "10.77.2.0/24", "gateway": "10.77.2.1", "address": "192.168.1.12" }
        ]
    })
}

fn peer(name: &Value, key: &Value) -> Value {
    json!({ "name": name, "key": key, "ip": "10.77.255.1", "created_at": "2026-03-01T12:00:00Z" })
}

/// A cluster that accepts every peer, and records the requests.
fn cluster() -> (Fake, Arc<Mutex<Vec<Value>>>) {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let kept = Arc::clone(&requests);
    let fake = Fake::serve(move |line, body| match line {
        "GET /api/v1/net" => ok(net()),
        "GET /api/v1/net/peers" => ok(json!([peer(&json!("laptop"), &json!(KEY))])),
        "POST /api/v1/net/peers" => {
            let request: Value = serde_json::from_slice(body).unwrap();
            let reply = ok(peer(&request["name"], &request["key"]));
            kept.lock().push(request);
            reply
        }
        "DELETE /api/v1/net/peers/laptop" => Response::builder().status(204).body(Full::default()).unwrap(),
        _ => refuse(ProblemCode::NoSuchPeer),
    });
    (fake, requests)
}

/// The value of a line of the configuration.
fn value<'a>(config: &'a str, name: &str) -> &'a str {
    config.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(" = ")).unwrap()
}

#[tokio::test]
async fn private_key_stays_in_the_configuration() {
    let (fake, requests) = cluster();
    let ended = fake.run(&["net", "peer", "add", "laptop"]).await;
    assert_eq!(ended.code, 0, "{}", ended.err);
    let private = value(&ended.out, "PrivateKey").to_owned();
    expect![[r#"
        [Interface]
        PrivateKey = KEY
        Address = 10.77.255.1/32
        MTU = 1420
        # Resolves names of VMs (NAME.waifu.internal) where systemd-resolved runs.
        # Remove this line for apps on phones and macOS, which refuse it.
        PostUp = resolvectl domain %i waifu.internal && resolvectl default-route %i no && resolvectl dns %i 10.77.1.1 || true

        # n1
        [Peer]
        PublicKey = BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=
        Endpoint = 192.168.1.11:7444
        AllowedIPs = 10.77.1.0/24
        PersistentKeepalive = 25
    "#]]
    .assert_eq(&ended.out.replace(&private, "KEY"));
    expect![[r#"
        warning: n2 has no WireGuard endpoint yet, so peers cannot reach its VMs
        laptop is added: 10.77.255.1
    "#]]
    .assert_eq(&ended.err);
    let requests = requests.lock();
    assert!(!requests[0].to_string().contains(&private));
    assert_eq!(requests[0]["key"], wg_pubkey(&private));
    wg_quick_takes(&ended.out);
}

/// The public key according to `wg pubkey`.
fn wg_pubkey(private: &str) -> String {
    let mut wg = Command::new("wg").arg("pubkey").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    wg.stdin.take().unwrap().write_all(private.as_bytes()).unwrap();
    let output = wg.wait_with_output().unwrap();
    assert!(output.status.success());
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Checks the file with `wg-quick strip`. It insists on root, which a user namespace provides.
fn wg_quick_takes(config: &str) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("waifu.conf");
    fs::write(&path, config).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    let stripped = Command::new("unshare").args(["--map-root-user", "wg-quick", "strip"]).arg(&path).output().unwrap();
    assert!(stripped.status.success(), "{}", String::from_utf8_lossy(&stripped.stderr));
    let stripped = String::from_utf8(stripped.stdout).unwrap();
    assert!(stripped.contains("AllowedIPs = 10.77.1.0/24") && !stripped.contains("PostUp"), "{stripped}");
}

#[tokio::test]
async fn peer_with_own_key_gets_a_placeholder() {
    let (fake, requests) = cluster();
    let ended = fake.run(&["net", "peer", "add", "router", "--key", KEY]).await;
    assert_eq!(ended.code, 0, "{}", ended.err);
    assert_eq!(requests.lock()[0], json!({ "name": "router", "key": KEY }));
    assert!(ended.out.starts_with("[Interface]\n# Put your private key here:\n# PrivateKey = ...\n"), "{}", ended.out);
}

#[tokio::test]
async fn output_file_is_new_and_private() {
    let (fake, requests) = cluster();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("waifu.conf");
    let args = ["net", "peer", "add", "laptop", "--output-file", path.to_str().unwrap()];
    let ended = fake.run(&args).await;
    assert_eq!((ended.code, ended.out.as_str()), (0, ""), "{}", ended.err);
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(fs::read_to_string(&path).unwrap().contains("PrivateKey = "));
    let again = fake.run(&args).await;
    assert_eq!((again.code, requests.lock().len()), (1, 1), "no peer is added if its key cannot be written");

    let refusing = Fake::serve(|line, _| match line {
        "GET /api/v1/net" => ok(net()),
        _ => refuse(ProblemCode::NameTaken),
    });
    let other = dir.path().join("other.conf");
    let refused = refusing.run(&["net", "peer", "add", "laptop", "--output-file", other.to_str().unwrap()]).await;
    assert_eq!((refused.code, other.exists()), (7, false), "{}", refused.err);
}

#[tokio::test]
async fn peer_add_prints_qr_code_or_json() {
    let (fake, _) = cluster();
    let code = fake.run(&["net", "peer", "add", "phone", "--qr"]).await;
    assert!(code.err.lines().count() > 20 && code.err.contains("█▀"), "{}", code.err);
    let dir = tempfile::tempdir().unwrap();
    let shown = fake.on_terminal(&["net", "peer", "add", "phone"], "true", "", dir.path()).await;
    assert!(shown.out.contains("█▀"), "{}", shown.out);
    for without in ["--no-qr", "-q"] {
        let none = fake.on_terminal(&["net", "peer", "add", "phone", without], "true", "", dir.path()).await;
        assert!(!none.out.contains("█▀"), "{}", none.out);
    }
    let json = fake.run(&["net", "peer", "add", "phone", "-o", "json"]).await.out;
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["ip"], "10.77.255.1");
    assert!(json["config"].as_str().unwrap().contains("PrivateKey = "));
}

#[tokio::test]
async fn peer_configuration_is_updated_in_place() {
    let private = "AMO7blwQCGpGcNVkoPZeTwc/tavhTzen7uJoZmtaAns=";
    let public = "Q90puoT1A0zu1Zt3uZtfJMomvil8sHOAxxGau3pgkW8=";
    let fake = Fake::serve(move |line, _| match line {
        "GET /api/v1/net" => ok(net()),
        _ => ok(json!([peer(&json!("laptop"), &json!(public)), peer(&json!("phone"), &json!(KEY))])),
    });
    let new = fake.run(&["net", "peer", "config", "laptop"]).await;
    assert!(new.out.starts_with("[Interface]\n# Put your private key here:\n"), "{} {}", new.out, new.err);

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("waifu.conf");
    let earlier = format!(
        "\u{feff}[Interface]\r\nPrivateKey = {private}\r\nDNS = 10.77.9.1, waifu.internal\r\n\r\n[Peer]\r\nPublicKey = old\r\n"
    );
    fs::write(&path, &earlier).unwrap();
    let update = async |name| fake.run(&["net", "peer", "config", name, "--update", path.to_str().unwrap()]).await;
    assert_eq!((update("phone").await.code, fs::read_to_string(&path).unwrap()), (1, earlier), "another peer's key");
    let updated = update("laptop").await;
    assert_eq!((updated.code, updated.out.as_str()), (0, ""), "{}", updated.err);
    let config = fs::read_to_string(&path).unwrap();
    let (_, nodes) = new.out.split_once("MTU = 1420\n").unwrap();
    assert_eq!(config, format!("[Interface]\nPrivateKey = {private}\n{nodes}"));
    assert_eq!(fake.run(&["net", "peer", "config", "nobody"]).await.code, 3);
}

#[tokio::test]
async fn peer_add_fails_without_wireguard_endpoints() {
    let fake = Fake::serve(|_, _| {
        let mut net = net();
        net["nodes"].as_array_mut().unwrap().remove(0);
        ok(net)
    });
    let ended = fake.run(&["net", "peer", "add", "laptop"]).await;
    assert_eq!(ended.code, 1);
    assert_eq!(fake.asked(), ["GET /api/v1/net"]);
}

#[tokio::test]
async fn subnets_routes_and_peers_are_listed() {
    let (fake, _) = cluster();
    expect![[r#"
        n1|10.77.1.0/24|10.77.1.1|192.168.1.11|192.168.1.11:7444
        n2|10.77.2.0/24|10.77.2.1|192.168.1.12|-
    "#]]
    .assert_eq(&fake.run(&["net", "list"]).await.out.replace('\t', "|"));
    let json: Value = serde_json::from_str(&fake.run(&["net", "list", "-o", "json"]).await.out).unwrap();
    assert_eq!(json, net());
    expect![[r#"
        ip route add 10.77.1.0/24 via 192.168.1.11
        ip route add 10.77.2.0/24 via 192.168.1.12
    "#]]
    .assert_eq(&fake.run(&["net", "list", "--routes"]).await.out);
    assert_eq!(fake.run(&["net", "peer", "list", "-o", "name"]).await.out, "laptop\n");
}

#[tokio::test]
async fn peers_are_deleted() {
    let (fake, _) = cluster();
    let ended = fake.run(&["net", "peer", "delete", "laptop", "nobody"]).await;
    assert_eq!(ended.code, 8, "{}", ended.err);
    assert!(ended.err.contains("laptop is deleted"), "{}", ended.err);
    assert_eq!(fake.run(&["net", "peer", "delete", "nobody"]).await.code, 3);
}
