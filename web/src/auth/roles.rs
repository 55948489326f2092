//! Extractors that check the caller's role. A handler that takes one of them cannot run without that role.

use crate::{caller::Caller, problem::Failure};
use axum::extract::FromRequestParts;
use http::request::Parts;
use waifud_control::error::ControlError;
use waifud_model::{reject::Reject, token::Role};

/// A caller who may read. Of the VMs, only those in the caller's scope.
#[derive(Debug, Clone)]
pub(crate) struct Viewer(pub(crate) Caller);

/// A caller without a scope, who may read everything that viewers may.
#[derive(Debug, Clone)]
pub(crate) struct WholeViewer;

/// A caller who may change the VMs in the caller's scope.
#[derive(Debug, Clone)]
pub(crate) struct VmOperator(pub(crate) Caller);

/// An operator without a scope, who may change everything that operators may.
#[derive(Debug, Clone)]
pub(crate) struct Operator(pub(crate) Caller);

/// A caller who may do everything.
#[derive(Debug, Clone)]
pub(crate) struct Admin(pub(crate) Caller);

fn extract(parts: &Parts, needed: Role) -> Result<Caller, Failure> {
    let caller = parts.extensions.get::<Caller>().ok_or(Failure::Unauthenticated)?;
    if caller.role >= needed { Ok(caller.clone()) } else { Err(Failure::NotAllowed { needed, role: caller.role }) }
}

fn extract_whole(parts: &Parts, needed: Role) -> Result<Caller, Failure> {
    Some(extract(parts, needed)?)
        .filter(|caller| caller.scope.is_whole())
        .ok_or(ControlError::rejected(Reject::VmsOnly).into())
}

impl<S: Sync> FromRequestParts<S> for WholeViewer {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        extract_whole(parts, Role::Viewer).map(|_| Self)
    }
}

impl<S: Sync> FromRequestParts<S> for Viewer {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        extract(parts, Role::Viewer).map(Self)
    }
}

impl<S: Sync> FromRequestParts<S> for VmOperator {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        extract(parts, Role::Operator).map(Self)
    }
}

impl<S: Sync> FromRequestParts<S> for Operator {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        extract_whole(parts, Role::Operator).map(Self)
    }
}

impl<S: Sync> FromRequestParts<S> for Admin {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        extract(parts, Role::Admin).map(Self)
    }
}
