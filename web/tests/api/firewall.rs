//! What the API says of the firewall, and the limits of a token for throw-away VMs.

use crate::{
    fixture::{Cluster, Node, get, json},
    limits::{bearer, refused, web_vm},
};
use expect_test::expect;
use http::Method;
use serde_json::{Value, json as value};

const RULES: &str = "/api/v1/net/rules";

/// Has the VMs `web` and `db` of the team web, and `shop` of another one.
async fn cluster() -> Cluster {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    for (name, app, team) in [("web", "web", "web"), ("db", "db", "web"), ("shop", "web", "shop")] {
        let made = node.post("/api/v1/vms", &web_vm(name, value!({ "labels": { "app": app, "team": team } }))).await;
        assert!(made.status.is_success(), "{}", made.text());
    }
    cluster
}

async fn notes(node: &Node, change: Value) -> String {
    let answer = node.post(RULES, &change.to_string()).await.json();
    answer["notes"].as_array().unwrap().iter().map(|note| format!("{}\n", note.as_str().unwrap())).collect()
}

fn rules() -> Value {
    value!({ "add": [
        { "to": { "app": "db" }, "ports": "5432", "from": { "app": "web" } },
        { "to": { "app": "db" }, "ports": "22", "from_network": "10.1.0.7/24" },
        { "to": { "app": "mail" }, "ports": "25" },
        { "isolate": "team" },
    ] })
}

#[tokio::test]
async fn changes_say_which_vms_they_close_and_open() {
    let cluster = cluster().await;
    let node = &cluster.nodes[0];
    bearer(node, r#"{"role":"operator","scope":{"team":"shop"}}"#).await;
    expect![[r#"
        this closes db: only what rules allow gets in, beside the nodes and the networks that a forward names
        this isolates db, shop, web; a VM without the label team is kept apart from none
        no VM has app=mail yet
        this admits shop, whose labels a token for team=shop could choose until now
    "#]]
    .assert_eq(&notes(node, rules()).await);
    let patch = json(Method::PATCH, "/api/v1/vms/db?dry_run=true", r#"{"labels":{"app":null,"team":null}}"#);
    expect![
        "this leaves db without its firewall rules, and so open on every port; this ends the isolation of db by team"
    ]
    .assert_eq(node.call(patch).await.header(waifud_api::headers::WARNING));
    let ids = Value::from_iter(node.get(RULES).await.json().as_array().unwrap().iter().map(|rule| rule["id"].clone()));
    expect![[r#"
        this leaves db without a rule, and so open on every port
        this ends the isolation of db, shop, web by team
    "#]]
    .assert_eq(&notes(node, value!({ "delete": ids })).await);
}

#[tokio::test]
async fn check_names_what_decides_and_hides_other_scopes() {
    let cluster = cluster().await;
    let node = &cluster.nodes[0];
    notes(node, rules()).await;
    node.post("/api/v1/net/forwards", r#"{"vm":"db","ports":"8000:5432","from":["0.0.0.0/0"]}"#).await;
    let path = |line: &str| format!("/api/v1/net/check?from={}", line.replacen(' ', "&to=", 1).replace(' ', "&port="));
    let mut said = String::new();
    for line in [
        "web db 5432",
        "web db 22",
        "shop db 5432",
        "10.1.0.9 db 22",
        "n1 db 9",
        "web n1 22",
        "web 9.9.9.9 ping",
        "web n1 8000",
        "shop n1 8000",
        "9.9.9.9 n1 8000",
    ] {
        said += &format!("{}\n", node.get(&path(line)).await.text());
    }
    expect![[r#"
        {"allowed":true,"reason":"by the rule \"allow app=db 5432/tcp from app=web\""}
        {"allowed":false,"reason":"db accepts only what rules allow, and none allows this","note":"to allow it","command":"waifuctl net allow app=db,team=web 22/tcp --from app=web,team=web"}
        {"allowed":false,"reason":"the rule \"isolate team\" keeps shop and db apart","note":"to allow it","command":"waifuctl net allow app=db,team=web 5432/tcp --from app=web,team=shop"}
        {"allowed":true,"condition":"10.1.0.9 has a route to 10.77.0.3, and is in [network] no_masquerade","reason":"by the rule \"allow app=db 22/tcp from 10.1.0.0/24\""}
        {"allowed":true,"reason":"connections that a node opens always pass"}
        {"allowed":false,"reason":"n1 is a node, whose own ports are closed to VMs"}
        {"allowed":true,"condition":"its node has not closed that address","reason":"no rule is in its way"}
        {"allowed":true,"reason":"the forward 8000/tcp leads to db; by the rule \"allow app=db 5432/tcp from app=web\""}
        {"allowed":false,"reason":"the forward 8000/tcp leads to db; the rule \"isolate team\" keeps shop and db apart","note":"to allow it","command":"waifuctl net allow app=db,team=web 5432/tcp --from app=web,team=shop"}
        {"allowed":true,"reason":"the forward 8000/tcp leads to db; it admits that address, whatever the rules allow"}
    "#]].assert_eq(&said);
    expect![[r#"[{"ports":["5432/tcp"],"vms":["web"]}]"#]]
        .assert_eq(&node.get("/api/v1/vms/db/access").await.json()["vms"].to_string());

    let shop = bearer(node, r#"{"role":"viewer","scope":{"team":"shop"}}"#).await;
    let address = node.get("/api/v1/vms/db").await.json()["ip"].as_str().unwrap().to_owned();
    for hidden in ["db", &address] {
        assert!(shop.ask(get(&path(&format!("shop {hidden} 5432")))).await.status.is_client_error());
    }
    let seen = shop.ask(get(RULES)).await.json();
    let seen = seen.as_array().unwrap().iter().map(|rule| format!("{} {}\n", rule["text"], rule["vms"]));
    expect![[r#"
        "allow app=db 5432/tcp from app=web" 0
        "isolate team" 1
    "#]]
    .assert_eq(&seen.collect::<String>());
}

#[tokio::test]
async fn token_for_jobs_gives_its_life_to_new_vms() {
    let cluster = cluster().await;
    let token = r#"{"role":"operator","scope":{"team":"web"},"outside":"internet","max_life":"2h"}"#;
    let jobs = bearer(&cluster.nodes[0], token).await;
    let mut said = String::new();
    for more in [value!({ "outside": "none", "expires": "3h" }), value!({ "outside": "none", "protected": true })] {
        said += &format!("{}\n", refused(&jobs, Method::POST, "/api/v1/vms", &web_vm("job", more)).await);
    }
    let made = jobs.ask(json(Method::POST, "/api/v1/vms", &web_vm("job", value!({})))).await;
    assert!(
        made.json()["vm"]["expires_at"].is_string() && made.json()["vm"]["outside"] == "internet",
        "{}",
        made.text()
    );
    for change in [r#"{"expires":"never"}"#, r#"{"outside":"all"}"#] {
        said += &format!("{}\n", refused(&jobs, Method::PATCH, "/api/v1/vms/job", change).await);
    }
    expect![[r#"
        403 not_allowed: the token's VMs live for at most 2h
        → ask an administrator, or use a token without a scope

        403 not_allowed: the token's VMs live for at most 2h, so it cannot protect one
        → ask an administrator, or use a token without a scope

        403 not_allowed: the token's VMs live for at most 2h, counted from their creation
        → ask an administrator, or use a token without a scope

        400 invalid: outside: a token with a scope can only let a VM reach less; an administrator can let it reach more
        → -

    "#]]
    .assert_eq(&said);
}
