//! Tests of single sign-on: who gets a session, with which rights, and what ends it.

use crate::{fixture::*, forwards::bench};
use waifud_consensus::state::{ByActor, EventQuery};
use waifud_model::{
    command::{Actor, Command},
    digest::Blake3,
    ids::TokenId,
    limits::TokenLimits,
    reject::Reject,
    sso::{GroupRule, Provider, SignIn, SsoCommand},
    time::Timestamp,
    token::{ApiToken, Role, SessionCommand},
};

const ISSUER: &str = "https://id.example.org";

fn set(issuer: &str) -> Command {
    Command::Sso(SsoCommand::SetProvider(Some(Box::new(Provider {
        issuer: issuer.to_owned(),
        client_id: "waifud".to_owned(),
        secret: Some("the client's secret".to_owned()),
        ca: None,
        urls: vec!["https://vms.example.org:7443".to_owned()],
        scopes: Vec::new(),
        groups_claim: "groups".to_owned(),
        session_seconds: 3600,
    }))))
}

/// Operators get a scope and limits.
fn map(group: &str, role: Role, position: Option<u32>) -> Command {
    let (scope, limits) =
        if role == Role::Operator { (scope(), Some(TokenLimits::default())) } else { Default::default() };
    Command::Sso(SsoCommand::Map {
        rule: Box::new(GroupRule { group: group.to_owned(), role, scope, limits }),
        position,
    })
}

fn unmap(group: &str) -> Command {
    Command::Sso(SsoCommand::Unmap(group.to_owned()))
}

fn sign_in(n: u8, name: &str, groups: &[&str]) -> Command {
    Command::Sso(SsoCommand::SignIn(Box::new(SignIn {
        id: token_id(n),
        hash: Blake3([n; 32]),
        issuer: ISSUER.to_owned(),
        subject: format!("id of {name}"),
        name: name.to_owned(),
        groups: groups.iter().map(|group| (*group).to_owned()).collect(),
    })))
}

fn link(n: u8) -> Command {
    let end = Timestamp(START.0 * 2);
    Command::Session(SessionCommand::CreateLink {
        id: token_id(n),
        hash: Blake3([n; 32]),
        link_until: end,
        expires_at: end,
    })
}

pub(crate) fn one_of_each() -> Vec<Command> {
    let unset = Command::Sso(SsoCommand::SetProvider(None));
    vec![set(ISSUER), map("web", Role::Operator, Some(1)), sign_in(30, "lead", &["web"]), unmap("web"), unset]
}

fn node() -> Actor {
    Actor::Node(node_id(0))
}

/// The lead has the session 30 as an admin, and the member has 31 as an operator.
fn signed_in() -> Bench {
    let mut bench = bench();
    for command in [set(ISSUER), map("web", Role::Operator, None), map("admins", Role::Admin, Some(1))] {
        bench.done(command);
    }
    bench.by(node(), sign_in(30, "lead", &["web", "admins"])).unwrap();
    bench.by(node(), sign_in(31, "member", &["web"])).unwrap();
    bench
}

fn token(bench: &Bench, n: u8) -> Option<ApiToken> {
    bench.view().api_token(token_id(n)).unwrap()
}

fn roles<const N: usize>(bench: &Bench, numbers: [u8; N]) -> [Option<Role>; N] {
    numbers.map(|n| token(bench, n).map(|token| token.role))
}

#[test]
fn first_matching_rule_gives_the_rights() {
    let mut bench = signed_in();
    assert_eq!(roles(&bench, [30, 31]), [Some(Role::Admin), Some(Role::Operator)]);
    let member = token(&bench, 31).unwrap();
    assert_eq!((&member.scope, member.limits.is_some()), (&scope(), true));
    assert_eq!(member.expires_at, Some(Timestamp(member.created_at.0 + 3_600_000)));

    assert!(matches!(bench.by(node(), sign_in(32, "stranger", &["Web"])), Err(Reject::BadSpec { .. })));
    assert_eq!(bench.by(local(), sign_in(32, "lead", &["admins"])), Err(Reject::NodesOnly));
    for actor in [node(), Actor::Token(token_id(31))] {
        assert!(bench.by(actor, map("web", Role::Admin, None)).is_err());
    }
    assert_eq!(bench.refused(map("guests", Role::Viewer, Some(4))), "position: from 1 to 3");
    bench.done(set("https://other.example.org"));
    assert!(matches!(bench.by(node(), sign_in(32, "lead", &["admins"])), Err(Reject::BadSpec { .. })));
    assert_eq!(roles(&bench, [30, 31]), [None, None]);
}

#[test]
fn sessions_follow_their_rule_and_tokens_end_with_it() {
    let mut bench = signed_in();
    let lead = Actor::Token(token_id(30));
    bench.by(lead.clone(), link(40)).unwrap();
    bench.by(lead, Command::CreateApiToken(api_token(41, Role::Admin).into())).unwrap();
    bench.by(Actor::Token(token_id(41)), Command::CreateApiToken(api_token(42, Role::Admin).into())).unwrap();
    bench.done(set(ISSUER));
    bench.done(map("admins", Role::Admin, Some(2)));
    assert_eq!(token(&bench, 42).unwrap().person.unwrap().name, "lead");

    bench.done(map("admins", Role::Viewer, None));
    let [viewer, operator] = [Role::Viewer, Role::Operator].map(Some);
    assert_eq!(roles(&bench, [30, 40, 31, 41, 42]), [viewer, viewer, operator, None, None]);
    bench.done(unmap("admins"));
    assert_eq!(roles(&bench, [30, 40, 31, 41, 42]), [None, None, operator, None, None]);

    let of_lead = EventQuery { actor: Some(ByActor::Person("lead".to_owned())), ..EventQuery::last(3) };
    let commands: Vec<_> = bench.view().events(&of_lead).unwrap().into_iter().map(|event| event.command).collect();
    assert_eq!(commands, ["create_sign_in_link", "create_api_token", "create_api_token"]);
    let all = format!("{:?}", bench.view().events(&EventQuery::first(1000)).unwrap());
    assert!(all.contains("single_sign_on") && !all.contains("the client's secret"));
}

#[test]
fn a_person_has_at_most_64_sessions() {
    let mut bench = signed_in();
    for n in 110..180 {
        bench.by(node(), sign_in(n, "member", &["web"])).unwrap();
    }
    let own = |token: &ApiToken| token.signed_in().filter(|person| person.name == "member").map(|_| token.id);
    let left: Vec<TokenId> = bench.view().api_tokens().unwrap().iter().filter_map(own).collect();
    assert_eq!(left, (116..180).map(token_id).collect::<Vec<_>>());
    assert!(bench.by(Actor::Token(token_id(179)), link(200)).is_err());
    assert!(token(&bench, 30).is_some());
}

#[test]
fn tokens_outlive_a_session_but_not_its_rule_or_issuer() {
    for end in [unmap("admins"), set("https://other.example.org"), Command::Sso(SsoCommand::SetProvider(None))] {
        let mut bench = signed_in();
        let by = |n| Actor::Token(token_id(n));
        bench.by(by(30), Command::CreateApiToken(api_token(41, Role::Admin).into())).unwrap();
        bench.by(by(41), Command::CreateApiToken(api_token(42, Role::Admin).into())).unwrap();
        bench.by(by(30), Command::CreateJoinToken(join_token(43))).unwrap();
        bench.by(by(30), Command::Session(SessionCommand::Close)).unwrap();
        bench.done(Command::RevokeApiToken(token_id(41)));
        bench.done(unmap("web"));
        assert_eq!(token(&bench, 42).unwrap().creators, [41, 30].map(token_id));
        assert_eq!(bench.view().token_origins().unwrap().creators(token_id(43)), [token_id(30)]);
        assert!(bench.view().join_token(token_id(43)).unwrap().is_some());
        bench.done(end);
        assert_eq!((token(&bench, 42), bench.view().join_token(token_id(43)).unwrap()), (None, None));
        assert!(token(&bench, 21).is_some(), "no person has created it");
    }
}
