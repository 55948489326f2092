//! Tests of the firewall's commands and documents, and of `--outside` and `--expires`.

use crate::{
    cluster::{Cluster, Files},
    fake::{Ended, Fake, created, ended, https, ok, refuse, vm, waifuctl},
};
use expect_test::expect;
use serde_json::{Value, json};
use waifud_api::problem::ProblemCode;

const SHOP: &str = "\u{feff}kind: vm\r\nname: db-1\r\ntemplate: tiny\r\nlabels: {app: db}\r\noutside: none\r\nexpires: 2h\r\n---\r\n\
    kind: rule\r\nto: {app: db}\r\nports: 5432\r\nfrom: app=web\r\n---\r\n\
    kind: rule\r\nto: app=db\r\nports: 22\r\nfrom_network: 10.1.0.5\r\n---\r\nkind: rule\r\nisolate: team\r\n";

async fn run(fake: &Fake, line: &str) -> Ended {
    fake.run(&Vec::from_iter(line.split(' '))).await
}

fn writes(fake: &Fake) -> Vec<String> {
    fake.asked().into_iter().filter(|line| !line.starts_with("GET") && !line.contains("dry_run=true")).collect()
}

fn labelled() -> Value {
    let mut db = vm("db-1", "running");
    db["labels"] = json!({ "app": "db", "env": "prod" });
    db
}

fn access() -> Value {
    let rule = json!({ "to": { "app": "db" }, "ports": "5432", "from": { "app": "web" } });
    json!({
        "closed": true, "outside": "all", "shut_out": 3, "in_lan": false,
        "rules": [{ "id": "0".repeat(16), "text": "allow app=db 5432/tcp from app=web", "rule": rule, "vms": 1 }],
        "vms": [{ "ports": ["5432"], "vms": ["web-1", "web-2"] }], "networks": []
    })
}

#[tokio::test]
async fn rules_are_added_at_once_listed_and_deleted() {
    let cluster = Cluster::default();
    let fake = cluster.serve();
    let added = run(&fake, "net allow app=db 5432 53/udp --from app=web,env=prod,10.1.0.0/24").await;
    expect![[r#"
        added: allow app=db 53/udp from 10.1.0.0/24
        added: allow app=db 53/udp from app=web,env=prod
        added: allow app=db 5432/tcp from 10.1.0.0/24
        added: allow app=db 5432/tcp from app=web,env=prod
        this closes db-1
    "#]]
    .assert_eq(&added.err);
    assert_eq!(writes(&fake).len(), 1);
    run(&fake, "net isolate team").await;
    run(&fake, "net allow app=web 80 --dry-run").await;
    expect![[r#"
        ID                RULE     LABELS  PORTS     FROM              VMS  SOURCES
        2ffe7a24fdeb6cda  allow    app=db  53/udp    10.1.0.0/24         1        -
        059c76dfc778d289  allow    app=db  53/udp    app=web,env=prod    1        -
        611cb2a01e5f9d32  allow    app=db  5432/tcp  10.1.0.0/24         1        -
        1843c87e4c9b35a3  allow    app=db  5432/tcp  app=web,env=prod    1        -
        657533b6dba52c25  isolate  team    -         -                   1        -
    "#]]
    .assert_eq(&run(&fake, "net rules -o table").await.out);
    let id = cluster.kept().rules[0].id;
    for (words, code, left) in [
        ("app=db 5432 22", 3, 5),
        ("--isolate zone", 3, 5),
        ("db-1", 2, 5),
        ("app=db --dry-run", 0, 5),
        (&*id.to_string(), 0, 4),
        ("app=db 5432 --from 10.1.0.0/24", 0, 3),
        ("--isolate team", 0, 2),
        ("app=db", 0, 0),
    ] {
        let ended = run(&fake, &format!("net rule delete {words}")).await;
        assert_eq!((ended.code, cluster.kept().rules.len()), (code, left), "{words}: {}", ended.err);
    }
}

#[tokio::test]
async fn mistakes_get_advice() {
    let fake = Fake::serve(|_, _| refuse(ProblemCode::NoSuchEndpoint));
    for (line, code, advice) in [
        ("net allow db-1 5432", 2, "waifuctl label db-1 vm=db-1, then waifuctl net allow vm=db-1 PORTS"),
        ("net allow app=db 5432 --from web-1", 2, "--from vm=web-1"),
        ("net allow app=db 5432 --from app=a,app=b", 2, "repeat --from"),
        ("net allow 5432 app=db", 2, "the labels come before the ports"),
        ("net isolate team=a", 2, "only the key, team"),
        ("net deny app=db", 2, "accepts nothing else"),
    ] {
        let ended = run(&fake, line).await;
        assert!(ended.code == code && ended.err.contains(advice), "{line}: {ended:?}");
    }
}

#[tokio::test]
async fn check_answers_with_its_exit_code() {
    let fake = Fake::serve(|line, _| ok(json!({ "allowed": line.contains("5432"), "reason": "why", "note": "more" })));
    for (port, code, out) in [("5432", 0, "yes: why\nmore\n"), ("ping", 1, "no: why\nmore\n")] {
        let ended = run(&fake, &format!("net check web-1 db-1 {port}")).await;
        assert_eq!((ended.code, &*ended.out, &*ended.err), (code, out, ""));
    }
    let json = run(&fake, "net check web-1 db-1 22 -o json").await;
    assert_eq!((json.code, &serde_json::from_str::<Value>(&json.out).unwrap()["allowed"]), (1, &json!(false)));
}

#[tokio::test]
async fn list_and_show_have_expiry_and_access() {
    let fake = Fake::serve(|line, _| {
        let mut db = labelled();
        db["outside"] = json!("internet");
        db["expires_at"] = json!("2026-03-01T14:00:00Z");
        db["expiry_waits"] = json!(true);
        match line {
            "GET /api/v1/vms" => ok(json!([db, vm("web-1", "running")])),
            "GET /api/v1/vms/db-1" => ok(db),
            "GET /api/v1/vms/db-1/access" => ok(access()),
            _ if line.contains("filter") => ok(json!([vm("web-1", "running")])),
            _ => refuse(ProblemCode::NoSuchEndpoint),
        }
    });
    assert!(run(&fake, "list -o table").await.out.contains("EXPIRES"));
    assert!(!run(&fake, "list web -o wide").await.out.contains("EXPIRES"));
    let is_new =
        |line: &&str| ["expires", "outside", "rules", "reached", " ", "closed"].iter().any(|it| line.starts_with(it));
    let lines = |ended: Ended| Vec::from_iter(ended.out.lines().filter(is_new)).join("\n");
    expect![[r#"
        expires     2026-03-01T14:00:00.000Z, but it waits because an older state was put back; waifuctl set db-1 --expires TIME or waifuctl delete db-1 decides
                    env=prod
        outside     internet
        rules       allow app=db 5432/tcp from app=web
        reached by  web-1,web-2: 5432/tcp
                    the nodes, and the networks that its forwards name
        closed to   3 of the other VMs"#]].assert_eq(&lines(run(&fake, "show db-1").await));
}

#[tokio::test]
async fn settings_are_sent_and_warnings_are_printed() {
    let fake = Fake::serve(|line, body| {
        if line == "GET /api/v1/vms" {
            return ok(json!([labelled()]));
        }
        if line.starts_with("GET") {
            return if line.ends_with("db-1") { ok(labelled()) } else { refuse(ProblemCode::NoSuchEndpoint) };
        }
        let body: Value = serde_json::from_slice(body).unwrap();
        assert!(body.get("labels").is_some() || (body["outside"] == "none" && body["expires"] == "2h"), "{body}");
        let mut reply = ok(match line {
            "POST /api/v1/vms" => created("db-1"),
            _ if line.contains("dry_run") => json!({ "vm": labelled(), "changes": [] }),
            _ => labelled(),
        });
        reply.headers_mut().insert(waifud_api::headers::WARNING, "db-1 is open now".parse().unwrap());
        reply
    });
    for command in ["create -t tiny", "set db-1", "set db-1 --dry-run"] {
        let ended = run(&fake, &format!("{command} --outside none --expires 2h --no-wait")).await;
        assert!(ended.code == 0 && ended.err.contains("warning: db-1 is open now"), "{command}: {ended:?}");
    }
    let plan = Files::of(&[("a.yaml", "kind: vm\nname: db-1\nlabels: {}\n")]).apply(&fake, &["--dry-run"]).await;
    assert!(plan.out.contains("note: db-1 is open now"), "{plan:?}");
}

#[tokio::test]
async fn apply_adds_rules_first_and_export_has_them() {
    let fake = Cluster::default().serve();
    let applied = Files::of(&[("shop.yaml", SHOP)]).apply(&fake, &[]).await;
    expect![[r#"
        + rule allow app=db 22/tcp from 10.1.0.5/32  new
        + rule allow app=db 5432/tcp from app=web    new
        + rule isolate team                          new
            note: this closes db-1
            note: this does not count the VMs that are created or labelled below
        + vm db-1                                    tiny, 1 CPU, 512 MiB; on n2: most free memory of 3
        4 to create
        rule allow app=db 22/tcp from 10.1.0.5/32 is added
        rule allow app=db 5432/tcp from app=web is added
        rule isolate team is added
        vm db-1 is on n2: most free memory of 3
        vm db-1 is running: 10.77.2.14
    "#]]
    .assert_eq(&applied.err);
    assert_eq!(writes(&fake), ["POST /api/v1/net/rules", "POST /api/v1/vms"]);
    expect![[r#"
        kind: vm
        name: db-1
        template: tiny@9999999999999999999999999999999999999999999999999999999999999999
        running: true
        cpus: 1
        memory: 512M
        disk: 10G
        labels:
          app: db
        outside: none
        ---
        kind: rule
        to:
          app: db
        ports: 22/tcp
        from_network: 10.1.0.5/32
        ---
        kind: rule
        to:
          app: db
        ports: 5432/tcp
        from:
          app: web
    "#]]
    .assert_eq(&run(&fake, "export db-1").await.out);
    let schema: Value = serde_json::from_str(&ended(waifuctl(&["apply", "--schema"])).await.out).unwrap();
    let rule = json!({ "kind": "rule", "to": { "app": "db" }, "ports": 5432, "from_network": "10.1.0.0/24" });
    assert_eq!(crate::schema::faults(&schema, &schema, &rule, ""), Vec::<String>::new());
    for (line, name) in [("export --all", "a.yaml"), ("export --all --toml", "a.toml")] {
        let again = Files::of(&[(name, &run(&fake, line).await.out)]).apply(&fake, &[]).await;
        assert_eq!((again.code, again.err.lines().last()), (0, Some("4 unchanged")), "{}", again.err);
    }
}

#[tokio::test]
async fn apply_creates_no_vm_without_its_rules() {
    for refused in ["trial of rules", "rules"] {
        let cluster = Cluster::default();
        cluster.kept().refused.push(refused);
        let ended = Files::of(&[("shop.yaml", SHOP)]).apply(&cluster.serve(), &[]).await;
        assert_eq!((ended.code, cluster.kept().vms.len()), (9, 0), "{}", ended.err);
    }
}

#[tokio::test]
async fn mistakes_in_rules_are_reported_with_their_lines() {
    let rules = ["ports: 22\nfrom:", "ports: 22\nfrom: 10.1.0.0/24", "ports: [1, 2]", "ports: 0", "isolate: team"];
    let text = rules.map(|rest| format!("kind: rule\nto: app=db\n{rest}\n")).join("---\n");
    let ended = Files::of(&[("a.yaml", &text)]).apply(&Cluster::default().serve(), &[]).await;
    expect![[r#"
        error: a.yaml:4: from: it has no value; to allow everyone, leave it out
        error: a.yaml:9: from: invalid type: string "10.1.0.0/24", expected a map of labels; for a network, use from_network
        error: a.yaml:11: ports: write one document for each port or range
        error: a.yaml:17: ports: write ports from 1 to 65535 as 5432, 53/udp or 8000-8099; or all
        error: a.yaml:19: give either isolate alone, or to and ports
    "#]].assert_eq(&ended.err);
}

#[tokio::test]
async fn closed_ssh_port_is_explained_only_if_it_fails() {
    use tokio::io::AsyncWriteExt as _;
    let node = https::serve(|head, _| match head.uri.path() {
        "/api/v1/vms/db-1" => {
            let mut db = labelled();
            db["ip"] = json!("127.0.0.1");
            db["status"]["met"] = json!(["lease"]);
            ok(db)
        }
        "/api/v1/vms/db-1/access" => ok(access()),
        "/api/v1/net/check" => ok(json!({ "allowed": false, "reason": "no rule allows it" })),
        "/api/v1/cluster" => crate::contexts::status(1),
        _ => refuse(ProblemCode::NoSuchEndpoint),
    })
    .await;
    let home = tempfile::tempdir().unwrap();
    let at_home = async |line: String| {
        let mut command = waifuctl(&Vec::from_iter(line.split(' ')));
        // Without an ssh to find, nothing but waifuctl connects.
        command.env("HOME", home.path()).env("PATH", home.path()).env("WAIFU_TOKEN", "secret");
        ended(command).await
    };
    let login = at_home(format!("login {} --name home --fingerprint {}", node.url, node.fingerprint)).await;
    assert_eq!(login.code, 0, "{}", login.err);
    let guest = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = guest.local_addr().unwrap().port();
    for (command, greeting) in [("ssh", ""), ("wait --for ssh --timeout 1s", ""), ("ssh", "SSH-2.0")] {
        let greet = async {
            loop {
                let _ = guest.accept().await.unwrap().0.write_all(greeting.as_bytes()).await;
            }
        };
        let ended = tokio::select! {
            ended = at_home(format!("{command} db-1 --direct -p {port}")) => ended,
            () = greet => unreachable!(),
        };
        for advice in
            [format!("ssh db-1 -p {port} --jump 127.0.0.1"), format!("allow 'app=db' {port} --from 127.0.0.1")]
        {
            assert_eq!(ended.err.contains(&advice), greeting.is_empty(), "{command}: {}", ended.err);
        }
    }
}
