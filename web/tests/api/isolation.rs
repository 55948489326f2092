//! What VMs reach of the hosts, of the storage and of other scopes, and what `net check` says of it.

use crate::{
    fixture::{Cluster, Node, json, node_id},
    limits::{bearer, refused, web_vm},
};
use expect_test::expect;
use http::{Method, StatusCode};
use serde_json::{Value, json as value};
use std::sync::Arc;
use waifud_model::{
    command::{Actor, Command},
    firewall::{RuleCommand, Storage, StorageAccess, StorageClient},
};

const STORAGE: &str = "/api/v1/net/storage";

async fn create(node: &Node, name: &str, mut more: Value) -> Value {
    more["node"] = "n1".into();
    let made = node.post("/api/v1/vms", &web_vm(name, more)).await;
    assert_eq!(made.status, StatusCode::CREATED, "{}", made.text());
    made.json()["vm"].clone()
}

/// Both nodes report their addresses and settings. The second one has a further address, which is a server of Ceph.
fn report(node: &Node) {
    node.observe(|observed| {
        for n in [1, 2] {
            let seen = Arc::make_mut(observed.nodes.get_mut(&node_id(n)).unwrap());
            let own = value!({ "addresses": [format!("192.0.2.{n}/24")], "api_port": 7443 });
            seen.networks = serde_json::from_value(own).unwrap();
            seen.addresses = (n == 2).then(|| [[198, 51, 100, 2].into()].into());
            seen.borders = serde_json::from_value(value!({
                "closed": ["10.9.0.0/16"], "no_masquerade": ["10.1.0.0/24"], "other_nodes": ["203.0.113.3"],
                "closed_servers": [["nfs", "192.0.2.5"], ["ceph", "198.51.100.2"]],
            }))
            .unwrap();
        }
    });
}

async fn checks(node: &Node, lines: &[&str]) -> String {
    let mut said = String::new();
    for line in lines {
        let query = line.replacen(' ', "&to=", 1).replace(' ', "&port=");
        let check = node.get(&format!("/api/v1/net/check?from={query}")).await.json();
        let parts = ["condition", "reason", "note", "command", "detail"].map(|part| check[part].as_str());
        said +=
            &format!("{line}: {} | {}\n", check["allowed"], Vec::from_iter(parts.into_iter().flatten()).join(" | "));
    }
    said
}

#[tokio::test]
async fn check_says_yes_only_where_packets_arrive() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    report(node);
    create(node, "web", value!({ "forwards": ["8080:80"] })).await;
    create(node, "off", value!({ "forwards": ["8099:80"], "start": false })).await;
    let panel = r#"{"target":"Cluster","at":"192.0.2.60","ports":"7443","from":[]}"#;
    let unused = r#"{"target":{"Labels":{"app":"none"}},"at":"192.0.2.50","ports":"80","from":[]}"#;
    for forward in [panel, unused] {
        let add = format!(r#"{{"Forward":{{"Add":{{"forward":{forward},"replace":false}}}}}}"#);
        let admin = Actor::Local { node: node_id(1), uid: 0 };
        node.propose_as(admin, &forward[11..17], serde_json::from_str(&add).unwrap()).await;
    }
    let lines = [
        "192.0.2.254 web 80",
        "192.0.2.254 web 8080",
        "10.1.0.9 web.waifu.internal 80",
        "10.77.255.9 web 80",
        "192.0.2.254 192.0.2.1 8080",
        "192.0.2.254 192.0.2.1 8099",
        "web off 80",
        "web 192.0.2.60 7443",
        "web 192.0.2.50 80",
        "web 192.0.2.50 22",
        "web 198.51.100.2 2222",
        "web 198.51.100.2 8080",
        "web 198.51.100.2 ping",
        "web 203.0.113.3 22",
        "web 10.9.0.1 80",
        "web 9.9.9.9 443",
        "web 127.0.0.1 80",
        "web off http",
    ];
    expect![[r#"
        192.0.2.254 web 80: false | the node of web refuses 192.0.2.254, which is not in [network] no_masquerade | its forward is at 8080/tcp of the hosts' addresses
        192.0.2.254 web 8080: false | the node of web refuses 192.0.2.254, which is not in [network] no_masquerade | its forward is at 8080/tcp of the hosts' addresses
        10.1.0.9 web.waifu.internal 80: true | 10.1.0.9 has a route to 10.77.0.2 | no rule is in its way
        10.77.255.9 web 80: false | no VM and no laptop has 10.77.255.9 | its forward is at 8080/tcp of the hosts' addresses
        192.0.2.254 192.0.2.1 8080: true | the forward 8080/tcp leads to web; no rule is in its way
        192.0.2.254 192.0.2.1 8099: false | the forward 8099/tcp leads to off; off does not run; its state is stopped
        web off 80: false | off does not run; its state is stopped | while it runs, this passes: no rule is in its way
        web 192.0.2.60 7443: false | 192.0.2.60 is a floating address, where VMs reach only the forwards to VMs
        web 192.0.2.50 80: false | the forward 192.0.2.50:80/tcp leads to no VM
        web 192.0.2.50 22: false | 192.0.2.50 is a floating address, where VMs reach only the forwards to VMs
        web 198.51.100.2 2222: false | n2 is a node, whose own ports are closed to VMs
        web 198.51.100.2 8080: false | n2 is a node, whose own ports are closed to VMs
        web 198.51.100.2 ping: true | n2 answers ping
        web 203.0.113.3 22: false | 203.0.113.3 is a node's, whose own ports are closed to VMs
        web 10.9.0.1 80: false | the node of web has 10.9.0.0/16 in [network] closed
        web 9.9.9.9 443: true | no rule is in its way
        web 127.0.0.1 80: null | to: 127.0.0.1 is not the address of another machine
        web off http: null | the query is not valid: port: write one port, such as 5432 or 53/udp; or ping
    "#]].assert_eq(&checks(node, &lines).await);
}

#[tokio::test]
async fn storage_is_closed_until_an_administrator_opens_it() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    report(node);
    let old = create(node, "old", value!({})).await;
    create(node, "media", value!({ "labels": { "app": "media" } })).await;
    let client = StorageClient::Vm(old["id"].as_str().unwrap().parse().unwrap());
    let connected = RuleCommand::OpenStorage(vec![StorageAccess { storage: Storage::Ceph, client }]);
    node.propose_as(Actor::Node(node_id(1)), "connected", Command::Rule(connected)).await;
    let lines = ["media 192.0.2.5 2049", "media 192.0.2.5 445", "media 198.51.100.2 3300", "old 198.51.100.2 7443"];
    let mut said = checks(node, &lines).await;
    assert_eq!(checks(node, &["old 198.51.100.2 3300"]).await.split(' ').nth(3), Some("true"));
    let all = node.post(STORAGE, r#"{"storage":"192.0.2.5","open":true,"labels":{"app":"media"}}"#).await.json();
    assert_eq!([0, 1].map(|at| all[at]["exceptions"][0]["vms"].clone()), [value!(["media"]), value!(["old"])]);
    said += &checks(node, &lines[..1]).await;

    let team = bearer(node, r#"{"role":"operator","scope":{"team":"web"}}"#).await;
    said += &refused(&team, Method::PATCH, "/api/v1/vms/old", r#"{"labels":{"app":"media"}}"#).await;
    let close = r#"{"storage":"ceph","open":false,"vm":"old"}"#;
    assert_eq!(node.post(STORAGE, close).await.json()[1]["exceptions"], value!([]));
    said += &node.post(STORAGE, close).await.summary();
    said += &node.post(STORAGE, r#"{"storage":"ceph","open":true,"labels":{}}"#).await.summary();
    expect![[r#"
        media 192.0.2.5 2049: false | 192.0.2.5 serves a pool or a backup target, so its nfs ports are closed to VMs | an administrator can open them for a label | waifuctl net storage open 192.0.2.5 app=media
        media 192.0.2.5 445: true | no rule is in its way
        media 198.51.100.2 3300: false | 198.51.100.2 serves a pool or a backup target, so its ceph ports are closed to VMs | an administrator can open them for a label | waifuctl net storage open ceph app=media
        old 198.51.100.2 7443: false | n2 is a node, whose own ports are closed to VMs
        media 192.0.2.5 2049: true | by the exception "192.0.2.5 for app=media"
        403 not_allowed: with app=media, the VM would reach the cluster's storage at 192.0.2.5
        → ask an administrator, or use a token without a scope
        400 invalid: vm: ceph has no exception for old
        → -
        400 invalid: labels: at least one label
        → -
    "#]].assert_eq(&said);
}

#[tokio::test]
async fn vms_of_a_new_scope_reach_only_each_other_and_the_internet() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    report(node);
    create(node, "shop", value!({ "labels": { "team": "shop" } })).await;
    create(node, "earlier", value!({})).await;
    let token = |more: &str| format!(r#"{{"role":"operator","scope":{{"team":"web"}}{more}}}"#);
    let mut said = String::new();
    for (name, more) in [
        ("usual", ""),
        ("lifted", r#","outside":"all""#),
        ("bridged", r#","bridges":["br0"]"#),
        ("job", r#","outside":"internet""#),
    ] {
        let made = bearer(node, &token(more)).await.post("/api/v1/vms", &web_vm(name, value!({}))).await.json();
        said += &format!("{name}: {} {}\n", made["vm"]["outside"], made["vm"]["also_reaches"]);
    }
    let lines = ["usual earlier 22", "usual job 22", "usual shop 22", "usual 192.168.1.9 22", "usual 9.9.9.9 443"];
    said += &checks(node, &[&lines[..], &["job usual 22", "lifted shop 22"]].concat()).await;

    let (usual, jobs) = (bearer(node, &token("")).await, bearer(node, &token(r#","outside":"internet""#)).await);
    said += &refused(&usual, Method::PATCH, "/api/v1/vms/usual", r#"{"also_reaches":"team=shop"}"#).await;
    said += &refused(&usual, Method::PATCH, "/api/v1/vms/job", r#"{"also_reaches":"team=web"}"#).await;
    said += &refused(&jobs, Method::POST, "/api/v1/vms", &web_vm("x", value!({ "also_reaches": "team=web" }))).await;
    let narrower = json(Method::PATCH, "/api/v1/vms/usual", r#"{"also_reaches":"team=web,app=db"}"#);
    assert_eq!(usual.ask(narrower).await.status, StatusCode::OK);
    expect![[r#"
        usual: "internet" "team=web"
        lifted: "all" null
        bridged: "all" null
        job: "internet" null
        usual earlier 22: true | usual also reaches the VMs with team=web
        usual job 22: true | usual also reaches the VMs with team=web
        usual shop 22: false | usual may reach only the internet (outside: internet) | to allow it, and close shop to all else | waifuctl net allow team=shop 22/tcp --from team=web
        usual 192.168.1.9 22: false | usual may reach only the internet (outside: internet)
        usual 9.9.9.9 443: true | no rule is in its way
        job usual 22: false | job may reach only the internet (outside: internet) | to allow it, and close usual to all else | waifuctl net allow team=web 22/tcp --from team=web
        lifted shop 22: true | no rule is in its way
        400 invalid: also_reaches: the token cannot let this VM reach team=shop; an administrator can
        → -
        400 invalid: also_reaches: the token cannot let this VM reach team=web; an administrator can
        → -
        400 invalid: also_reaches: the token cannot let this VM reach team=web; an administrator can
        → -
    "#]].assert_eq(&said);
}

#[tokio::test]
async fn rule_of_a_group_keeps_its_reach_when_sent_again() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    for (outside, limit) in [(None, "internet"), (Some("all"), "all"), (Some("internet"), "internet")] {
        let rights = value!({ "role": "operator", "scope": { "team": "web" }, "outside": outside });
        let body = value!({ "group": "web", "rights": rights }).to_string();
        let answer = node.call(json(Method::PUT, "/api/v1/cluster/sso/rules", &body)).await;
        assert_eq!(answer.json()["sso"]["rules"][0]["rights"]["outside"].as_str(), outside, "{}", answer.text());
        let stored = node.consensus.read(|view| view.sso()).await.unwrap().rules.remove(0).limits.unwrap();
        assert_eq!((stored.outside.to_string().as_str(), stored.reaches_scope), (limit, outside.is_none()));
    }
}
