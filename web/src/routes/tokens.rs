//! `/tokens`: API tokens.

use crate::{
    app::App,
    auth::roles::Admin,
    ops::{
        answer::{changed, gone, part, warned},
        token_change,
    },
    problem::Failure,
    request::{
        extract::{Path, Query},
        idempotency::{Keyed, KeyedJson},
    },
    view,
};
use axum::{extract::State, response::Response};
use http::StatusCode;
use waifud_api::{
    page::{Page, PageQuery},
    token::{ApiToken, ApiTokenCreate, ApiTokenCreated},
};
use waifud_model::{ids::TokenId, name::NodeName};

/// How many tokens a warning names, so that it fits into a header.
const NAMED_MAX: usize = 20;

/// List the API tokens, without their secrets, which are not stored.
#[utoipa::path(get, path = "/api/v1/tokens", tag = "tokens", operation_id = "list_tokens", params(PageQuery::<TokenId>),
    responses((status = 200, body = Vec<ApiToken>)))]
pub(super) async fn list(
    _: Admin,
    State(app): State<App>,
    Query(query): Query<PageQuery<TokenId>>,
) -> Result<Response, Failure> {
    Ok(part(Page::of(view::api_tokens(&app.consensus).await?, &query)))
}

/// Create an API token.
///
/// The token's text is only in this answer, and it is never shown again.
#[utoipa::path(post, path = "/api/v1/tokens", tag = "tokens", operation_id = "create_token",
    request_body = ApiTokenCreate,
    responses((status = 201, body = ApiTokenCreated)))]
pub(super) async fn create(
    Admin(caller): Admin,
    State(app): State<App>,
    KeyedJson { key, body }: KeyedJson<ApiTokenCreate>,
) -> Result<Response, Failure> {
    let done = token_change::create(&app, &caller.author(key), body).await?;
    Ok(changed(StatusCode::CREATED, done))
}

/// Revoke an API token, on all nodes.
///
/// A node that is cut off from the others learns of it only when it is back. The header `Waifu-Warning` names such
/// nodes, and the tokens that this one has created: they stay valid, and have its id in their `creators`.
#[utoipa::path(delete, path = "/api/v1/tokens/{id}", tag = "tokens", params(("id" = String, Path)),
    responses((status = 204)))]
pub(super) async fn revoke(
    Admin(caller): Admin,
    State(app): State<App>,
    Path(id): Path<TokenId>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let answer = token_change::revoke(&app, &caller.author(key), id).await.map(gone)?;
    // The token is revoked, whether the others can be listed or not.
    let mut warnings = Vec::new();
    let absent = token_change::absent(&app).await.unwrap_or_default();
    if !absent.is_empty() {
        let names = absent.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ");
        warnings.push(format!("the token still works on nodes that are cut off, until they are back: {names}"));
    }
    let created = token_change::created_by(&app, id).await.unwrap_or_default();
    if !created.is_empty() {
        let ids = created.iter().take(NAMED_MAX).map(TokenId::to_string).collect::<Vec<_>>().join(", ");
        let more = if created.len() > NAMED_MAX { ", and more" } else { "" };
        warnings.push(format!("tokens that it has created stay valid: {ids}{more}"));
    }
    Ok(if warnings.is_empty() { answer } else { warned(&warnings.join("; "), answer) })
}
