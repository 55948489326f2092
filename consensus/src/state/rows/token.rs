//! Join tokens and API tokens as rows.

use super::{
    super::{read::corrupt, stop::Stop},
    Cells, ReadError, Word, number,
};
use rusqlite::{Connection, Row, params};
use serde::Deserialize;
use waifud_model::{
    digest::Blake3,
    ids::TokenId,
    limits::TokenLimits,
    scope::Scope,
    sso::Person,
    time::Timestamp,
    token::{ApiToken, JoinToken, Session},
};

pub(in super::super) const JOIN_COLUMNS: &str = "id, key, expires_at, uses_left, created_at";
pub(in super::super) const API_COLUMNS: &str = "id, description, hash, role, expires_at, created_at, scope";

/// The stored number of a token's id. Apply accepts only ids for which it is positive.
pub(in super::super) fn key(token: TokenId) -> i64 {
    token.get().cast_signed()
}

pub(in super::super) fn read_join(row: &Row<'_>) -> Result<JoinToken, ReadError> {
    let mut cells = Cells::of("join_tokens", row);
    Ok(JoinToken {
        id: cells.id("id", TokenId::new)?,
        key: cells.plain()?,
        expires_at: cells.time()?,
        uses_left: cells.plain()?,
        created_at: cells.time()?,
    })
}

pub(in super::super) fn insert_join(db: &Connection, token: &JoinToken) -> Result<(), Stop> {
    db.prepare_cached(
        "INSERT INTO join_tokens (id, key, expires_at, uses_left, created_at) VALUES (?1, ?2, ?3, ?4, ?5)",
    )?
    .execute(params![
        key(token.id),
        token.key,
        number("expires_at", token.expires_at.0)?,
        token.uses_left,
        number("created_at", token.created_at.0)?,
    ])?;
    Ok(())
}

pub(in super::super) fn use_join(db: &Connection, token: TokenId) -> Result<(), Stop> {
    db.prepare_cached("UPDATE join_tokens SET uses_left = uses_left - 1 WHERE id = ?1")?.execute([key(token)])?;
    Ok(())
}

pub(in super::super) fn delete_join(db: &Connection, token: TokenId) -> Result<(), Stop> {
    db.prepare_cached("DELETE FROM join_tokens WHERE id = ?1")?.execute([key(token)])?;
    Ok(())
}

pub(in super::super) fn read_api(row: &Row<'_>) -> Result<ApiToken, ReadError> {
    let mut cells = Cells::of("api_tokens", row);
    let (id, description, hash) = (cells.id("id", TokenId::new)?, cells.plain()?, Blake3(cells.plain()?));
    let role = cells.word()?;
    let expires_at: Option<i64> = cells.plain()?;
    let expires_at = match expires_at.map(u64::try_from) {
        None => None,
        Some(time) => Some(Timestamp(cells.known("expires_at", time.ok())?)),
    };
    let created_at = cells.time()?;
    let scope: Option<Vec<u8>> = cells.plain()?;
    let Packed(scope, limits, session, person, creators) =
        scope.as_deref().map(read_scope).transpose()?.unwrap_or_default();
    Ok(ApiToken { id, description, hash, role, expires_at, created_at, scope, limits, session, person, creators })
}

/// The column `scope` has the scope's labels (a map), or this list.
#[derive(Default, Deserialize)]
struct Packed(
    Scope,
    Option<TokenLimits>,
    Option<Session>,
    #[serde(default)] Option<Person>,
    #[serde(default)] Vec<TokenId>,
);

fn read_scope(bytes: &[u8]) -> Result<Packed, ReadError> {
    let labels = rmp_serde::from_slice::<Scope>(bytes).map(|scope| Packed(scope, None, None, None, Vec::new()));
    labels.or_else(|_| rmp_serde::from_slice(bytes)).map_err(corrupt("api_tokens"))
}

fn packed_scope(ApiToken { scope, limits, session, person, creators, .. }: &ApiToken) -> Result<Option<Vec<u8>>, Stop> {
    if !creators.is_empty() {
        return Ok(Some(rmp_serde::to_vec_named(&(scope, limits, session, person, creators))?));
    }
    Ok(match (limits, session, person) {
        (None, None, None) if scope.is_whole() => None,
        (None, None, None) => Some(rmp_serde::to_vec_named(scope)?),
        (.., None) => Some(rmp_serde::to_vec_named(&(scope, limits, session))?),
        _ => Some(rmp_serde::to_vec_named(&(scope, limits, session, person))?),
    })
}

pub(in super::super) fn insert_api(db: &Connection, token: &ApiToken) -> Result<(), Stop> {
    db.prepare_cached(
        "INSERT INTO api_tokens (id, description, hash, role, expires_at, created_at, scope)
         VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)",
    )?
    .execute(params![
        key(token.id),
        token.description,
        token.hash.0,
        token.role.word(),
        token.expires_at.map(|time| number("expires_at", time.0)).transpose()?,
        number("created_at", token.created_at.0)?,
        packed_scope(token)?,
    ])?;
    Ok(())
}

pub(in super::super) fn replace_api(db: &Connection, token: &ApiToken) -> Result<(), Stop> {
    delete_api(db, token.id)?;
    insert_api(db, token)
}

pub(in super::super) fn delete_api(db: &Connection, token: TokenId) -> Result<(), Stop> {
    db.prepare_cached("DELETE FROM api_tokens WHERE id = ?1")?.execute([key(token)])?;
    Ok(())
}
