//! Tests of the limits of tokens with a scope: the quota for all VMs in the scope, and the permitted bridges.

use crate::fixture::*;
use expect_test::expect;
use waifud_consensus::state::{BySubject, EventQuery, SubjectKey};
use waifud_model::{
    change::VmChange,
    command::{Actor, Command, CreateVm},
    labels::{LabelPatch, Labels},
    limits::{Quota, TokenLimits},
    name::BridgeName,
    node::Capacity,
    reject::Reject,
    scope::Scope,
    size::{ByteSize, OptionalSize},
    storage::{DiskSet, StorageCommand},
    token::{ApiToken, Role},
    vm::{Desired, VmSpec},
};

const TOKEN: u8 = 60;

fn bearer() -> Actor {
    Actor::Token(token_id(TOKEN))
}

fn bridges(names: &[&str]) -> Vec<BridgeName> {
    names.iter().map(|name| BridgeName::new(*name).unwrap()).collect()
}

fn limited(limits: TokenLimits) -> ApiToken {
    ApiToken { scope: scope(), limits: Some(limits), ..api_token(TOKEN, Role::Operator) }
}

/// A cluster whose node offers the bridges `lan` and `dmz`, with a token that has these limits.
fn bench(quota: Quota, permitted: &[&str]) -> Bench {
    let mut bench = Bench::cluster(1);
    let node = node_id(0);
    let capacity = Capacity { bridges: bridges(&["lan", "dmz"]), ..capacity() };
    let offer = Command::UpdateNode { node, advertise: new_node(0).advertise, capacity, platform: None };
    bench.by(Actor::Node(node), offer).unwrap();
    let bridges = bridges(permitted).into_iter().collect();
    bench.done(Command::CreateApiToken(Box::new(limited(TokenLimits { bridges, quota, ..TokenLimits::default() }))));
    bench
}

fn with(n: u8, change: impl FnOnce(&mut VmSpec)) -> Command {
    let mut create = vm(n, 0);
    change(&mut create.spec);
    Command::CreateVm(Box::new(create))
}

fn change(n: u8, change: VmChange) -> Command {
    Command::ChangeVm { vm: vm_id(n), change: Box::new(change), expect: None }
}

fn cpus(n: u8, cpus: u32) -> Command {
    change(n, VmChange { cpus: Some(cpus), ..VmChange::default() })
}

/// Applies a command of the token's holder, which must be refused without a trace.
fn refused(bench: &mut Bench, command: Command) -> String {
    let before = bench.view().digest().unwrap();
    let reject = bench.by(bearer(), command).unwrap_err();
    assert_eq!(bench.view().digest().unwrap(), before);
    reject.to_string()
}

#[test]
fn quota_counts_all_vms_in_the_scope() {
    let mut bench = bench(Quota { cpus: Some(5), ..Quota::default() }, &[]);
    bench.done(create(0, 0));
    bench.done(with(1, |spec| spec.labels = Labels::default()));
    bench.by(bearer(), create(2, 0)).unwrap();
    let full = "the quota for VMs with env=prod is 5 CPUs (4 in use), and this needs 2 more";
    assert_eq!(refused(&mut bench, create(3, 0)), full);
    // Stopped VMs count too.
    bench.done(Command::SetPower { vm: vm_id(0), desired: Desired::Stopped, grace: None, expect: None, asked: None });
    assert_eq!(refused(&mut bench, create(3, 0)), full);
    bench.by(bearer(), cpus(2, 3)).unwrap();
    // New labels bring another VM into the scope.
    let labels = LabelPatch([("env".to_owned(), Some("prod".to_owned()))].into());
    bench.done(change(1, VmChange { labels, ..VmChange::default() }));
    assert_eq!(
        refused(&mut bench, cpus(1, 3)),
        "the quota for VMs with env=prod is 5 CPUs (7 in use), and this needs 1 more"
    );
    // Above the quota, everything else stays possible.
    bench.by(bearer(), cpus(2, 2)).unwrap();
    bench.by(bearer(), change(2, VmChange { memory: Some(ByteSize::gib(2)), ..VmChange::default() })).unwrap();
    bench.by(bearer(), Command::DeleteVm { vm: vm_id(2), expect: None, now: false }).unwrap();
}

#[test]
fn every_quantity_is_limited() {
    let quota = Quota { vms: Some(2), cpus: None, memory: Some(ByteSize::gib(3)), disk: Some(ByteSize::gib(25)) };
    let mut bench = bench(quota, &[]);
    bench.by(bearer(), create(0, 0)).unwrap();
    let disks = [("data".parse().unwrap(), Some(ByteSize::gib(16)))].into();
    let refusals = [
        refused(&mut bench, with(1, |spec| spec.hardware.memory_max = Some(ByteSize::gib(4)))),
        refused(&mut bench, with(1, |spec| spec.disk = ByteSize::gib(16))),
        refused(&mut bench, change(0, VmChange { disks, ..VmChange::default() })),
    ];
    bench.by(bearer(), create(1, 0)).unwrap();
    let text = [&refusals[..], &[refused(&mut bench, create(2, 0))]].concat().join("\n");
    expect![[r#"
        the quota for VMs with env=prod is 3 GiB of memory (1 GiB in use), and this needs 4 GiB more
        the quota for VMs with env=prod is 25 GiB of disk space (10 GiB in use), and this needs 16 GiB more
        the quota for VMs with env=prod is 25 GiB of disk space (10 GiB in use), and this needs 16 GiB more
        the quota for VMs with env=prod is 2 VMs (2 in use), and this needs 1 more"#]]
    .assert_eq(&text);
}

#[test]
fn scoped_token_uses_only_its_bridges() {
    let mut bench = bench(Quota::default(), &["lan"]);
    let connected = |n, names: &[&str]| with(n, |spec| spec.hardware.bridges = bridges(names));
    let set = |names: &[&str]| change(0, VmChange { bridges: Some(bridges(names)), ..VmChange::default() });
    let forbidden = "the token allows no new network card on bridge dmz";
    assert_eq!(refused(&mut bench, connected(0, &["lan", "dmz"])), forbidden);
    bench.by(bearer(), connected(1, &["lan"])).unwrap();
    // A card that an admin has added may stay.
    bench.done(connected(0, &["dmz"]));
    bench.by(bearer(), cpus(0, 1)).unwrap();
    bench.by(bearer(), set(&["lan", "dmz"])).unwrap();
    assert_eq!(refused(&mut bench, set(&["dmz", "dmz"])), forbidden);
    bench.by(bearer(), set(&["lan"])).unwrap();
    assert_eq!(refused(&mut bench, set(&["dmz"])), forbidden);
}

#[test]
fn token_without_limits_may_use_every_bridge() {
    let mut bench = bench(Quota::default(), &[]);
    bench.done(scoped_token(61, Role::Operator));
    let connected = with(0, |spec| spec.hardware.bridges = bridges(&["dmz"]));
    bench.by(Actor::Token(token_id(61)), connected).unwrap();
}

#[test]
fn dry_run_knows_the_limits() {
    let mut bench = bench(Quota { vms: Some(1), ..Quota::default() }, &[]);
    let CreateVm { id, spec, .. } = vm(0, 0);
    let tried = |bench: &Bench, actor: &Actor| bench.view().try_limits(actor, id, None, &spec).unwrap();
    assert_eq!(tried(&bench, &bearer()), Ok(()));
    bench.done(create(1, 0));
    assert!(matches!(tried(&bench, &bearer()), Err(Reject::OverQuota { .. })));
    assert_eq!(tried(&bench, &local()), Ok(()));
}

#[test]
fn limits_need_a_scope_and_few_bridges() {
    let mut bench = Bench::cluster(1);
    let names: Vec<_> = (0..17).map(|n| format!("br{n}")).collect();
    let many =
        TokenLimits { bridges: names.iter().map(|name| name.parse().unwrap()).collect(), ..TokenLimits::default() };
    let mut refusal = |token| bench.refused(Command::CreateApiToken(Box::new(token)));
    expect!["bridges: 17 given; at most 16"].assert_eq(&refusal(limited(many)));
    let everywhere = ApiToken { scope: Scope::default(), ..limited(TokenLimits::default()) };
    expect!["scope: a token with bridges or a quota needs one"].assert_eq(&refusal(everywhere));
}

#[test]
fn token_event_contains_its_limits() {
    let quota = Quota { cpus: Some(8), memory: Some(ByteSize::gib(32)), ..Quota::default() };
    let bench = bench(quota, &["lan", "dmz"]);
    let tokens = BySubject::Keys(vec![SubjectKey::Token(token_id(TOKEN))]);
    let events = bench.view().events(&EventQuery { subject: Some(tokens), ..EventQuery::first(9) }).unwrap();
    let fields = events[0].changes.iter().map(|change| format!("{}={}", change.field, change.new.as_deref().unwrap()));
    let fields = fields.collect::<Vec<_>>().join(", ");
    assert!(fields.ends_with("scope.env=prod, bridges=dmz lan, quota.cpus=8, quota.memory=32 GiB"), "{fields}");
}

#[test]
fn disk_that_a_restore_detaches_counts_until_it_is_gone() {
    let mut bench = bench(Quota { disk: Some(ByteSize::gib(11)), ..Quota::default() }, &[]);
    bench.by(bearer(), create(0, 0)).unwrap();
    let record = |bench: &Bench| bench.view().vm(vm_id(0)).unwrap().unwrap();
    let (disks, name) = (Box::new(DiskSet::of(&record(&bench))), "empty".parse().unwrap());
    let restore = StorageCommand::Restore { vm: vm_id(0), snapshot: Default::default(), name, disks, expect: None };
    let disks = [("data".parse().unwrap(), Some(ByteSize::gib(1)))].into();
    let add = change(0, VmChange { disks, ..VmChange::default() });
    bench.by(bearer(), add.clone()).unwrap();
    bench.by(bearer(), Command::Storage(restore)).unwrap();
    assert!(refused(&mut bench, add.clone()).contains("11 GiB in use"));
    let forget = StorageCommand::ForgetDetached(vm_id(0), record(&bench).history.detached.remove(0));
    bench.by(bearer(), Command::DeleteVm { vm: vm_id(0), expect: None, now: true }).unwrap();
    bench.by(Actor::Node(node_id(0)), Command::ConfirmVmGone { vm: vm_id(0) }).unwrap();
    bench.by(bearer(), create(0, 0)).unwrap();
    assert!(refused(&mut bench, add.clone()).contains("11 GiB in use"), "it outlives its VM");
    bench.by(Actor::Node(node_id(0)), Command::Storage(forget)).unwrap();
    bench.by(bearer(), add).unwrap();
}

#[test]
fn scope_only_tightens_rates() {
    let rates: [fn(u32) -> VmChange; 3] = [
        |most| VmChange { disk_iops: Some(most * 100), ..VmChange::default() },
        |most| VmChange { disk_rate: Some(OptionalSize::new(ByteSize::mib(most.into()))), ..VmChange::default() },
        |most| VmChange { net_rate: Some(OptionalSize::new(ByteSize::mib(most.into()))), ..VmChange::default() },
    ];
    for rate in rates {
        let mut bench = bench(Quota::default(), &[]);
        bench.done(create(0, 0));
        for most in [10, 5] {
            bench.by(bearer(), change(0, rate(most))).unwrap();
        }
        for most in [6, 0] {
            assert!(refused(&mut bench, change(0, rate(most))).contains("can only lower"));
        }
        bench.done(change(0, rate(0)));
    }
}
