//! Claims on downloads and the retention of template versions, and random commands for them.

use crate::fixture::*;
use proptest::{prelude::*, sample::select};
use std::num::NonZeroU32;
use waifud_model::{
    checksum::Checksum,
    command::{Actor, Command},
    ids::TaskId,
    node::Arch,
    reject::Reject,
    template::{
        CatalogEntry, Claim, DownloadJob, Location, Publication, RemoteFile, TemplateCommand, TemplateVersion,
        Upstream, Validator,
    },
};

fn location() -> Location {
    Location { url: "https://example.com/a".to_owned(), sums: Some("SUMS".to_owned()), sha256: None }
}

fn job(t: u8, is_refresh: bool) -> DownloadJob {
    let checksum = Some(Checksum::Sha256(template_version(t, 0).sha256));
    DownloadJob {
        template: template(t),
        file: RemoteFile { url: location().url, checksum, validator: Some(Validator::Tag("1".to_owned())) },
        lacks_secret: false,
        upstream: Some(Upstream { entry: Some((template(t), Arch::X86_64)), location: location() }),
        is_refresh,
        system: Default::default(),
    }
}

fn claim(t: u8, id: u64, replaces: Option<u64>) -> TemplateCommand {
    let claim = Claim { id: TaskId::from_random(id), node: node_id(0), since: START, job: job(t, false), by: None };
    TemplateCommand::Claim { claim: Box::new(claim), replaces: replaces.map(TaskId::from_random) }
}

fn publish(t: u8, v: u8, claim: Option<u64>, is_refresh: bool) -> TemplateCommand {
    TemplateCommand::Publish(Box::new(Publication {
        job: job(t, is_refresh),
        claim: claim.map(TaskId::from_random),
        version: TemplateVersion { converted: Some(version(100 + v)), ..template_version(t, v) },
        keep: NonZeroU32::new(2),
    }))
}

fn keep(t: u8, count: u32) -> TemplateCommand {
    TemplateCommand::Configure { template: template(t), keep: NonZeroU32::new(count), auto_refresh: count != 2 }
}

/// One command of each kind, varied by `n` and `flag`.
pub(crate) fn one_of_each(t: u8, n: u8, flag: bool) -> Vec<Command> {
    let entry = CatalogEntry {
        name: template(t),
        arch: if flag { Arch::X86_64 } else { Arch::Aarch64 },
        title: n.to_string(),
        location: location(),
        system: Default::default(),
        least_disk: None,
    };
    let commands = [
        claim(t, n.into(), flag.then_some(1)),
        TemplateCommand::Release(TaskId::from_random(n.into())),
        publish(t, n, flag.then_some(1), false),
        publish(t, n, None, flag),
        keep(t, n.into()),
        TemplateCommand::Expire(template(t)),
        TemplateCommand::SetCatalogEntry(Box::new(entry)),
        TemplateCommand::DeleteCatalogEntry(template(t)),
    ];
    commands.map(Command::Template).into()
}

pub(crate) fn commands() -> impl Strategy<Value = Command> {
    (0..2_u8, 0..3_u8, any::<bool>()).prop_flat_map(|(t, n, flag)| select(one_of_each(t, n, flag)))
}

fn by_node(bench: &mut Bench, command: TemplateCommand) -> Result<(), Reject> {
    bench.by(Actor::Node(node_id(0)), Command::Template(command)).map(drop)
}

#[test]
fn only_the_present_claim_can_be_replaced_or_finished() {
    let bench = &mut Bench::cluster(1);
    by_node(bench, claim(1, 1, None)).unwrap();
    by_node(bench, claim(1, 2, Some(1))).unwrap();
    for late in [claim(1, 3, None), claim(1, 3, Some(1)), publish(1, 0, Some(1), false)] {
        assert_eq!(by_node(bench, late), Err(Reject::ClaimChanged));
    }
    by_node(bench, publish(1, 0, Some(2), false)).unwrap();
    assert_eq!(bench.view().claims().unwrap(), []);
}

#[test]
fn refresh_does_not_bring_back_a_deleted_template() {
    let bench = &mut Bench::cluster(1);
    by_node(bench, publish(1, 0, None, false)).unwrap();
    bench.done(Command::DeleteTemplate { template: template(1), version: None });
    assert_eq!(by_node(bench, publish(1, 1, None, true)), Err(Reject::NoUpstream(template(1))));
    assert!(bench.view().deleted_versions().unwrap().contains(&version(100)), "nodes delete the converted image");
}

#[test]
fn versions_expire_a_week_after_their_last_vm() {
    let bench = &mut Bench::cluster(1);
    let left = |bench: &mut Bench| {
        by_node(bench, TemplateCommand::Expire(template(0))).unwrap();
        bench.view().templates().unwrap().into_iter().map(|record| record.version).collect::<Vec<_>>()
    };
    bench.done(create(0, 0));
    for v in [1, 2, 3, 1] {
        by_node(bench, publish(0, v, None, false)).unwrap();
    }
    assert_eq!(left(bench), [1, 3, 2, 0].map(version), "an existing template keeps all versions");
    bench.done(Command::Template(keep(0, 1)));
    assert_eq!(left(bench), [1, 0].map(version));
    bench.done(Command::DeleteVm { vm: vm_id(0), expect: None, now: false });
    bench.by(Actor::Node(node_id(0)), Command::ConfirmVmGone { vm: vm_id(0) }).unwrap();
    bench.at.0 += 167 * HOUR;
    assert_eq!(left(bench), [1, 0].map(version));
    bench.at.0 += HOUR;
    assert_eq!(left(bench), [version(1)]);
}

#[test]
fn late_refresh_does_not_replace_another_source() {
    let bench = &mut Bench::cluster(1);
    let TemplateCommand::Publish(mut other) = publish(1, 0, None, false) else { panic!("another command") };
    other.job.upstream = Some(Upstream { entry: None, location: location() });
    by_node(bench, TemplateCommand::Publish(other)).unwrap();
    assert_eq!(by_node(bench, publish(1, 1, None, true)), Err(Reject::NoUpstream(template(1))));
}

#[test]
fn uploads_do_not_expire_under_the_rule_for_refreshes() {
    let bench = &mut Bench::cluster(1);
    by_node(bench, publish(1, 0, None, false)).unwrap();
    for v in 1..=3 {
        bench.done(Command::AddTemplateVersion(Box::new(template_version(1, v))));
    }
    assert_eq!(bench.view().template_versions(&template(1)).unwrap().len(), 4);
}
