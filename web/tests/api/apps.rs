//! Apps, with a fake guest that keeps the rules of the real program. The suite `apps` has real ones.

use super::fixture::{Answer, Cluster, DEADLINE, NOW, json};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use http::{Method, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{io, sync::Arc, time::Duration};
use tokio::{sync::Notify, time::timeout};
use tower::ServiceExt as _;
use waifud_api::{
    agent::{Base64, ExecOutput, ExecRequest, GuestAgent},
    snapshot::Snapshot,
};
use waifud_common::clock::Clock;
use waifud_consensus::Handle;
use waifud_control::{
    Control,
    ports::{AgentError, GuestAgents, NewFile, OwnSnapshot, Requested, Snapshots, StorageError},
};
use waifud_model::{
    app::UpdatePhase,
    command::{Actor, Command},
    digest::Blake3,
    ids::{Generation, SnapshotId, VmId},
    name::SnapshotName,
    observed::{VmObservation, VmState},
    scope::Scope,
    storage::DiskSet,
    template::{Source, TemplateVersion},
    time::Timestamp,
    token::Role,
    vm::Vm,
};
use waifud_web::{App, Caller, Parts};

/// What the data disk has.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Disk {
    is_marked: bool,
    has_new_images: bool,
    is_migrated: bool,
}

impl Disk {
    const UPDATED: Self = Self { is_marked: false, has_new_images: true, is_migrated: true };

    /// A halted stack starts again by itself.
    fn boot(&mut self) {
        self.is_marked &= self.has_new_images;
    }
}

#[derive(Debug, Default)]
struct Inside {
    disk: Disk,
    snapshots: Vec<(OwnSnapshot, Disk)>,
    restored: Option<SnapshotId>,
    is_bad: bool,
    outside: Vec<&'static str>,
    open: Vec<&'static str>,
    /// The step at which the daemon dies.
    dies_at: Option<&'static str>,
}

#[derive(Debug)]
struct Guest {
    consensus: Handle,
    vm: VmId,
    inside: Mutex<Inside>,
    has_died: Notify,
}

impl Guest {
    async fn record(&self) -> Vm {
        let id = self.vm;
        self.consensus.read(move |view| view.vm(id)).await.unwrap().unwrap()
    }

    /// Carries out a restore that the record asks for.
    async fn begin(&self, step: &str) -> Vm {
        if self.inside.lock().dies_at.take_if(|at| *at == step).is_some() {
            self.has_died.notify_one();
            std::future::pending::<()>().await;
        }
        let vm = self.record().await;
        let (mut inside, wanted) = (self.inside.lock(), vm.history.restore.map(|restore| restore.snapshot));
        if std::mem::replace(&mut inside.restored, wanted) != wanted {
            inside.take(DiskSet { disk_life: vm.disk_life - 1, ..DiskSet::of(&vm) });
            inside.disk = inside.snapshots.iter().find(|(one, _)| Some(one.id) == wanted).unwrap().1;
            inside.disk.boot();
        }
        vm
    }

    fn disk(&self) -> Disk {
        self.inside.lock().disk
    }
}

impl Inside {
    fn take(&mut self, disks: DiskSet) -> OwnSnapshot {
        let number = self.snapshots.len() as u64 + 1;
        let shown = Snapshot {
            name: format!("before-{number}").parse().unwrap(),
            created_at: NOW.into(),
            kind: "safety".to_owned(),
            live: true,
            frozen: true,
            complete: true,
            expires_at: Some(NOW.into()),
            note: String::new(),
            size: None,
            disks: Vec::new(),
        };
        let taken = OwnSnapshot { id: SnapshotId::from_random(number), shown, disks };
        self.snapshots.push((taken.clone(), self.disk));
        taken
    }

    fn answer(&mut self, verb: &str) -> Result<Value, &'static str> {
        let disk = &mut self.disk;
        match verb {
            "status" => {
                let state = if disk.is_marked { "updating" } else { "healthy" };
                return Ok(json!({ "health": { "state": state }, "outside": self.outside }));
            }
            "pull" => return Ok(json!({ "newer": ["shop"], "open": self.open })),
            "halt" | "resume" => disk.is_marked = verb == "halt",
            "switch" | "try" if !disk.is_marked => return Err("no update has begun"),
            "switch" => disk.has_new_images = true,
            "try" => disk.is_migrated = true,
            _ => panic!("the fake lacks {verb}"),
        }
        if verb == "try" && self.is_bad { Err("web is unhealthy") } else { Ok(json!({})) }
    }
}

#[async_trait]
impl GuestAgents for Guest {
    async fn info(&self, _: VmId) -> Option<GuestAgent> {
        None
    }

    async fn exec(&self, _: VmId, request: ExecRequest) -> Result<BoxStream<'static, ExecOutput>, AgentError> {
        self.begin(&request.command[1]).await;
        let answer = self.inside.lock().answer(&request.command[1]);
        let (code, answer) = answer.map_or_else(|error| (1, json!({ "error": error })), |value| (0, value));
        let stderr = ExecOutput::Stderr { data: Base64(b"PASSWORD=hunter2\n".to_vec()) };
        let stdout = ExecOutput::Stdout { data: Base64(answer.to_string().into_bytes()) };
        Ok(stream::iter([stderr, stdout, ExecOutput::Exited { code }]).boxed())
    }

    async fn read(&self, _: VmId, _: String) -> Result<BoxStream<'static, io::Result<Bytes>>, AgentError> {
        Err(AgentError::Absent)
    }

    async fn write(&self, _: VmId, _: NewFile, _: BoxStream<'static, io::Result<Bytes>>) -> Result<(), AgentError> {
        Err(AgentError::Absent)
    }
}

#[async_trait]
impl Snapshots for Guest {
    async fn list(&self, _: VmId) -> Result<Vec<OwnSnapshot>, StorageError> {
        Ok(self.inside.lock().snapshots.iter().map(|(one, _)| one.clone()).collect())
    }

    async fn create_safety(&self, _: Requested) -> Result<OwnSnapshot, StorageError> {
        let vm = self.begin("snapshot").await;
        Ok(self.inside.lock().take(DiskSet::of(&vm)))
    }

    async fn pin(&self, _: &Vm, _: SnapshotId) -> Result<(), StorageError> {
        self.begin("restore").await;
        Ok(())
    }

    async fn create(&self, _: Requested, _: SnapshotId, _: Option<SnapshotName>) -> Result<OwnSnapshot, StorageError> {
        unreachable!("updates take safety snapshots")
    }

    async fn delete(&self, _: Requested, _: SnapshotId) -> Result<(), StorageError> {
        unreachable!("updates delete nothing")
    }

    async fn keep(&self, _: Requested, _: SnapshotId) -> Result<OwnSnapshot, StorageError> {
        unreachable!("updates change no snapshot")
    }

    async fn note(&self, _: Requested, _: SnapshotId, _: String) -> Result<OwnSnapshot, StorageError> {
        unreachable!("updates change no snapshot")
    }
}

/// One node with the running app `shop`.
async fn start(inside: Inside) -> (Cluster, Arc<Guest>) {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    node.upload("apps", b"apps image").await;
    let created = node.post("/api/v1/vms", r#"{"name":"shop","template":"apps"}"#).await;
    assert_eq!(created.status, StatusCode::CREATED, "{}", created.text());
    let vm = created.json()["vm"]["id"].as_str().unwrap().parse().unwrap();
    node.observe_vm(1, vm, VmObservation::new(VmState::Running, Generation(1000), NOW));
    let guest = Guest { consensus: node.consensus.clone(), vm, inside: inside.into(), has_died: Notify::new() };
    (cluster, Arc::new(guest))
}

/// A daemon that has just started.
fn daemon(cluster: &Cluster, guest: &Arc<Guest>) -> App {
    let (agents, snapshots) = (guest.clone(), guest.clone());
    App::new(Parts { agents, snapshots, apps: Arc::default(), ..Parts::clone(&cluster.nodes[0].app) })
}

/// The lines of the answer, without those of the guest.
async fn ask(app: App, body: &str) -> String {
    let mut request = json(Method::POST, "/api/v1/vms/shop/app", body);
    let actor = Actor::Local { node: app.node, uid: 0 };
    request.extensions_mut().insert(Caller { actor, role: Role::Admin, scope: Scope::default() });
    let answer = Answer::read(waifud_web::router(app, crate::panel::only_a_page).oneshot(request).await.unwrap()).await;
    let lines = answer.text().lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let shown = |line: Value| format!("{}\n", line.get("text").unwrap_or(&line["problem"]["detail"]).as_str().unwrap());
    lines.filter(|line| line["type"] != "output").map(shown).collect()
}

const UPDATE: &str = r#"{"update":{}}"#;

#[tokio::test]
async fn new_app_gets_a_data_disk_and_no_headroom() {
    let (cluster, _) = start(Inside::default()).await;
    let vm = cluster.nodes[0].get("/api/v1/vms/shop").await.json();
    assert_eq!((&vm["memory"], &vm["memory_max"]), (&json!(1 << 30), &Value::Null));
    assert_eq!(vm["disks"], json!({ "data": 20_u64 << 30 }));
    assert_eq!(vm["status"]["app"], json!({ "state": "unknown" }));
    cluster.nodes[0].post("/api/v1/vms", r#"{"name":"plain","template":"tiny"}"#).await;
    let refused = cluster.nodes[0].post("/api/v1/vms/plain/app", UPDATE).await;
    assert_eq!(refused.problem().detail, "plain is a VM, but no app");
}

#[tokio::test]
async fn good_update_stays_until_a_person_rolls_back() {
    let (cluster, guest) = start(Inside::default()).await;
    let app = daemon(&cluster, &guest);
    assert!(ask(app.clone(), UPDATE).await.contains("shop is updated and healthy"));
    assert_eq!(guest.disk(), Disk::UPDATED);
    assert!(ask(app.clone(), r#"{"rollback":{}}"#).await.contains("what that discarded is in snapshot before-2"));
    assert_eq!(guest.disk(), Disk::default());
    assert!(ask(app, r#"{"rollback":{}}"#).await.contains("was rolled back already"));
}

#[tokio::test]
async fn bad_update_goes_back_and_leaks_no_output() {
    let (cluster, guest) = start(Inside { is_bad: true, ..Inside::default() }).await;
    expect_test::expect![[r#"
        pulling, while the stack runs
        stopping the stack
        taking a snapshot
        waiting until the new stack is healthy
        web is unhealthy
        rolling back images and data
        booting the old stack
        waiting for the old stack
        the update of shop has failed: web is unhealthy; images and data went back, and what that discarded is in snapshot before-2
    "#]]
    .assert_eq(&ask(daemon(&cluster, &guest), UPDATE).await);
    assert_eq!(guest.disk(), Disk::default());
    for (path, expected) in
        [("tasks?all=true", "rolling back"), ("history/vm/shop", "before-2"), ("vms", "its last update has failed")]
    {
        let answer = cluster.nodes[0].get(&format!("/api/v1/{path}")).await;
        assert!(answer.text().contains(expected) && !answer.text().contains("hunter2"), "{}", answer.text());
    }
}

#[tokio::test]
async fn app_with_a_volume_outside_or_an_open_network_never_rolls_back() {
    let cases = [(vec!["media"], vec![], "volume media is outside"), (vec![], vec!["lan"], "network lan stays open")];
    for (outside, open, why) in cases {
        let (cluster, guest) = start(Inside { is_bad: true, outside, open, ..Inside::default() }).await;
        let answer = ask(daemon(&cluster, &guest), UPDATE).await;
        let (first, _) = answer.split_once("stopping the stack").unwrap();
        assert!(first.contains(&format!("shop will not roll back by itself, because its {why}")), "{answer}");
        assert_eq!(guest.disk(), Disk::UPDATED);
        assert_eq!(guest.record().await.failed_update().unwrap().phase, UpdatePhase::Failed);
    }
}

#[tokio::test]
async fn interrupted_update_ends_in_the_old_or_new_stack() {
    let steps = ["pull", "halt", "snapshot", "switch", "try"].map(|step| [(step, false), (step, true)]);
    for (step, is_bad) in steps.into_iter().flatten().chain([("resume", false), ("restore", true)]) {
        for reboots in [false, true] {
            let (cluster, guest) = start(Inside { is_bad, dies_at: Some(step), ..Inside::default() }).await;
            let client = tokio::spawn(ask(daemon(&cluster, &guest), UPDATE));
            timeout(DEADLINE, guest.has_died.notified()).await.unwrap();
            client.abort();
            if reboots {
                guest.inside.lock().disk.boot();
            }
            let goes_on = guest.disk().is_marked && guest.record().await.open_update().is_some();
            let settled = async {
                while guest.disk().is_marked || guest.record().await.open_update().is_some() {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            tokio::select! {
                () = waifud_web::maintain_apps(daemon(&cluster, &guest)) => unreachable!("it never ends"),
                ended = timeout(DEADLINE, settled) => ended.unwrap(),
            }
            let expected = if goes_on && !is_bad { Disk::UPDATED } else { Disk::default() };
            assert_eq!(guest.disk(), expected, "at {step}, bad: {is_bad}, reboots: {reboots}");
            // A guest that has opened its ports again may have acknowledged writes.
            assert_eq!(guest.record().await.history.restore.is_some(), goes_on && is_bad, "at {step}");
        }
    }
}

#[derive(Debug)]
struct NextWeek;

impl Clock for NextWeek {
    fn now(&self) -> Timestamp {
        Timestamp(NOW.0 + 7 * 86_400_000)
    }
}

#[tokio::test]
async fn built_template_is_built_again_after_a_week() {
    let (cluster, guest) = start(Inside::default()).await;
    let node = &cluster.nodes[0];
    let uploaded = node.consensus.read(|view| view.newest_version(&"apps".parse().unwrap())).await.unwrap().unwrap();
    let built = TemplateVersion { version: Blake3::of(b"built"), source: Source::Built, ..uploaded };
    let root = Actor::Local { node: node.app.node, uid: 0 };
    node.propose_as(root, "built", Command::AddTemplateVersion(Box::new(built))).await;
    let later = waifud_control::Parts { clock: Arc::new(NextWeek), ..waifud_control::Parts::clone(&node.app.control) };
    let app = App::new(Parts { control: Control::new(later), ..Parts::clone(&daemon(&cluster, &guest)) });
    let begun = async {
        tokio::time::pause();
        tokio::time::advance(Duration::from_mins(31)).await;
        tokio::time::resume();
        let is_listed = async {
            while !node.get("/api/v1/tasks?all=true").await.text().contains("in a throw-away VM") {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(DEADLINE, is_listed).await
    };
    tokio::select! {
        biased;
        () = waifud_web::maintain_apps(app) => unreachable!("it never ends"),
        begun = begun => begun.unwrap(),
    }
}
