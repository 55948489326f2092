//! Tests that applying an export to the same cluster changes nothing.

use super::*;
use crate::{
    apply::{compare, compare::Difference, defaults, read},
    views::vm::tests::vm as sample,
};
use expect_test::expect;
use proptest::prelude::*;
use std::collections::BTreeMap;
use waifud_api::{
    cloud_init::CloudInit,
    user_data::{UserDataIn, UserDataInfo},
    vm::{TemplateRef, Vm},
};
use waifud_model::{
    cloud_init::{Datasource, Imds, UserData},
    digest::{Blake3, Sha256},
    hardware::Firmware,
    labels::Labels,
    level,
    size::ByteSize,
    vm::{Desired, RestartPolicy},
};

/// Ordinary text, and values that are difficult in YAML and TOML.
fn word() -> impl Strategy<Value = String> {
    prop_oneof![
        "[ -~]{0,20}",
        "[a-zäöü ]{0,9}",
        Just("yes".to_owned()),
        Just("0644".to_owned()),
        Just("~".to_owned()),
        Just("1e3".to_owned()),
        Just("- a: b #c".to_owned())
    ]
}

fn any_labels() -> impl Strategy<Value = Labels> {
    prop::collection::btree_map("[a-z][a-z0-9./_-]{0,9}", word(), 0..4)
        .prop_filter_map("labels", |map| Labels::try_from(map).ok())
}

/// A VM and its cloud-init data.
fn any_vm() -> impl Strategy<Value = (Vm, CloudInit)> {
    // No VM has less than a mebibyte of anything, and a number that small is refused for its missing unit.
    let size = || prop_oneof![(1_u64..64).prop_map(ByteSize::gib), (1_u64 << 20..1 << 40).prop_map(ByteSize::bytes)];
    let text = || {
        prop_oneof![
            word(),
            "(#cloud-config\n)?([ -~]{0,30}\n){0,6}[ -~]{0,5}",
            "[ \t\n\r|>\"'#-]{0,12}",
            any::<String>(),
        ]
    };
    let bytes = prop_oneof![text().prop_map(String::into_bytes), prop::collection::vec(any::<u8>(), 0..40)];
    // The cluster stores no empty documents.
    let bytes = bytes.prop_filter("a document", |bytes| !bytes.is_empty());
    let data = move || prop::option::of(bytes.clone().prop_map(|bytes| UserData::new(bytes).unwrap()));
    let labels = any_labels();
    let disks = prop::collection::btree_map("[a-z][a-z0-9]{0,9}".prop_map(|name| name.parse().unwrap()), size(), 0..4);
    let machine = (1_u32..200, size(), prop::option::of(size()), size(), disks, any::<bool>(), 0_usize..3);
    let upkeep = (labels, "[ -~\n]{0,40}", any::<[bool; 3]>(), 0_usize..3, 0_usize..3);
    let cloud_init = (data(), data(), prop::collection::vec(word(), 0..3), 0_usize..3, any::<bool>());
    (machine, upkeep, cloud_init).prop_map(|(machine, upkeep, cloud_init)| {
        let mut vm = sample();
        let (cpus, memory, most, disk, disks, cd, bridges) = machine;
        (vm.cpus, vm.memory, vm.disk) = (cpus, memory, disk);
        (vm.hardware.memory_max, vm.hardware.disks) = (most, disks);
        vm.hardware.cd = cd.then(|| vm.template.clone());
        vm.hardware.bridges = (0..bridges).map(|n| format!("br{n}").parse().unwrap()).collect();
        let (labels, description, [protected, autostart, uefi], restart, desired) = upkeep;
        (vm.labels, vm.description, vm.protected, vm.autostart) = (labels, description, protected, autostart);
        vm.hardware.firmware = if uefi { Firmware::Uefi } else { Firmware::Bios };
        vm.hardware.cpu_model = if uefi { "qemu64".parse().unwrap() } else { Default::default() };
        vm.restart = [RestartPolicy::OnFailure, RestartPolicy::Always, RestartPolicy::Never][restart];
        vm.desired = [Desired::Running, Desired::Stopped, Desired::Paused][desired];
        let (user_data, network_config, keys, datasource, v2) = cloud_init;
        vm.user_data = user_data.as_ref().map(UserDataInfo::from);
        vm.network_config = network_config.as_ref().map(UserDataInfo::from);
        vm.ssh_keys = keys;
        vm.datasource = [Datasource::NoCloud, Datasource::Ec2, Datasource::OpenStack][datasource];
        vm.imds = if v2 { Imds::V2 } else { Imds::Any };
        let cloud_init = CloudInit {
            user_data: user_data.map(UserDataIn),
            network_config: network_config.map(UserDataIn),
            ssh_keys: vm.ssh_keys.clone(),
            datasource: vm.datasource,
            imds: vm.imds,
        };
        (vm, cloud_init)
    })
}

/// Parses `text` as a file with this extension.
fn read_back(text: &str, ending: &str) -> read::Wanted {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join(format!("a.{ending}"));
    std::fs::write(&file, text).unwrap();
    let wanted = read::read(&[file]);
    wanted.unwrap_or_else(|faults| panic!("{}\n{text}", faults[0]))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn exported_vm_applies_without_changes((it, data) in any_vm(), newest in any::<bool>(), with in any::<bool>()) {
        let templates = if newest { vec![known(&it.template)] } else { Vec::new() };
        let document = vm(&it, with.then_some(data), &templates, level::BASE);
        let documents = [Document::Vm(Box::new(document.clone()))];
        for (text, ending) in [(yaml(&documents).unwrap(), "yaml"), (toml(&documents).unwrap(), "toml")] {
            let back = read_back(&text, ending).vms.remove(0).document;
            prop_assert_eq!(&back, &document, "{}", text);
            prop_assert_eq!(compare::compare(&back, &it), Difference::default(), "{}", text);
            let exact = defaults::filled(&back, &it, false).unwrap();
            prop_assert_eq!(compare::compare(&exact, &it), Difference::default(), "{}", text);
        }
    }

    #[test]
    fn exported_node_applies_without_changes(labels in any_labels()) {
        let documents = [node(&labels)];
        for (text, ending) in [(yaml(&documents).unwrap(), "yaml"), (toml(&documents).unwrap(), "toml")] {
            let back = read_back(&text, ending).objects.remove(0).spec;
            prop_assert_eq!(json!(back), json!({ "name": "n1", "labels": labels }), "{}", text);
        }
    }
}

fn node(labels: &Labels) -> Document {
    let spec = json!({ "name": "n1", "labels": labels });
    let found = json!({ "name": "n1", "revision": "", "spec": spec, "secrets": [], "status": {} });
    Document::Object(object(waifud_api::object::find("node").unwrap(), serde_json::from_value(found).unwrap()))
}

fn known(template: &TemplateRef) -> Template {
    let json = serde_json::json!({
        "name": template.name,
        "versions": [{
            "template": template.name, "version": template.version, "sha256": Sha256([7; 32]), "size": 1, "virtual_size": 1,
            "format": "qcow2", "url": "https://x/y.qcow2", "nodes": [], "vms": 1, "added_at": "2026-03-01T12:00:00Z"
        }]
    });
    serde_json::from_value(json).unwrap()
}

#[test]
fn export_as_yaml_and_toml() {
    let mut it = compare::tests::laden();
    it.hardware.multiqueue = true;
    it.hardware.generation_id = true;
    let cloud_init = CloudInit {
        user_data: Some(UserDataIn::new(b"#cloud-config\npackages: [vim]\n".to_vec()).unwrap()),
        network_config: Some(UserDataIn::new(vec![0x1f, 0x8b, 0xff]).unwrap()),
        ..CloudInit::default()
    };
    let mut iso = known(&it.template);
    iso.name = "iso".parse().unwrap();
    iso.versions[0].version = Blake3::of(b"newer");
    let templates = [known(&it.template), iso];
    let labels = BTreeMap::from([("zone".to_owned(), "a".to_owned())]).try_into().unwrap();
    let documents = [
        Document::Template(template(&templates[0]).unwrap()),
        node(&labels),
        Document::Vm(Box::new(vm(&it, Some(cloud_init), &templates, level::BASE))),
    ];
    expect![[r#"
        kind: template
        name: debian-12
        url: https://x/y.qcow2
        sha256: "0707070707070707070707070707070707070707070707070707070707070707"
        ---
        kind: node
        name: n1
        labels:
          zone: a
        ---
        kind: vm
        name: web-1
        template: debian-12
        running: true
        cpus: 2
        memory: 4G
        memory_max: 8G
        disk: 10G
        disks:
          data: 20G
          old: 5G
        cd: iso@9f3c21ab01cd0000000000000000000000000000000000000000000000000000
        bridges:
        - br0
        cpu_model: host
        labels:
          env: prod
          team: a,b
        description: |-
          shop
          front
        ssh_keys:
        - ssh-ed25519 AAAA me
        - ssh-rsa BBBB you
        user_data: |
          #cloud-config
          packages: [vim]
        network_config:
          base64: H4v/
        imds: v2
    "#]]
    .assert_eq(&yaml(&documents).unwrap());
    expect![[r#"
        [[template]]
        name = "debian-12"
        url = "https://x/y.qcow2"
        sha256 = "0707070707070707070707070707070707070707070707070707070707070707"

        [[node]]
        name = "n1"

        [node.labels]
        zone = "a"

        [[vm]]
        name = "web-1"
        template = "debian-12"
        running = true
        cpus = 2
        memory = "4G"
        memory_max = "8G"
        disk = "10G"
        cd = "iso@9f3c21ab01cd0000000000000000000000000000000000000000000000000000"
        bridges = ["br0"]
        cpu_model = "host"
        description = """
        shop
        front"""
        ssh_keys = [
            "ssh-ed25519 AAAA me",
            "ssh-rsa BBBB you",
        ]
        user_data = """
        #cloud-config
        packages: [vim]
        """
        imds = "v2"

        [vm.disks]
        data = "20G"
        old = "5G"

        [vm.labels]
        env = "prod"
        team = "a,b"

        [vm.network_config]
        base64 = "H4v/"
    "#]]
    .assert_eq(&toml(&documents).unwrap());
}

/// A new VM without a model gets one that the cluster chooses.
#[test]
fn exported_vm_keeps_its_cpu_model() {
    let mut it = sample();
    for model in ["host", "Skylake-Server", "x86-64-v3.ssbd"] {
        it.hardware.cpu_model = model.parse().unwrap();
        let text = yaml(&[Document::Vm(Box::new(vm(&it, None, &[], level::BASE)))]).unwrap();
        assert!(text.contains(&format!("\ncpu_model: {model}\n")), "{text}");
    }
}

#[test]
fn uploaded_template_is_not_exported() {
    let mut uploaded = known(&sample().template);
    uploaded.versions[0].url = None;
    assert_eq!(template(&uploaded), None);
}
