//! An OpenID Connect provider that gives whatever ID token a test wants. The suite `sso` has a real one.

use axum::{
    Json, Router,
    extract::{RawQuery, State},
    response::{IntoResponse as _, Redirect},
    routing::{get, post},
};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use http::StatusCode;
use jsonwebtoken::{
    Algorithm, EncodingKey, crypto,
    jwk::{CommonParameters, Jwk},
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::{net::TcpListener, task::JoinHandle};

fn encoded(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

pub(crate) struct Key(EncodingKey);

impl Key {
    pub(crate) fn new() -> Self {
        // A P-256 key in PKCS #8 is this prefix and the secret.
        let prefix = hex::decode("3041020100301306072a8648ce3d020106082a8648ce3d030107042730250201010420").unwrap();
        Self(EncodingKey::from_ec_der(&[prefix, rand::random::<[u8; 32]>().to_vec()].concat()))
    }

    pub(super) fn public(&self) -> Value {
        let mut key = Jwk::from_encoding_key(&self.0, Algorithm::ES256).unwrap();
        key.common = CommonParameters { key_id: Some("one".to_owned()), ..CommonParameters::default() };
        json!({ "keys": [key] })
    }

    pub(super) fn sign(&self, algorithm: &str, claims: &Value) -> String {
        let header = json!({ "alg": algorithm, "kid": "one" });
        let message = format!("{}.{}", encoded(header.to_string()), encoded(claims.to_string()));
        format!("{message}.{}", crypto::sign(message.as_bytes(), &self.0, Algorithm::ES256).unwrap())
    }
}

#[derive(Default)]
pub(super) struct Answers {
    pub(super) keys: Value,
    /// For the code `good`.
    pub(super) id_token: String,
    /// Claims, or a text that is a JWT.
    pub(super) userinfo: Value,
}

pub(crate) struct Provider {
    pub(crate) issuer: String,
    pub(super) answers: Arc<Mutex<Answers>>,
    pub(super) server: JoinHandle<()>,
}

impl Provider {
    pub(crate) async fn start(key: &Key) -> Self {
        type Shared = State<Arc<Mutex<Answers>>>;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}/", listener.local_addr().unwrap());
        let configuration = json!({
            "issuer": issuer, "authorization_endpoint": format!("{issuer}auth"), "jwks_uri": format!("{issuer}keys"),
            "token_endpoint": format!("{issuer}token"), "userinfo_endpoint": format!("{issuer}me"),
            "token_endpoint_auth_methods_supported": ["client_secret_basic", "client_secret_post"],
        });
        let token = async |State(answers): Shared, form: String| {
            // The client is registered for the secret in the body. An unknown redirect URI is answered as by Authentik.
            if !form.contains("client_secret=s3cret") || form.contains("unknown") {
                return (StatusCode::BAD_REQUEST, Json(json!({ "error": "invalid_client" })));
            }
            if !form.contains("&code=good&") {
                return (StatusCode::BAD_REQUEST, Json(json!({ "error": "invalid_grant" })));
            }
            (StatusCode::OK, Json(json!({ "id_token": answers.lock().id_token, "access_token": "a" })))
        };
        let userinfo = async |State(answers): Shared| match answers.lock().userinfo.clone() {
            Value::String(signed) => ([("content-type", "application/jwt")], signed).into_response(),
            claims => Json(claims).into_response(),
        };
        // As Pocket ID does.
        let page = async |RawQuery(query): RawQuery| {
            Redirect::to(if query.unwrap().contains("unknown") { "/interaction/error?error=x" } else { "/login" })
        };
        let answers = Arc::new(Mutex::new(Answers { keys: key.public(), ..Answers::default() }));
        let router = Router::new()
            .route("/.well-known/openid-configuration", get(async move || Json(configuration)))
            .route("/keys", get(async |State(answers): Shared| Json(answers.lock().keys.clone())))
            .route("/me", get(userinfo))
            .route("/auth", get(page))
            .route("/token", post(token))
            .with_state(answers.clone());
        let server = tokio::spawn(async { axum::serve(listener, router).await.unwrap() });
        Self { issuer, answers, server }
    }
}
