//! Tests of the comparison, field by field.

use super::*;
use crate::{apply::read, views::vm::tests::vm};
use expect_test::{Expect, expect};
use waifud_model::cloud_init::Imds;

pub(crate) fn document(lines: &str) -> VmDocument {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.yaml");
    std::fs::write(&file, format!("kind: vm\nname: web-1\n{lines}")).unwrap();
    let mut wanted = read::read(&[file]).map_err(|faults| format!("{}", faults[0])).unwrap();
    wanted.vms.remove(0).document
}

/// A VM with every field that can be removed.
pub(crate) fn laden() -> Vm {
    let mut vm = vm();
    vm.hardware.disks = [("data", 20), ("old", 5)].map(|(n, g)| (n.parse().unwrap(), ByteSize::gib(g))).into();
    vm.hardware.memory_max = Some(ByteSize::gib(8));
    vm.hardware.cd = Some(TemplateRef { name: "iso".parse().unwrap(), version: vm.template.version });
    vm.hardware.bridges = vec!["br0".parse().unwrap()];
    vm.description = "shop\nfront".to_owned();
    vm
}

fn check(vm: &Vm, lines: &str, expected: Expect) {
    let Difference { fields, update, cloud_init, running, lost, cannot, notes, .. } = compare(&document(lines), vm);
    let mut text = String::new();
    for Field { field, old, new, takes } in fields {
        let value = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
        text += &format!("{field}: {} → {} {takes:?}\n", value(old), value(new));
    }
    text += &format!("PATCH {}\n", serde_json::to_string(&update).unwrap());
    text += &format!("cloud_init {cloud_init}, running {running:?}, lost {lost:?}\n");
    cannot.iter().for_each(|why| text += &format!("cannot {why}\n"));
    notes.iter().for_each(|note| text += &format!("note {note}\n"));
    expected.assert_eq(&text);
}

#[test]
fn fields_left_out_are_not_changed() {
    let difference = compare(&document("template: debian-12\n"), &laden());
    assert_eq!(difference, Difference::default());
}

#[test]
fn document_with_keyed_digest_is_compared_by_size() {
    let mut vm = laden();
    let info = vm.user_data.as_mut().unwrap();
    (info.size, info.keyed) = (10, true);
    let changed = |text: &str| {
        let document = document(&format!("template: debian-12\nuser_data: {text:?}\n"));
        !compare(&document, &vm).fields.is_empty()
    };
    assert!(!changed("#!/bin/sh\n") && changed("#!/bin/bash\n"));
}

#[test]
fn every_different_field_is_found() {
    check(
        &laden(),
        "template: debian-12@9f3c21\nrunning: false\ncpus: 4\nmemory: 6G\nmemory_max: 12G\ndisk: 30G\n\
         disks: {data: 40G, old: 5G, new: 1G}\ncd: other\nbridges: [br1]\nfirmware: uefi\ncpu_model: Skylake-Server\n\
         labels: {env: test, tier: front}\ndescription: x\nprotected: true\nautostart: false\nrestart: always\n\
         ssh_keys: [ssh-rsa A]\nuser_data: {packages: [vim]}\nnetwork_config: \"version: 2\\n\"\ndatasource: ec2\nimds: any\n",
        expect![[r#"
            cpus: 2 → 4 Some(LiveOrNextStart)
            memory: 4 GiB → 6 GiB Some(LiveOrNextStart)
            memory_max: 8 GiB → 12 GiB Some(NextStart)
            disk: 10 GiB → 30 GiB Some(LiveOrNextStart)
            disks.data: 20 GiB → 40 GiB Some(LiveOrNextStart)
            disks.new: - → 1 GiB Some(LiveOrNextStart)
            cd: iso@9f3c21ab01cd → other Some(LiveOrNextStart)
            bridges: br0 → br1 Some(LiveOrNextStart)
            firmware: bios → uefi Some(NextStart)
            cpu_model: host → Skylake-Server Some(NextStart)
            labels.env: prod → test Some(AtOnce)
            labels.tier: - → front Some(AtOnce)
            labels.team: a,b → - Some(AtOnce)
            description: shop
            front → x Some(AtOnce)
            protected: false → true Some(AtOnce)
            autostart: true → false Some(AtOnce)
            restart: on_failure → always Some(AtOnce)
            ssh_keys: 2 keys → 1 keys Some(NextStart)
            user_data: 120 bytes, BLAKE3 000000000000 → 32 bytes, BLAKE3 eb4a36debb6f Some(NextStart)
            network_config: 42 bytes, BLAKE3 000000000000 → 11 bytes, BLAKE3 5e75bc44b4ba Some(NextStart)
            datasource: no_cloud → ec2 Some(NextStart)
            imds: v2 → any Some(NextStart)
            running: true → false Some(AtOnce)
            PATCH {"cpus":4,"memory":6442450944,"memory_max":12884901888,"disk":32212254720,"labels":{"env":"test","team":null,"tier":"front"},"description":"x","protected":true,"autostart":false,"restart":"always","firmware":"uefi","cpu_model":"Skylake-Server","disks":{"data":42949672960,"new":1073741824},"cd":"other","bridges":["br1"]}
            cloud_init true, running Some(false), lost []
        "#]],
    );
}

#[test]
fn empty_fields_are_removed() {
    check(
        &laden(),
        "template: debian-12\nmemory_max: null\ndisks: {}\ncd: null\nbridges: []\nlabels: {}\ndescription: ''\n\
         ssh_keys: []\nuser_data: null\nnetwork_config: null\n",
        expect![[r#"
            memory_max: 8 GiB → - Some(NextStart)
            disks.data: 20 GiB → - Some(LiveOrNextStart)
            disks.old: 5 GiB → - Some(LiveOrNextStart)
            cd: iso@9f3c21ab01cd → - Some(LiveOrNextStart)
            bridges: br0 → - Some(LiveOrNextStart)
            labels.env: prod → - Some(AtOnce)
            labels.team: a,b → - Some(AtOnce)
            description: shop
            front → - Some(AtOnce)
            ssh_keys: 2 keys → - Some(NextStart)
            user_data: 120 bytes, BLAKE3 000000000000 → - Some(NextStart)
            network_config: 42 bytes, BLAKE3 000000000000 → - Some(NextStart)
            PATCH {"memory_max":null,"labels":{"env":null,"team":null},"description":"","disks":{"data":null,"old":null},"cd":null,"bridges":[]}
            cloud_init true, running None, lost [("data", 20 GiB), ("old", 5 GiB)]
        "#]],
    );
}

#[test]
fn template_and_smaller_disks_cannot_be_applied() {
    let mut stopped = laden();
    stopped.status.state = VmState::Stopped;
    check(
        &stopped,
        "template: ubuntu-24.04\nnode: n1\ndisk: 1G\ndisks: {data: 1G, old: 6G}\n",
        expect![[r#"
            disks.old: 5 GiB → 6 GiB None
            PATCH {"disks":{"old":6442450944}}
            cloud_init false, running None, lost []
            cannot template: it was created from debian-12@9f3c21ab01cd, not from ubuntu-24.04; waifuctl reinit web-1 -t ubuntu-24.04 recreates it (all data on its root disk is lost)
            cannot disk: it has 10G, and disks cannot shrink to 1G; write 10G
            cannot disks.data: it has 20G, and disks cannot shrink to 1G; write 20G
            note node: it is on n2; n1 would only apply to a new VM
        "#]],
    );
    let mut leaving = laden();
    leaving.phase = Phase::Deleting;
    check(
        &leaving,
        "template: debian-12\ncpus: 7\n",
        expect![[r#"
        PATCH {}
        cloud_init false, running None, lost []
        cannot it is being deleted; apply again when it is gone
    "#]],
    );
}

#[test]
fn new_vm_gets_defaults_for_missing_fields() {
    let request = create(&document("template: debian-12\n"));
    let mut expected = VmCreate::from_template("debian-12".parse().unwrap());
    expected.name = Some("web-1".parse().unwrap());
    assert_eq!(request, expected);
    let request =
        create(&document("template: t\nrunning: false\nprotected: true\nmemory_max: 2G\ncd: iso\ndisks: {a: 1G}\n"));
    assert_eq!((request.start, request.protected, request.memory_max), (false, true, Some(ByteSize::gib(2))));
    assert_eq!((request.disks.len(), request.cd.unwrap().to_string().as_str()), (1, "iso"));
}

#[test]
fn cloud_init_data_left_out_is_kept() {
    let data = |text: &str| UserDataIn::new(text.as_bytes().to_vec()).unwrap();
    let now = CloudInit {
        user_data: Some(data("#cloud-config\n")),
        network_config: Some(data("version: 2\n")),
        ssh_keys: vec!["ssh-rsa A".to_owned()],
        ..CloudInit::default()
    };
    let cloud_init = cloud_init(&document("template: t\nuser_data: \"#!/bin/sh\\n\"\nimds: v2\n"), now.clone());
    assert_eq!(cloud_init, CloudInit { user_data: Some(data("#!/bin/sh\n")), imds: Imds::V2, ..now });
}

#[test]
fn replica_is_managed_only_if_the_document_names_it() {
    let mut vm = crate::views::vm::tests::vm();
    let replica = |vm: &Vm, lines| {
        compare(&document(&format!("template: debian-12\n{lines}")), vm)
            .replica
            .map(|wanted| if let ReplicaChange::Set(query) = wanted { Some((query.every, query.to)) } else { None })
    };
    assert_eq!(replica(&vm, "replica_every: 5m\nreplica_node: n7"), Some(Some((Some(300), "n7".parse().ok()))));
    assert_eq!([replica(&vm, ""), replica(&vm, "replica_every: null")], [None, None]);
    for lines in ["replica_every: 1s", "replica_every: often", "replica_node: n7"] {
        assert_eq!(super::replica(&document(&format!("template: debian-12\n{lines}"))).ok(), None, "{lines}");
    }
    vm.status.replica = serde_json::from_str(r#"{"node": "n8", "every": 300}"#).unwrap();
    assert_eq!([replica(&vm, ""), replica(&vm, "replica_every: 300s\nreplica_node: n7")], [None, None]);
    assert_eq!(replica(&vm, "replica_every: 1m\nreplica_node: n7"), Some(Some((Some(60), None))));
    assert_eq!(replica(&vm, "replica_every: null"), Some(None));
}

#[test]
fn what_a_rule_has_given_is_no_difference() {
    let differences = |vm: &Vm, lines, records_off| {
        let fields = compare_in(&document(&format!("template: debian-12\n{lines}")), vm, records_off).fields;
        Vec::from_iter(fields.into_iter().map(|field| field.field)).join(" ")
    };
    let (defaults, off) =
        ("replica_every: default\nfailover: default\nmax_loss: default", "replica_every: null\nfailover: manual");
    let mut vm = crate::views::vm::tests::vm();
    assert_eq!([defaults, off].map(|lines| differences(&vm, lines, false)), ["", ""]);
    assert_eq!(differences(&vm, off, true), "failover replica_every", "or a later rule would switch them on");

    (vm.failover, vm.max_loss) = ("automatic".parse().unwrap(), "5m".parse().unwrap());
    vm.status.replica = serde_json::from_str(r#"{"node": "n8", "every": 60}"#).unwrap();
    let same = "replica_every: 1m\nfailover: automatic\nmax_loss: 5m";
    let all = "failover max_loss replica_every";
    assert_eq!([defaults, same].map(|lines| differences(&vm, lines, true)), [all, ""]);

    vm.status.origins = serde_json::from_str(r#"{"by_rule": ["replica_every", "failover", "max_loss"]}"#).unwrap();
    assert_eq!([defaults, same, off].map(|lines| differences(&vm, lines, false)), ["", all, "failover replica_every"]);
    let exported = waifud_api::document::describe_vm(&vm, None, &[], 5);
    assert_eq!((exported.replica_every, exported.failover, exported.max_loss), (None, None, None));
}
