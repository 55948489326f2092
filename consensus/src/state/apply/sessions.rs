//! Commands for the sessions of browsers.

use super::{
    super::{events::Changes, rows, rules::sessions as rules, stop::Stop},
    Work, tokens,
};
use waifud_model::{
    command::{Actor, Reply},
    event::{EventKind, Subject},
    token::{ApiToken, Role, Session, SessionCommand},
};

pub(super) fn apply(work: &mut Work<'_>, actor: &Actor, command: &SessionCommand) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Viewer)?;
    match *command {
        SessionCommand::CreateLink { id, hash, link_until, expires_at } => {
            delete_expired(work)?;
            let link = rules::may_create_link(work.view, actor, (id, hash), [link_until, expires_at], work.now)?;
            tokens::insert_api(work, &link)
        }
        SessionCommand::Open(hash) => {
            let link = rules::may_open(work.view, actor, hash)?;
            let session = Some(Session { ancestors: link.ancestors().to_vec(), link_until: None });
            work.events.add(Subject::Token(link.id), EventKind::Changed, Changes::none().set("link", "used"))?;
            rows::token::replace_api(work.db, &ApiToken { hash, session, ..link })?;
            Ok(Reply::Done)
        }
        SessionCommand::Close => {
            let session = rules::may_close(work.view, actor)?;
            tokens::delete_with_sessions(work, session.id)
        }
    }
}

pub(super) fn delete_expired(work: &mut Work<'_>) -> Result<(), Stop> {
    for old in work.view.api_tokens()? {
        if old.session.is_some() && old.has_expired(work.now) {
            tokens::delete_api(work, old.id)?;
        }
    }
    Ok(())
}
