//! The reference model's rules for the sessions of browsers.

use super::{Reference, Who, bad};
use waifud_model::{
    command::{Actor, Reply},
    event::{EventKind, Subject},
    ids::TokenId,
    reject::Reject,
    token::{ApiToken, Role, Session, SessionCommand},
};

impl Reference {
    pub(super) fn session(&mut self, actor: &Actor, who: &Who, command: &SessionCommand) -> Result<Reply, Reject> {
        let now = self.state.log_time;
        match who {
            Who::Node(_) => return Err(Reject::NotAllowed { needed: Role::Viewer }),
            Who::Person(..) => {}
        }
        let own = if let Actor::Token(id) = actor { self.state.api_tokens.get(id).cloned() } else { None };
        match (command.clone(), own) {
            (SessionCommand::CreateLink { id, hash, link_until, expires_at }, own) => {
                self.delete_tokens(|token| token.session.is_some() && token.has_expired(now));
                let ancestors = own.iter().flat_map(|own| [own.ancestors(), &[own.id]].concat()).collect();
                let session = Some(Session { ancestors, link_until: Some(link_until) });
                let rights = own.unwrap_or(ApiToken {
                    description: "browser".to_owned(),
                    ..crate::fixture::api_token(0, Role::Admin)
                });
                let expires_at = Some(rights.expires_at.unwrap_or(expires_at).min(expires_at));
                self.check_token(id, expires_at)?;
                self.state.api_tokens.insert(id, ApiToken { id, hash, expires_at, created_at: now, session, ..rights });
                Ok(self.done(Subject::Token(id), EventKind::Created))
            }
            (SessionCommand::Open(hash), Some(mut link)) if link.is_link() => {
                if self.state.api_tokens.values().any(|token| token.hash == hash) {
                    return Err(bad("token"));
                }
                link.session.iter_mut().for_each(|session| session.link_until = None);
                let id = link.id;
                self.state.api_tokens.insert(id, ApiToken { hash, ..link });
                Ok(self.done(Subject::Token(id), EventKind::Changed))
            }
            (SessionCommand::Close, Some(own)) if own.session.is_some() && !own.is_link() => self.revoke(own.id),
            _ => Err(Reject::UnknownActor),
        }
    }

    pub(super) fn note_creators(&mut self, actor: &Actor, new: TokenId) {
        let Actor::Token(id) = actor else { return };
        let tokens = &mut self.state.api_tokens;
        let behind = tokens[id].lineage().filter(|other| *other != new && tokens.contains_key(other));
        let creators = std::iter::once(*id).chain(behind).collect();
        if self.state.cluster.as_ref().is_some_and(|cluster| cluster.feature_level >= 5) {
            tokens.get_mut(&new).unwrap().creators = creators;
        }
    }

    pub(super) fn revoke(&mut self, id: TokenId) -> Result<Reply, Reject> {
        self.state.api_tokens.get(&id).ok_or(Reject::NoSuchToken(id))?;
        self.delete_tokens(|token| token.id == id);
        self.delete_tokens(|token| token.ancestors().contains(&id));
        Ok(Reply::Done)
    }

    fn delete_tokens(&mut self, which: impl Fn(&ApiToken) -> bool) {
        for (id, _) in self.state.api_tokens.extract_if(.., |_, token| which(token)).collect::<Vec<_>>() {
            self.event(Subject::Token(id), EventKind::Deleted);
        }
    }
}
