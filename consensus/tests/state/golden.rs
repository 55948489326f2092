//! Pinned encodings: every later build must be able to read today's logs and states.
//!
//! `UPDATE_EXPECT=1` rewrites the golden files. That is allowed only for what is not released. Otherwise a changed line
//! means that existing logs can no longer be replayed.

use crate::fixture::*;
use expect_test::{expect, expect_file};
use std::{fs, path::Path, process};
use tempfile::TempDir;
use waifud_consensus::state::EventQuery;
use waifud_model::{
    ca::CertificateAuthority,
    cloud_init::{CloudInit, Datasource, Imds},
    command::{Actor, Command, Envelope, Origin, SetCloudDefaults, SetCloudInit},
    digest::Fingerprint,
    event::{EventKind, EventPosition},
    ids::Generation,
    level,
    limits::{Quota, TokenLimits},
    mesh::MeshKey,
    name::BridgeName,
    size::ByteSize,
    time::Timestamp,
    token::{ApiToken, Role},
    vm::{Console, Desired},
};

/// The name of each variant. There is no wildcard, so that no new variant can be missing in the golden files.
fn name(command: &Command) -> &'static str {
    match command {
        Command::InitCluster(_) => "InitCluster",
        Command::AddNode(_) => "AddNode",
        Command::UpdateNode { .. } => "UpdateNode",
        Command::RotateNodeKey { .. } => "RotateNodeKey",
        Command::SetMeshEnd { .. } => "SetMeshEnd",
        Command::SetCloudInit(_) => "SetCloudInit",
        Command::SetCloudDefaults(_) => "SetCloudDefaults",
        Command::AddNetPeer { .. } => "AddNetPeer",
        Command::RemoveNetPeer(_) => "RemoveNetPeer",
        Command::SetCordon { .. } => "SetCordon",
        Command::RemoveNode { .. } => "RemoveNode",
        Command::CreateJoinToken(_) => "CreateJoinToken",
        Command::RevokeJoinToken(_) => "RevokeJoinToken",
        Command::CreateApiToken(_) => "CreateApiToken",
        Command::RevokeApiToken(_) => "RevokeApiToken",
        Command::CreateVm(_) => "CreateVm",
        Command::SetPower { .. } => "SetPower",
        Command::RebootVm { .. } => "RebootVm",
        Command::ChangeVm { .. } => "ChangeVm",
        Command::RenameVm { .. } => "RenameVm",
        Command::ReinitVm { .. } => "ReinitVm",
        Command::SetNodeLabels { .. } => "SetNodeLabels",
        Command::DeleteVm { .. } => "DeleteVm",
        Command::ConfirmVmGone { .. } => "ConfirmVmGone",
        Command::OpenConsole { .. } => "OpenConsole",
        Command::AddTemplateVersion(_) => "AddTemplateVersion",
        Command::ChangeTemplateVersion(_) => "ChangeTemplateVersion",
        Command::Template(_) => "Template",
        Command::Storage(_) => "Storage",
        Command::Session(_) => "Session",
        Command::Backup(_) => "Backup",
        Command::Migration(_) => "Migration",
        Command::Host(_) => "Host",
        Command::Forward(_) => "Forward",
        Command::Rule(_) => "Rule",
        Command::Sso(_) => "Sso",
        Command::Safety(_) => unreachable!("safety.rs has the bytes of these"),
        Command::ExpireVm { .. } => "ExpireVm",
        Command::DeleteTemplate { .. } => "DeleteTemplate",
        Command::ReportVmEvents(_) => "ReportVmEvents",
        Command::RaiseFeatureLevel(_) => "RaiseFeatureLevel",
        Command::DeleteDisk { .. } => "DeleteDisk",
        Command::AddHttpsCa(_) => "AddHttpsCa",
        Command::RetireHttpsCa => "RetireHttpsCa",
        Command::ReplaceNodeCa(_) => "ReplaceNodeCa",
    }
}

/// One command of each variant, in the order of their definition, and a second form of one. Together they are a valid
/// log, except for the feature levels. 0.4 has written these bytes.
fn one_of_each() -> Vec<(Actor, Command)> {
    let (node, vm) = (node_id(0), vm_id(0));
    let own = Actor::Node(node);
    let report = waifud_model::command::VmReport {
        detail: Some("qemu exited".to_owned()),
        ..report(0, EventKind::Crashed, 1, false)
    };
    vec![
        (local(), init(0)),
        (local(), Command::CreateJoinToken(join_token(1))),
        (own.clone(), add_node(1, 1)),
        (
            own.clone(),
            Command::UpdateNode {
                node,
                advertise: "[2001:db8::1]:7777".parse().unwrap(),
                capacity: capacity(),
                platform: None,
            },
        ),
        (own.clone(), Command::RotateNodeKey { node, fingerprint: Fingerprint([200; 32]) }),
        (own.clone(), Command::SetMeshEnd { node, end: mesh_end(1) }),
        (local(), Command::SetCordon { node, cordoned: false }),
        (local(), Command::RevokeJoinToken(token_id(1))),
        (local(), Command::CreateApiToken(Box::new(api_token(2, Role::Operator)))),
        (Actor::Token(token_id(2)), Command::AddTemplateVersion(Box::new(template_version(0, 0)))),
        (Actor::Token(token_id(2)), create(0, 0)),
        (local(), Command::RevokeApiToken(token_id(2))),
        (own.clone(), Command::ReportVmEvents(vec![report])),
        (local(), Command::RebootVm { vm, grace: Some(5), expect: Some(Generation(1)), from_cd: false }),
        (
            local(),
            Command::SetPower {
                vm,
                desired: Desired::Stopped,
                grace: Some(0),
                expect: Some(Generation(2)),
                asked: None,
            },
        ),
        (local(), Command::ChangeVm { vm, change: Box::new(vm_change()), expect: None }),
        (local(), Command::RenameVm { vm, name: vm_name(9), expect: None }),
        (local(), Command::ReinitVm { vm, image: spec().image, expect: None }),
        (local(), Command::SetNodeLabels { node, labels: label_patch() }),
        (local(), Command::SetCloudInit(Box::new(set_cloud_init()))),
        (local(), Command::SetCloudDefaults(Box::new(set_cloud_defaults()))),
        (local(), Command::AddNetPeer { name: peer_name(1), key: MeshKey([9; 32]) }),
        (local(), Command::RemoveNetPeer(peer_name(1))),
        (local(), Command::DeleteVm { vm, expect: None, now: false }),
        (own.clone(), Command::ConfirmVmGone { vm }),
        (local(), Command::DeleteTemplate { template: template(0), version: Some(version(0)) }),
        (local(), Command::RemoveNode { node: node_id(1), force: true }),
        (own, Command::RaiseFeatureLevel(1)),
        // With an optional field that most tokens do not have.
        (local(), scoped_token(3, Role::Operator)),
        // Later additions come after the commands that they depend on, so that the lines above keep their keys and
        // times.
        (local(), Command::AddTemplateVersion(Box::new(template_version(0, 0)))),
        (local(), create(1, 0)),
        (local(), Command::OpenConsole { vm: vm_id(1), console: Console::SerialReadOnly }),
        (local(), Command::DeleteDisk { node, disk: "a.qcow2".to_owned() }),
        (local(), Command::AddHttpsCa(ca(1))),
        (local(), Command::RetireHttpsCa),
        (local(), Command::ReplaceNodeCa(ca(2))),
        (local(), change_version(0, 0, true)),
    ]
}

fn ca(n: u8) -> CertificateAuthority {
    CertificateAuthority { certificate: vec![n], key: vec![n, n] }
}

fn set_cloud_init() -> SetCloudInit {
    let cloud_init = CloudInit {
        user_data: Some(secret("#!/bin/sh\n")),
        network_config: None,
        ssh_keys: vec!["ssh-ed25519 AAAA me".to_owned()],
        datasource: Datasource::Ec2,
        imds: Imds::V2,
    };
    SetCloudInit { vm: vm_id(0), cloud_init, rerun: true, expect: None }
}

fn set_cloud_defaults() -> SetCloudDefaults {
    let vendor_data = Some(secret("#cloud-config\n"));
    SetCloudDefaults { user_data: None, vendor_data, expect: Some(Generation(0)) }
}

fn envelopes() -> Vec<Envelope> {
    let later = [
        crate::upstreams::one_of_each(0, 1, true),
        crate::storage::one_of_each(0, true),
        crate::sessions::one_of_each(12),
        crate::backups::one_of_each().into_iter().map(|(_, command)| command).collect(),
        crate::migrations::one_of_each(),
        crate::replicas::one_of_each(),
        crate::failovers::one_of_each(),
        crate::hosts::one_of_each(),
        crate::forwards::one_of_each(),
        crate::reboots::one_of_each(),
        crate::overcommit::one_of_each(),
        crate::firewall::one_of_each(),
        crate::expiry::one_of_each(),
        crate::sso::one_of_each(),
    ]
    .concat();
    let later = later.into_iter().map(|command| (local(), command));
    let numbered = one_of_each().into_iter().chain(later).enumerate();
    let mut envelopes: Vec<Envelope> = numbered
        .map(|(n, (actor, command))| envelope(actor, &format!("key-{n}"), Timestamp(START.0 + n as u64), command))
        .collect();
    for envelope in &mut envelopes {
        // The fixture derives the body's hash from debug output, which may change. So a fixed value is used here.
        envelope.request.body = waifud_model::digest::Blake3([0xb0; 32]);
        if matches!(envelope.actor, Actor::Node(_)) {
            envelope.request.origin = Origin::Internal;
        }
    }
    envelopes
}

#[test]
fn log_entries_keep_their_bytes() {
    let envelopes = envelopes();
    let names: std::collections::BTreeSet<&str> = envelopes.iter().map(|e| name(&e.command)).collect();
    assert_eq!(names.len(), 44, "a variant is missing: {names:?}");
    let mut lines = String::new();
    for envelope in &envelopes {
        let bytes = rmp_serde::to_vec_named(envelope).unwrap();
        assert_eq!(rmp_serde::from_slice::<Envelope>(&bytes).unwrap(), *envelope);
        lines += &format!("{} {}\n", name(&envelope.command), hex(&bytes));
    }
    expect_file!["golden/envelopes.txt"].assert_eq(&lines);
}

#[test]
fn token_with_limits_keeps_its_bytes() {
    let quota = Quota { vms: Some(20), cpus: Some(8), memory: Some(ByteSize::gib(32)), disk: Some(ByteSize::gib(500)) };
    let limits = Some(TokenLimits {
        bridges: [BridgeName::new("lan").unwrap()].into(),
        quota,
        devices: Default::default(),
        vlans: Default::default(),
        ..Default::default()
    });
    let token = ApiToken { scope: scope(), limits, ..api_token(3, Role::Operator) };
    let bytes = rmp_serde::to_vec_named(&token).unwrap();
    assert_eq!(rmp_serde::from_slice::<ApiToken>(&bytes).unwrap(), token);
    expect!["88a2696404ab6465736372697074696f6ea7746f6b656e2033a468617368c4200303030303030303030303030303030303030303030303030303030303030303a4726f6c65a86f70657261746f72aa657870697265735f6174c0aa637265617465645f617400a573636f706581a3656e76a470726f64a66c696d69747382a76272696467657391a36c616ea571756f746184a3766d7314a46370757308a66d656d6f7279cf0000000800000000a46469736bcf0000007d00000000"]
        .assert_eq(&hex(&bytes));
}

#[test]
fn rights_of_one_person_keep_their_bytes() {
    let mut backup = crate::person::labelled(1, scope().labels());
    backup.of.iter_mut().for_each(|of| of.by_scope = true);
    let commands = [
        scoped_token(3, Role::User),
        crate::person::token(4, Quota::default()),
        Command::Backup(waifud_model::backup::BackupCommand::Record(Box::new(backup))),
    ];
    let mut lines = String::new();
    for command in commands {
        let bytes = rmp_serde::to_vec_named(&command).unwrap();
        assert_eq!((command.level(), rmp_serde::from_slice(&bytes).unwrap()), (level::FIFTH, command));
        lines += &format!("{}\n", hex(&bytes));
    }
    expect_file!["golden/person.txt"].assert_eq(&lines);
}

#[test]
fn first_command_stores_its_level() {
    let bytes = rmp_serde::to_vec_named(&init(level::FIFTH)).unwrap();
    assert!(bytes.ends_with(b"\xa5level\x05"), "{}", hex(&bytes));
}

/// Lets a log of 0.4 begin at the level that its next commands would reach. These are then refused.
fn from_base(mut envelope: Envelope) -> Envelope {
    if let Command::InitCluster(init) = &mut envelope.command {
        init.level = level::BASE;
    }
    envelope
}

/// Detects anything that changes the rows: the encoding, the order or a rule.
#[test]
fn states_keep_their_digest() {
    let mut bench = Bench::empty();
    let outcomes = envelopes().into_iter().map(|envelope| bench.apply(&from_base(envelope)).unwrap());
    let refused = outcomes.filter(Result::is_err).count();
    expect!["47 refused, f3acf44d1b02f9f66b8b1ea8b19cde6d5ce120b9855d17377e1aac1460f43cfe"]
        .assert_eq(&format!("{refused} refused, {}", bench.view().digest().unwrap()));
}

const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/released/4fdd1a4/state");

/// The files of a node of 0.4.0, and its state.
fn released() -> (TempDir, Bench) {
    let copy = tempfile::tempdir().unwrap();
    let archive = Path::new(RELEASED).join("n1.tar.zst");
    assert!(process::Command::new("tar").arg("-xf").arg(archive).current_dir(&copy).status().unwrap().success());
    let bench = Bench::on(&copy.path().join("cluster/raft/state.db"));
    (copy, bench)
}

#[test]
fn released_state_keeps_its_digest() {
    let (_copy, stored) = released();
    let digest = stored.view().digest().unwrap();
    let status = fs::read_to_string(Path::new(RELEASED).join("cluster-status-n1.json")).unwrap();
    assert!(status.contains(&format!(r#""digest": "{digest}""#)), "today's digest is {digest}");
}

#[test]
fn released_log_gives_the_released_rows_and_events() {
    const REACHED_BASE: u64 = 5;
    const LAST_APPLIED: u32 = 83;
    let (copy, stored) = released();
    let log = rusqlite::Connection::open(copy.path().join("cluster/raft/log.db")).unwrap();
    let mut commands = log.prepare("SELECT idx, body FROM entries WHERE kind = 1 AND idx <= ?1 ORDER BY idx").unwrap();
    let mut replayed = Bench::empty();
    for entry in commands.query_map([LAST_APPLIED], |row| Ok((row.get(0)?, row.get(1)?))).unwrap() {
        let (index, body): (u32, Vec<u8>) = entry.unwrap();
        replayed.index = u64::from(index) - 1;
        let _outcome = replayed.apply(&from_base(rmp_serde::from_slice(&body).unwrap())).unwrap();
    }
    let [replayed, stored] = [replayed, stored].map(|mut bench| {
        let query = EventQuery::first(1000).after(EventPosition::after_index(REACHED_BASE));
        let events = bench.view().events(&query).unwrap();
        // Their rows are numbered, and the stored ones include the raises of the level.
        bench.tamper("DELETE FROM events");
        bench.tamper("DELETE FROM requests");
        (events, bench.view().digest().unwrap())
    });
    assert!(stored.0.len() > 50, "{stored:?}");
    assert_eq!(replayed, stored);
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
