//! Tests of the event history: order, pages and filters, former names, and the removal of old events.

use crate::fixture::*;
use std::collections::BTreeSet;
use waifud_consensus::state::{ByActor, BySubject, EventQuery, SubjectKey};
use waifud_model::{
    command::{Actor, Command},
    event::{Authority, Event, EventKind, EventPosition, SubjectKind},
    time::Timestamp,
    token::Role,
};

const DAY: u64 = 24 * HOUR;

fn all(bench: &Bench) -> Vec<Event> {
    bench.view().events(&EventQuery::first(10_000)).unwrap()
}

fn count(bench: &Bench, person: bool) -> u32 {
    let sql = "SELECT count(*) FROM events WHERE person = ?1";
    bench.db.query_row(sql, [person], |row| row.get(0)).unwrap()
}

#[test]
fn event_pages_are_complete_in_both_directions() {
    let mut bench = Bench::cluster(2);
    (0..5).for_each(|n| drop(bench.done(create(n, 1))));
    bench.done(Command::RemoveNode { node: node_id(1), force: true });
    let whole = all(&bench);
    let removal: Vec<_> = whole.iter().filter(|event| event.index == bench.index).collect();
    assert_eq!(removal.len(), 7, "five VMs, a join token and the node");
    assert!(removal.iter().zip(0..).all(|(event, seq)| event.seq == seq));
    let mut forwards = Vec::new();
    loop {
        let query = EventQuery { after: forwards.last().map(Event::position), ..EventQuery::first(4) };
        let page = bench.view().events(&query).unwrap();
        if page.is_empty() {
            break;
        }
        forwards.extend(page);
    }
    assert_eq!(forwards, whole);
    let mut backwards = Vec::new();
    loop {
        let query = EventQuery { before: backwards.first().map(Event::position), ..EventQuery::last(4) };
        let mut page = bench.view().events(&query).unwrap();
        if page.is_empty() {
            break;
        }
        page.append(&mut backwards);
        backwards = page;
    }
    assert_eq!(backwards, whole);
    for place in [EventPosition::after_index(bench.index), EventPosition::after_index(u64::MAX)] {
        assert_eq!(bench.view().events(&EventQuery::first(10).after(place)).unwrap(), []);
    }
    assert_eq!(bench.view().newest_event().unwrap(), whole.last().map(Event::position));
}

#[test]
fn event_filters_return_matching_events() {
    let mut bench = Bench::cluster(2);
    let operator = Actor::Token(token_id(11));
    bench.by(operator.clone(), create(1, 0)).unwrap();
    bench.done(create(2, 1));
    bench.by(Actor::Node(node_id(0)), Command::ReportVmEvents(vec![report(1, EventKind::Crashed, 1, false)])).unwrap();
    bench.done(Command::DeleteVm { vm: vm_id(2), expect: None, now: false });
    let find = |subject: Option<BySubject>, actor: Option<ByActor>, kinds: &[EventKind]| {
        let query = EventQuery { subject, actor, kinds: kinds.to_vec(), ..EventQuery::first(100) };
        let found = bench.view().events(&query).unwrap();
        found.iter().map(|e| format!("{} {:?} {}", e.subject.name(), e.kind, e.command)).collect::<Vec<_>>()
    };
    let vms = Some(BySubject::Kind(SubjectKind::Vm));
    let of_vms =
        ["vm1 Created create_vm", "vm2 Created create_vm", "vm1 Crashed report_vm_events", "vm2 Deleting delete_vm"];
    assert_eq!(find(vms.clone(), None, &[]), of_vms);
    assert_eq!(find(Some(BySubject::Name(SubjectKind::Vm, "vm2".into())), None, &[]), [of_vms[1], of_vms[3]]);
    assert_eq!(find(Some(BySubject::Name(SubjectKind::Node, "vm2".into())), None, &[]), [""; 0]);
    assert_eq!(find(Some(BySubject::Keys(vec![SubjectKey::Vm(vm_id(1))])), None, &[]), [of_vms[0], of_vms[2]]);
    assert_eq!(find(None, Some(ByActor::Is(vec![operator])), &[]), [of_vms[0]]);
    assert_eq!(find(vms.clone(), Some(ByActor::Nodes), &[]), [of_vms[2]]);
    assert_eq!(find(vms.clone(), Some(ByActor::People), &[EventKind::Deleting, EventKind::Crashed]), [of_vms[3]]);
    assert_eq!(find(vms.clone(), Some(ByActor::Uid(0)), &[]), [of_vms[1], of_vms[3]]);
    assert_eq!(find(vms, Some(ByActor::Uid(1)), &[]), [""; 0]);
}

#[test]
fn former_names_find_all_objects() {
    let mut bench = Bench::cluster(1);
    bench.done(create(1, 0));
    bench.done(Command::DeleteVm { vm: vm_id(1), expect: None, now: false });
    bench.by(Actor::Node(node_id(0)), Command::ConfirmVmGone { vm: vm_id(1) }).unwrap();
    let mut second = vm(2, 0);
    second.name = vm_name(1);
    bench.done(Command::CreateVm(Box::new(second)));
    let named = bench.view().named(SubjectKind::Vm, "vm1").unwrap();
    let both = BTreeSet::from([vm_id(1), vm_id(2)].map(SubjectKey::Vm));
    assert_eq!(named.iter().cloned().collect::<BTreeSet<_>>(), both);
    let query = EventQuery { subject: Some(BySubject::Keys(named)), ..EventQuery::first(100) };
    let kinds: Vec<_> = bench.view().events(&query).unwrap().into_iter().map(|event| event.kind).collect();
    use EventKind::{Created, Deleted, Deleting};
    assert_eq!(kinds, [Created, Deleting, Deleted, Created]);
    assert_eq!(bench.view().named(SubjectKind::Vm, "vm2").unwrap(), []);
}

#[test]
fn commands_show_the_role_of_their_author() {
    let mut bench = Bench::cluster(2);
    bench.by(Actor::Token(token_id(11)), create(1, 1)).unwrap();
    bench.by(Actor::Node(node_id(1)), Command::ReportVmEvents(vec![report(1, EventKind::Started, 1, false)])).unwrap();
    bench.done(Command::RevokeApiToken(token_id(11)));
    bench.done(Command::RemoveNode { node: node_id(1), force: true });
    let commands = bench.view().commands(&EventQuery::last(3)).unwrap();
    let found: Vec<_> =
        commands.iter().map(|events| (events[0].command.as_str(), events.len(), events[0].authority.clone())).collect();
    let admin = Some(Authority { role: Role::Admin, token: None, person: None });
    let operator = Some(Authority { role: Role::Operator, token: Some("token 11".to_owned()), person: None });
    let expected = [("create_vm", 1, operator), ("revoke_api_token", 1, admin.clone()), ("remove_node", 3, admin)];
    assert_eq!(found, expected);
    let first = bench.view().commands(&EventQuery::first(1)).unwrap();
    assert_eq!(first[0][0].command, "init_cluster");
    assert_eq!(first[0].len(), 2, "the cluster and its first node");
}

#[test]
fn events_of_people_and_nodes_have_separate_limits() {
    let mut bench = Bench::cluster(1);
    bench.done(create(1, 0));
    let people = count(&bench, true);
    let crash = || Command::ReportVmEvents(vec![report(1, EventKind::Crashed, 1, false)]);
    bench.by(Actor::Node(node_id(0)), crash()).unwrap();
    assert_eq!(bench.view().events_forgotten().unwrap(), None);
    bench.by(Actor::Node(node_id(0)), crash()).unwrap();
    // Simulate as many events as are kept.
    bench.tamper("UPDATE events SET nth = 100000 WHERE person = 0 AND nth = 2");
    assert_eq!((count(&bench, false), count(&bench, true)), (2, people));
    bench.by(Actor::Node(node_id(0)), crash()).unwrap();
    let now = (count(&bench, false), count(&bench, true));
    assert_eq!(now, (2, people), "the oldest is not kept any more, and no person pays for it");
    let edge = bench.view().events_forgotten().unwrap().unwrap();
    assert_eq!(edge, EventPosition { index: bench.index - 1, seq: 0 });
    bench.tamper(
        "UPDATE events SET nth = nth + 99999 WHERE nth = (SELECT max(nth) FROM events WHERE person = 1) AND person = 1",
    );
    bench.done(Command::SetCordon { node: node_id(0), cordoned: true });
    assert_eq!((count(&bench, false), count(&bench, true)), (2, 2));
}

#[test]
fn old_events_are_dropped_gradually() {
    let mut bench = Bench::cluster(1);
    bench.done(create(1, 0));
    let reports = || Command::ReportVmEvents(vec![report(1, EventKind::Crashed, 1, false); 60]);
    for _ in 0..5 {
        bench.by(Actor::Node(node_id(0)), reports()).unwrap();
    }
    let before = all(&bench).len();
    assert!(before > 300);
    bench.at = Timestamp(START.0 + 400 * DAY);
    bench.done(Command::SetCordon { node: node_id(0), cordoned: true });
    assert_eq!(all(&bench).len(), before + 1, "400 days are kept");
    bench.at = Timestamp(bench.at.0 + 1);
    bench.done(Command::SetCordon { node: node_id(0), cordoned: false });
    assert_eq!(all(&bench).len(), before + 2 - 256);
    bench.done(Command::SetCordon { node: node_id(0), cordoned: true });
    let kept: Vec<_> = all(&bench).iter().map(|event| event.command.clone()).collect();
    assert_eq!(kept, ["set_cordon"; 3]);
    assert!(bench.view().events_forgotten().unwrap().is_some());
}

#[test]
fn events_can_be_found_by_time() {
    let mut bench = Bench::cluster(1);
    let early = bench.index;
    bench.at = Timestamp(START.0 + HOUR);
    bench.done(create(1, 0));
    let before = |at: u64| bench.view().event_before(Timestamp(at)).unwrap();
    assert_eq!(before(0), EventPosition { index: 0, seq: 0 });
    assert_eq!(before(START.0), EventPosition { index: 0, seq: 0 });
    assert_eq!(before(START.0 + 1).index, early);
    assert_eq!(before(START.0 + HOUR).index, early);
    assert_eq!(before(START.0 + HOUR + 1).index, bench.index);
    assert_eq!(Bench::empty().view().event_before(START).unwrap(), EventPosition { index: 0, seq: 0 });
}
