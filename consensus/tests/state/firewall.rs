//! Tests of the firewall's rules, and of labels as rights.

use crate::{
    fixture::*,
    forwards::{bench, outcomes},
};
use expect_test::expect;
use waifud_model::{
    change::VmChange,
    command::{Actor, Command},
    firewall::{Allow, Outside, Rule, RuleCommand, Source, selector},
    labels::LabelPatch,
    limits::TokenLimits,
    storage::Lead,
    token::{ApiToken, Role},
};

/// `line` is a key to isolate by; or labels, ports and a source.
fn rule(line: &str) -> Rule {
    let [to, ports, from] = line.split(' ').collect::<Vec<_>>()[..] else { return Rule::Isolate(line.to_owned()) };
    let from = Source::list(from).unwrap().remove(0);
    Rule::Allow(Allow { to: selector(to).unwrap(), ports: ports.parse().unwrap(), from })
}

fn add(lines: &[&str]) -> Command {
    Command::Rule(RuleCommand::Add(lines.iter().map(|line| rule(line)).collect()))
}

fn delete(line: &str) -> Command {
    Command::Rule(RuleCommand::Delete(vec![rule(line).id()]))
}

pub(crate) fn change(vm: u8, change: VmChange) -> Command {
    Command::ChangeVm { vm: vm_id(vm), change: change.into(), expect: None }
}

fn label(key: &str, value: Option<&str>) -> Command {
    change(
        0,
        VmChange { labels: LabelPatch([(key.to_owned(), value.map(str::to_owned))].into()), ..VmChange::default() },
    )
}

fn outside(outside: Outside) -> Command {
    change(0, VmChange { outside: Some(outside), ..VmChange::default() })
}

pub(crate) fn one_of_each() -> Vec<Command> {
    vec![add(&["app=db 5432 app=web", "app=db all 10.1.0.0/24", "team"]), delete("team"), outside(Outside::Internet)]
}

#[test]
fn rules_are_added_together_or_not_at_all() {
    let mut bench = bench();
    let commands = [
        add(&["app=db 5432 app=web", "team", "team"]),
        add(&["app=db 5432 app=web"]),
        add(&["app=db 22 10.77.255.0/24", "app=db 22 10.77.0.2"]),
        add(&["team=web"]),
        add(&["app=db,x 22 app=web"]),
        delete("team"),
        delete("team"),
    ];
    expect![[r#"
        done
        done
        from: 10.77.0.2/32 is in the VMs' own range, whose addresses are reused; name VMs by a label
        isolate: give only the key of a label, such as team for the label team=web
        to: the value of app has a comma or a space; a rule cannot name that
        done
        there is no rule 657533b6dba52c25
    "#]]
    .assert_eq(&outcomes(&mut bench, &local(), commands));
    assert_eq!(bench.view().net_rules().unwrap(), [rule("app=db 5432 app=web")]);
}

#[test]
fn token_with_a_scope_gains_nothing_by_labels() {
    let mut bench = bench();
    bench.done(add(&["app=db 5432 app=web", "app=own,env=prod 80 env=prod", "dmz=yes 80 0.0.0.0/0", "team"]));
    bench.done(label("dmz", Some("yes")));
    let commands = [
        add(&["env=prod all 0.0.0.0/0"]),
        delete("team"),
        label("app", Some("web")),
        label("app", Some("db")),
        label("app", Some("own")),
        label("app", None),
        label("dmz", None),
        label("team", Some("a")),
        label("team", Some("b")),
        label("team", None),
        outside(Outside::Internet),
        outside(Outside::None),
        outside(Outside::Internet),
    ];
    expect![[r#"
        a token with a scope changes VMs only
        a token with a scope changes VMs only
        with app=web, the VM would join a rule of the firewall that is not the scope's own
        with app=db, the VM would join a rule of the firewall that is not the scope's own
        done
        done
        without dmz=yes, the VM would leave a rule of the firewall that is not the scope's own
        done
        the label team isolates VMs, so a token with a scope cannot change or remove it
        the label team isolates VMs, so a token with a scope cannot change or remove it
        done
        done
        outside: a token with a scope can only let a VM reach less; an administrator can let it reach more
    "#]]
    .assert_eq(&outcomes(&mut bench, &Actor::Token(token_id(22)), commands));
}

#[test]
fn token_can_be_limited_to_vms_that_reach_less() {
    let mut bench = bench();
    let limits = Some(TokenLimits { outside: Outside::Internet, ..TokenLimits::default() });
    bench.done(Command::CreateApiToken(ApiToken { scope: scope(), limits, ..api_token(23, Role::Operator) }.into()));
    let new = |(n, outside)| {
        let mut create = vm(n, 1);
        (create.spec.labels, create.spec.outside) = (scope().labels().clone(), outside);
        Command::CreateVm(create.into())
    };
    let commands = [(2, Outside::All), (2, Outside::Internet), (3, Outside::None)].map(new);
    expect![[r#"
        outside: the token allows its VMs at most: internet
        done
        done
    "#]]
    .assert_eq(&outcomes(&mut bench, &Actor::Token(token_id(23)), commands));
    let bridge = change(2, VmChange { bridges: Some(vec!["br0".parse().unwrap()]), ..VmChange::default() });
    expect![
        "outside: the firewall does not cover a card in the LAN, so a VM can have only one of a bridge and this limit"
    ]
    .assert_eq(&bench.refused(bridge));
    assert_eq!(bench.view().vms_for(&[]).unwrap().len(), 2);
}

#[test]
fn older_state_lets_no_vm_reach_more() {
    let (mut newer, mut older) = (bench(), bench());
    newer.done(outside(Outside::None));
    let record = |bench: &Bench| bench.view().vm(vm_id(0)).unwrap().unwrap();
    older.by(Actor::Node(node_id(0)), crate::ahead::report(record(&newer), Lead::Counters)).unwrap();
    assert_eq!(record(&older).spec.outside, Outside::None);
}

#[test]
fn rules_and_vms_are_found_by_their_labels() {
    let mut bench = bench();
    let long = format!("note={}", "x".repeat(40));
    bench.done(label("note", Some(&long[5..])));
    bench.done(add(&[
        "app=db 1 app=web",
        "app=db,env=prod 2 app=web",
        "app=web 3 app=db",
        &format!("{long} 4 app=db"),
    ]));
    let view = bench.view();
    let allowing = |labels: &str| view.rules_allowing(&selector(labels).unwrap()).unwrap();
    assert_eq!(allowing("app=db,env=test"), [rule("app=db 1 app=web")]);
    assert_eq!([allowing(&long).len(), allowing("app=d").len()], [1, 0]);
    let labelled =
        |labels: &str| Vec::from_iter(view.vms_labelled(&selector(labels).unwrap()).unwrap().iter().map(|vm| vm.id));
    assert_eq!([labelled(&long), labelled(&format!("{long},other=1"))], [vec![vm_id(0)], vec![]]);
}
