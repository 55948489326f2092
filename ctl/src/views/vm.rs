//! VMs as table rows and details.

use super::{migration, replica};
use crate::output::{Cell, Column, Details, Row, Style, Tone, short_span};
use waifud_api::{
    agent::GuestAgent,
    user_data::UserDataInfo,
    vm::{PendingChange, Vm},
};
use waifud_model::{
    observed::{SeenBy, VmState},
    vm::{Desired, Phase},
};

impl Row for Vm {
    const COLUMNS: &'static [Column] = &[
        Column::text("NAME"),
        Column::text("STATUS"),
        Column::text("NODE"),
        Column::number("CPU"),
        Column::number("MEMORY"),
        Column::text("IP"),
        Column::text("UP"),
        Column::wide("CPUS"),
        Column::wide("USED"),
        Column::wide("DISK"),
        Column::wide("TEMPLATE"),
        Column::wide("LABELS"),
        Column::wide("SEEN"),
        Column::wide("MAC"),
        Column::wide("CREATED"),
        Column::wide("ID"),
        Column::optional("EXPIRES"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        vec![
            self.name.to_string().into(),
            status(self, style),
            self.node.to_string().into(),
            busy(self, style).into(),
            memory(self, style).into(),
            addresses(self, style).into(),
            style.since(self.status.since.filter(|_| runs(self))).into(),
            self.cpus.to_string().into(),
            Cell::or_dash(self.status.memory_used.map(|used| style.size(used))),
            style.size(self.disk).into(),
            template(self, style).into(),
            style.words(self.labels.iter().map(|(key, value)| format!("{key}={value}"))).into(),
            style.words(self.status.met.iter().map(|one| word(*one))).into(),
            self.mac.to_string().into(),
            style.since(Some(self.created_at)).into(),
            self.id.to_string().into(),
            Cell::or_dash(
                self.expires_at.map(|at| if self.expiry_waits { "waits".to_owned() } else { style.until(at) }),
            ),
        ]
    }

    fn name(&self) -> String {
        self.name.to_string()
    }
}

/// Its address; on a terminal also the first one that it has on a bridge.
fn addresses(vm: &Vm, style: &Style) -> String {
    if style.human && !vm.hardware.cluster_card {
        return super::address::of(vm);
    }
    let lan = vm.status.lan_addresses.first().filter(|_| style.human);
    lan.map_or_else(|| vm.ip.to_string(), |lan| format!("{} {lan}", vm.ip))
}

/// CPU usage in percent of all its CPUs.
fn busy(vm: &Vm, style: &Style) -> String {
    let sign = if style.human { "%" } else { "" };
    vm.status.cpu_percent.map_or_else(|| "-".to_owned(), |percent| format!("{percent}{sign}"))
}

/// Its memory; on a terminal also how much of it is used.
fn memory(vm: &Vm, style: &Style) -> String {
    match vm.status.memory_used {
        _ if !style.human => style.size(vm.memory),
        Some(used) => style.share(used, vm.memory),
        None => format!("-/{}", vm.memory),
    }
}

fn runs(vm: &Vm) -> bool {
    vm.status.state == VmState::Running && vm.status.silent.is_none()
}

const fn tone(state: VmState) -> Tone {
    match state {
        VmState::Running => Tone::Good,
        VmState::Stopped => Tone::Plain,
        VmState::Crashed | VmState::Failed => Tone::Bad,
        VmState::Pending
        | VmState::Fetching
        | VmState::Preparing
        | VmState::Paused
        | VmState::Stopping
        | VmState::Deleting
        | VmState::Unknown => Tone::Warn,
    }
}

/// One word for programs. On a terminal also the pending operation, and the last known state if the node is silent.
fn status(vm: &Vm, style: &Style) -> Cell {
    let state = vm.status.state;
    if let Some(silent) = &vm.status.silent {
        let since = silent.since.map(|at| format!(" for {}", short_span(at.age(style.now)))).unwrap_or_default();
        let text =
            if style.human { format!("unknown ({} silent{since}; {state})", vm.node) } else { "unknown".to_owned() };
        return Cell { text, tone: Tone::Warn };
    }
    let on_its_way = match (vm.phase, vm.desired, state) {
        (Phase::Deleting, _, VmState::Deleting) => None,
        (Phase::Deleting, ..) => Some("deleting"),
        (_, Desired::Stopped, VmState::Running | VmState::Paused) => Some("to be stopped"),
        (_, Desired::Paused, VmState::Running) => Some("to be paused"),
        (_, Desired::Running, VmState::Running) if vm.status.unseen => Some("does not answer"),
        (_, Desired::Running, VmState::Running) if !vm.status.waits.is_empty() => Some("changes pending"),
        (_, Desired::Running, VmState::Stopped) if vm.status.pending => Some("to be started"),
        _ => None,
    };
    let waits = state == VmState::Pending && vm.desired == Desired::Running && !vm.start_after.is_empty();
    let moving = vm
        .status
        .migration
        .as_ref()
        .map(migration::short)
        .or(waits.then(|| format!("starts after {}", vm.start_after)));
    let stays =
        state == VmState::Running && vm.desired == Desired::Running && vm.phase == Phase::Live && moving.is_none();
    if style.human
        && stays
        && let Some((trouble, tone)) = vm.status.app.as_ref().and_then(super::app::trouble)
    {
        return Cell { text: format!("{state} ({trouble})"), tone };
    }
    match moving.as_deref().or(on_its_way) {
        Some("deleting") if !style.human => Cell { text: VmState::Deleting.to_string(), tone: Tone::Warn },
        Some(what) if style.human => Cell { text: format!("{state} ({what})"), tone: Tone::Warn },
        _ => match replica::summary(vm, style).filter(|_| style.human) {
            Some((age, is_fresh)) => {
                Cell { text: format!("{state} ({age})"), tone: if is_fresh { tone(state) } else { Tone::Warn } }
            }
            None => Cell { text: state.to_string(), tone: tone(state) },
        },
    }
}

/// How the guest was seen, as the API spells it.
const fn word(one: SeenBy) -> &'static str {
    match one {
        SeenBy::Lease => "lease",
        SeenBy::Arp => "arp",
        SeenBy::Agent => "agent",
        SeenBy::Metadata => "metadata",
    }
}

fn address(vm: &Vm) -> String {
    let seen = vm.status.met.iter().map(|one| match one {
        SeenBy::Lease => "DHCP lease",
        SeenBy::Arp => "ARP",
        SeenBy::Agent => "guest agent",
        SeenBy::Metadata => "metadata",
    });
    let seen: Vec<_> = seen.collect();
    let seen = match seen.as_slice() {
        _ if !vm.hardware.cluster_card => "unused, because it has no cluster card".to_owned(),
        [] if vm.status.unseen => "the guest does not answer".to_owned(),
        [] => "not seen yet".to_owned(),
        seen => format!("seen: {}", seen.join(", ")),
    };
    format!("{} (allocated; {seen})", vm.ip)
}

pub(crate) fn details(vm: &Vm, style: &Style) -> Details {
    let ago = |text: String| if style.human { format!("{text} ago") } else { text };
    let last_error = vm.status.last_error.as_ref();
    let labels = vm.labels.iter().map(|(key, value)| format!("{key}={value}"));
    let error = last_error.map(|error| {
        let attempts = error.attempts.map(|n| format!(" (tried {n} times)")).unwrap_or_default();
        format!("{}{attempts}", error.message)
    });
    let doubt = if vm.status.silent.is_some() { " (as last reported; its node is silent)" } else { "" };
    let document = |data: &UserDataInfo| format!("{} bytes, BLAKE3 {}", data.size, style.digest(data.digest));
    Details::default()
        .with("name", &vm.name)
        .with("status", status(vm, style).text)
        .with_some("since", vm.status.since.map(|at| ago(style.since(Some(at)))))
        .with_some("app", vm.status.app.as_ref().map(|app| app.state))
        .with_each("problems", vm.status.app.iter().flat_map(|app| &app.problems))
        .with_some("error", error)
        .with_some("in vain for", last_error.and_then(|error| error.at).map(|at| style.since(Some(at))))
        .with_some("next try", last_error.and_then(|error| error.next_try).map(|at| style.until(at)))
        .with_some("doing", vm.status.doing.as_ref())
        .with_some(
            "fetching",
            vm.status.fetching.map(|far| format!("{} of {}", style.size(far.done), style.size(far.total))),
        )
        .with_some("not recorded", vm.status.ahead.as_ref().map(|has| format!("{has}; waifuctl adopt {}", vm.name)))
        .with_some("moving", vm.status.migration.as_ref().map(|current| migration::progress(current) + doubt))
        .with_some("home", vm.status.home.as_ref().map(|home| format!("{home}; it returns when that node is restored")))
        .with_some("stays here", vm.status.stays.as_ref())
        .with_some("held up", vm.status.held.as_ref())
        .with_each("pending", vm.status.changes.iter().map(pending))
        .with_some("restarts", Some(vm.status.restarts).filter(|count| *count > 0))
        .with_some("description", Some(&vm.description).filter(|text| !text.is_empty()))
        .with_some("protected", vm.protected.then_some("yes: it cannot be deleted or recreated"))
        .with_some("expires", expiry(vm, style))
        .with("node", &vm.node)
        .with_some("replica", vm.status.replica.as_ref().map(|of| replica::details(of, style)))
        .with_each("safety", vm.status.origins.iter().flat_map(|of| replica::origins(of, style)))
        .with_some("readiness", vm.status.protection.as_ref().map(|of| replica::protection(of, style)))
        .with_some("cut off", vm.status.protection.as_ref().and_then(|of| of.silenced.as_ref()))
        .with("ip", address(vm))
        .with_some("ipv6", vm.status.ipv6)
        .with_each("on bridges", &vm.status.lan_addresses)
        .with_some("cloud-init", vm.status.cloud_init_done.then_some("done, as reported by its guest"))
        .with_some("agent", vm.status.agent.as_ref().map(agent))
        .with("cpus", vm.cpus)
        .with_some("cpu use", vm.status.cpu_percent.map(|_| busy(vm, style)))
        .with("memory", style.size(vm.memory))
        .with_some("memory use", vm.status.memory_used.map(|used| style.size(used)))
        .with_some("memory max", vm.hardware.memory_max.map(|size| style.size(size)))
        .with("disk", style.size(vm.disk))
        .with_each("disks", vm.hardware.disks.iter().map(|(name, size)| format!("{name}: {}", style.size(*size))))
        .with_some("pool", Some(&vm.hardware.pool).filter(|pool| !pool.is_default()))
        .with_each("disk pools", vm.hardware.disk_pools.iter().map(|(name, pool)| format!("{name}: {pool}")))
        .with_some("cd", vm.hardware.cd.as_ref().map(|cd| format!("{}@{}", cd.name, style.digest(cd.version))))
        .with_some(
            "drivers cd",
            vm.hardware.drivers_cd.as_ref().map(|cd| format!("{}@{}", cd.name, style.digest(cd.version))),
        )
        .with("firmware", vm.hardware.firmware)
        .with_some("warning", vm.status.boot_warning.as_ref())
        .with("cpu model", &vm.hardware.cpu_model)
        .with_some("machine", Some(vm.hardware.machine).filter(|machine| !machine.is_newest()))
        .with_some("disk bus", Some(vm.hardware.disk_bus).filter(|bus| !bus.is_virtio()))
        .with_some("card model", Some(vm.hardware.card_model).filter(|model| !model.is_virtio()))
        .with_some("boot order", Some(&vm.hardware.boot_order).filter(|order| !order.is_usual()))
        .with_each("bridges", &vm.hardware.bridges)
        .with_some("bridge macs", Some(bridge_macs(vm)).filter(|macs| !macs.is_empty()))
        .with_some("imported from", vm.hardware.imported_from.as_ref())
        .with("template", template(vm, style))
        .with_each("labels", labels)
        .with("restart", restart(vm))
        .with_all(others(vm))
        .with_each("ssh keys", &vm.ssh_keys)
        .with_some("user-data", vm.user_data.as_ref().map(document))
        .with_some("network-config", vm.network_config.as_ref().map(document))
        .with("datasource", vm.datasource)
        .with("imds", vm.imds)
        .with_some("instance-id", Some(&vm.instance_id).filter(|id| !id.is_empty()))
        .with("mac", vm.mac)
        .with("created", ago(style.since(Some(vm.created_at))))
        .with("generation", vm.generation)
        .with("id", vm.id)
}

fn expiry(vm: &Vm, style: &Style) -> Option<String> {
    let when = style.until(vm.expires_at?);
    let waits = format!(
        "{when}, but it waits because an older state was put back; waifuctl set {0} --expires TIME or waifuctl delete {0} \
         decides",
        vm.name
    );
    Some(if vm.expiry_waits { waits } else { when })
}

fn bridge_macs(vm: &Vm) -> String {
    Vec::from_iter(vm.bridge_macs.iter().map(ToString::to_string)).join(",")
}

fn template(vm: &Vm, style: &Style) -> String {
    let image = waifud_model::vm::ImageRef { template: vm.template.name.clone(), version: vm.template.version };
    if image.is_none() { "none".to_owned() } else { format!("{}@{}", image.template, style.digest(image.version)) }
}

/// Whether the guest agent answers, and which of its commands the guest blocks.
fn agent(agent: &GuestAgent) -> String {
    let version = agent.version.as_ref().map(|version| format!(" (version {version})")).unwrap_or_default();
    match (agent.answers, agent.blocks.as_slice()) {
        (false, _) => "does not answer".to_owned(),
        (true, []) => format!("answers{version}"),
        (true, blocks) => format!("answers{version}; the guest blocks {}", blocks.join(", ")),
    }
}

pub(crate) fn pending(change: &PendingChange) -> String {
    format!("{}: {} now, {} after the next start ({})", change.field, change.now, change.wanted, change.why)
}

/// The plain settings that have no line of their own in [`details`].
fn others(vm: &Vm) -> impl Iterator<Item = (String, String)> {
    let is_set = |(name, text): &(&str, String)| match *name {
        "failover" => !vm.failover.is_manual(),
        "outside" => !vm.outside.is_all(),
        "passive" => vm.passive,
        "update_system" => vm.update_system,
        _ => !text.is_empty(),
    };
    let defaults = waifud_api::vm::Hardware::default().settings();
    let has_line = |name| {
        matches!(
            name,
            "firmware" | "cpu_model" | "machine" | "pool" | "macs" | "disk_bus" | "card_model" | "boot_order"
        )
    };
    let hardware =
        vm.hardware.settings().into_iter().filter(move |setting| !defaults.contains(setting) && !has_line(setting.0));
    let settings = vm.settings().into_iter().filter(is_set).chain(hardware);
    settings.filter(|(name, _)| !matches!(*name, "description" | "protected" | "restart")).map(|(name, text)| {
        let text = match text.as_str() {
            "true" => "yes".to_owned(),
            "false" => "no".to_owned(),
            _ => text,
        };
        (name.replace('_', " "), text)
    })
}

const fn restart(vm: &Vm) -> &'static str {
    match vm.restart {
        waifud_model::vm::RestartPolicy::OnFailure => "on-failure",
        waifud_model::vm::RestartPolicy::Always => "always",
        waifud_model::vm::RestartPolicy::Never => "never",
    }
}

#[cfg(test)]
pub(crate) mod tests;
