//! Adds a context to the user's configuration, for `login` and `context add`.

use crate::{
    exit::Failure,
    settings::{ContextName, SavedContext, Settings},
};
use std::os::unix::net::UnixStream;
use waifud_api::{client::Endpoint, exit::Exit};

/// Says which context is the default now.
pub(crate) fn in_use(settings: &Settings) -> String {
    match &settings.current {
        Some(name) => format!("{name} is the default now"),
        None => "the local socket is the default".to_owned(),
    }
}

/// Whether this user can use the local socket of a node on this machine.
pub(crate) fn has_local_node() -> bool {
    match Endpoint::local() {
        Endpoint::Unix(path) => UnixStream::connect(path).is_ok(),
        Endpoint::Https { .. } => false,
    }
}

/// Saves a new context. The first one becomes the default, unless that would replace the local socket of a node, which
/// needs no token and may do everything.
pub(crate) fn put(
    settings: &mut Settings,
    name: &ContextName,
    place: SavedContext,
    has_local_node: bool,
) -> Result<(), Failure> {
    if settings.contexts.contains_key(name) {
        let message = format!("the context {name} already exists");
        return Err(Failure::ended(Exit::Conflict, message, format!("waifuctl context remove {name}")));
    }
    settings.contexts.insert(name.clone(), place);
    if !has_local_node {
        settings.current.get_or_insert_with(|| name.clone());
    }
    settings.save()
}

/// How to use a new context that is not the default; none if it is.
pub(crate) fn how_to_use(settings: &Settings, name: &ContextName) -> Option<String> {
    let is_default = settings.current.as_ref() == Some(name);
    (!is_default)
        .then(|| format!("to use it: waifuctl --context {name} list; as the default: waifuctl context use {name}"))
}
