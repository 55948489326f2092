//! One-time links, and the sessions of browsers that they open.

use crate::fixture::*;
use waifud_model::{
    command::{Actor, Command},
    digest::Blake3,
    reject::Reject,
    time::Timestamp,
    token::{ApiToken, Role, SessionCommand},
};

const OPEN: Command = Command::Session(SessionCommand::Open(Blake3([7; 32])));

fn link(n: u8) -> Command {
    let [link_until, expires_at] = [HOUR, 100 * HOUR].map(|after| Timestamp(START.0 + after));
    Command::Session(SessionCommand::CreateLink { id: token_id(n), hash: Blake3([n; 32]), link_until, expires_at })
}

pub(crate) fn one_of_each(n: u8) -> Vec<Command> {
    vec![link(n), OPEN, Command::Session(SessionCommand::Close)]
}

fn token(n: u8) -> Actor {
    Actor::Token(token_id(n))
}

#[test]
fn session_has_its_creators_rights_and_ends_with_them() {
    let mut bench = Bench::cluster(1);
    let expires_at = Some(Timestamp(START.0 + 2 * HOUR));
    bench.done(Command::CreateApiToken(Box::new(ApiToken {
        expires_at,
        scope: scope(),
        ..api_token(20, Role::Viewer)
    })));
    for (actor, command) in [(20, link(21)), (21, OPEN), (21, link(22))] {
        bench.by(token(actor), command).unwrap();
    }
    assert_eq!(bench.by(token(21), OPEN).unwrap_err(), Reject::UnknownActor, "a link works once");
    let last = bench.view().api_token(token_id(22)).unwrap().unwrap();
    assert_eq!((last.role, last.scope, last.expires_at), (Role::Viewer, scope(), expires_at));
    bench.done(Command::RevokeApiToken(token_id(20)));
    assert_eq!(bench.view().api_token(token_id(22)).unwrap(), None);
}

#[test]
fn links_are_limited_and_expire() {
    let mut bench = Bench::cluster(1);
    bench.done(Command::CreateApiToken(Box::new(api_token(20, Role::Viewer))));
    assert_eq!((101..200).take_while(|n| bench.by(token(20), link(*n)).is_ok()).count(), 64);
    let later = Timestamp(START.0 + HOUR);
    assert_eq!(bench.apply(&envelope(token(101), "late", later, OPEN)).unwrap().unwrap_err(), Reject::UnknownActor);
    bench.apply(&envelope(token(20), "again", later, link(200))).unwrap().unwrap();
    assert_eq!(bench.view().api_token(token_id(101)).unwrap(), None);
}
