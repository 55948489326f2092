//! A fake cluster for `waifuctl apply`, which stores objects with generations and idempotency keys.

use crate::fake::{Ended, Fake, Reply, ok, problem, refuse, vm};
use http::{Method, request::Parts};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{collections::BTreeMap, fs, sync::Arc};
use tempfile::TempDir;
use waifud_api::{
    firewall::{NetRule, NetRulesChange},
    forward::ForwardCreate,
    problem::{Problem, ProblemCode},
};

/// The state of the fake cluster.
#[derive(Debug, Default)]
pub(crate) struct Kept {
    pub(crate) vms: BTreeMap<String, Value>,
    pub(crate) documents: BTreeMap<String, Value>,
    pub(crate) templates: Vec<Value>,
    pub(crate) nodes: BTreeMap<String, Value>,
    pub(crate) rules: Vec<NetRule>,
    pub(crate) forwards: Vec<Value>,
    answers: BTreeMap<String, Value>,
    pub(crate) made: u64,
    /// VMs whose changes are refused; also `rules`, `new rules` and `trial of rules`.
    pub(crate) refused: Vec<&'static str>,
    /// Loses the answer to the next create request.
    pub(crate) lose: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Cluster(Arc<Mutex<Kept>>);

impl Cluster {
    pub(crate) fn kept(&self) -> parking_lot::MutexGuard<'_, Kept> {
        self.0.lock()
    }

    pub(crate) fn serve(&self) -> Fake {
        let cluster = self.clone();
        Fake::serve_whole(move |head, body| cluster.kept().answer(head, body))
    }

    pub(crate) fn generation(&self, name: &str) -> u64 {
        self.kept().vms[name]["generation"].as_u64().unwrap()
    }
}

pub(crate) fn version(name: &str, sha256: &str, url: Option<&str>) -> Value {
    json!({
        "template": name, "version": "9".repeat(64), "sha256": sha256, "size": 5, "virtual_size": 1_048_576,
        "format": "qcow2", "url": url, "nodes": ["n1"], "vms": 0, "added_at": "2026-03-01T12:00:00Z"
    })
}

impl Kept {
    pub(crate) fn answer(&mut self, head: &Parts, body: &[u8]) -> Reply {
        let path: Vec<_> = head.uri.path().trim_start_matches("/api/v1/").split('/').collect();
        let query = head.uri.query().unwrap_or_default();
        let trial = query.contains("dry_run=true");
        let key = head.headers.get("idempotency-key").map(|key| key.to_str().unwrap().to_owned());
        if let Some(answer) = key.as_ref().filter(|_| !trial).and_then(|key| self.answers.get(key)) {
            return ok(answer.clone());
        }
        let body = || serde_json::from_slice::<Value>(body).unwrap();
        let reply = match (&head.method, path.as_slice()) {
            (&Method::GET, ["cluster"]) => return crate::contexts::status(0),
            (&Method::GET, ["templates"]) => json!(self.templates),
            (&Method::GET, ["templates", "apps"]) => return refuse(ProblemCode::NoSuchTemplate),
            (&Method::POST, ["templates", name, "versions"]) => {
                let sha256 = query.split_once("sha256=").unwrap().1;
                let version = version(name, sha256, None);
                self.templates.push(json!({ "name": name, "versions": [version] }));
                version
            }
            (&Method::GET, ["net", "forwards"]) => json!(self.forwards),
            (&Method::GET, ["backups"]) => json!([]),
            (&Method::POST, ["net", "forwards"]) => return self.add_forward(body(), trial),
            (&Method::DELETE, ["net", "forwards", id]) => {
                self.forwards.retain(|forward| forward["id"] != *id);
                return http::Response::builder().status(204).body(Default::default()).unwrap();
            }
            (&Method::GET, ["net", "rules"]) => json!(self.rules),
            (&Method::POST, ["net", "rules"]) => {
                if self.refused.contains(&if trial { "trial of rules" } else { "rules" }) {
                    return refuse(ProblemCode::NotAllowed);
                }
                let NetRulesChange { add, delete } = serde_json::from_value(body()).unwrap();
                if self.refused.contains(&"new rules") && !trial && !add.is_empty() {
                    return refuse(ProblemCode::NotAllowed);
                }
                let listed = add.into_iter().map(|spec| {
                    let rule = spec.rule().unwrap();
                    NetRule { id: rule.id(), text: rule.to_string(), rule: rule.into(), vms: 1, sources: None }
                });
                let new: Vec<_> = listed.filter(|rule| !self.rules.contains(rule)).collect();
                let (gone, kept): (Vec<_>, _) = self.rules.iter().cloned().partition(|rule| delete.contains(&rule.id));
                if !trial {
                    self.rules = [kept, new.clone()].concat();
                }
                json!({ "rules": ([new, gone].concat()), "notes": ["this closes db-1"] })
            }
            (&Method::GET, ["nodes"]) => json!(self.nodes.values().collect::<Vec<_>>()),
            (method, ["nodes", name]) => {
                let Some(node) = self.nodes.get_mut(*name) else {
                    return problem(&Problem::new(ProblemCode::NoSuchNode, format!("no node \"{name}\"")));
                };
                if *method == Method::PATCH {
                    merge(node, &body());
                }
                node.clone()
            }
            (&Method::GET, ["vms"]) => {
                let label = query.split_once("label.").and_then(|(_, label)| label.split_once("%3D"));
                let has = |vm: &&Value| label.is_none_or(|(key, value)| vm["labels"][key] == value);
                json!(self.vms.values().filter(has).collect::<Vec<_>>())
            }
            (&Method::POST, ["vms"]) => {
                let wanted = body();
                let name = wanted["name"].as_str().unwrap().to_owned();
                if self.refused.contains(&name.as_str()) {
                    return problem(
                        &Problem::new(ProblemCode::NoNodeFits, "no node has room").with_remedy("waifuctl node list"),
                    );
                }
                if trial {
                    return ok(json!({
                        "placement": { "node": "n2", "reason": "most free memory of 3", "rejected": [] },
                        "template": { "name": wanted["template"], "version": "9".repeat(64) },
                        "disk": 10_737_418_240_u64, "warnings": []
                    }));
                }
                let created = self.create(&name, &wanted);
                if std::mem::take(&mut self.lose) {
                    self.answers.insert(key.unwrap(), created);
                    return refuse(ProblemCode::Internal);
                }
                created
            }
            (method, ["vms", name, rest @ ..]) => {
                let Some(vm) = self.vms.get(*name).cloned() else { return refuse(ProblemCode::NoSuchVm) };
                let expect =
                    head.headers.get("if-match").map(|tag| tag.to_str().unwrap().trim_matches('"').parse::<u64>());
                if expect.is_some_and(|expect| expect.ok() != vm["generation"].as_u64()) {
                    return refuse(ProblemCode::Stale);
                }
                if *method != Method::GET && self.refused.contains(name) {
                    return problem(&Problem::new(ProblemCode::Protected, format!("{name} is protected")));
                }
                match (method, rest) {
                    (&Method::GET, []) => return tagged(&vm, vm.clone()),
                    (&Method::GET, ["cloud-init"]) => {
                        return tagged(&vm, self.documents.get(*name).cloned().unwrap_or(json!({ "ssh_keys": [] })));
                    }
                    (&Method::PATCH, []) if trial => json!({ "vm": vm, "changes": [] }),
                    (&Method::DELETE, []) if trial => vm,
                    (&Method::DELETE, []) => {
                        self.vms.remove(*name);
                        let mut vm = vm;
                        vm["phase"] = json!("deleting");
                        vm
                    }
                    (&Method::PUT, ["cloud-init"]) if trial => {
                        json!({ "generation": vm["generation"], "instance_id": "i-7", "warnings": ["user_data: line 2: odd"] })
                    }
                    (&Method::PUT, ["cloud-init"]) => {
                        self.documents.insert((*name).to_owned(), body());
                        let vm = self.changed(name, |_| ());
                        json!({ "generation": vm["generation"], "instance_id": "i-7", "warnings": [] })
                    }
                    (&Method::PATCH, []) => {
                        let patch = body();
                        self.changed(name, |vm| merge(vm, &patch))
                    }
                    (&Method::POST, [verb]) => {
                        let state = if *verb == "stop" { "stopped" } else { "running" };
                        self.changed(name, |vm| {
                            vm["desired"] = json!(state);
                            vm["status"]["state"] = json!(state);
                        })
                    }
                    _ => return refuse(ProblemCode::NoSuchEndpoint),
                }
            }
            _ => return refuse(ProblemCode::NoSuchEndpoint),
        };
        if let Some(key) = key.filter(|_| !trial) {
            self.answers.insert(key, reply.clone());
        }
        ok(reply)
    }

    fn add_forward(&mut self, mut forward: Value, trial: bool) -> Reply {
        let request: ForwardCreate = serde_json::from_value(forward.clone()).unwrap();
        let is_other = |other: &&Value| other["opening"] != request.opening();
        let mut taken = self.forwards.iter().filter(is_other).filter_map(|other| other["ports"].as_str()?.parse().ok());
        if request.ports.is_some_and(|own| taken.any(|other| own.overlaps(other))) {
            return refuse(ProblemCode::InUse);
        }
        let id = format!("{:016}", request.ports.map_or(0, |ports| ports.outer.last));
        merge(&mut forward, &json!({ "id": id, "opening": request.opening(), "addresses": [], "vms": [] }));
        if !trial {
            self.forwards.retain(|other| other["opening"] != forward["opening"]);
            self.forwards.push(forward.clone());
        }
        ok(forward)
    }

    fn create(&mut self, name: &str, wanted: &Value) -> Value {
        self.made += 1;
        let mut made = vm(name, if wanted["start"] == false { "stopped" } else { "running" });
        made["id"] = json!(format!("ec270707-0707-4707-8707-{:012}", self.made));
        made["template"]["name"] = wanted["template"].clone();
        made["multiqueue"] = json!(true);
        made["generation_id"] = json!(true);
        for field in
            ["cpus", "memory", "disk", "disks", "labels", "description", "protected", "ssh_keys", "os", "outside"]
        {
            if let Some(value) = wanted.get(field) {
                made[field] = value.clone();
            }
        }
        self.vms.insert(name.to_owned(), made.clone());
        json!({ "vm": made, "placement": { "node": "n2", "reason": "most free memory of 3", "rejected": [] } })
    }

    fn changed(&mut self, name: &str, change: impl FnOnce(&mut Value)) -> Value {
        let vm = self.vms.get_mut(name).unwrap();
        change(vm);
        vm["generation"] = json!(vm["generation"].as_u64().unwrap() + 1);
        vm.clone()
    }
}

/// RFC 7396.
fn merge(target: &mut Value, patch: &Value) {
    for (key, value) in patch.as_object().unwrap() {
        match value {
            Value::Null => drop(target.as_object_mut().unwrap().remove(key)),
            Value::Object(_) if target[key].is_object() => merge(&mut target[key], value),
            value => target[key] = value.clone(),
        }
    }
}

fn tagged(vm: &Value, value: Value) -> Reply {
    let mut reply = ok(value);
    reply.headers_mut().insert("etag", format!("\"{}\"", vm["generation"]).parse().unwrap());
    reply
}

/// Files to apply.
pub(crate) struct Files(pub(crate) TempDir);

impl Files {
    pub(crate) fn of(files: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            fs::write(dir.path().join(name), text).unwrap();
        }
        Self(dir)
    }

    pub(crate) async fn apply(&self, fake: &Fake, args: &[&str]) -> Ended {
        let args = [&["apply", "-f", self.0.path().to_str().unwrap()], args].concat();
        let mut ended = fake.run(&args).await;
        ended.err = ended.err.replace(&format!("{}/", self.0.path().display()), "");
        ended.err = ended.err.lines().map(|line| format!("{}\n", without_time(line))).collect();
        ended
    }
}

/// Removes a duration such as `(0.1s)` from the end of a line.
fn without_time(line: &str) -> &str {
    match line.rsplit_once(" (") {
        Some((line, took)) if took.ends_with("s)") && took.starts_with(|c: char| c.is_ascii_digit()) => line,
        _ => line,
    }
}
