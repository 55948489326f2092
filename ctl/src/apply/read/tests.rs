//! Tests with typical files and typical mistakes.

use super::*;
use expect_test::{Expect, expect};
use std::fs;
use waifud_api::document::Size;
use waifud_model::{cloud_init::Datasource, size::ByteSize, vm::RestartPolicy};

/// A public key.
const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIObQF0q3CvKNguaAdeDzcJvwHosivEDPnI2txZSL0nsn me@laptop";

/// Writes `files` to a temporary directory and reads those in `named`.
fn read_files(files: &[(&str, &str)], named: &[&str]) -> Result<Wanted, String> {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let paths: Vec<_> = named.iter().map(|name| dir.path().join(name)).collect();
    let place = format!("{}/", dir.path().display());
    read(&paths).map_err(|faults| faults.iter().map(|fault| format!("{fault}\n").replace(&place, "")).collect())
}

fn faults(files: &[(&str, &str)], expected: Expect) {
    let named: Vec<_> = files.iter().map(|(name, _)| *name).filter(|name| !name.contains("beside")).collect();
    expected.assert_eq(&read_files(files, &named).unwrap_err());
}

#[test]
fn files_may_have_several_documents_in_any_form() {
    let yaml = "kind: vm\nname: a\ntemplate: t\n---\n- {kind: vm, name: b, template: t@9f3c21, memory: 4G}\n- kind: template\n  name: t\n  file: t.qcow2\n";
    let toml = "[[vm]]\nname = 'c'\ntemplate = 't'\n[vm.disks]\ndata = '20G'\n";
    let lists = "vm:\n- name: d\n  template: t\n  cd: null\nnode:\n- name: n1\n  labels: {zone: a}\n";
    let files = [("a.yaml", yaml), ("b.toml", toml), ("c.yml", lists), ("t.qcow2", "bytes"), ("notes.txt", "not read")];
    let wanted = read_files(&files, &["."]).unwrap();
    let names: Vec<_> = wanted.vms.iter().map(|vm| (vm.document.name.as_str(), vm.origin.line)).collect();
    assert_eq!(names, [("a", 1), ("b", 5), ("c", 1), ("d", 2)]);
    assert_eq!(wanted.vms[1].document.memory.unwrap().to_string(), "4G");
    assert_eq!(wanted.vms[2].document.disks.as_ref().unwrap().len(), 1);
    assert_eq!(wanted.vms[3].document.cd, Some(None));
    assert_eq!(wanted.objects[0].spec.0["labels"]["zone"], "a");
    assert!(matches!(&wanted.templates[0].image.source, crate::image::Source::File(path) if path.ends_with("t.qcow2")));
}

#[test]
fn null_clears_only_what_can_be_empty() {
    let empty = [
        "description",
        "node_labels",
        "also_reaches",
        "further_addresses",
        "spread",
        "start_after",
        "devices",
        "backup_without",
        "vlans",
        "macs",
        "time_zone",
        "disk_rate",
        "net_rate",
        "video_memory",
    ];
    let document = |fields: String| {
        let text = format!("kind: vm\nname: a\ntemplate: t\n{fields}");
        read_files(&[("a.yaml", &text)], &["."]).unwrap().vms.remove(0).document
    };
    for field in empty {
        assert_eq!(document(format!("{field}: null")), document(format!("{field}: ''")), "{field}");
    }
    assert_eq!(document("disk_iops: null".to_owned()).disk_iops, Some(0));
    assert_eq!(document("labels:".to_owned()), document("labels: {}".to_owned()));
    assert_eq!(document("disks:\npool:\ntpm:\nprotected:".to_owned()), document(String::new()));
}

#[test]
fn file_paths_are_relative_to_the_document() {
    let vm = "kind: vm\nname: a\ntemplate: t\nuser_data_file: beside.yaml\nssh_keys: [ssh-rsa A]\nssh_key_files: [beside.pub]\n";
    let files = [("a.yaml", vm), ("beside.yaml", "#cloud-config\n"), ("beside.pub", KEY)];
    let wanted = read_files(&files, &["a.yaml"]).unwrap();
    let document = &wanted.vms[0].document;
    assert_eq!(document.user_data.as_ref().unwrap().as_ref().unwrap().0.as_bytes(), b"#cloud-config\n");
    assert_eq!(document.ssh_keys.as_ref().unwrap(), &["ssh-rsa A", KEY]);
    assert_eq!((&document.user_data_file, &document.ssh_key_files), (&None, &None));
}

#[test]
fn all_errors_are_reported_with_line_numbers() {
    faults(
        &[
            (
                "a.yaml",
                "kind: vm\nname: Web_1\ntemplate: debian-12\nmemroy: 4G\ncpus: two\ndisks:\n  data: lots\n  good: 1G\nlabels:\n  env: 1\n",
            ),
            (
                "b.yaml",
                "kind: vm\ntemplate: t\n---\nkind: machine\n---\nname: x\n---\nkind: vm\nname: a\ntemplate: t\nuser_data: x\nuser_data_file: y\n---\njust words\n",
            ),
            (
                "c.toml",
                "[[vm]]\nname = 'a'\ntemplate = 't'\nrunning = 'maybe'\n\n[[template]]\nname = 't'\nurl = 'https://x/y'\n",
            ),
            ("d.toml", "vm = \n"),
            ("f.yaml", "kind: node\nlabels: {zone: a}\nalive: true\n"),
            ("e.yaml", "kind: vm\nname: a\ntemplate: t\nuser_data_file: nope.yaml\nssh_key_files: [beside.key]\n"),
            ("beside.key", "-----BEGIN OPENSSH PRIVATE KEY-----\n"),
        ],
        expect![[r#"
            a.yaml:2: name: "Web_1" is not a VM name: only lower-case letters, digits and '-' are allowed
            a.yaml:4: there is no field "memroy"; did you mean "memory"?
            a.yaml:5: cpus: invalid type: string "two", expected a whole number
            a.yaml:7: disks.data: "lots" is not a size; write a number with K, M, G or T, for example 512M or 10G
            a.yaml:10: labels.env: 1 without quotes is a number; write "1"
            b.yaml:1: name is missing
            b.yaml:4: kind: "machine" is unknown; use one of vm, template, forward, rule, cluster, node, device, pool, catalog, cloud_init, peer, storage_access, backup_target, alerts, heartbeat, safety_rule, backup_schedule, snapshot_schedule, sso
            b.yaml:6: kind is missing; use one of vm, template, forward, rule, cluster, node, device, pool, catalog, cloud_init, peer, storage_access, backup_target, alerts, heartbeat, safety_rule, backup_schedule, snapshot_schedule, sso
            b.yaml:12: user_data_file: cannot be used together with user_data
            b.yaml:14: expected a document with fields and kind: one of vm, template, forward, rule, cluster, node, device, pool, catalog, cloud_init, peer, storage_access, backup_target, alerts, heartbeat, safety_rule, backup_schedule, snapshot_schedule, sso
            c.toml:4: running: invalid type: string "maybe", expected true or false
            c.toml:8: url: sha256 or sha512 is missing; it is needed to verify the image
            d.toml:1: string values must be quoted, expected literal string
            e.yaml:4: user_data_file: nope.yaml: No such file or directory (os error 2)
            e.yaml:5: ssh_key_files: beside.key is a private key; the public one is probably beside.key.pub
            f.yaml:1: name is missing
            f.yaml:3: there is no field "alive"; the fields are name, labels, count_memory, overcommit_disk, cordoned
        "#]],
    );
}

#[test]
fn errors_name_the_cause_and_the_accepted_form() {
    let names =
        ["101", "1e3", "0x10", "null", "007", "24.10", "true"].map(|name| format!("- {{name: {name}, template: t}}\n"));
    let sizes = "vm:\n- {name: a, template: t, memory: 1.5}\n- {name: b, template: t, memory: 4096, disk: 20}\n\
                 - {name: c, template: t, disks: {data: '20480'}}\n- {name: d, template: t, restart: sometimes}\n";
    faults(
        &[("a.yaml", &format!("vm:\n{}", names.concat())), ("b.yaml", sizes), ("c.toml", "[[vm]]\nname = 1.10\n")],
        expect![[r#"
            a.yaml:2: name: 101 without quotes is a number; write "101"
            a.yaml:3: name: 1e3 without quotes is a number; write "1e3"
            a.yaml:4: name: 0x10 without quotes is a number; write "0x10"
            a.yaml:5: name: it has no value
            a.yaml:6: name: 007 without quotes is a number; write "007"
            a.yaml:7: name: 24.10 without quotes is a number; write "24.10"
            a.yaml:8: name: true without quotes is true or false; write "true"
            b.yaml:2: memory: 1.5 has no unit; write 1.5G or 1.5M
            b.yaml:3: disk: 20 without a unit means bytes; write 20G, or 20M
            b.yaml:3: memory: 4096 without a unit means bytes; write 4096M
            b.yaml:4: disks.data: 20480 without a unit means bytes; write 20480M
            b.yaml:5: restart: "sometimes" is unknown; use one of on_failure, always, never
            c.toml:2: name: 1.10 without quotes is a number; write "1.10"
        "#]],
    );
}

#[test]
fn words_that_other_commands_print_are_accepted() {
    let text = "\
kind: vm
name: no
template: t
running: no
protected: yes
cpus: '2'
memory: 512Mi
memory_max: 0.5G
restart: on-failure
datasource: nocloud
user_data: ''
network_config: {}
";
    let wanted = read_files(&[("a.yaml", text)], &["a.yaml"]).unwrap();
    let document = &wanted.vms[0].document;
    assert_eq!((document.name.as_str(), document.running, document.protected), ("no", Some(false), Some(true)));
    let half = Some(Size(ByteSize::mib(512)));
    assert_eq!((document.cpus, document.memory, document.memory_max), (Some(2), half, Some(half)));
    assert_eq!((document.restart, document.datasource), (Some(RestartPolicy::OnFailure), Some(Datasource::NoCloud)));
    assert_eq!((&document.user_data, &document.network_config), (&Some(None), &Some(None)));
}

#[test]
fn private_keys_in_documents_are_not_sent() {
    let text = "kind: vm\nname: a\ntemplate: t\nssh_keys:\n- |\n  -----BEGIN OPENSSH PRIVATE KEY-----\n  b3Bl\n";
    let refused = read_files(&[("a.yaml", text)], &["a.yaml"]).unwrap_err();
    assert!(refused.starts_with("a.yaml:4: ssh_keys: there is a private key"), "{refused}");
}

#[test]
fn published_checksums_are_accepted() {
    let sum = "0".repeat(64);
    let forms =
        [sum.clone(), format!("'sha256:{sum}'"), format!("{sum} *disk.qcow2"), format!("SHA256 (a.qcow2) = {sum}")];
    for form in forms {
        let text = format!("kind: template\nname: t\nurl: https://x/y\nsha256: {form}\n");
        let wanted = read_files(&[("a.yaml", &text)], &["a.yaml"]).unwrap();
        assert_eq!(wanted.templates[0].image.checksum, Some(sum.parse().unwrap()), "{form}");
    }
    let read = |digits: usize| {
        let text = format!("kind: template\nname: t\nurl: https://x/y\nsha512: {}\n", "0".repeat(digits));
        read_files(&[("a.yaml", &text)], &["a.yaml"])
    };
    assert_eq!(read(128).unwrap().templates[0].image.checksum.unwrap().algorithm(), "SHA-512");
    assert_eq!(read(32).unwrap_err(), "a.yaml:4: sha512: this is an MD5, but a SHA-256 or a SHA-512 is needed\n");
}

#[test]
fn files_of_windows_and_old_macs_are_read() {
    let text = "# the shop\nkind: vm\nname: a\ntemplate: t\ndescription: Käse\nuser_data:\n  packages: [nginx]\n";
    let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let dir = tempfile::tempdir().unwrap();
    for (name, bytes) in [
        ("MAC.YAML", text.replace('\n', "\r").into_bytes()),
        ("dos.yml", text.replace('\n', "\r\n").into_bytes()),
        ("mark.yaml", format!("\u{feff}{text}").into_bytes()),
        ("powershell.yaml", utf16),
    ] {
        let file = dir.path().join(name);
        fs::write(&file, bytes).unwrap();
        let wanted = read(&[file]).unwrap_or_else(|faults| panic!("{}", faults[0]));
        let document = &wanted.vms[0].document;
        assert_eq!(document.description.as_deref(), Some("Käse"), "{name}");
        let user_data = document.user_data.as_ref().unwrap().as_ref().unwrap();
        assert_eq!(user_data.0.as_bytes(), b"#cloud-config\npackages: [nginx]\n", "{name}");
    }
    let latin1 = dir.path().join("latin1.yaml");
    fs::write(&latin1, b"kind: vm\nname: K\xe4se\n").unwrap();
    assert!(read(&[latin1]).unwrap_err()[0].what.contains("line 2 is not UTF-8"));
    // A parser that took NUL for the end would see an empty file here.
    for bytes in [b"#\0 \0a\0", b"\0#\0 \0a"] {
        let unmarked = dir.path().join("unmarked.yaml");
        fs::write(&unmarked, bytes).unwrap();
        assert!(read(&[unmarked]).unwrap_err()[0].what.contains("line 1 is not UTF-8"));
    }
}

#[test]
fn skipped_files_are_listed() {
    let vm = |name: &str| format!("kind: vm\nname: {name}\ntemplate: t\n");
    let (up, low, text) = (vm("up"), vm("low"), vm("txt"));
    let files = [("UP.YAML", up.as_str()), ("low.yaml", low.as_str()), ("notepad.yaml.txt", text.as_str())];
    let wanted = read_files(&files, &["."]).unwrap();
    let names: Vec<_> = wanted.vms.iter().map(|vm| vm.document.name.as_str()).collect();
    assert_eq!(names, ["up", "low"]);
    assert!(wanted.skipped.len() == 1 && wanted.skipped[0].ends_with("notepad.yaml.txt"), "{:?}", wanted.skipped);
}

#[test]
fn duplicate_objects_are_rejected() {
    faults(
        &[("a.yaml", "vm: [{name: a, template: t}]\n"), ("b.yaml", "# again\nkind: vm\nname: a\ntemplate: t\n")],
        expect![[r#"
            b.yaml:2: vm a is described twice; first in a.yaml:1
        "#]],
    );
}

#[test]
fn file_without_documents_is_an_error() {
    faults(
        &[("a.yaml", "# nothing\n")],
        expect![[r#"
        a.yaml: it contains no documents
    "#]],
    );
}

#[test]
fn no_break_space_is_named_with_its_line() {
    for (file, text) in [("a.yaml", "\nkind:\u{a0}vm\nname: a\n"), ("a.toml", "[[vm]]\nname =\u{a0}\"a\"\n")] {
        let refused = read_files(&[(file, text)], &[file]).unwrap_err();
        assert!(refused.contains(&format!("{file}:2: there is a no-break space")), "{refused}");
    }
}

#[test]
fn large_file_is_refused() {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(65 << 20).unwrap();
    let faults = read(&[file.path().to_owned()]).unwrap_err();
    assert!(faults[0].what.contains("limit of 64 MiB"), "{faults:?}");
}

#[test]
fn compose_files_beside_documents_are_no_documents() {
    let documents =
        "vm:\n- {name: a, compose: .}\n- name: b\n  compose: {path: b.yml, variables: {TAG: 1.10}, from: 10.0.0.1}\n";
    let compose = "# kind: vm\nservices:\n  web:\n    labels: {kind: node}\n";
    let files = [("a.yaml", documents), ("compose.yaml", compose), ("b.yml", compose), (".env", "A=1\n")];
    let wanted = read_files(&files, &["."]).unwrap();
    assert_eq!(wanted.skipped, [] as [PathBuf; 0]);
    let [a, b] = [0, 1].map(|n| wanted.vms[n].project.clone().unwrap().up);
    assert_eq!([a.compose_files, b.compose_files], [["compose.yaml"], ["b.yml"]]);
    assert_eq!(b.variables["TAG"], "1.10");
    assert_eq!(b.from, ["10.0.0.1/32".parse().unwrap()].into());
}

#[test]
fn mistakes_in_compose_are_reported() {
    let documents = "vm:\n- {name: a, compose: {}}\n- {name: b, compose: missing}\n- {name: c, compose: {files: {a: b}, from: [], at: null}}\n";
    faults(
        &[("a.yaml", documents)],
        expect![[r#"
        a.yaml:2: compose: it needs one of path and files
        a.yaml:3: compose: missing: No such file or directory (os error 2)
        a.yaml:4: compose.at: it is empty; give it a value, or leave it out
        a.yaml:4: compose.from: it is empty; give it a value, or leave it out
    "#]],
    );
    let outdented = "kind: vm\nname: a\ncompose:\n  files:\n    compose.yaml: |\nservices: {}\n";
    assert!(read_files(&[("a.yaml", outdented)], &["."]).unwrap_err().contains("services"));
}

#[test]
fn compose_file_above_the_named_directory_is_not_taken() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("shop")).unwrap();
    fs::write(dir.path().join("compose.yaml"), "services: {}\n").unwrap();
    fs::write(dir.path().join("a.yaml"), "{kind: vm, name: a, compose: shop}").unwrap();
    let faults = read(&[dir.path().to_owned()]).unwrap_err();
    assert!(faults[0].what.starts_with("compose: there is no compose.yaml in"), "{}", faults[0]);
}
