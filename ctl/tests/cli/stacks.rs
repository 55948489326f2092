//! Tests of `apply` and `export` with apps, against a fake cluster whose guests keep their last request.

use crate::{
    cluster::{Cluster, Files, Kept, version},
    fake::{Ended, Fake, Reply, ok, refuse},
};
use expect_test::expect;
use http::request::Parts;
use serde_json::{Value, json};
use std::fs;
use waifud_api::{
    agent::{Base64, ExecOutput},
    problem::{Problem, ProblemCode},
};

const SHOP: &str = "kind: vm\nname: shop\ncompose: .\n";
const COMPOSE: &str = "services:\n  web: {image: web, ports: ['8080:80'], environment: [KEY=hunter2]}\n";

fn serve(cluster: &Cluster) -> Fake {
    let cluster = cluster.clone();
    Fake::serve_whole(move |head, body| answer(&mut cluster.kept(), head, body))
}

/// The files of an app are in `documents`.
fn answer(kept: &mut Kept, head: &Parts, body: &[u8]) -> Reply {
    for vm in kept.vms.values_mut().filter(|vm| vm["template"]["name"] == "apps") {
        vm["status"]["app"] = json!({ "state": "healthy" });
        vm["disks"]["data"] = json!(20_u64 << 30);
    }
    let path: Vec<_> = head.uri.path().trim_start_matches("/api/v1/").split('/').collect();
    let name_of =
        |word: &str| kept.vms.iter().find(|(name, vm)| *name == word || vm["id"] == word).map(|(name, _)| name.clone());
    let lines = |lines: &[Value]| Reply::new(String::from_iter(lines.iter().map(|line| format!("{line}\n"))).into());
    match path[..] {
        ["session"] => ok(json!({ "name": "root", "role": "admin", "scope": {}, "cookie": false })),
        ["templates", "apps"] => {
            kept.templates.first().cloned().map_or_else(|| refuse(ProblemCode::NoSuchTemplate), ok)
        }
        ["templates", "apps", "from-catalog"] => {
            let version = version("apps", &"1".repeat(64), None);
            kept.templates.push(json!({ "name": "apps", "upstream": "catalog:apps", "versions": [version] }));
            ok(version)
        }
        ["vms", word, "exec"] => {
            let mut files = kept.documents[&name_of(word).unwrap()].clone();
            (files["left_out"], files["path"]) = (json!(["logo.png"]), json!("/etc"));
            let data = Base64(files.to_string().into_bytes());
            lines(&[json!(ExecOutput::Stdout { data }), json!(ExecOutput::Exited { code: 0 })])
        }
        ["vms", word, "app"] => {
            let name = name_of(word).unwrap();
            let request: Value = serde_json::from_slice(body).unwrap();
            let up = request.get("up").unwrap_or(&request["check"]);
            if let Some(word) = ["invalid", "unhealthy"].into_iter().find(|word| up["files"].to_string().contains(word))
            {
                let problem = Problem::new(ProblemCode::Invalid, format!("the stack is {word}"));
                let failed = json!({ "type": "failed", "problem": problem, "unchanged": word == "invalid" });
                return lines(&[json!({ "type": "output", "text": "near hunter2" }), failed]);
            }
            let is_same = kept.documents.get(&name).is_some_and(|old| old["files"] == up["files"]);
            let checked = json!({ "type": "checked", "plan": { "changes": Vec::from_iter((!is_same).then_some("service web")) } });
            if request.get("up").is_some() {
                kept.documents.insert(name.clone(), up.clone());
            }
            lines(&[checked, json!({ "type": "done", "text": format!("{name} is healthy") })])
        }
        ["vms", word] if let Some(name) = name_of(word) => {
            let mut head = head.clone();
            head.uri = head.uri.to_string().replace(word, &name).parse().unwrap();
            kept.answer(&head, body)
        }
        _ => kept.answer(head, body),
    }
}

fn shown(ended: &Ended) -> String {
    format!("{}\n{}{}", ended.code, ended.out.replace('\t', "|"), ended.err)
}

/// A cluster with the app `shop`, and its files.
async fn with_shop() -> (Cluster, Fake, Files) {
    let cluster = Cluster::default();
    let fake = serve(&cluster);
    let files = Files::of(&[("shop.yaml", SHOP), ("compose.yaml", COMPOSE), (".env", "A=1\n")]);
    expect![[r#"
        0
        vm|shop|create|done
        app|shop|create|done
        + vm shop   apps, 1 CPU, 512 MiB
            note: its node is chosen once template apps is built, which takes some minutes
        + app shop  its files are checked once its VM runs
        2 to create
        the cluster first builds the template apps; that takes some minutes, and only once
        template apps: version 999999999999, 5 B
        vm shop is on n2: most free memory of 3
        shop is healthy
        vm shop is running: 10.77.2.14
    "#]]
    .assert_eq(&shown(&files.apply(&fake, &[]).await));
    (cluster, fake, files)
}

#[tokio::test]
async fn app_is_created_and_only_differences_change_it() {
    let (cluster, fake, files) = with_shop().await;
    assert_eq!(cluster.kept().documents["shop"]["files"], json!({ "compose.yaml": COMPOSE, ".env": "A=1\n" }));
    assert_eq!(files.apply(&fake, &["--check"]).await.code, 0);

    fs::write(files.0.path().join(".env"), "A=2\n").unwrap();
    expect![[r#"
        7
        ~ app shop  its stack
            service web
        = vm shop   unchanged
        1 to change, 1 unchanged
    "#]]
    .assert_eq(&shown(&files.apply(&fake, &["--check"]).await));
    assert_eq!(cluster.kept().documents["shop"]["files"][".env"], "A=1\n");
    assert_eq!(files.apply(&fake, &[]).await.code, 0);
    assert_eq!(cluster.kept().documents["shop"]["files"][".env"], "A=2\n");

    fs::write(files.0.path().join(".env"), "A=invalid\n").unwrap();
    expect![[r#"
        8
        vm|shop|unchanged|unchanged
        app|shop|cannot|refused
        = vm shop   unchanged
        ! app shop  cannot be done
            the stack is invalid [invalid]
            note: Compose's own message may quote secrets; only a terminal shows it
        1 unchanged, 1 that cannot be done
    "#]]
    .assert_eq(&shown(&files.apply(&fake, &[]).await));
    assert!(cluster.kept().vms.contains_key("shop"));
}

#[tokio::test]
async fn new_app_with_refused_files_is_deleted_again() {
    let (cluster, fake, _) = with_shop().await;
    let app =
        |name: &str| format!("- {{name: {name}, protected: true, compose: {{files: {{compose.yaml: {name}}}}}}}\n");
    let files = Files::of(&[("new.yaml", &format!("vm:\n{}{}", app("invalid"), app("unhealthy")))]);
    let ended = files.apply(&fake, &["--exact", "--yes"]).await;
    expect![[r#"
        8
        vm|invalid|create|failed
        vm|unhealthy|create|done
        app|invalid|create|failed
        app|unhealthy|create|failed
        vm|shop|delete|failed
    "#]]
    .assert_eq(&format!("{}\n{}", ended.code, ended.out.replace('\t', "|")));
    assert!(ended.err.contains("| near hunter2") && ended.err.contains("vm invalid is deleted again"), "{}", ended.err);
    assert_eq!(Vec::from_iter(cluster.kept().vms.keys()), ["shop", "unhealthy"]);
}

#[tokio::test]
async fn stopped_app_is_noted_and_plain_vm_is_refused() {
    let (_, fake, _) = with_shop().await;
    let apply = async |text: &str, args: &[&str]| {
        let text = text.replace("FILES", "compose: {files: {compose.yaml: other}}");
        shown(&Files::of(&[("a.yaml", &text)]).apply(&fake, args).await)
    };
    apply("vm: [{name: shop, running: false}, {name: db, template: tiny}]", &[]).await;
    let all = "vm: [{name: shop, FILES}, {name: db, FILES}, {name: new, template: tiny, FILES}]";
    expect![[r#"
        8
        = vm shop  unchanged
            note: compose: the files are neither compared nor sent while the VM does not run
        ! vm db    cannot be done
            compose: this VM is no app; give the app another name
        ! vm new   cannot be done
            compose: it needs the template apps; leave template out
        1 unchanged, 2 that cannot be done
    "#]]
    .assert_eq(&apply(all, &["--dry-run"]).await);
    expect![[r#"
        0
        vm|shop|change|done
        app|shop|change|done
        ~ vm shop   on n2
            running  false → true
        ~ app shop  its files are checked once its VM runs
        2 to change
        in no file, and kept: vm db; to see which of them would go: --exact --dry-run
        vm shop is changed: running
        shop is healthy
        vm shop is running: 10.77.2.14
    "#]]
    .assert_eq(&apply("vm: [{name: shop, running: true, FILES}]", &[]).await);
}

#[tokio::test]
async fn exact_keeps_the_data_disk_and_published_ports() {
    let (cluster, fake, _) = with_shop().await;
    let forwards = "forward: [{vm: shop, ports: 8080}, {vm: shop, ports: 9090}, {vm: shop, ports: '2222:22'}]";
    assert_eq!(Files::of(&[("a.yaml", forwards)]).apply(&fake, &[]).await.code, 0);
    let openings = || Vec::from_iter(cluster.kept().forwards.iter().map(|one| one["opening"].clone()));

    let ended = Files::of(&[("a.yaml", "vm: [{name: shop, disks: {}}]\nforward: []")])
        .apply(&fake, &["--exact", "--yes"])
        .await;
    assert!(ended.code == 0 && ended.err.contains("= vm shop"), "{}", shown(&ended));
    assert_eq!(openings(), ["8080/tcp", "9090/tcp"]);

    let narrower = Files::of(&[("a.yaml", "forward: [{vm: shop, ports: '80:8080', from: 10.0.0.0/8}]")]);
    assert_eq!(narrower.apply(&fake, &[]).await.code, 8, "the wider forward to that port is reported");
    assert_eq!(narrower.apply(&fake, &["--prune", "--yes"]).await.code, 0);
    assert_eq!(openings(), ["9090/tcp", "80/tcp"]);
}

#[tokio::test]
async fn export_rebuilds_an_app_in_another_cluster() {
    let (cluster, fake, _) = with_shop().await;
    Files::of(&[("a.yaml", "forward: [{vm: shop, ports: 8080, from: 10.0.0.0/8}]")]).apply(&fake, &[]).await;
    let plain = fake.run(&["export", "shop"]).await;
    assert!(!plain.out.contains("hunter2") && plain.err.contains("--with-user-data"), "{}", shown(&plain));
    let export = fake.run(&["export", "shop", "template/apps", "--with-user-data"]).await;
    expect![[r#"
        0
        kind: template
        name: apps
        upstream: catalog:apps
        keep: 0
        ---
        kind: vm
        name: shop
        template: apps
        running: true
        cpus: 1
        memory: 512M
        disks:
          data: 20G
        compose:
          files:
            .env: |
              A=1
            compose.yaml: |
              services:
                web: {image: web, ports: ['8080:80'], environment: [KEY=hunter2]}
          compose_files:
          - compose.yaml
        ---
        kind: forward
        vm: shop
        ports: 8080/tcp
        from:
        - 10.0.0.0/8
        these files of app shop are left out, because they are binary or too large: logo.png
    "#]]
    .assert_eq(&shown(&export));
    let files = Files::of(&[("all.yaml", &export.out)]);
    assert_eq!(files.apply(&fake, &["--check"]).await.code, 0);

    let other = Cluster::default();
    let other_fake = serve(&other);
    assert_eq!(files.apply(&other_fake, &[]).await.code, 0);
    assert_eq!(other.kept().documents["shop"]["files"], cluster.kept().documents["shop"]["files"]);
    let place =
        |end: &str| other_fake.asked().iter().position(|line| line.starts_with("POST") && line.contains(end)).unwrap();
    assert!(place("/forwards") < place("shop/app"), "the stack must not open its port to everyone first");

    cluster.kept().vms.get_mut("shop").unwrap()["status"]["state"] = json!("stopped");
    let stopped = fake.run(&["export", "shop", "--with-user-data"]).await;
    assert!(stopped.code == 0 && stopped.err.contains("left out, because it does not run"), "{}", shown(&stopped));
}
