//! Tests of `waifuctl compose`, `create --image` and `run --image`.

use crate::fake::{Ended, Fake, Reply, created, ended, ok, refuse, vm};
use http_body_util::Full;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{collections::BTreeMap, fs, os::unix::fs::PermissionsExt as _, path::Path, sync::Arc};
use waifud_api::problem::{Problem, ProblemCode};

const DELETE: &str = "DELETE /api/v1/vms/ec270707-0707-4707-8707-070707070707?now=true";

/// A cluster with the apps `wiki` and `web` and the VM `plain`, and a project in the directory `shop`.
struct Scene {
    fake: Fake,
    dir: tempfile::TempDir,
    /// The requests that are no `GET`, with their bodies.
    writes: Arc<Mutex<Vec<(String, Value)>>>,
}

fn lines(values: &[Value]) -> Reply {
    Reply::new(Full::from(values.iter().map(|value| format!("{value}\n")).collect::<String>()))
}

fn app(name: &str) -> Value {
    let mut vm = vm(name, "running");
    vm["status"]["app"] = json!({ "state": "healthy" });
    vm
}

fn done() -> Value {
    json!({ "type": "done", "text": "it is healthy" })
}

fn failed(unchanged: bool) -> Value {
    json!({ "type": "failed", "problem": Problem::new(ProblemCode::Invalid, "it cannot work"), "unchanged": unchanged })
}

impl Scene {
    /// `up` ends with the line `end`.
    fn new(end: Value) -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("shop")).unwrap();
        let writes = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&writes);
        let vms = [("wiki", app("wiki")), ("web", app("web")), ("plain", vm("plain", "running"))];
        let vms = Mutex::new(BTreeMap::from(vms));
        let fake = Fake::serve(move |line, body| {
            let body = serde_json::from_slice(body).unwrap_or(Value::Null);
            let (method, path) = line.split_once(" /api/v1/").unwrap();
            if method != "GET" {
                seen.lock().push((line.to_owned(), body.clone()));
            }
            let checked = json!({ "type": "checked", "plan": { "paths": ["html"], "origin": "desk:/wiki" } });
            match (method, &Vec::from_iter(path.split('?').next().unwrap().split('/'))[..]) {
                ("GET", ["session"]) => {
                    ok(json!({ "name": "ci", "role": "user", "scope": { "team": "a" }, "cookie": false }))
                }
                ("GET", ["cluster"]) => crate::contexts::status(0),
                ("GET", ["templates", "apps"]) => ok(json!({ "name": "apps", "versions": [{
                    "template": "apps", "version": "9".repeat(64), "sha256": "0".repeat(64), "size": 1, "virtual_size": 1,
                    "format": "raw", "url": null, "nodes": [], "vms": 0, "added_at": "2026-03-01T12:00:00Z"
                }] })),
                ("GET", ["vms"]) => ok(vms.lock().values().cloned().collect()),
                ("GET", ["vms", name]) => {
                    vms.lock().get(name).cloned().map_or_else(|| refuse(ProblemCode::NoSuchVm), ok)
                }
                ("GET", ["vms", _, "app"]) => ok(json!({ "services": [{ "name": "web" }] })),
                ("POST", ["vms"]) => {
                    vms.lock().insert("shop", app("shop"));
                    ok(created("shop"))
                }
                ("POST", ["vms", _, "app"]) if body.get("check").is_some() => lines(&[checked, done()]),
                ("POST", ["vms", _, "app"]) => {
                    lines(&[checked, json!({ "type": "output", "text": "no\u{1b}[2Jimage" }), end.clone()])
                }
                ("POST", ["vms", _, "exec"]) => lines(&[json!({ "type": "exited", "code": 0 })]),
                ("PUT", ["vms", _, "file"]) => ok(Value::Null),
                ("DELETE", ["vms", _]) => ok(vms.lock().remove("shop").unwrap()),
                _ => refuse(ProblemCode::NoSuchEndpoint),
            }
        });
        let scene = Self { fake, dir, writes };
        scene.write("compose.yaml", "services: {web: {image: 'nginx:$TAG', volumes: ['./html:/srv']}}");
        scene
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.dir.path().join("shop").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o644)).unwrap();
    }

    async fn run(&self, line: &str) -> Ended {
        self.run_in(&self.dir.path().join("shop"), line).await
    }

    async fn run_in(&self, dir: &Path, line: &str) -> Ended {
        self.writes.lock().clear();
        let mut command = self.fake.command(&Vec::from_iter(line.split(' ')));
        command.current_dir(dir).env("TAG", "1");
        ended(command).await
    }

    /// The writes of the last command, each with the verb of an app's request or the words of a command.
    fn written(&self) -> Vec<String> {
        let short = |(line, body): &(String, Value)| {
            let what = match line.rsplit('/').next().unwrap() {
                "app" => body.as_object().unwrap().keys().next().unwrap().clone(),
                "exec" => {
                    Vec::from_iter(body["command"].as_array().unwrap().iter().filter_map(Value::as_str)).join(" ")
                }
                _ => String::new(),
            };
            format!("{} {what}", line.split("?path").next().unwrap().replace("/api/v1/", "")).trim_end().to_owned()
        };
        self.writes.lock().iter().map(short).collect()
    }

    fn body(&self, at: usize) -> Value {
        self.writes.lock()[at].1.clone()
    }
}

#[tokio::test]
async fn up_of_a_lone_file_needs_one_request() {
    let scene = Scene::new(done());
    let up = scene.run("compose up -d --timeout 90s --from 10.1.0.0/16").await;
    assert!(up.code == 0 && up.err.contains("variables from your environment: TAG"), "{up:?}");
    assert_eq!(scene.written(), ["POST vms", "POST vms/shop/app up"]);
    let (vm, up) = (scene.body(0), scene.body(1)["up"].take());
    assert_eq!(
        json!([vm["name"], vm["template"], vm["labels"], vm["memory"]]),
        json!(["shop", "apps", { "team": "a" }, null])
    );
    assert_eq!(json!([up["variables"], up["within"], up["from"]]), json!([{ "TAG": "1" }, 90, ["10.1.0.0/16"]]));
}

#[tokio::test]
async fn mounted_directory_is_uploaded_after_the_check() {
    let scene = Scene::new(done());
    scene.write("html/index.html", "hello");
    assert_eq!(scene.run("compose up").await.code, 0);
    let expected =
        ["POST vms", "POST vms/shop/app check", "POST vms/shop/exec true", "PUT vms/shop/file", "POST vms/shop/app up"];
    assert_eq!(scene.written(), expected);
    assert!(scene.body(4)["up"]["archive"].as_str().unwrap().starts_with("/var/tmp/"));
}

#[tokio::test]
async fn new_vm_stays_only_if_its_stack_was_started() {
    for unchanged in [true, false] {
        let scene = Scene::new(failed(unchanged));
        let up = scene.run("compose up").await;
        assert!(up.code != 0 && up.err.contains("| no [2Jimage\nerror: it cannot work"), "{up:?}");
        assert_eq!(scene.fake.asked().contains(&DELETE.to_owned()), unchanged, "{up:?}");
    }
}

#[tokio::test]
async fn up_protects_other_vms_and_other_projects() {
    let scene = Scene::new(failed(true));
    assert_eq!((scene.run("compose up -n plain").await.code, scene.written()), (7, Vec::new()));
    assert_eq!((scene.run("compose up web").await.code, scene.written()), (2, Vec::new()));
    let asked = scene.run("compose up -n wiki -m 2G").await;
    assert!(asked.code == 2 && asked.err.contains("made from desk:/wiki"), "{asked:?}");
    assert!(asked.err.contains("waifuctl resize wiki -m 2GiB"), "{asked:?}");
    assert_eq!(scene.written(), ["POST vms/wiki/app check"]);
    scene.run("compose up -n wiki --yes").await;
    assert_eq!(scene.written(), ["POST vms/wiki/app check", "POST vms/wiki/app up"]);
}

#[tokio::test]
async fn first_word_is_a_service_before_an_app() {
    let scene = Scene::new(done());
    scene.run("compose up").await;
    for (line, expected) in [
        ("logs --tail 5 web", "shop/exec /usr/bin/app compose logs --tail=5 web"),
        ("logs wiki web", "wiki/exec /usr/bin/app compose logs web"),
        ("logs -n web", "web/exec /usr/bin/app compose logs"),
        ("exec web -- ls -l -- x", "shop/exec /usr/bin/app compose exec -T web ls -l -- x"),
        ("exec web -n wiki -- ls", "wiki/exec /usr/bin/app compose exec -T web ls"),
        ("exec -T wiki db -- ls -n", "wiki/exec /usr/bin/app compose exec -T db ls -n"),
        ("exec db ls -n", "shop/exec /usr/bin/app compose exec -T db ls -n"),
        ("-p wiki config", "wiki/exec /usr/bin/app compose config"),
        ("down", "shop/app down"),
        ("update wiki", "wiki/app update"),
    ] {
        let ran = scene.run(&format!("compose {line}")).await;
        assert_eq!((ran.code, scene.written()), (0, vec![format!("POST vms/{expected}")]), "{line}: {ran:?}");
    }
    assert_eq!((scene.run("compose down web").await.code, scene.written()), (2, Vec::new()));
    assert_eq!(scene.run_in(scene.dir.path(), "compose down *").await.code, 0);
    assert_eq!(scene.written(), ["shop", "web", "wiki"].map(|name| format!("POST vms/{name}/app down")));
}

#[tokio::test]
async fn images_need_no_template_and_no_file() {
    let scene = Scene::new(done());
    scene.write("html/index.html", "hello");
    let made = scene.run("create -n shop --image nginx -v ./html:/srv -d 50G").await;
    assert_eq!((made.code, &*made.out), (0, "shop\n"), "{made:?}");
    assert_eq!(scene.written(), ["POST vms", "POST vms/shop/exec true", "PUT vms/shop/file", "POST vms/shop/app up"]);
    assert_eq!(scene.body(0)["disks"], json!({ "data": 50_u64 << 30 }));
    let ran = scene.run("run --image nas:5000/rust -e TAG --insecure-registry nas:5000 -- cargo -V").await;
    assert_eq!(ran.code, 0, "{ran:?}");
    let expected = ["registries", "run nas:5000/rust -e TAG=1 -- cargo -V"];
    assert_eq!(scene.written()[2..4], expected.map(|words| format!("POST vms/shop/exec /usr/bin/app {words}")));
}
