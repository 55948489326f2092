//! A VM for one person: the role `user`, and the right of a token with a scope to use backups.

use crate::{
    backups::{self, backup, bench, record, restore},
    fixture::*,
    forwards::outcomes,
    restores::undo,
    scope::{relabel, verbs},
};
use expect_test::expect;
use waifud_model::{
    backup::{Backup, BackupCommand},
    command::{Actor, Command},
    digest::Sha256,
    labels::Labels,
    level,
    limits::{Quota, TokenLimits},
    reject::Reject,
    scope::Scope,
    token::{ApiToken, Role},
    vm::Desired,
};

const TOKEN: u8 = 60;

fn holder() -> Actor {
    Actor::Token(token_id(TOKEN))
}

/// An operator's token for [`scope`] with the right.
pub(crate) fn token(n: u8, quota: Quota) -> Command {
    let limits = Some(TokenLimits { backups: true, quota, ..TokenLimits::default() });
    Command::CreateApiToken(Box::new(ApiToken { scope: scope(), limits, ..api_token(n, Role::Operator) }))
}

/// A backup of VM 0, which had these labels.
pub(crate) fn labelled(n: u8, labels: &Labels) -> Backup {
    let mut backup = backup(n);
    backup.of.iter_mut().for_each(|of| of.labels = Some(labels.clone()));
    backup
}

fn make(bench: &mut Bench, backup: Backup) {
    bench.by(Actor::Node(node_id(0)), Command::Backup(BackupCommand::Record(Box::new(backup)))).unwrap();
}

/// VM 0 and its backup 1 are in the token's scope.
fn with_token(quota: Quota) -> Bench {
    let mut bench = bench();
    bench.done(token(TOKEN, quota));
    make(&mut bench, labelled(1, scope().labels()));
    bench
}

fn about(command: fn(Sha256) -> BackupCommand, n: u8) -> Command {
    Command::Backup(command(backup(n).id))
}

#[test]
fn user_only_starts_stops_and_opens_consoles() {
    for scope in [scope(), Scope::default()] {
        let mut bench = bench();
        bench.done(Command::CreateApiToken(Box::new(ApiToken { scope, ..api_token(TOKEN, Role::User) })));
        let (vm, grace, expect) = (vm_id(0), None, None);
        let others = [
            Command::SetPower { vm, desired: Desired::Paused, grace, expect, asked: None },
            Command::RebootVm { vm, grace, expect, from_cd: true },
            create(5, 0),
            scoped_token(61, Role::User),
        ];
        let backups = backups::one_of_each().into_iter().map(|(_, command)| command);
        let mut allowed = Vec::new();
        for command in verbs(0).into_iter().chain(others).chain(backups) {
            let verb = command.verb();
            match bench.by(holder(), command) {
                Ok(_) => allowed.push(verb),
                Err(reject) => {
                    assert!(matches!(reject, Reject::NotAllowed { .. } | Reject::NodesOnly), "{verb}: {reject}")
                }
            }
        }
        expect!["set_power set_power reboot_vm open_console"].assert_eq(&allowed.join(" "));
    }
}

#[test]
fn tokens_survive_the_level_that_adds_the_role() {
    let mut bench = Bench::before_upgrade(1, level::BASE);
    let before = bench.view().api_tokens().unwrap();
    bench.by(Actor::Node(node_id(0)), Command::RaiseFeatureLevel(level::FIFTH)).unwrap();
    assert!(!before.is_empty() && bench.view().api_tokens().unwrap() == before);
    bench.done(scoped_token(TOKEN, Role::User));
    assert_eq!(bench.view().api_token(token_id(TOKEN)).unwrap().unwrap().role, Role::User);
}

#[test]
fn right_needs_an_operator_with_a_scope_and_no_longest_life() {
    let limits = TokenLimits { backups: true, ..TokenLimits::default() };
    let tokens = [
        (Role::User, scope(), limits.clone()),
        (Role::Operator, Scope::default(), limits.clone()),
        (Role::Operator, scope(), TokenLimits { life: Some(7200), ..limits }),
    ];
    for (role, scope, limits) in tokens {
        let token = ApiToken { scope, limits: Some(limits), ..api_token(TOKEN, role) };
        assert!(bench().refused(Command::CreateApiToken(Box::new(token))).starts_with("backups: "));
    }
}

#[test]
fn right_covers_backups_whose_labels_were_and_are_in_scope() {
    let mut bench = with_token(Quota::default());
    make(&mut bench, labelled(2, &labels(&[("env", "test")])));
    make(&mut bench, Backup { of: None, ..backup(3) });
    let read = |n| about(BackupCommand::Read, n);
    expect![[r#"
        done
        backup 02020202 is from a time when its VM did not have env=prod
        backup: there is no backup 03030303
        backup: there is no backup 04040404
        a token with a scope changes VMs only
    "#]]
    .assert_eq(&outcomes(&mut bench, &holder(), [read(1), read(2), read(3), read(4), about(BackupCommand::Keep, 1)]));
    bench.done(scoped_token(61, Role::Operator));
    assert_eq!(bench.by(Actor::Token(token_id(61)), read(1)), Err(Reject::VmsOnly), "a stored token lacks the right");
    bench.done(relabel(0, &[("env", Some("test"))]));
    let restore = Command::Backup(restore(&record(&bench, 0), 1, 0, Some(0)));
    assert_eq!(outcomes(&mut bench, &holder(), [read(1), restore]), "backup: there is no backup 01010101\n".repeat(2));
}

#[test]
fn restored_and_replaced_vms_both_count_towards_the_quota() {
    let mut bench = with_token(Quota { vms: Some(2), ..Quota::default() });
    let was = record(&bench, 0);
    let over = |new, old| Command::Backup(restore(&was, new, 0, Some(old)));
    expect![[r#"
        done
        the quota for VMs with env=prod is 2 VMs (2 in use), and this needs 1 more
    "#]]
    .assert_eq(&outcomes(&mut bench, &holder(), [over(1, 0), over(2, 1)]));
    bench.done(relabel(0, &[("env", None)]));
    assert_eq!(bench.by(holder(), undo(1, 0)), Err(Reject::NoSuchVm(vm_id(0))), "the replaced VM has left the scope");
    bench.done(relabel(0, &[("env", Some("prod"))]));
    bench.by(holder(), undo(1, 0)).unwrap();
    assert_eq!(record(&bench, 0).name, was.name);
}

#[test]
fn restore_brings_back_no_right_that_was_withdrawn() {
    let mut bench = with_token(Quota::default());
    let mut command = restore(&record(&bench, 0), 1, 0, Some(0));
    if let BackupCommand::Restore(restore) = &mut command {
        restore.create.spec.hardware.any_mac = true;
    }
    let refusal = bench.by(holder(), Command::Backup(command)).unwrap_err().to_string();
    assert!(refusal.starts_with("any_mac: a token with a scope"), "{refusal}");
}

#[test]
fn undeleted_vm_must_fit_the_scope_and_the_quota() {
    let mut bench = with_token(Quota { vms: Some(1), ..Quota::default() });
    let delete = |bench: &mut Bench, n| {
        bench.done(Command::DeleteVm { vm: vm_id(n), expect: None, now: false });
        bench.by(Actor::Node(node_id(0)), Command::ConfirmVmGone { vm: vm_id(n) }).unwrap();
    };
    let mut back = bench.view().comeback(record(&bench, 0)).unwrap();
    back.spec.hardware.any_mac = true;
    let mut foreign = back.clone();
    foreign.spec.labels = Labels::default();
    let [back, foreign] = [back, foreign].map(|create| Command::CreateVm(Box::new(create)));
    delete(&mut bench, 0);
    bench.done(create(1, 0));
    assert!(matches!(bench.by(holder(), back.clone()), Err(Reject::OverQuota { .. })));
    delete(&mut bench, 1);
    assert_eq!(bench.by(holder(), foreign), Err(Reject::OutsideScope { scope: scope() }));
    bench.by(holder(), back).unwrap();
    assert!(record(&bench, 0).spec.hardware.any_mac, "it keeps what an admin has allowed");
}

#[test]
fn holder_makes_ten_manual_backups_and_deletes_only_its_own() {
    let mut bench = with_token(Quota::default());
    let has_room = |bench: &Bench| bench.view().try_manual_backup(&record(bench, 0)).unwrap().is_ok();
    for n in 2..12 {
        assert!(has_room(&bench), "{n}");
        make(&mut bench, Backup { scheduled: false, ..labelled(n, scope().labels()) });
        bench.by(if n == 2 { local() } else { holder() }, about(BackupCommand::Requested, n)).unwrap();
    }
    assert!(!has_room(&bench));
    bench.done(about(BackupCommand::Keep, 3));
    for (n, is_its_own) in [(1, false), (2, false), (3, false), (4, true)] {
        assert_eq!(bench.by(holder(), about(BackupCommand::Delete, n)).is_ok(), is_its_own, "{n}");
    }
    assert!(has_room(&bench));
}
