//! The calls for single sign-on.

use super::{Answer, Client, ClientError, IdempotencyKey, request::Body};
use crate::{
    paths,
    sso::{
        LoginCode, LoginOutcome, LoginPoll, LoginRequest, SignInWays, Sso, SsoChanged, SsoMap, SsoUnmapQuery, SsoUpdate,
    },
    vm_change::DryRunQuery,
};
use reqwest::Method;

impl Client {
    pub async fn sso(&self) -> Result<Answer<Sso>, ClientError> {
        self.get(paths::SSO).await
    }

    /// Tests the provider, and then sets it.
    pub async fn set_sso(&self, update: &SsoUpdate, dry_run: bool) -> Result<Answer<SsoChanged>, ClientError> {
        self.change_sso(Method::PATCH, paths::queried(paths::SSO, &DryRunQuery { dry_run }), self.json(update)?).await
    }

    pub async fn unset_sso(&self, dry_run: bool) -> Result<Answer<SsoChanged>, ClientError> {
        self.change_sso(Method::DELETE, paths::queried(paths::SSO, &DryRunQuery { dry_run }), Body::Empty).await
    }

    pub async fn map_group(&self, rule: &SsoMap, dry_run: bool) -> Result<Answer<SsoChanged>, ClientError> {
        self.change_sso(Method::PUT, paths::queried(paths::SSO_RULES, &DryRunQuery { dry_run }), self.json(rule)?).await
    }

    pub async fn unmap_group(&self, group: &str, dry_run: bool) -> Result<Answer<SsoChanged>, ClientError> {
        let query = SsoUnmapQuery { group: group.to_owned(), dry_run };
        self.change_sso(Method::DELETE, paths::queried(paths::SSO_RULES, &query), Body::Empty).await
    }

    async fn change_sso(&self, method: Method, path: String, body: Body) -> Result<Answer<SsoChanged>, ClientError> {
        self.without_timeout(self.write(method, path, body, &IdempotencyKey::random())).await
    }

    /// This needs no token.
    pub async fn sign_in_ways(&self) -> Result<Answer<SignInWays>, ClientError> {
        self.get(paths::SIGN_IN).await
    }

    /// Asks for a code that a person can approve in the panel. This needs no token.
    pub async fn login_code(&self, request: &LoginRequest) -> Result<Answer<LoginCode>, ClientError> {
        self.post(paths::LOGIN_CODES.to_owned(), self.json(request)?, &IdempotencyKey::random()).await
    }

    /// Asks whether the code was approved. Only the node that gave it knows.
    pub async fn poll_login(&self, code: &LoginCode) -> Result<Answer<LoginOutcome>, ClientError> {
        let poll = LoginPoll { code: code.code.clone(), secret: code.secret.clone() };
        self.post(paths::LOGIN_POLL.to_owned(), self.json(&poll)?, &IdempotencyKey::random()).await
    }
}
