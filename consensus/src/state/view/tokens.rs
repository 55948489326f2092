//! Finds who is behind a token. The record of an API token says that since feature level 5. For older ones and for join tokens,
//! it comes from the events of their creation, while those are stored.

use super::View;
use crate::state::{BySubject, EventQuery, read::ReadError};
use std::collections::{BTreeMap, BTreeSet};
use waifud_model::{
    command::Actor,
    event::{Event, EventKind, Subject, SubjectKind},
    ids::TokenId,
    sso::{Person, Sso},
    token::{ApiToken, JoinToken},
};

/// The origins of all tokens, also of those that are gone.
#[derive(Debug)]
pub struct TokenOrigins(BTreeMap<TokenId, Origin>);

#[derive(Debug, Default)]
struct Origin {
    /// The nearest first.
    creators: Vec<TokenId>,
    person: Option<Person>,
}

impl TokenOrigins {
    /// The token that created this one, then all those behind it.
    pub fn creators(&self, id: TokenId) -> Vec<TokenId> {
        let mut seen = BTreeSet::from([id]);
        let mut found = Vec::new();
        let mut next = Some(id);
        let mut visited = 0;
        while let Some(id) = next {
            let direct = self.0.get(&id).into_iter().flat_map(|origin| &origin.creators);
            found.extend(direct.copied().filter(|creator| seen.insert(*creator)));
            next = found.get(visited).copied();
            visited += 1;
        }
        found
    }

    /// The person who created the token, or one of its creators.
    pub fn person(&self, id: TokenId) -> Option<&Person> {
        std::iter::once(id).chain(self.creators(id)).find_map(|id| self.0.get(&id)?.person.as_ref())
    }
}

impl From<&Event> for Origin {
    fn from(created: &Event) -> Self {
        let field = |name: &str| created.changes.iter().find(|change| change.field == name)?.new.clone();
        let person = field("subject").zip(field("group")).map(|(subject, group)| Person {
            name: field("description").unwrap_or_default(),
            subject,
            group,
            follows_rule: true,
        });
        Self { creators: if let Actor::Token(id) = created.actor { vec![id] } else { Vec::new() }, person }
    }
}

impl View<'_> {
    pub fn token_origins(&self) -> Result<TokenOrigins, ReadError> {
        let subject = Some(BySubject::Kind(SubjectKind::Token));
        let query = EventQuery { subject, kinds: vec![EventKind::Created], ..EventQuery::first(u32::MAX) };
        let mut origins: BTreeMap<TokenId, Origin> = BTreeMap::new();
        for event in self.events(&query)? {
            if let Subject::Token(id) = event.subject {
                origins.insert(id, Origin::from(&event));
            }
        }
        for token in self.api_tokens()? {
            let origin = origins.entry(token.id).or_default();
            origin.creators.extend(token.lineage());
            origin.person = token.person;
        }
        Ok(TokenOrigins(origins))
    }

    /// The tokens that people have created with a right which this change takes from them, with the sessions of those tokens.
    pub fn tokens_taken(&self, before: &Sso, after: &Sso) -> Result<(Vec<ApiToken>, Vec<JoinToken>), ReadError> {
        let is_taken = |person: &Person| before.takes_tokens_of(after, person);
        let mut api = self.api_tokens()?;
        api.retain(|token| token.signed_in().is_none() && token.person.as_ref().is_some_and(is_taken));
        let mut join = self.join_tokens()?;
        if !join.is_empty() {
            let origins = self.token_origins()?;
            join.retain(|token| origins.person(token.id).is_some_and(is_taken));
        }
        Ok((api, join))
    }
}
