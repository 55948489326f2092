//! Commands that replace the cluster's CAs. For HTTPS, the new one is added, and later the old one is retired.

use super::{
    super::{events::Changes, rows, rules, stop::Stop},
    Work, tokens,
};
use waifud_model::{
    ca::CertificateAuthority,
    command::Reply,
    digest::Blake3,
    event::{EventKind, Subject},
    token::Role,
};

/// Adds the CA that will replace the one for HTTPS. It replaces another one that was added before.
pub(super) fn add_https(work: &mut Work<'_>, new: &CertificateAuthority) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Admin)?;
    let present = rules::cas::may_add_https(work.view, new)?;
    rows::https_ca::delete_next(work.db)?;
    rows::https_ca::insert(work.db, new, work.now)?;
    let changes = match present.get(1) {
        Some(replaced) => Changes::none().diff("next_https_ca", &digest(replaced), &digest(new)),
        None => Changes::none().set("next_https_ca", digest(new)),
    };
    work.events.add(Subject::Cluster, EventKind::Changed, changes)?;
    Ok(Reply::Done)
}

/// Deletes the CA for HTTPS, so that the added one takes its place.
pub(super) fn retire_https(work: &mut Work<'_>) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Admin)?;
    let (old, new) = rules::cas::may_retire_https(work.view)?;
    rows::https_ca::delete_first(work.db)?;
    let changes = Changes::none().diff("https_ca", &digest(&old), &digest(&new));
    work.events.add(Subject::Cluster, EventKind::Changed, changes)?;
    Ok(Reply::Done)
}

pub(super) fn replace_for_nodes(work: &mut Work<'_>, new: &CertificateAuthority) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Admin)?;
    let old = rules::cas::may_replace_for_nodes(work.view, new)?;
    rows::cluster::set_ca(work.db, new)?;
    // They contain the fingerprint of the old CA, so no machine could join with them.
    for token in work.view.join_tokens()? {
        tokens::delete_join(work, token.id)?;
    }
    let changes = Changes::none().diff("ca_cert", &Blake3::of(&old), &digest(new));
    work.events.add(Subject::Cluster, EventKind::Changed, changes)?;
    Ok(Reply::Done)
}

fn digest(ca: &CertificateAuthority) -> Blake3 {
    Blake3::of(&ca.certificate)
}
