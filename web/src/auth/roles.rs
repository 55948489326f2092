//! Extractors that check the caller's role. A handler that takes one of them cannot run without that role.
//!
//! The role `user` passes only [`AnyRole`] and [`VmUser`], so a route is closed to it unless it takes one of those.

use crate::{app::App, caller::Caller, problem::Failure};
use axum::extract::FromRequestParts;
use http::request::Parts;
use waifud_control::error::ControlError;
use waifud_model::{reject::Reject, token::Role};

/// A caller of any role, who may see the VMs in the caller's scope and manage the caller's own sessions.
#[derive(Debug, Clone)]
pub(crate) struct AnyRole(pub(crate) Caller);

/// A user, or a caller who may change VMs. Both may start and stop those in the caller's scope, and open their consoles.
#[derive(Debug, Clone)]
pub(crate) struct VmUser(pub(crate) Caller);

/// An operator without a scope, or one with the right to use its backups. For a certain backup, the handler must still call
/// `ops::backup::find_for`.
#[derive(Debug, Clone)]
pub(crate) struct BackupOperator(pub(crate) Caller);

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

/// What a caller needs, for routes at which that depends on the path.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Access {
    role: Role,
    allows_scope: bool,
}

impl Access {
    const ANY_ROLE: Self = Self { role: Role::User, allows_scope: true };
    pub(crate) const ANYONE: Self = Self { role: Role::Viewer, allows_scope: true };
    pub(crate) const VIEWER: Self = Self { role: Role::Viewer, allows_scope: false };
    pub(crate) const VM_OPERATOR: Self = Self { role: Role::Operator, allows_scope: true };
    pub(crate) const OPERATOR: Self = Self { role: Role::Operator, allows_scope: false };
    pub(crate) const ADMIN: Self = Self { role: Role::Admin, allows_scope: true };

    pub(crate) fn check(self, caller: &Caller) -> Result<(), Failure> {
        if caller.role < self.role {
            return Err(Failure::NotAllowed { needed: self.role, role: caller.role });
        }
        (self.allows_scope || caller.scope.is_whole()).ok_or(ControlError::rejected(Reject::VmsOnly).into())
    }
}

fn extract(parts: &Parts, needed: Access) -> Result<Caller, Failure> {
    let caller = parts.extensions.get::<Caller>().ok_or(Failure::Unauthenticated)?;
    needed.check(caller).map(|()| caller.clone())
}

/// Refuses a token with a scope that lacks the right to use backups.
pub(crate) async fn may_use_backups(app: &App, caller: &Caller) -> Result<(), Failure> {
    let actor = caller.actor.clone();
    if caller.scope.is_whole() || app.consensus.read(move |view| view.limits_of(&actor)).await?.backups {
        return Ok(());
    }
    let why = "the token has a scope, and lacks the right to use backups and to undelete (--backups)";
    Err(ControlError::rejected(Reject::BeyondToken(why.to_owned())).into())
}

impl<S: Sync> FromRequestParts<S> for AnyRole {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        extract(parts, Access::ANY_ROLE).map(Self)
    }
}

impl<S: Sync> FromRequestParts<S> for VmUser {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        let caller = extract(parts, Access::ANY_ROLE)?;
        if !caller.role.includes(Role::User) {
            return Err(Failure::NotAllowed { needed: Role::Operator, role: caller.role });
        }
        Ok(Self(caller))
    }
}

impl FromRequestParts<App> for BackupOperator {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Failure> {
        let caller = extract(parts, Access::VM_OPERATOR)?;
        may_use_backups(app, &caller).await.map(|()| Self(caller))
    }
}

impl<S: Sync> FromRequestParts<S> for WholeViewer {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        extract(parts, Access::VIEWER).map(|_| Self)
    }
}

impl<S: Sync> FromRequestParts<S> for Viewer {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        extract(parts, Access::ANYONE).map(Self)
    }
}

impl<S: Sync> FromRequestParts<S> for VmOperator {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        extract(parts, Access::VM_OPERATOR).map(Self)
    }
}

impl<S: Sync> FromRequestParts<S> for Operator {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        extract(parts, Access::OPERATOR).map(Self)
    }
}

impl<S: Sync> FromRequestParts<S> for Admin {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        extract(parts, Access::ADMIN).map(Self)
    }
}
