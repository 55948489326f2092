//! Chooses the generation that a request's `If-Match` expects.

use crate::{
    app::App,
    problem::Failure,
    request::{
        conditional::{CATCH_UP, IfMatch, desired, if_match, vm_in},
        vm_ref::VmRef,
    },
    view::find_vm,
};
use axum::extract::FromRequestParts;
use http::request::Parts;
use waifud_api::headers::VM_ID;
use waifud_control::error::FOREIGN_TAG;
use waifud_model::{
    ids::{Generation, VmId},
    scope::Scope,
};

impl FromRequestParts<App> for IfMatch {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Failure> {
        let Some(tags) = if_match(&parts.headers)? else { return Ok(Self(None)) };
        let generation = |tag: &String| desired(tag).parse().ok().map(Generation);
        if tags.len() > 1 || (parts.headers.contains_key(VM_ID) && tags.iter().any(|tag| vm_in(tag).is_some())) {
            let (vm, now) = current(parts, app).await?;
            let own = tags.iter().filter(|tag| vm_in(tag).is_none_or(|id| vm.is_none_or(|vm| vm == id)));
            let best = own.filter_map(generation).max_by_key(|asked| (Some(*asked) == now, *asked));
            return Ok(Self(Some(best.unwrap_or(FOREIGN_TAG))));
        }
        Ok(Self(Some(tags.first().and_then(generation).unwrap_or(FOREIGN_TAG))))
    }
}

/// The request's VM and its generation, or else that of the cluster's cloud-init defaults. The state machine compares only
/// one generation, so this chooses among several.
async fn current(parts: &mut Parts, app: &App) -> Result<(Option<VmId>, Option<Generation>), Failure> {
    // Without a quorum, a VM's power can still be changed.
    if let Err(error) = app.consensus.linearize(CATCH_UP).await {
        tracing::debug!(%error, "a generation is chosen by what this node knows");
    }
    let vm = VmRef::from_request_parts(parts, app).await.ok();
    let read = app.consensus.read(move |view| match &vm {
        Some(vm) => Ok(find_vm(view, &Scope::default(), vm)?.ok().map(|(vm, _)| (vm.id, vm.generation)).unzip()),
        None => Ok((None, Some(view.cloud_defaults()?.generation))),
    });
    Ok(read.await?)
}
