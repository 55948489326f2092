//! Reads paths, queries and headers. Unlike with axum's extractors, errors become problems like all others.

use super::field_errors::plain;
use crate::problem::Failure;
use axum::extract::{FromRequestParts, Path as AxumPath, Query as AxumQuery};
use http::{Uri, request::Parts, uri::InvalidUri};
use serde::de::DeserializeOwned;
use std::{fmt::Display, str::FromStr};
use waifud_api::{headers, problem::FieldError, select::ObjectName};
use waifud_model::event::SubjectKindError;

/// The one variable part of the path.
#[derive(Debug)]
pub(crate) struct Path<T>(pub(crate) T);

impl<T: FromStr<Err: Display>, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        let AxumPath(text) = AxumPath::<String>::from_request_parts(parts, state)
            .await
            .map_err(|error| Failure::Path(error.body_text()))?;
        segment(&text).map(Self)
    }
}

#[derive(Debug)]
pub(crate) struct Pair<A, B>(pub(crate) (A, B));

impl<A: FromStr<Err: Display>, B: FromStr<Err: Display>, S: Send + Sync> FromRequestParts<S> for Pair<A, B> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        let AxumPath((first, second)) = AxumPath::<(String, String)>::from_request_parts(parts, state)
            .await
            .map_err(|error| Failure::Path(error.body_text()))?;
        Ok(Self((segment(&first)?, segment(&second)?)))
    }
}

fn segment<T: FromStr<Err: Display>>(text: &str) -> Result<T, Failure> {
    text.parse().map_err(|error: T::Err| Failure::Path(error.to_string()))
}

/// The two variable parts of a path that name any object: its kind and its name.
#[derive(Debug)]
pub(crate) struct ObjectPath(pub(crate) ObjectName);

impl<S: Send + Sync> FromRequestParts<S> for ObjectPath {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        let AxumPath((kind, name)) = AxumPath::<(String, String)>::from_request_parts(parts, state)
            .await
            .map_err(|error| Failure::Path(error.body_text()))?;
        let kind = kind.parse().map_err(|error: SubjectKindError| Failure::Path(format!("the kind: {error}")))?;
        ObjectName::new(kind, &name).map(Self).map_err(|error| Failure::Path(error.to_string()))
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Unchecked(pub(crate) bool);

impl<S: Send + Sync> FromRequestParts<S> for Unchecked {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        let value = parts.headers.get(headers::UNCHECKED);
        Ok(Self(value.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"))))
    }
}

/// The query of a route, without the parameters that every request may have. Unknown parameters are refused, so each
/// route must see only its own.
#[derive(Debug)]
pub(crate) struct Query<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        let query = parts.uri.query().unwrap_or_default();
        let mut pairs: Vec<&str> = query.split('&').filter(|pair| !is_common(pair)).collect();
        let mut errors = Vec::new();
        // Serde stops at the first wrong parameter. The others are found without it.
        loop {
            match read(&pairs) {
                Ok(value) if errors.is_empty() => return Ok(Self(value)),
                Ok(_) => return Err(Failure::Parameters(errors)),
                Err(why) => {
                    let count = pairs.len();
                    let Some((name, why)) = why.split_once(": ") else {
                        // A required parameter that was wrong is missing now.
                        return Err(if errors.is_empty() { Failure::Query(why) } else { Failure::Parameters(errors) });
                    };
                    pairs.retain(|pair| pair.split('=').next() != Some(name));
                    errors.push(FieldError { field: name.to_owned(), message: plain(why) });
                    // A required parameter is missing, or the name was encoded.
                    if pairs.len() == count {
                        return Err(Failure::Parameters(errors));
                    }
                }
            }
        }
    }
}

/// Parses the pairs of a query. The error is a text that begins with the parameter's name, if it is known.
fn read<T: DeserializeOwned>(pairs: &[&str]) -> Result<T, String> {
    let uri: Uri = format!("/?{}", pairs.join("&")).parse().map_err(|error: InvalidUri| error.to_string())?;
    let read = AxumQuery::try_from_uri(&uri);
    read.map(|AxumQuery(value)| value).map_err(|error| {
        let text = error.body_text();
        text.trim_start_matches("Failed to deserialize query string: ").to_owned()
    })
}

/// True for parameters that [`freshness`](super::freshness) reads on every route.
fn is_common(pair: &str) -> bool {
    pair.starts_with("consistency=")
}
