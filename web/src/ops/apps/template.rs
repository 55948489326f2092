//! Builds the template of apps: a throw-away Debian VM runs `web/appliance/build.sh`, and its result becomes a version.
//!
//! The VM has an expiry, so an interrupted build leaves nothing.

use super::guest::{GuestError, execute};
use crate::{
    app::App,
    caller::Caller,
    ops::vm_create,
    problem::{Failure, conflict},
    request::{
        extract::Unchecked,
        forward::{ANSWER_MAX, HOPS},
    },
    view,
};
use axum::body::{Body, to_bytes};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::{Request, header};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use waifud_api::{
    agent::ExecRequest,
    catalog::{CatalogDownload, CatalogEntry},
    paths,
    problem::ProblemCode,
    task::TasksQuery,
    template::TemplateVersion,
    vm::{StatedDefaults, VmCreate},
};
use waifud_control::{
    error::{ControlError, Missing},
    ports::{NewFile, draw},
    propose::{Author, Done},
    templates::{
        add, catalog,
        versions::{self, NewImage},
    },
};
use waifud_model::{
    app::{TEMPLATE, TEMPLATES, is_template},
    command::Command,
    expiry::Life,
    hardware::Firmware,
    level,
    name::TemplateName,
    node::Arch,
    size::ByteSize,
    template::{GuestSystem, Source},
    time::Timestamp,
    vm::Vm,
};
use waifud_tasks::{Kind, Next, Object, Task};

const RECIPE: &[(&str, &str)] = &[
    ("app", include_str!("../../../appliance/app")),
    ("build.sh", include_str!("../../../appliance/build.sh")),
    ("common.jq", include_str!("../../../appliance/common.jq")),
    ("daemon.jq", include_str!("../../../appliance/daemon.jq")),
    ("docker.inc.sh", include_str!("../../../appliance/docker.inc.sh")),
    ("files.jq", include_str!("../../../appliance/files.jq")),
    ("hotplug.sh", include_str!("../../../appliance/hotplug.sh")),
    ("init.sh", include_str!("../../../appliance/init.sh")),
    ("inittab", include_str!("../../../appliance/inittab")),
    ("lease.sh", include_str!("../../../appliance/lease.sh")),
    ("rc.sh", include_str!("../../../appliance/rc.sh")),
    ("service.sh", include_str!("../../../appliance/service.sh")),
    ("stack.jq", include_str!("../../../appliance/stack.jq")),
    ("stage.inc.sh", include_str!("../../../appliance/stage.inc.sh")),
    ("status.jq", include_str!("../../../appliance/status.jq")),
    ("stop.sh", include_str!("../../../appliance/stop.sh")),
    ("unpack.sh", include_str!("../../../appliance/unpack.sh")),
];
const BUILDER: &str = "debian-13";
const IMAGE: &str = "/root/apps.qcow2";
/// An emulated guest needs most of this.
const BUILD_WITHIN: Duration = Duration::from_hours(2);
/// Debian's image installs its agent at the first boot.
const AGENT_WITHIN: Duration = Duration::from_mins(20);
const ASK_AGAIN: Duration = Duration::from_secs(2);
/// A request is answered with a version that is younger than this.
const FRESH: Duration = Duration::from_hours(24);
const REBUILD_AFTER: Duration = Duration::from_hours(7 * 24);
const LOOK_EVERY: Duration = Duration::from_hours(6);
const FIRST_LOOK: Duration = Duration::from_mins(30);

/// Its line in the catalog.
pub(crate) fn entry(arch: Arch) -> Option<CatalogEntry> {
    Some(CatalogEntry {
        name: TEMPLATE.parse().ok()?,
        title: "Docker and Compose, for waifuctl compose; the cluster builds it".to_owned(),
        origin: "stock".to_owned(),
        usable: true,
        url: format!("catalog:{BUILDER}"),
        sums: None,
        sha256: None,
        least_disk: None,
        user: "root".parse().ok(),
        arch: Some(arch),
        least_cpu: None,
        firmware: None,
        os: None,
    })
}

/// The template of the throw-away VM.
pub(crate) fn base() -> Result<TemplateName, ControlError> {
    BUILDER.parse().map_err(|_| ControlError::Internal("the builder's name is invalid"))
}

/// Whether a catalog entry is built. One of the cluster or of the node's file takes the place of the recipe.
pub(crate) async fn is_recipe(app: &App, entry: &TemplateName, arch: Option<Arch>) -> bool {
    is_template(entry)
        && matches!(catalog::find(app, entry, arch).await, Err(ControlError::Missing(Missing::Entry { .. })))
}

/// The newest version of a template if the cluster has built it, and when the template got its last version.
pub(crate) async fn last_build(
    app: &App,
    template: &TemplateName,
) -> Result<Option<(waifud_model::template::TemplateVersion, Timestamp)>, Failure> {
    let template = template.clone();
    let all = app.consensus.read(move |view| view.template_versions(&template)).await?;
    let at = all.iter().map(|version| version.added_at).max();
    Ok(all.into_iter().next().filter(|newest| newest.source == Source::Built).zip(at))
}

/// Builds a version on a node with room, unless there is a fresh one. `is_chosen` if another node has chosen this one.
pub(crate) async fn build(
    app: &App,
    (caller, author): (&Caller, &Author),
    template: TemplateName,
    arch: Option<Arch>,
    is_chosen: bool,
) -> Result<Done<TemplateVersion>, Failure> {
    if !is_template(&template) {
        let why = format!("only a template called {TEMPLATE}, {TEMPLATE}-amd64 or {TEMPLATE}-arm64 makes apps");
        return Err(ControlError::Field { field: "entry", why }.into());
    }
    app.consensus.check_level(level::FIFTH).map_err(ControlError::Propose)?;
    app.consensus.linearize(waifud_control::LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
    let (node, object) = (Caller::of_node(app.node), format!("template/{template}"));
    let is_other = |task: &waifud_api::task::Task| task.kind == Kind::Build.name() && task.object == object;
    while view::task::list(app, &node, TasksQuery::default(), false).await?.tasks.iter().any(is_other) {
        sleep(ASK_AGAIN).await;
    }
    let last = last_build(app, &template).await?;
    let named = GuestSystem::cpu_in(template.as_str()).arch;
    let known = arch.or(named).or(last.as_ref().and_then(|(last, _)| last.system.arch));
    let arch = known.unwrap_or(catalog::own_arch(app).await?);
    if let Some((last, _)) =
        last.filter(|(last, at)| app.clock.now().since(*at) < FRESH && last.system.arch == Some(arch))
    {
        return Ok(Done::unchanged(&app.consensus, versions::show(app, &last).await?));
    }

    let task = app.tasks.begin(Kind::Build, Object::Template(template.clone()), "in a throw-away VM", author.person());
    let built = async {
        let mut request = builder(app, &task, author).await?;
        request.node = is_chosen.then(|| app.name.clone());
        let wanted = (request.clone(), StatedDefaults::default());
        let place = vm_create::preview(app, &node, wanted, Unchecked(false), &mut Default::default()).await?.placement;
        if place.node != app.name {
            task.forget();
            return elsewhere(app, caller, place.node, &template, arch).await;
        }
        let wanted = (VmCreate { node: Some(place.node), ..request }, StatedDefaults::default());
        let id = vm_create::run(app, &node, &Author::node(app), wanted, Unchecked(false)).await?.value.vm.id;
        let vm = app.consensus.read(move |view| view.vm(id)).await?.ok_or(ControlError::Internal("the VM is gone"))?;
        let image = task.cancellable(timeout(BUILD_WITHIN, run(app, &task, &vm, arch))).await;
        let deletion = Command::DeleteVm { vm: id, expect: None, now: true };
        if let Err(error) = Author::node(app).propose(&app.consensus, deletion).await {
            task.log(format!("{} stays until it expires: {error}", vm.name));
        }
        let image =
            image.map_err(|_| failed("it was cancelled"))?.map_err(|_| failed("it took more than two hours"))??;
        Ok(versions::record(app, author, template.clone(), image).await?)
    };
    let built = Box::pin(built).await;
    task.end(built.as_ref().err().map(|failure: &Failure| failure.problem().detail));
    built
}

fn failed(why: &str) -> Failure {
    let remedy = format!(
        "VMs must reach Debian's mirrors. Or build it on a Debian machine: sh /usr/share/waifud/appliance/build.sh \
         apps.qcow2 && waifuctl template add {TEMPLATE} --file apps.qcow2"
    );
    conflict(ProblemCode::DownloadFailed, format!("could not build the template {TEMPLATE}: {why}"), remedy)
}

/// The request for the throw-away VM. Adds its template if that is missing.
async fn builder(app: &App, task: &Task, author: &Author) -> Result<VmCreate, Failure> {
    let base = base()?;
    let name = base.clone();
    if app.consensus.read(move |view| view.newest_version(&name)).await?.is_none() {
        task.log(format!("downloading {BUILDER}, in which it is built"));
        let author = Author::once(app, author.actor.clone());
        let added = add::from_catalog(app, &author, base.clone(), CatalogDownload::default()).await;
        added.map_err(|error| failed(&format!("it needs {BUILDER}: {}", error.problem().detail)))?;
    }
    Ok(VmCreate {
        name: format!("apps-build-{}", hex::encode(draw::<3>(app.random.as_ref()))).parse().ok(),
        description: "It builds the template of apps, and is then deleted.".to_owned(),
        memory: ByteSize::gib(1),
        memory_max: Some(ByteSize::gib(1)),
        disk: Some(ByteSize::gib(6)),
        expires: Some(Life::Seconds((BUILD_WITHIN + AGENT_WITHIN).as_secs() as u32)),
        job: true,
        autostart: false,
        ..VmCreate::from_template(base.into())
    })
}

async fn run(app: &App, task: &Task, vm: &Vm, arch: Arch) -> Result<NewImage, Failure> {
    task.log(format!("booting {}", vm.name));
    let command =
        |words: &[&str]| ExecRequest { command: words.iter().map(ToString::to_string).collect(), stdin: None };
    // Until its end, cloud-init holds the lock of apt.
    let prepare = ["sh", "-c", "cloud-init status --wait; mkdir -p /root/recipe"];
    let until = Instant::now() + AGENT_WITHIN;
    while execute(app, vm, command(&prepare), drop).await.is_err() {
        if Instant::now() >= until {
            return Err(failed(&format!("{BUILDER} has not installed its guest agent")));
        }
        sleep(ASK_AGAIN).await;
    }
    let of_agent = |error| GuestError::Agent(error).about(vm);
    for (name, text) in RECIPE {
        let file = NewFile { path: format!("/root/recipe/{name}"), mode: Some(0o755) };
        let contents = stream::iter([Ok(Bytes::from_static(text.as_bytes()))]).boxed();
        app.agents.write(vm.id, file, contents).await.map_err(of_agent)?;
    }
    let is_arm = arch == Arch::Aarch64;
    let script = format!("sh /root/recipe/build.sh --arch {} {IMAGE} >&2", if is_arm { "arm64" } else { "amd64" });
    let mut last = String::new();
    let log = |line: String| {
        task.log(&line);
        last = line;
    };
    let (code, _) = execute(app, vm, command(&["sh", "-c", &script]), log).await.map_err(|error| error.about(vm))?;
    if code != 0 {
        return Err(failed(&last));
    }
    task.log("storing the image");
    let image = app.images.import(app.agents.read(vm.id, IMAGE.to_owned()).await.map_err(of_agent)?, None).await?;
    let firmware = is_arm.then_some(Firmware::Uefi);
    let system = GuestSystem { user: "root".parse().ok(), arch: Some(arch), firmware, ..GuestSystem::default() };
    Ok(NewImage { image, source: Source::Built, file_name: String::new(), system, only_for: None })
}

/// Only the node of the throw-away VM reaches its agent.
async fn elsewhere(
    app: &App,
    caller: &Caller,
    node: waifud_model::name::NodeName,
    template: &TemplateName,
    arch: Arch,
) -> Result<Done<TemplateVersion>, Failure> {
    let found = app.consensus.read(move |view| view::find_node(view, &node)).await?.map_err(ControlError::Missing)?;
    let silent = |why: String| Failure::Silent { node: found.name.clone(), why };
    let request = Request::post(paths::template(paths::TEMPLATE_FROM_CATALOG, template))
        .header(HOPS, "1")
        .header(header::CONTENT_TYPE, "application/json")
        .body(Body::from(serde_json::json!({ "arch": arch }).to_string()))
        .map_err(|error| silent(error.to_string()))?;
    let answer = app.forward(found.id, caller, request).await.map_err(|error| silent(error.to_string()))?;
    let is_built = answer.status().is_success();
    let body = to_bytes(answer.into_body(), ANSWER_MAX).await.map_err(|error| silent(error.to_string()))?;
    if !is_built {
        return Err(serde_json::from_slice(&body).map_or_else(|error| silent(error.to_string()), Failure::Forwarded));
    }
    app.consensus.linearize(waifud_control::LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
    Ok(Done::unchanged(&app.consensus, serde_json::from_slice(&body).map_err(|error| silent(error.to_string()))?))
}

/// Builds the templates again that are a week old. Only the leader does it. Runs until it is dropped.
pub(super) async fn maintain(app: App) {
    sleep(FIRST_LOOK).await;
    let work = app.periodic.work("the weekly build of apps", LOOK_EVERY);
    let round = async move || {
        if app.consensus.status().borrow().leader == Some(app.node) {
            rebuild(&app).await.map_err(|failure| failure.problem().detail)?;
        }
        Ok(Next::Interval)
    };
    work.run(round).await;
}

async fn rebuild(app: &App) -> Result<(), Failure> {
    for template in TEMPLATES.into_iter().filter_map(|name| name.parse().ok()) {
        let is_old =
            last_build(app, &template).await?.is_some_and(|(_, at)| app.clock.now().since(at) >= REBUILD_AFTER);
        let settings = app.consensus.read(move |view| view.template_settings(&template)).await?;
        if is_old && settings.auto_refresh {
            build(app, (&Caller::of_node(app.node), &Author::node(app)), settings.template, None, false).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn recipe_has_all_files_of_the_appliance() {
        let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/appliance")).unwrap();
        let names = BTreeSet::from_iter(files.map(|file| file.unwrap().file_name().into_string().unwrap()));
        assert_eq!(names, RECIPE.iter().map(|(name, _)| (*name).to_owned()).collect());
    }
}
