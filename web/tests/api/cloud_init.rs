//! Cloud-init documents of VMs and of the cluster: validation, conditional replacement, and secrecy.

use crate::fixture::{Answer, Cluster, DEADLINE, Log, Node, get, json};
use expect_test::expect;
use http::{Method, Request};
use serde_json::json as value;
use waifud_model::{digest::Blake3, token::Role};

const PATH: &str = "/api/v1/vms/web-1/cloud-init";
const DEFAULTS: &str = "/api/v1/cluster/cloud-init";

/// The secret in the documents of these tests. It must appear in no error, event or log line.
const SECRET: &str = "hunter2";

async fn web_1(node: &Node, documents: serde_json::Value) -> Answer {
    let mut create = value!({ "name": "web-1", "template": "tiny" });
    create.as_object_mut().unwrap().extend(documents.as_object().unwrap().clone());
    node.post("/api/v1/vms", &create.to_string()).await
}

fn put(path: &str, etag: Option<&str>, body: &serde_json::Value) -> Request<axum::body::Body> {
    let mut request = json(Method::PUT, path, &body.to_string());
    if let Some(etag) = etag {
        request.headers_mut().insert("if-match", etag.parse().unwrap());
    }
    request
}

#[tokio::test]
async fn document_errors_name_the_line_but_never_quote_it() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut problems = String::new();
    for documents in [
        value!({ "user_data": format!("#cloud-config\npassword: {SECRET}\n  runcmd: [a\n") }),
        value!({ "user_data": format!("password: {SECRET}\n") }),
        value!({ "user_data": format!("#cloud-config\n- {SECRET}\n") }),
        value!({ "user_data": "" }),
        value!({ "user_data": { "base64": "/w==" } }),
        value!({ "user_data": SECRET.repeat(10_000) }),
        value!({ "network_config": format!("version: 3\n# {SECRET}\n") }),
        value!({ "network_config": format!("ethernets: {{{SECRET}: [}}\n") }),
        value!({ "network_config": "version: 2\nethernets: {nic: {dhcp4: true}}\n", "datasource": "ec2" }),
        value!({ "datasource": "azure" }),
    ] {
        let answer = web_1(node, documents.clone()).await;
        assert!(!answer.text().contains(SECRET), "{}", answer.text());
        problems.push_str(&answer.summary());
    }
    expect![[r#"
        422 invalid: user_data: line 3, column 9: it is not YAML: mapping values are not allowed in this context
        → correct the document and send it again, or store it as it is with --unchecked (Waifu-Unchecked: true)
        422 invalid: user_data: line 1: cloud-init would ignore it, because it does not begin with a line that says what it is; it looks like cloud-config: make the first line exactly #cloud-config
        → correct the document and send it again, or store it as it is with --unchecked (Waifu-Unchecked: true)
        422 invalid: user_data: line 2: a cloud-config must have keys with values
        → correct the document and send it again, or store it as it is with --unchecked (Waifu-Unchecked: true)
        422 invalid: user_data: it is empty; leave it out, or begin with #cloud-config or #!
        → correct the document and send it again, or store it as it is with --unchecked (Waifu-Unchecked: true)
        422 invalid: user_data: line 1 is not UTF-8: save the file as UTF-8
        → correct the document and send it again, or store it as it is with --unchecked (Waifu-Unchecked: true)
        422 invalid: user_data: it has 70000 bytes; at most 65536 are allowed
        → -
        422 invalid: network_config: line 1: `version` must be 1 or 2
        → correct the document and send it again, or store it as it is with --unchecked (Waifu-Unchecked: true)
        422 invalid: network_config: line 1, column 22: it is not YAML: mismatched bracket '[' closed by '}'
        → correct the document and send it again, or store it as it is with --unchecked (Waifu-Unchecked: true)
        422 invalid: network_config: the datasource ec2 has no place for one; no_cloud has
        → correct the document and send it again; with --dry-run (dry_run) it is only checked
        422 invalid: datasource: "azure" is not possible; choose no_cloud, ec2, open_stack
        → -
    "#]].assert_eq(&problems);
    assert_eq!(node.get("/api/v1/vms").await.json(), value!([]), "no VM was created");
    let broken = web_1(node, value!({ "user_data": "#cloud-config\na: [\n" })).await;
    expect![[r#"
        422
        {
          "code": "invalid",
          "detail": "user_data: line 2, column 4: it is not YAML: unclosed bracket '['",
          "errors": [
            {
              "field": "user_data",
              "message": "line 2, column 4: it is not YAML: unclosed bracket '['"
            }
          ],
          "remedy": "correct the document and send it again, or store it as it is with --unchecked (Waifu-Unchecked: true)",
          "status": 422,
          "title": "The request is not valid",
          "type": "urn:waifud:problem:invalid"
        }
    "#]]
    .assert_eq(&broken.shown());
}

#[tokio::test]
async fn unknown_cloud_config_keys_cause_warnings_only() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let odd = value!({ "name": "web-1", "template": "tiny", "user_data": "#cloud-config\npackges: [nginx]\n" });
    let preview = node.post("/api/v1/vms?dry_run=true", &odd.to_string()).await;
    let mut create = json(Method::POST, "/api/v1/vms", &odd.to_string());
    create.headers_mut().insert("idempotency-key", "k".parse().unwrap());
    let created = node.call(create).await;
    let mut create = json(Method::POST, "/api/v1/vms", &odd.to_string());
    create.headers_mut().insert("idempotency-key", "k".parse().unwrap());
    let again = node.call(create).await;
    let saved = node.call(put(PATH, None, &value!({ "user_data": odd["user_data"] }))).await;
    let defaults = node.call(put(DEFAULTS, None, &value!({ "vendor_data": odd["user_data"] }))).await;
    let warnings = |answer: &Answer| format!("{} {}\n", answer.status.as_u16(), answer.json()["warnings"]);
    expect![[r#"
        200 ["user_data: line 2: cloud-init does not know the key `packges`; did you mean `packages`?"]
        201 ["user_data: line 2: cloud-init does not know the key `packges`; did you mean `packages`?"]
        201 ["user_data: line 2: cloud-init does not know the key `packges`; did you mean `packages`?"]
        200 ["user_data: line 2: cloud-init does not know the key `packges`; did you mean `packages`?"]
        200 ["vendor_data: line 2: cloud-init does not know the key `packges`; did you mean `packages`?"]
    "#]]
    .assert_eq(&[preview, created, again, saved, defaults].iter().map(warnings).collect::<String>());
}

#[tokio::test]
async fn stale_etag_prevents_replacing_documents() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    web_1(
        node,
        value!({ "user_data": "#!/bin/sh\n", "ssh_keys": ["ssh-ed25519 AAAA me"], "datasource": "ec2", "imds": "v2" }),
    )
    .await;
    let shown = node.get(PATH).await;
    assert_eq!(
        (shown.header("etag"), shown.header("cache-control")),
        ("\"1-ec200001000040048000000100000004\"", "no-store")
    );
    expect![[r##"
        200
        {
          "datasource": "ec2",
          "imds": "v2",
          "ssh_keys": [
            "ssh-ed25519 AAAA me"
          ],
          "user_data": "#!/bin/sh\n"
        }
    "##]]
    .assert_eq(&shown.shown());

    let next = value!({ "user_data": "#cloud-config\npackages: [vim]\n", "network_config": "version: 2\nethernets: {nic: {dhcp4: true}}\n" });
    let checked = node.call(put(&format!("{PATH}?dry_run=true&rerun=true"), Some("\"1\""), &next)).await;
    assert_eq!(checked.header("etag"), "\"1-ec200001000040048000000100000004\"");
    let kept = node.call(put(PATH, Some("\"1\""), &next)).await;
    assert_eq!(kept.header("etag"), "\"2-ec200001000040048000000100000004\"");
    let rerun = node.call(put(&format!("{PATH}?rerun=true"), Some("\"2\""), &next)).await;
    assert_eq!(rerun.header("etag"), "\"3-ec200001000040048000000100000004\"");
    assert!(rerun.header("waifu-index").parse::<u64>().unwrap() > 0);
    expect![[r#"
        200
        {
          "generation": 1,
          "instance_id": "i-48000000100000005",
          "warnings": []
        }
        200
        {
          "generation": 2,
          "instance_id": "i-48000000100000005",
          "warnings": []
        }
        200
        {
          "generation": 3,
          "instance_id": "i-48000000100000006",
          "warnings": []
        }
    "#]]
    .assert_eq(&[checked, kept, rerun].iter().map(Answer::shown).collect::<String>());
    assert_eq!(
        node.get(PATH).await.json(),
        value!({
            "user_data": next["user_data"], "network_config": "version: 2\nethernets: {nic: {dhcp4: true}}\n", "ssh_keys": [],
            "datasource": "no_cloud", "imds": "any"
        }),
        "fields that are not sent are cleared"
    );

    let problems: String = [
        node.call(put(PATH, Some("\"2\""), &next)).await,
        node.call(put(&format!("{PATH}?dry_run=true"), Some("\"2\""), &next)).await,
        node.call(put("/api/v1/vms/wbe-1/cloud-init", None, &next)).await,
        node.call(get("/api/v1/vms/wbe-1/cloud-init")).await,
        node.call(put(PATH, None, &value!({ "user-data": SECRET }))).await,
        node.call(put(PATH, None, &value!({ "ssh_keys": ["two\nlines"] }))).await,
        node.call(put(PATH, None, &value!({ "user_data": SECRET }))).await,
        node.call(put(PATH, None, &value!(format!("#cloud-config\npassword: {SECRET}\n")))).await,
    ]
    .iter()
    .map(Answer::summary)
    .collect();
    assert!(!problems.contains(SECRET), "{problems}");
    expect![[r#"
        412 stale: VM web-1 was changed in between: it is at generation 3, and the request was made for 2
        → look at it again (waifuctl show web-1), then send the change with its new ETag
        412 stale: VM web-1 was changed in between: it is at generation 3, and the request was made for 2
        → look at it again (waifuctl show web-1), then send the change with its new ETag
        404 no_such_vm: no VM "wbe-1"; did you mean "web-1" on n1?
        → waifuctl list
        404 no_such_vm: no VM "wbe-1"; did you mean "web-1" on n1?
        → waifuctl list
        422 invalid: user-data: there is no such field; did you mean user_data?
        → -
        400 invalid: ssh_keys: each is one line of at most 8192 bytes
        → -
        422 invalid: user_data: line 1: cloud-init would ignore it, because it does not begin with a line that says what it is; make the first line #cloud-config for YAML, or #!/bin/sh for a script
        → correct the document and send it again, or store it as it is with --unchecked (Waifu-Unchecked: true)
        422 invalid: the body is not valid: it must be an object, not this text
        → -
    "#]].assert_eq(&problems);
}

#[tokio::test]
async fn retried_cloud_init_edit_changes_instance_id_once() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    web_1(node, value!({})).await;
    let mut answers = Vec::new();
    for _ in 0..2 {
        let mut request = put(&format!("{PATH}?rerun=true"), Some("\"1\""), &value!({ "user_data": "#!/bin/sh\n" }));
        request.headers_mut().insert("idempotency-key", "edit".parse().unwrap());
        let answer = node.call(request).await;
        assert_eq!(answer.status.as_u16(), 200);
        answers.push(answer.json());
    }
    assert_eq!(answers[0], answers[1]);
    assert_eq!(node.get("/api/v1/vms/web-1").await.json()["instance_id"], answers[0]["instance_id"]);
}

#[tokio::test]
async fn cluster_cloud_init_defaults_can_be_read_and_replaced() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let empty = node.get(DEFAULTS).await;
    assert_eq!((empty.header("etag"), empty.header("cache-control")), ("\"0\"", "no-store"));
    assert_eq!(empty.json(), value!({}));
    let first = value!({ "user_data": "#cloud-config\npackages: [vim]\n" });
    let saved = node.call(put(DEFAULTS, Some("\"0\""), &first)).await;
    expect![[r#"
        200
        {
          "generation": 1,
          "warnings": []
        }
    "#]]
    .assert_eq(&saved.shown());
    assert_eq!(saved.header("etag"), "\"1\"");
    assert_eq!(node.get(DEFAULTS).await.json(), first);
    let problems: String = [
        node.call(put(DEFAULTS, Some("\"0\""), &first)).await,
        node.call(put(DEFAULTS, None, &value!({ "vendor_data": SECRET }))).await,
        node.call_as(Role::Operator, put(DEFAULTS, None, &first)).await,
        node.call_as(Role::Viewer, get(DEFAULTS)).await,
        node.call_as(Role::Viewer, get(PATH)).await,
    ]
    .iter()
    .map(Answer::summary)
    .collect();
    expect![[r#"
        412 stale: the cluster's cloud-init defaults were changed in between: they are at generation 1, and the request was made for 0
        → look at them again, then send the change with their new ETag
        422 invalid: vendor_data: line 1: cloud-init would ignore it, because it does not begin with a line that says what it is; make the first line #cloud-config for YAML, or #!/bin/sh for a script
        → correct the document and send it again; nothing was changed
        403 not_allowed: this needs the role admin, and the caller is operator
        → ask an admin to do it, or for a token with the role admin
        403 not_allowed: this needs the role operator, and the caller is viewer
        → ask an admin to do it, or for a token with the role operator
        403 not_allowed: this needs the role operator, and the caller is viewer
        → ask an admin to do it, or for a token with the role operator
    "#]].assert_eq(&problems);
}

#[tokio::test]
async fn cloud_init_secrets_never_leak() {
    let log = Log::search(SECRET);
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    let cloud_config = format!("#cloud-config\npassword: {SECRET}\n");
    let network_config = format!("version: 2\n# {SECRET}\n");
    let documents = value!({ "user_data": cloud_config, "network_config": network_config });
    let all = [
        web_1(node, documents.clone()).await,
        node.call(put(&format!("{PATH}?dry_run=true"), None, &documents)).await,
        node.call(put(&format!("{PATH}?rerun=true"), None, &documents)).await,
        node.call(put(PATH, Some("\"1\""), &documents)).await,
        node.call(put(PATH, None, &value!({ "user_data": format!("#cloud-config\n{SECRET}: [\n") }))).await,
        node.call(put(DEFAULTS, None, &value!({ "user_data": cloud_config, "vendor_data": cloud_config }))).await,
        node.call(put(DEFAULTS, Some("\"9\""), &value!({ "vendor_data": cloud_config }))).await,
        node.call_as(Role::Viewer, get("/api/v1/vms")).await,
        node.call_as(Role::Viewer, get("/api/v1/vms/web-1")).await,
        node.call_as(Role::Viewer, get("/api/v1/events?limit=1000")).await,
        node.call_as(Role::Viewer, get("/api/v1/cluster")).await,
        node.call_as(Role::Viewer, get(PATH)).await,
        node.get("/metrics").await,
    ];
    for answer in &all {
        assert!(!answer.text().contains(SECRET), "{}", answer.text());
    }
    let events = all[9].text();
    for field in ["user_data", "network_config", "default_user_data", "vendor_data"] {
        assert!(events.contains(field), "an event reports that {field} changed: {events}");
    }
    assert!(node.get(PATH).await.text().contains(SECRET), "operators may read the documents");
    let (lines, found) = log.lines();
    assert!(lines > all.len(), "every request is in the log at least once");
    assert_eq!(found, [] as [&str; 0]);
}

#[tokio::test]
async fn viewers_cannot_test_guesses_of_a_document() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    let document = format!("#cloud-config\npassword: {SECRET}\n");
    for name in ["web-1", "web-2"] {
        let body = value!({ "name": name, "template": "tiny", "user_data": document });
        assert_eq!(node.post("/api/v1/vms", &body.to_string()).await.status.as_u16(), 201);
    }
    let applied = node.consensus.applied().borrow().index;
    assert!(cluster.nodes[1].consensus.wait_applied(applied, DEADLINE).await);
    let shown = async |node: &Node, role: Role, path: &str| {
        let answer = node.call_as(role, get(path)).await.json();
        let vm = if answer.is_array() { answer[0].clone() } else { answer };
        assert_eq!(vm["user_data"]["size"], document.len(), "{path}");
        vm["user_data"]["digest"].as_str().unwrap().to_owned()
    };
    let web_1 = "/api/v1/vms/web-1";
    let digest = Blake3::of(document.as_bytes()).to_string();
    let hidden = shown(node, Role::Viewer, web_1).await;
    assert!(hidden != digest && hidden.parse::<Blake3>().is_ok(), "{hidden}");
    assert_ne!(hidden, shown(node, Role::Viewer, "/api/v1/vms/web-2").await, "equal documents cannot be found");
    // The cached list of one role is never the answer to the other.
    for node in &cluster.nodes {
        for path in [web_1, "/api/v1/vms", "/api/v1/vms?filter=web-1", "/api/v1/vms"] {
            assert_eq!(shown(node, Role::Operator, path).await, digest, "{path}");
            assert_eq!(shown(node, Role::Viewer, path).await, hidden, "{path}");
        }
    }
    let other = document.replace(SECRET, "hunter3");
    assert_eq!(node.call(put(PATH, None, &value!({ "user_data": other }))).await.status.as_u16(), 200);
    let changed = node.call_as(Role::Viewer, get(web_1)).await.json();
    assert_ne!(changed["user_data"]["digest"], hidden.as_str());
}
