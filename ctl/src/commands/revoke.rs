//! `token revoke`, with the tokens that go back to the named one or to a person; and the dry run of `cluster token revoke`.

use crate::{
    confirm,
    context::Context,
    exit::Failure,
    output::{Row, printable, stderr},
    views::token::purpose,
    wait,
};
use std::{cmp::Reverse, collections::BTreeSet};
use waifud_api::{
    exit::Exit,
    token::{ApiToken, JoinToken},
};
use waifud_model::ids::TokenId;

/// Shows the token that would be revoked. `list` is the command that lists all tokens.
pub(super) fn would_revoke<T: Row>(
    context: &Context,
    mut tokens: Vec<T>,
    id: TokenId,
    list: &str,
) -> Result<(), Failure> {
    tokens.retain(|token| token.name() == id.to_string());
    if tokens.is_empty() {
        return Err(Failure::ended(Exit::NotFound, format!("there is no token {id}"), list));
    }
    context.hint("would revoke this token");
    context.out.list(&tokens)
}

/// Names tokens on stderr, before a question about them.
pub(super) fn announce(api: &[ApiToken], join: &[JoinToken]) {
    for token in api {
        stderr(&format!("- token {}  {}  {}\n", token.id, token.role, printable(&purpose(token))));
    }
    for token in join {
        stderr(&format!("- join token {}\n", token.id));
    }
}

/// Revokes a token. Those that it has created are listed, and go with it after a yes.
pub(super) async fn one(context: &Context, id: TokenId, keep_created: bool, dry_run: bool) -> Result<(), Failure> {
    if keep_created && !dry_run {
        return revoke(context, id).await;
    }
    let all = Tokens::read(context).await?;
    let mut created = all.clone();
    created.api.retain(|token| !token.session && token.creators.contains(&id));
    created.join.retain(|token| token.creators.contains(&id));
    let held = if created.is_empty() { Vec::new() } else { held(context, &all.api).await? };
    // A token may revoke its predecessor.
    created.api.retain(|token| !held.contains(&token.id));
    if dry_run {
        would_revoke(context, all.api, id, "waifuctl token list")?;
        if !keep_created && !created.is_empty() {
            context.hint("and these, which it has created:");
            announce(&created.api, &created.join);
        }
        return Ok(());
    }
    if created.is_empty() || all.api.iter().all(|token| token.id != id) {
        return revoke(context, id).await;
    }
    announce(&created.api, &created.join);
    let question = format!("{id} has created these tokens; --keep-created leaves them valid. Revoke them with it?");
    confirm::agree(context, &question).await?;
    revoke_all(context, all, &held, |tokens| {
        let is_created = |token: &ApiToken| !token.session && token.creators.contains(&id) && !held.contains(&token.id);
        tokens.api.retain(|token| token.id == id || is_created(token));
        tokens.join.retain(|token| token.creators.contains(&id));
    })
    .await
}

/// How the user has named a person.
#[derive(Debug)]
pub(super) enum Who {
    Name(String),
    Subject(String),
}

/// Revokes the sessions and tokens of one person, whatever names they have had.
pub(super) async fn of_person(context: &Context, who: Who, dry_run: bool) -> Result<(), Failure> {
    let all = Tokens::read(context).await?;
    let (Who::Name(text) | Who::Subject(text)) = &who;
    let shown = printable(text);
    let missing = || {
        let message = format!("{shown} has no session and no token; the case of letters counts");
        Failure::ended(Exit::NotFound, message, "waifuctl token list -o wide")
    };
    let subject = match &who {
        Who::Subject(subject) => subject.clone(),
        Who::Name(name) => {
            let named = all.api.iter().filter(|token| token.person.as_ref() == Some(name));
            let subjects: BTreeSet<_> = named.filter_map(|token| token.subject.clone()).collect();
            if subjects.len() > 1 {
                let message = format!("several people are called {shown}: {}", Vec::from_iter(subjects).join(", "));
                let hint = "find the right one with waifuctl token list -o wide, then: waifuctl token revoke --subject SUBJECT";
                return Err(Failure::ended(Exit::Conflict, message, hint));
            }
            subjects.into_iter().next().ok_or_else(missing)?
        }
    };
    let choose = |tokens: &mut Tokens| {
        tokens.api.retain(|token| token.subject.as_ref() == Some(&subject));
        tokens.join.retain(|token| token.subject.as_ref() == Some(&subject));
    };
    let mut theirs = all.clone();
    choose(&mut theirs);
    if theirs.is_empty() {
        return Err(missing());
    }
    context.out.list(&theirs.api)?;
    announce(&[], &theirs.join);
    if dry_run {
        return Ok(());
    }
    confirm::agree(context, "Revoke all of these?").await?;
    let held = held(context, &all.api).await?;
    revoke_all(context, all, &held, choose).await?;
    context.hint("They can sign in again, unless you block them at the provider. waifuctl audit --by person:NAME shows what they have done.");
    Ok(())
}

#[derive(Debug, Clone)]
struct Tokens {
    api: Vec<ApiToken>,
    join: Vec<JoinToken>,
}

impl Tokens {
    async fn read(context: &Context) -> Result<Self, Failure> {
        let api = context.value(context.client.api_tokens().await?);
        Ok(Self { api, join: context.value(context.client.join_tokens().await?) })
    }

    fn is_empty(&self) -> bool {
        self.api.is_empty() && self.join.is_empty()
    }
}

/// The token with which this command runs. If it is a session, those with which it would end follow.
async fn held(context: &Context, all: &[ApiToken]) -> Result<Vec<TokenId>, Failure> {
    let find = |id: TokenId| all.iter().find(|token| token.id == id);
    let Some(own) = context.value(context.client.session().await?).token_id.and_then(find) else {
        return Ok(Vec::new());
    };
    let mut held = Vec::new();
    for token in std::iter::once(own).chain(own.creators.iter().filter_map(|id| find(*id))) {
        held.push(token.id);
        if !token.session {
            break;
        }
    }
    Ok(held)
}

/// Revokes the tokens that `choose` retains, also those that their holders create meanwhile. The `held` ones go last.
async fn revoke_all(
    context: &Context,
    mut tokens: Tokens,
    held: &[TokenId],
    choose: impl Fn(&mut Tokens),
) -> Result<(), Failure> {
    let mut done = BTreeSet::new();
    loop {
        choose(&mut tokens);
        let last = held.iter().rfind(|id| tokens.api.iter().any(|token| token.id == **id)).copied();
        tokens.api.retain(|token| !held.contains(&token.id) && done.insert(token.id));
        tokens.join.retain(|token| done.insert(token.id));
        if tokens.is_empty() {
            return if let Some(id) = last { revoke(context, id).await } else { Ok(()) };
        }
        for JoinToken { id, .. } in &tokens.join {
            unless_gone(
                wait::accepted(context.client.revoke_join_token(*id)).await.map(|answer| context.value(answer)),
            )?;
            context.progress.done(&format!("the join token {id} is revoked"), "");
        }
        // Creators go after what they have created. So a command that was interrupted can be repeated.
        tokens.api.sort_by_key(|token| Reverse((token.created_at, token.creators.len())));
        for token in &tokens.api {
            unless_gone(revoke(context, token.id).await)?;
        }
        tokens = Tokens::read(context).await?;
    }
}

fn unless_gone(revoked: Result<(), Failure>) -> Result<(), Failure> {
    match revoked {
        Err(failure) if failure.exit() == Exit::NotFound => Ok(()),
        other => other,
    }
}

async fn revoke(context: &Context, id: TokenId) -> Result<(), Failure> {
    context.value(wait::accepted(context.client.revoke_api_token(id)).await?);
    context.progress.done(&format!("{id} is revoked"), "");
    Ok(())
}
