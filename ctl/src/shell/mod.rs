//! Builds the `ssh` command line for a guest: user, route and host key.
//!
//! The SSH protocol itself is left to the installed `ssh`. Host keys are stored for each instance of a VM, not for its
//! address. Addresses are reused, so a new VM with an old address must not cause a warning. A different key from the
//! same instance must.

mod ssh_target;

pub(crate) use ssh_target::{SshTarget, answers, refuses};

use crate::{context::Context, exit::Failure, guest, route, settings, settings::Key};
use std::{
    ffi::OsString,
    os::unix::{ffi::OsStringExt as _, process::CommandExt as _},
    path::Path,
    process::Command,
};
use waifud_api::{
    client::Endpoint,
    event::{Event, Subject},
    exit::Exit,
    firewall::NetCheckQuery,
    history::HistoryQuery,
    vm::Vm,
};
use waifud_common::shell::quote;
use waifud_model::{
    cloud_init::instance_id,
    event::EventKind,
    firewall::{Knock, spelled},
    forward::Protocol,
    ids::VmId,
    observed::VmState,
    template::{GuestSystem, UserName},
};

/// Where SSH servers listen (RFC 4253, section 4.1).
const SSH_PORT: u16 = 22;

/// The ssh options of `ssh` and `wait`.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct SshOptions {
    /// User to log in as [default: from the VM's cloud-config or template, see waifuctl help ssh]
    #[arg(short, long, value_name = "USER", value_parser = user)]
    login: Option<String>,
    /// Jump host, if there is no direct route [default: the context's jump host, or the node that answers]
    #[arg(short = 'J', long, value_name = "[USER@]HOST[:PORT]", value_parser = jump)]
    jump: Option<String>,
    /// Connect directly, even if there seems to be no route
    #[arg(long, conflicts_with = "jump")]
    direct: bool,
    /// File with the private key
    #[arg(short, long, value_name = "FILE")]
    identity: Option<String>,
    /// Port of the guest's SSH server
    #[arg(short, long, value_name = "PORT", default_value_t = SSH_PORT)]
    port: u16,
    /// Option for ssh, such as ForwardAgent=yes; may be given several times
    #[arg(long, value_name = "NAME=VALUE", value_parser = option)]
    option: Vec<String>,
}

impl SshOptions {
    /// The default options, with the private key for this public key if it is in the same directory.
    pub(crate) fn with_key(public: Option<&Path>) -> Self {
        let private =
            public.and_then(|path| path.to_str()?.strip_suffix(".pub")).filter(|path| Path::new(path).is_file());
        Self { identity: private.map(str::to_owned), port: SSH_PORT, ..Self::default() }
    }

    /// Whether the user gave any of these options.
    pub(crate) fn are_given(&self) -> bool {
        let Self { login, jump, direct, identity, port, option } = self;
        let named = [login, jump, identity].into_iter().any(Option::is_some);
        named || *direct || *port != SSH_PORT || !option.is_empty()
    }
}

fn user(text: &str) -> Result<String, String> {
    text.parse::<UserName>().map(|user| user.to_string()).map_err(|error| error.to_string())
}

fn jump(text: &str) -> Result<String, String> {
    let odd = text.is_empty() || text.starts_with('-') || text.contains(char::is_whitespace);
    if odd { Err("write it like root@n1 or n1:2222".to_owned()) } else { Ok(text.to_owned()) }
}

fn option(text: &str) -> Result<String, String> {
    let name = text.split_once('=').map(|(name, _)| name).filter(|name| !name.is_empty());
    let plain = name.is_some_and(|name| name.chars().all(|c| c.is_ascii_alphanumeric()));
    if plain { Ok(text.to_owned()) } else { Err("write it as in ssh_config: ForwardAgent=yes".to_owned()) }
}

/// Fails if the VM is certainly not running, with a hint how to start it.
pub(crate) fn must_run(vm: &Vm) -> Result<(), Failure> {
    let state = vm.status.state;
    if vm.status.silent.is_none() && matches!(state, VmState::Stopped | VmState::Failed | VmState::Crashed) {
        let message = format!("{} is not running: it is {state}", vm.name);
        return Err(Failure::ended(Exit::Failed, message, format!("waifuctl start {}", vm.name)));
    }
    Ok(())
}

/// Replaces this process by `ssh`, so that ssh handles signals and the terminal and sets the exit status. Returns only
/// if that fails. `line` is from [`SshTarget::line`].
pub(crate) fn become_ssh(line: Vec<String>) -> Failure {
    let words = line.into_iter().skip(1).map(|word| OsString::from_vec(word.into_bytes()));
    Failure::Io { what: "ssh", source: Command::new("ssh").args(words).exec() }
}

/// Fails if the VM cannot be reached at its address, because it has no card for it.
pub(crate) fn needs_cluster_card(Vm { name, hardware, .. }: &Vm) -> Result<(), Failure> {
    if hardware.cluster_card {
        return Ok(());
    }
    let message = format!("this needs a card in the cluster's network, and {name} has none");
    let hint = format!("waifuctl ip --lan {name}, waifuctl console {name}, or waifuctl set {name} --cluster-card yes");
    Err(Failure::ended(waifud_api::exit::Exit::Failed, message, hint))
}

/// Decides how to connect to a VM. Prints a hint if it needs a jump host that the user did not choose.
pub(crate) async fn find(context: &Context, vm: &Vm, options: &SshOptions) -> Result<SshTarget, Failure> {
    needs_cluster_card(vm)?;
    let found = target(context, vm, options).await?;
    if let (Some(through), None) = (&found.through, &options.jump) {
        context.hint(&format!(
            "no direct route to {}: connecting through {through}; for a direct route: waifuctl net peer add",
            vm.ip
        ));
    }
    Ok(found)
}

/// The same without the hint.
pub(crate) async fn target(context: &Context, vm: &Vm, options: &SshOptions) -> Result<SshTarget, Failure> {
    let endpoint = context.client.endpoint();
    let direct = options.direct
        // With a local socket, this machine is a node, and nodes have a route to every guest.
        || (options.jump.is_none() && matches!(endpoint, Endpoint::Unix(_)))
        || (options.jump.is_none() && route::has_route_to(vm.ip));
    let host = match endpoint {
        Endpoint::Https { host, .. } => Some(host.clone()),
        Endpoint::Unix(_) => None,
    };
    let through = if direct { None } else { options.jump.clone().or(context.target.jump.clone()).or(host) };
    let known_hosts = known_hosts().map_err(|source| Failure::Io { what: "the known_hosts file", source })?;
    Ok(SshTarget {
        ip: vm.ip,
        port: options.port,
        user: login(context, vm, options).await,
        through,
        identity: options.identity.clone(),
        options: options.option.clone(),
        host_key_alias: host_key_alias(vm.id, &running_instance(context, vm).await),
        known_hosts,
    })
}

/// If the firewall keeps this machine from the guest's SSH server, says so and names both ways in. Returns whether it does.
pub(crate) async fn explain_closed(context: &Context, vm: &Vm, target: &SshTarget) -> bool {
    let (name, port) = (&vm.name, target.port);
    // Connections that a node opens always pass, and rules name only VMs with labels.
    let Endpoint::Https { host, .. } = context.client.endpoint() else { return false };
    let Some(here) = route::source(vm.ip).filter(|_| target.through.is_none() && !vm.labels.is_empty()) else {
        return false;
    };
    let query = NetCheckQuery { from: here.to_string(), to: name.to_string(), port: Knock::Port(port, Protocol::Tcp) };
    let Ok(check) = context.client.net_check(query).await else { return false };
    // A router on the way may give the connection another address.
    if check.value.allowed || answers(target).await.is_ok() {
        return false;
    }
    let rules = context.client.vm_access(name).await.map(|answer| answer.value.rules).unwrap_or_default();
    let mut closing = rules.iter().filter_map(|rule| rule.rule.to.as_ref()).filter(|to| vm.labels.contains_all(to));
    let labels = spelled(closing.next().unwrap_or(&vm.labels));
    let jump = context.target.jump.as_ref().unwrap_or(host);
    let other_port = if port == SSH_PORT { String::new() } else { format!(" -p {port}") };
    context.hint(&format!("the firewall closes port {port} of {name} to this machine: {}", check.value.reason));
    context.hint(&format!("to go through a node:  waifuctl ssh {name}{other_port} --jump {jump}"));
    context.hint(&format!("to allow this machine:  waifuctl net allow {} {port} --from {here}", quote(&labels)));
    true
}

/// The user: from the options, the VM's cloud-config, its template, or the default setting.
async fn login(context: &Context, vm: &Vm, options: &SshOptions) -> Option<String> {
    if let Some(user) = &options.login {
        return Some(user.clone());
    }
    let user_data = match &vm.user_data {
        // Only operators may read it. Without permission, uses the template's user.
        Some(_) => context.client.cloud_init(&vm.name).await.ok().and_then(|answer| answer.value.0.user_data),
        None => None,
    };
    let user = user_data.and_then(|text| guest::of_user_data(&String::from_utf8_lossy(text.0.as_bytes())));
    if user.is_some() {
        return user;
    }
    // The token may not see the template, and its version may record no user.
    let versions = context.client.template(&vm.template.name).await.map(|answer| answer.value.versions);
    let version = versions.unwrap_or_default().into_iter().find(|version| version.version == vm.template.version);
    let user = version.and_then(|version| version.user).or(GuestSystem::of_template(vm.template.name.as_str()).user);
    let user = user.map(|user| user.to_string()).or_else(|| vm.hardware.default_user.clone());
    user.or_else(|| context.settings.defaults.get(Key::User).map(str::to_owned))
}

/// The name under which the host key is stored. A guest with a new instance-id creates new keys.
fn host_key_alias(vm: VmId, instance: &str) -> String {
    if instance.is_empty() { format!("waifu-{vm}") } else { format!("waifu-{vm}-{instance}") }
}

/// The instance-id that the guest has. The VM's record may already have the one for its next start.
async fn running_instance(context: &Context, vm: &Vm) -> String {
    let newest = || vm.instance_id.clone();
    // Once the guest has reported for the newest instance, it cannot have an earlier one.
    if vm.instance_id.is_empty() || vm.status.cloud_init_done {
        return newest();
    }
    let Ok(object) = format!("vm/{}", vm.name).parse() else { return newest() };
    // Without its history, the newest is the best guess.
    let Ok(answer) = context.client.history(&object, HistoryQuery::default()).await else { return newest() };
    // An earlier VM may have had the same name.
    let this = |subject: &Subject| matches!(subject, Subject::Vm { id, .. } if *id == vm.id);
    let objects = answer.value.objects.into_iter().filter(|object| this(&object.subject));
    let events = objects.flat_map(|object| object.events);
    instance_at_start(vm.id, &events.collect::<Vec<_>>()).unwrap_or_else(newest)
}

/// The instance-id at the guest's last start, if it has changed since. `events` are those of the VM, oldest first.
fn instance_at_start(vm: VmId, events: &[Event]) -> Option<String> {
    let since_start = events.iter().rev().take_while(|event| event.kind != EventKind::Started);
    let changes = since_start.flat_map(|event| &event.changes).filter(|change| change.field == "instance");
    // The last one here is the first one after the start.
    let before = changes.filter_map(|change| change.old.as_ref()?.parse().ok()).last()?;
    Some(instance_id(vm, before))
}

/// The known_hosts file; creates its directory. If the user has no home directory, returns none, and ssh uses its own
/// file.
fn known_hosts() -> std::io::Result<Option<String>> {
    let Some(dir) = settings::state_dir() else { return Ok(None) };
    std::fs::create_dir_all(&dir)?;
    Ok(Some(shown(&dir.join("known_hosts"))))
}

/// A path as a value for ssh_config(5): quoted, with `%` doubled.
fn shown(path: &Path) -> String {
    format!("\"{}\"", path.display().to_string().replace('%', "%%"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::vm::tests::vm;

    #[test]
    fn values_that_look_like_ssh_options_are_rejected() {
        assert!(user("ann").is_ok() && user("-oProxyCommand=x").is_err());
        assert!(jump("root@n1:22").is_ok() && jump("-oX").is_err() && jump("a b").is_err());
        assert!(option("ForwardAgent=yes").is_ok() && option("-oX=y").is_err() && option("ForwardAgent").is_err());
    }

    #[test]
    fn private_key_is_found_next_to_the_public_one() {
        let dir = tempfile::tempdir().unwrap();
        let public = dir.path().join("me.pub");
        assert!(!SshOptions::with_key(Some(&public)).are_given());
        std::fs::write(dir.path().join("me"), "").unwrap();
        let options = SshOptions::with_key(Some(&public));
        assert_eq!((options.identity.as_deref(), options.port), (dir.path().join("me").to_str(), 22));
        assert!(options.are_given() && SshOptions { port: 2222, ..SshOptions::with_key(None) }.are_given());
    }

    #[test]
    fn each_instance_has_its_own_host_key() {
        let vm = vm();
        assert_ne!(host_key_alias(vm.id, &vm.instance_id), host_key_alias(vm.id, "i-2"));
        assert_eq!(host_key_alias(vm.id, ""), format!("waifu-{}", vm.id));
        assert_eq!(shown(Path::new("/a b/%h")), "\"/a b/%%h\"");
    }

    #[test]
    fn new_instance_begins_at_the_next_start() {
        let vm = vm().id;
        let event = |kind: &str, changes: &[(&str, Option<&str>, &str)]| -> Event {
            let changes: Vec<_> = changes
                .iter()
                .map(|(field, old, new)| serde_json::json!({ "field": field, "old": old, "new": new }))
                .collect();
            serde_json::from_value(serde_json::json!({
                "id": "7.0", "at": "2026-03-01T12:00:00Z", "actor": { "kind": "node", "node": "n1" },
                "subject": { "kind": "vm", "id": vm, "name": "web-1" }, "kind": kind, "changes": changes
            }))
            .unwrap()
        };
        let mut events = vec![event("created", &[("instance", None, "1")]), event("started", &[])];
        assert_eq!(instance_at_start(vm, &events), None);
        events.push(event("changed", &[("user_data", Some("x"), "y"), ("instance", Some("1"), "2")]));
        events.push(event("changed", &[("instance", Some("2"), "3")]));
        assert_eq!(instance_at_start(vm, &events), Some(instance_id(vm, 1)), "the guest has not seen the others");
        events.push(event("started", &[]));
        assert_eq!(instance_at_start(vm, &events), None);
    }
}
