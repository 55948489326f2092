//! Single sign-on with a provider that misbehaves, and the codes by which programs log in.

pub(crate) mod provider;

use crate::{
    fixture::{Answer, Cluster, Node, json},
    session::{cookie, send},
};
use expect_test::expect;
use http::{Method, StatusCode};
use provider::{Key, Provider};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use waifud_api::client::reqwest::Url;

const OWN: (&str, &str) = ("origin", "https://n1:7443");
const SSO: &str = "/api/v1/cluster/sso";

async fn admin(node: &Node, method: Method, path: &str, body: Value) -> Answer {
    node.call(json(method, path, &body.to_string())).await
}

async fn set_up(nodes: u64, key: &Key) -> (Cluster, Provider) {
    let (cluster, provider) = (Cluster::start(nodes).await, Provider::start(key).await);
    let settings =
        json!({ "issuer": provider.issuer, "client_id": "waifud", "urls": [OWN.1], "client_secret": "s3cret" });
    let rule = json!({ "group": "admins", "rights": { "role": "admin" } });
    for (method, path, body) in [(Method::PATCH, SSO, settings), (Method::PUT, "/api/v1/cluster/sso/rules", rule)] {
        let answer = admin(&cluster.nodes[0], method, path, body).await;
        assert!(answer.status == StatusCode::OK && !answer.text().contains("s3cret"), "{}", answer.text());
    }
    (cluster, provider)
}

/// A sign-in at which the browser is with the provider.
struct Begun {
    cookie: String,
    state: String,
    /// Those of a good ID token.
    claims: Value,
}

async fn begin(node: &Node, provider: &Provider) -> Begun {
    let answer = send(node, "POST", "/api/v1/sign-in/begin", &[OWN], "").await;
    let cookie = cookie(&answer);
    let url = Url::parse(answer.json()["url"].as_str().unwrap()).unwrap();
    let query: BTreeMap<_, _> = url.query_pairs().collect();
    let now = node.app.clock.now().0 / 1000;
    let claims = json!({
        "iss": provider.issuer, "aud": "waifud", "sub": "7", "iat": now, "exp": now + 300, "nonce": query["nonce"],
        "preferred_username": "lead", "groups": ["admins"],
    });
    Begun { cookie, state: query["state"].to_string(), claims }
}

impl Begun {
    async fn finish(&self, node: &Node, provider: &Provider, id_token: String) -> Answer {
        provider.answers.lock().id_token = id_token;
        let body = json!({ "query": format!("code=good&state={}", self.state) }).to_string();
        send(node, "POST", "/api/v1/sign-in/finish", &[OWN, ("cookie", &self.cookie)], &body).await
    }
}

async fn sign_in(node: &Node, provider: &Provider, token: impl FnOnce(&mut Value) -> String) -> Answer {
    let mut begun = begin(node, provider).await;
    let token = token(&mut begun.claims);
    begun.finish(node, provider, token).await
}

/// The reason of a refusal, without numbers, or the person who has signed in.
fn outcome(answer: &Answer) -> String {
    assert_eq!(answer.status.is_success(), !answer.header("set-cookie").is_empty(), "{}", answer.text());
    let text = answer.json()[if answer.status.is_success() { "person" } else { "detail" }].as_str().unwrap().to_owned();
    let words = text.split(' ').map(|word| if word.parse::<u64>().is_ok() { "N" } else { word });
    words.collect::<Vec<_>>().join(" ") + "\n"
}

#[tokio::test]
async fn only_a_genuine_id_token_signs_in() {
    let key = Key::new();
    let (cluster, provider) = set_up(1, &key).await;
    let node = &cluster.nodes[0];
    let now = node.app.clock.now().0 / 1000;
    provider.answers.lock().userinfo = json!({ "sub": "7", "email": "lead@example.org" });
    let mut outcomes = String::new();
    for changes in [
        json!({}),
        json!({ "exp": now - 600 }),
        json!({ "exp": null }),
        json!({ "iat": now + 600 }),
        json!({ "nbf": "soon" }),
        json!({ "aud": "wiki" }),
        json!({ "aud": ["waifud", "wiki"] }),
        json!({ "aud": ["waifud", "wiki"], "azp": "wiki" }),
        json!({ "aud": ["waifud", "project"], "azp": "waifud" }),
        json!({ "iss": "https://other.example.org" }),
        json!({ "nonce": null }),
        json!({ "groups": ["/admins", "staff"] }),
        json!({ "groups": null }),
        json!({ "groups": null, "sub": "8" }),
        json!({ "preferred_username": null }),
        json!({ "groups": [42] }),
        json!({ "groups": null, "_claim_names": { "groups": "src1" } }),
    ] {
        let token = |claims: &mut Value| {
            let all = claims.as_object_mut().unwrap();
            all.extend(changes.as_object().unwrap().clone());
            all.retain(|_, value| !value.is_null());
            key.sign("ES256", claims)
        };
        outcomes += &outcome(&sign_in(node, &provider, token).await).replace(&provider.issuer, "ISSUER/");
    }
    let (other, mut earlier) = (Key::new(), String::new());
    for (key, algorithm) in [(&other, "ES256"), (&key, "none"), (&key, "HS256"), (&key, "RS256"), (&key, "ES256")] {
        let token = |claims: &mut Value| {
            earlier = key.sign(algorithm, claims);
            earlier.clone()
        };
        outcomes += &outcome(&sign_in(node, &provider, token).await);
    }
    let without_signature = |claims: &mut Value| key.sign("ES256", claims).rsplit_once('.').unwrap().0.to_owned() + ".";
    outcomes += &outcome(&sign_in(node, &provider, without_signature).await);
    outcomes += &outcome(&sign_in(node, &provider, |_| earlier).await);
    provider.answers.lock().keys = other.public();
    outcomes += &outcome(&sign_in(node, &provider, |claims| other.sign("ES256", claims)).await);
    expect![[r#"
        lead
        the provider's ID token expired N seconds ago by this node's clock
        the provider's ID token could not be parsed
        the provider's ID token is valid only in N seconds by this node's clock
        the provider's ID token could not be parsed
        the provider's ID token is for another audience, wiki
        the provider's ID token is for another audience, waifud, wiki
        the provider's ID token is for another audience, wiki
        lead
        the provider's ID token names another issuer, https://other.example.org
        the provider's ID token belongs to another sign-in: its nonce differs
        the account lead has no access: none of their groups has a rule: "/admins", "staff"
        the account lead has no access: the provider has sent no claim "groups", only "aud", "email", "exp", "iat", "iss", "nonce", "preferred_username", "sub"
        the provider answers ISSUER/me with the claims of another person
        lead@example.org
        the account lead has no access: none of their groups has a rule: "42"
        the account lead has no access: it is in more groups than the provider sends
        the provider's ID token is not signed by any key that the provider publishes
        the provider's ID token is not signed
        the provider's ID token is signed with the algorithm HS256, which waifud does not accept
        the provider's ID token is not signed by any key that the provider publishes
        lead
        the provider's ID token is not signed
        the provider's ID token belongs to another sign-in: its nonce differs
        lead
    "#]].assert_eq(&outcomes);
}

#[tokio::test]
async fn sign_in_ends_once_and_in_its_own_browser() {
    let key = Key::new();
    let (cluster, provider) = set_up(1, &key).await;
    let node = &cluster.nodes[0];
    let (first, second) = (begin(node, &provider).await, begin(node, &provider).await);
    let second = Begun { cookie: first.cookie.clone(), ..second };
    let mut outcomes = String::new();
    for begun in [&first, &first, &second] {
        outcomes += &outcome(&begun.finish(node, &provider, key.sign("ES256", &begun.claims)).await);
    }
    for headers in [&[("origin", "https://evil.example.org")][..], &[("origin", "https://n9"), ("host", "n9")]] {
        outcomes += &outcome(&send(node, "POST", "/api/v1/sign-in/begin", headers, "").await);
    }
    let settings = json!({ "issuer": provider.issuer.trim_end_matches('/') });
    outcomes += &outcome(&admin(node, Method::PATCH, SSO, settings).await).replace(&provider.issuer, "ISSUER/");
    outcomes += &outcome(&admin(node, Method::PATCH, SSO, json!({ "issuer": "http://id.example.org" })).await);
    expect![[r#"
        lead
        this sign-in is unknown: it was used before, took over ten minutes, or began on another node
        this sign-in began in another browser, or this one keeps no cookies
        the request carries no token, or one that is unknown, expired or revoked
        single sign-on is not set up for the address https://n9
        the provider calls itself ISSUER/, with a slash at the end
        http://id.example.org is no HTTPS address; only a provider on the node itself may use HTTP
    "#]]
    .assert_eq(&outcomes);
}

#[tokio::test]
async fn session_needs_neither_the_provider_nor_a_quorum() {
    let key = Key::new();
    let (cluster, provider) = set_up(3, &key).await;
    let node = &cluster.nodes[0];
    let session = cookie(&sign_in(node, &provider, |claims| key.sign("ES256", claims)).await);
    cluster.lose_quorum();
    let refused = sign_in(node, &provider, |claims| key.sign("ES256", claims)).await;
    assert!(outcome(&refused).starts_with("a new session needs a quorum"), "{}", refused.text());
    provider.server.abort();
    assert!(provider.server.await.is_err());
    let down = send(node, "POST", "/api/v1/sign-in/begin", &[OWN], "").await;
    assert!(outcome(&down).starts_with("the provider does not answer"), "{}", down.text());
    assert_eq!(send(node, "GET", "/api/v1/tokens", &[("cookie", &session)], "").await.status, StatusCode::OK);
}

#[tokio::test]
async fn code_is_approved_once_at_any_node() {
    let key = Key::new();
    let (cluster, provider) = set_up(2, &key).await;
    let [panel, asked] = [&cluster.nodes[0], &cluster.nodes[1]];
    let session = cookie(&sign_in(panel, &provider, |claims| key.sign("ES256", claims)).await);
    let create = async || send(asked, "POST", "/api/v1/sign-in/codes", &[], r#"{"client":"a test"}"#).await.json();
    let poll = async |code: &Value, secret: &Value| {
        let body = json!({ "code": code["code"], "secret": secret }).to_string();
        send(asked, "POST", "/api/v1/sign-in/codes/poll", &[], &body).await
    };
    let decide = async |method, code: &Value| {
        let path = format!("/api/v1/session/codes/{}", code["code"].as_str().unwrap().to_lowercase());
        send(panel, method, &path, &[OWN, ("cookie", &session)], "").await
    };
    let code = create().await;
    assert!(code["url"].as_str().unwrap().starts_with("https://n1:7443/approve?code=n2-"), "{code}");
    assert_eq!(poll(&code, &code["secret"]).await.json(), json!({}));
    assert_eq!(decide("GET", &code).await.json()["client"], "a test");
    assert_eq!(decide("POST", &code).await.status, StatusCode::NO_CONTENT);
    assert_eq!(decide("POST", &code).await.status, StatusCode::NOT_FOUND);
    assert_eq!(poll(&code, &json!("a guess")).await.status, StatusCode::NOT_FOUND);
    let bearer = format!("Bearer {}", poll(&code, &code["secret"]).await.json()["token"].as_str().unwrap());
    assert_eq!(poll(&code, &code["secret"]).await.status, StatusCode::NOT_FOUND);
    let who = async || send(asked, "GET", "/api/v1/session", &[("authorization", &bearer)], "").await;
    assert_eq!(who().await.json()["person"], "lead");

    let other = create().await;
    assert_eq!(decide("DELETE", &other).await.status, StatusCode::NO_CONTENT);
    assert_eq!(poll(&other, &other["secret"]).await.status, StatusCode::FORBIDDEN);

    let created = r#"{"role":"viewer","description":"monitoring"}"#;
    send(asked, "POST", "/api/v1/tokens", &[("authorization", &bearer)], created).await;
    let path = "/api/v1/cluster/sso/rules?group=admins&consistency=linearizable";
    let unmapped = admin(asked, Method::DELETE, path, json!({})).await.json();
    assert_eq!((&unmapped["sessions"], &unmapped["revoked"][0]["person"]), (&json!(2), &json!("lead")), "{unmapped}");
    assert_eq!(who().await.status, StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn unverified_address_admits_nobody() {
    let key = Key::new();
    let (cluster, provider) = set_up(1, &key).await;
    let node = &cluster.nodes[0];
    admin(node, Method::PATCH, SSO, json!({ "groups_claim": "email" })).await;
    let rule = json!({ "group": "boss@example.org", "rights": { "role": "admin" } });
    admin(node, Method::PUT, "/api/v1/cluster/sso/rules", rule).await;
    for (in_token, in_userinfo, is_admitted) in [
        (Some(json!(true)), None, true),
        (None, None, true),
        (Some(json!(false)), None, false),
        (Some(json!("false")), None, false),
        (None, Some(false), false),
    ] {
        let userinfo = key.sign("ES256", &json!({ "sub": "7", "email_verified": in_userinfo }));
        provider.answers.lock().userinfo = userinfo.into();
        let token = |claims: &mut Value| {
            claims["email"] = json!("boss@example.org");
            claims.as_object_mut().unwrap().extend(in_token.map(|value| ("email_verified".to_owned(), value)));
            key.sign("ES256", claims)
        };
        let said = outcome(&sign_in(node, &provider, token).await);
        assert!(if is_admitted { said == "lead\n" } else { said.contains("has not verified its address") }, "{said}");
    }
}

#[tokio::test]
async fn test_names_only_the_refused_redirect_uri() {
    let (cluster, _provider) = set_up(1, &Key::new()).await;
    let set = async |settings| admin(&cluster.nodes[0], Method::PATCH, SSO, settings).await;
    let answer = set(json!({ "urls": ["https://unknown:7443", OWN.1] })).await;
    assert!(answer.text().contains("add them to its client: https://unknown:7443/sign-in\""), "{}", answer.text());
    assert!(outcome(&set(json!({ "client_secret": "wrong" })).await).contains("does not accept the client's id"));
}

#[tokio::test]
async fn link_prefers_the_address_that_people_use() {
    let (cluster, _provider) = set_up(1, &Key::new()).await;
    let link = cluster.nodes[0].post("/api/v1/session/links", "").await.json();
    assert_eq!(link["urls"][0], format!("{}/sign-in#{}", OWN.1, link["token"].as_str().unwrap()));
}
