//! Tests of `waifuctl apply` and `waifuctl export` against a fake cluster.

use crate::cluster::{Cluster, Files, version};
use crate::fake::{Fake, ended, waifuctl};
use expect_test::expect;
use http::Method;
use serde_json::{Value, json};
use std::{fs, path::Path};

/// A public key.
const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIObQF0q3CvKNguaAdeDzcJvwHosivEDPnI2txZSL0nsn me@laptop";

const SHOP: &str = "\
vm:
- name: web-1
  template: tiny
  cpus: 2
  labels: {app: shop}
- name: web-2
  template: tiny
  running: false
  labels: {app: shop}
  disks: {data: 1G}
";

#[tokio::test]
async fn second_apply_changes_nothing() {
    let cluster = Cluster::default();
    let fake = cluster.serve();
    let files = Files::of(&[("shop.yaml", SHOP)]);
    let trial = files.apply(&fake, &["--dry-run"]).await;
    expect![[r#"
        0
        + vm web-1  tiny, 2 CPUs, 512 MiB; on n2: most free memory of 3
        + vm web-2  tiny, 1 CPU, 512 MiB, data 1 GiB, not started; on n2: most free memory of 3
        2 to create
    "#]]
    .assert_eq(&format!("{}\n{}{}", trial.code, trial.out, trial.err));
    assert_eq!(cluster.kept().vms.len(), 0, "a dry run creates nothing");
    let first = files.apply(&fake, &[]).await;
    expect![[r#"
        0
        vm|web-1|create|done
        vm|web-2|create|done
        + vm web-1  tiny, 2 CPUs, 512 MiB; on n2: most free memory of 3
        + vm web-2  tiny, 1 CPU, 512 MiB, data 1 GiB, not started; on n2: most free memory of 3
        2 to create
        vm web-1 is on n2: most free memory of 3
        vm web-2 is on n2: most free memory of 3
        vm web-1 is running: 10.77.2.14
    "#]]
    .assert_eq(&format!("{}\n{}{}", first.code, first.out.replace('\t', "|"), first.err));
    let again = files.apply(&fake, &[]).await;
    expect![[r#"
        0
        vm|web-1|unchanged|unchanged
        vm|web-2|unchanged|unchanged
        = vm web-1  unchanged
        = vm web-2  unchanged
        2 unchanged
    "#]]
    .assert_eq(&format!("{}\n{}{}", again.code, again.out.replace('\t', "|"), again.err));
    assert_eq!((cluster.generation("web-1"), cluster.kept().made), (1, 2));
}

#[tokio::test]
async fn vm_for_windows_is_started_by_its_create() {
    let fake = Cluster::default().serve();
    let ended =
        Files::of(&[("office.yaml", "{kind: vm, name: office, template: tiny, os: windows}")]).apply(&fake, &[]).await;
    assert!(ended.err.contains("vm office is running"), "{}", ended.err);
    assert!(!fake.asked().iter().any(|line| line.contains("/start")), "{:?}", fake.asked());
}

#[tokio::test]
async fn only_differences_are_changed() {
    let cluster = Cluster::default();
    let fake = cluster.serve();
    Files::of(&[("shop.yaml", SHOP)]).apply(&fake, &[]).await;
    cluster.kept().documents.insert("web-1".to_owned(), json!({ "ssh_keys": ["ssh-rsa A"], "imds": "any" }));
    let more = SHOP
        .replace("cpus: 2", "memory: 1G\n  user_data: {password: hunter2}")
        .replace("running: false", "running: true");
    let ended = Files::of(&[("shop.yaml", &more)]).apply(&fake, &[]).await;
    expect![[r#"
        0
        vm|web-1|change|done
        vm|web-2|change|done
        ~ vm web-1  on n2
            memory     512 MiB → 1 GiB  (live if the guest supports it, otherwise at the next start)
            user_data  (none) → 34 bytes, BLAKE3 05b37cca8d14  (at the next start)
            note: shop.yaml:5: user_data: line 2: odd
        ~ vm web-2  on n2
            running  false → true
        2 to change
        vm web-2 is changed: running
        vm web-1 is changed: memory, user_data
        vm web-2 is running: 10.77.2.14
    "#]]
    .assert_eq(&format!("{}\n{}{}", ended.code, ended.out.replace('\t', "|"), ended.err));
    let kept = cluster.kept();
    assert_eq!((&kept.vms["web-1"]["cpus"], &kept.vms["web-1"]["memory"]), (&json!(2), &json!(1 << 30)));
    let documents = &kept.documents["web-1"];
    assert_eq!(documents["user_data"], json!("#cloud-config\n{password: hunter2}\n"));
    assert_eq!(documents["ssh_keys"], json!(["ssh-rsa A"]), "fields left out are kept");
    assert_eq!(kept.vms["web-2"]["desired"], json!("running"));
}

#[tokio::test]
async fn refused_step_does_not_stop_the_others() {
    let cluster = Cluster::default();
    let fake = cluster.serve();
    cluster.kept().refused.push("web-1");
    let ended = Files::of(&[("shop.yaml", SHOP)]).apply(&fake, &[]).await;
    expect![[r#"
        8
        vm|web-2|create|done
        vm|web-1|cannot|refused
        + vm web-2  tiny, 1 CPU, 512 MiB, data 1 GiB, not started; on n2: most free memory of 3
        ! vm web-1  cannot be done
            no node has room [no_node_fits]; try: waifuctl node list
        1 to create, 1 that cannot be done
        vm web-2 is on n2: most free memory of 3
    "#]]
    .assert_eq(&format!("{}\n{}{}", ended.code, ended.out.replace('\t', "|"), ended.err));
    assert!(cluster.kept().vms.contains_key("web-2"));
}

#[tokio::test]
async fn prune_deletes_labelled_vms_after_confirmation() {
    let cluster = Cluster::default();
    let fake = cluster.serve();
    let other = "---\nkind: vm\nname: other\ntemplate: tiny\nlabels: {app: mail}\n---\nkind: vm\nname: safe\ntemplate: tiny\nlabels: {app: shop}\n";
    Files::of(&[("shop.yaml", SHOP), ("other.yaml", other)]).apply(&fake, &[]).await;
    cluster.kept().refused.push("safe");
    let less = Files::of(&[("shop.yaml", "kind: vm\nname: web-2\ntemplate: tiny\n")]);
    let asked = less.apply(&fake, &["--prune", "-l", "app=shop"]).await;
    expect![[r#"
        2
        - vm web-1  on n2, disk 10 GiB: not in any file
        = vm web-2  unchanged
        ! vm safe   cannot be done
            it is not in any file, but cannot be deleted: safe is protected [protected]
        1 to delete, 1 unchanged, 1 that cannot be done
        error: Delete vm web-1 on n2 with its disks? Only VMs and disks can be brought back, for a limited time. There is no terminal to ask on: use --yes to confirm
    "#]]
    .assert_eq(&format!("{}\n{}{}", asked.code, asked.out, asked.err));
    assert_eq!(cluster.kept().vms.len(), 4);
    let agreed = less.apply(&fake, &["--prune", "-l", "app=shop", "--yes", "-o", "json"]).await;
    expect![[r#"
        8
        [
          {
            "kind": "vm",
            "name": "web-1",
            "action": "delete",
            "outcome": "done"
          },
          {
            "kind": "vm",
            "name": "web-2",
            "action": "unchanged",
            "outcome": "unchanged"
          },
          {
            "kind": "vm",
            "name": "safe",
            "action": "cannot",
            "outcome": "refused",
            "error": "it is not in any file, but cannot be deleted: safe is protected [protected]"
          }
        ]
        - vm web-1  on n2, disk 10 GiB: not in any file
        = vm web-2  unchanged
        ! vm safe   cannot be done
            it is not in any file, but cannot be deleted: safe is protected [protected]
        1 to delete, 1 unchanged, 1 that cannot be done
        vm web-1 is deleted
    "#]]
    .assert_eq(&format!("{}\n{}{}", agreed.code, agreed.out, agreed.err));
    assert_eq!(cluster.kept().vms.keys().collect::<Vec<_>>(), ["other", "safe", "web-2"]);
}

#[tokio::test]
async fn prune_is_refused_while_a_document_is_skipped() {
    let cluster = Cluster::default();
    let fake = cluster.serve();
    let files =
        [("shop.YAML", SHOP), ("notepad.yaml.txt", "kind: vm\nname: safe\ntemplate: tiny\n"), ("notes.txt", "x")];
    let all = Files::of(&files);
    let applied = all.apply(&fake, &[]).await;
    assert_eq!((applied.code, cluster.kept().vms.len()), (0, 2), "{}", applied.err);
    let skipped = "skipped, because only .yaml, .yml and .toml files are read: notepad.yaml.txt, notes.txt\n";
    assert!(applied.err.starts_with(skipped), "{}", applied.err);
    let before = fake.asked().len();
    let pruned = all.apply(&fake, &["--prune", "-l", "app=shop", "--dry-run"]).await;
    assert_eq!((pruned.code, fake.asked().len()), (2, before), "{}", pruned.err);
    assert!(pruned.err.contains("notepad.yaml.txt was skipped, but it seems to describe objects"), "{}", pruned.err);
    fs::remove_file(all.0.path().join("notepad.yaml.txt")).unwrap();
    assert_eq!(all.apply(&fake, &["--prune", "-l", "app=shop", "--dry-run"]).await.code, 0);
}

#[tokio::test]
async fn disk_is_deleted_only_after_confirmation() {
    let cluster = Cluster::default();
    let fake = cluster.serve();
    Files::of(&[("shop.yaml", SHOP)]).apply(&fake, &[]).await;
    let without = Files::of(&[("shop.yaml", &SHOP.replace("{data: 1G}", "{}"))]);
    let asked = without.apply(&fake, &[]).await;
    assert_eq!(asked.code, 2, "{}", asked.err);
    assert!(asked.err.contains("Delete data (1 GiB) of vm web-2?"), "{}", asked.err);
    assert_eq!(cluster.generation("web-2"), 1);
    assert_eq!(without.apply(&fake, &["-y"]).await.code, 0);
    assert_eq!(cluster.kept().vms["web-2"]["disks"], json!({}));
}

#[tokio::test]
async fn interrupted_apply_can_be_repeated() {
    let cluster = Cluster::default();
    let fake = cluster.serve();
    cluster.kept().lose = true;
    let files = Files::of(&[("shop.yaml", "kind: vm\nname: web-1\ntemplate: tiny\n")]);
    assert_eq!(files.apply(&fake, &[]).await.code, 1);
    // The node of the second run does not know the VM yet, so the request is repeated with the first run's key.
    let made = cluster.kept().vms.remove("web-1").unwrap();
    let put_back = cluster.clone();
    let late = Fake::serve_whole(move |head, body| {
        if head.method == Method::POST && head.uri.query().is_none() {
            put_back.kept().vms.insert("web-1".to_owned(), made.clone());
        }
        put_back.kept().answer(head, body)
    });
    let again = files.apply(&late, &[]).await;
    assert_eq!((again.code, cluster.kept().made), (0, 1), "{}", again.err);
}

#[tokio::test]
async fn vm_deleted_since_is_created_again() {
    let cluster = Cluster::default();
    let fake = cluster.serve();
    let files = Files::of(&[("shop.yaml", "kind: vm\nname: web-1\ntemplate: tiny\n")]);
    for life in 1..=3 {
        let ended = files.apply(&fake, &[]).await;
        assert_eq!((ended.code, cluster.kept().made), (0, life), "{}", ended.err);
        cluster.kept().vms.remove("web-1").unwrap();
    }
}

#[tokio::test]
async fn templates_are_added_first() {
    let cluster = Cluster::default();
    let fake = cluster.serve();
    let text = "kind: vm\nname: a\ntemplate: new\n---\nkind: template\nname: new\nfile: new.img\n";
    let files = Files::of(&[("all.yaml", text), ("new.img", "bytes")]);
    let ended = files.apply(&fake, &[]).await;
    assert_eq!(ended.code, 0, "{}", ended.err);
    assert!(ended.err.contains("its node is chosen once template new is available"), "{}", ended.err);
    let asked = fake.asked();
    let at = |line: &str| asked.iter().position(|asked| asked.starts_with(line)).unwrap();
    assert!(at("POST /api/v1/templates/new/versions") < at("POST /api/v1/vms"));
    let again = files.apply(&fake, &[]).await;
    assert_eq!((again.code, again.err.lines().last().unwrap()), (0, "2 unchanged"));
}

pub(crate) fn node(name: &str, labels: &Value) -> Value {
    let some = json!({ "cpus": 4, "memory": 1 << 30, "disk": 1 << 30 });
    json!({
        "name": name, "id": "0000000000000001", "address": "192.0.2.11:7443", "alive": true, "since": null, "cordoned": false,
        "role": "leader", "capacity": some, "reserved": some, "threads": 1, "vms": 0, "subnet": "10.77.1.0/24", "kvm": true,
        "arch": "x86_64", "labels": labels, "version": null, "joined_at": "2026-03-01T12:00:00Z"
    })
}

#[tokio::test]
async fn file_errors_are_reported_before_any_request() {
    let cluster = Cluster::default();
    let fake = cluster.serve();
    let files =
        Files::of(&[("a.yaml", "kind: vm\nname: a\ntemplate: t\nmemroy: 1G\ncpus: x\n"), ("b.toml", "vm = \n")]);
    let ended = files.apply(&fake, &[]).await;
    expect![[r#"
        2
        error: a.yaml:4: there is no field "memroy"; did you mean "memory"?
        error: a.yaml:5: cpus: invalid type: string "x", expected a whole number
        error: b.toml:1: string values must be quoted, expected literal string
    "#]]
    .assert_eq(&format!("{}\n{}", ended.code, ended.err));
    assert_eq!(fake.asked(), Vec::<String>::new());
}

#[tokio::test]
async fn applying_an_export_changes_nothing() {
    let cluster = Cluster::default();
    let fake = cluster.serve();
    Files::of(&[("shop.yaml", SHOP)]).apply(&fake, &[]).await;
    cluster.kept().templates =
        vec![json!({ "name": "tiny", "versions": [version("tiny", &"7".repeat(64), Some("https://x/y"))] })];
    for (args, name) in [
        (&["--all"][..], "a.yaml"),
        (&["--all", "--toml"], "a.toml"),
        (&["vm/web-1", "web-2", "-o", "yaml"], "a.yaml"),
        (&["-l", "app=shop", "-o", "json", "--with-user-data"], "a.yaml"),
    ] {
        let exported = fake.run(&[&["export"], args].concat()).await;
        assert_eq!(exported.code, 0, "{}", exported.err);
        let again = Files::of(&[(name, &exported.out)]).apply(&fake, &[]).await;
        let count = if args.contains(&"--all") { 3 } else { 2 };
        assert_eq!(
            (again.code, again.err.lines().last().unwrap()),
            (0, &*format!("{count} unchanged")),
            "{}",
            exported.out
        );
    }
}

/// The examples in the documentation, in one language.
fn examples(page: &str, language: &str) -> Vec<String> {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/docs").join(page)).unwrap();
    let fence = format!("```{language}\n");
    page.split(&fence).skip(1).map(|rest| rest.split("```").next().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn documentation_examples_apply() {
    let mut all = examples("apply.md", "yaml").into_iter().map(|text| ("a.yaml", text)).collect::<Vec<_>>();
    assert!(all.len() >= 3);
    all.extend(examples("apply.md", "toml").into_iter().map(|text| ("a.toml", text)));
    for (name, text) in all {
        let cluster = Cluster::default();
        cluster.kept().nodes = ["n1", "n2"].map(|name| (name.to_owned(), node(name, &json!({})))).into();
        let beside =
            [("db.yaml", "#cloud-config\n"), ("me.pub", KEY), ("tiny.qcow2", "x"), ("compose.yaml", "services: {}")];
        let files = Files::of(&[&[(name, &*text)][..], &beside].concat());
        let file = files.0.path().join(name);
        let fake = cluster.serve();
        let ended = fake.run(&["apply", "--dry-run", "-f", file.to_str().unwrap()]).await;
        assert_eq!(ended.code, 0, "{text}\n{}", ended.err);
    }
}

#[tokio::test]
async fn documentation_examples_match_the_schema() {
    let schema: Value = serde_json::from_str(&ended(waifuctl(&["apply", "--schema"])).await.out).unwrap();
    let faults = |document: &Value| crate::schema::faults(&schema, &schema, document, "");
    let mut documents: Vec<Value> = Vec::new();
    for text in [examples("apply.md", "yaml"), examples("whole-cluster.md", "yaml")].concat() {
        documents.extend(serde_saphyr::from_multiple::<Value>(&text).unwrap());
    }
    documents.extend(examples("apply.md", "toml").iter().map(|text| toml::from_str::<Value>(text).unwrap()));
    assert!(documents.len() >= 5);
    for document in &documents {
        assert_eq!(faults(document), Vec::<String>::new(), "{document}");
    }
    for wrong in [
        json!({ "kind": "vm", "template": "t" }),
        json!({ "kind": "vm", "name": "a", "template": "t", "memroy": "1G" }),
        json!({ "kind": "vm", "name": "a", "template": "t", "memory": "lots" }),
        json!({ "kind": "template", "name": "a", "template": "t" }),
        json!({ "name": "a", "template": "t" }),
        json!({ "kind": "node", "name": "n1", "alive": true }),
        json!({ "kind": "alerts", "webhook": "https://example.org/secret" }),
        json!({ "kind": "node", "labels": {} }),
        json!({ "machine": [] }),
        json!([{ "kind": "vm", "name": "a", "template": "t", "restart": "sometimes" }]),
    ] {
        assert_ne!(faults(&wrong), Vec::<String>::new(), "{wrong}");
    }
    for right in [
        json!({ "vm": [{ "name": "a", "template": "t", "memory_max": null, "user_data": { "base64": "AAAA" } }] }),
        json!([{ "kind": "vm", "name": "a", "template": "t@9f3c21", "memory": 1_073_741_824, "user_data": "x", "cd": null }]),
    ] {
        assert_eq!(faults(&right), Vec::<String>::new(), "{right}");
    }
}
