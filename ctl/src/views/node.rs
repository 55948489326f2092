//! Nodes as table rows and details.

use crate::output::{Cell, Column, Details, Row, Style, Tone, short_span};
use waifud_api::{
    node::{Node, Pool},
    time::Time,
    updates::Updates,
};

impl Row for Node {
    const COLUMNS: &'static [Column] = &[
        Column::text("NAME"),
        Column::text("STATUS"),
        Column::text("ROLE"),
        Column::number("VMS"),
        Column::number("CPU"),
        Column::number("MEMORY"),
        Column::number("DISK"),
        Column::text("SUBNET"),
        Column::wide("ADDRESS"),
        Column::wide("ARCH"),
        Column::wide("KVM"),
        Column::wide("VERSION"),
        Column::wide("LABELS"),
        Column::wide("JOINED"),
        Column::wide("ID"),
        Column::optional("UPDATES"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        vec![
            self.name.to_string().into(),
            status_cell(self, style),
            self.role.to_string().into(),
            self.vms.to_string().into(),
            format!("{}/{}", self.reserved.cpus, self.capacity.cpus).into(),
            style.share(self.reserved.memory, self.capacity.memory).into(),
            style.share(self.reserved.disk, self.capacity.disk).into(),
            self.subnet.to_string().into(),
            self.address.to_string().into(),
            self.arch.to_string().into(),
            if self.kvm { "yes" } else { "no" }.into(),
            self.version.as_deref().unwrap_or("-").into(),
            style.words(self.labels.iter().map(|(key, value)| format!("{key}={value}"))).into(),
            style.since(Some(self.joined_at)).into(),
            self.id.to_string().into(),
            Cell::or_dash(self.updates.as_ref().map(Updates::summary)),
        ]
    }

    fn name(&self) -> String {
        self.name.to_string()
    }
}

impl Row for waifud_api::settings::ClusterSettings {
    const COLUMNS: &'static [Column] = &[Column::text("ZONE"), Column::text("OVERCOMMIT")];

    fn cells(&self, _: &Style) -> Vec<Cell> {
        vec![self.name().into(), overcommit(self.overcommit).into()]
    }

    fn name(&self) -> String {
        self.time_zone.to_string()
    }
}

fn status_cell(node: &Node, style: &Style) -> Cell {
    let known = status(node.alive, node.since, node.cordoned && !node.witness, style);
    match &node.needs_version {
        None if node.witness => Cell { text: format!("{},witness", known.text), ..known },
        None if node.evacuated && node.vms > node.vms_staying.unwrap_or(0) => {
            Cell { text: format!("{},evacuating", known.text), ..known }
        }
        None if node.evacuated => Cell { text: format!("{},evacuated", known.text), ..known },
        Some(version) => Cell { text: format!("{},needs waifud {version}", known.text), tone: Tone::Bad },
        None => known,
    }
}

/// Alive or silent, and whether it is cordoned.
pub(crate) fn status(alive: bool, since: Option<Time>, cordoned: bool, style: &Style) -> Cell {
    let heard = match (alive, since) {
        (true, _) => "alive".to_owned(),
        (false, Some(since)) if style.human => format!("silent for {}", short_span(since.age(style.now))),
        (false, _) => "silent".to_owned(),
    };
    let tone = match (alive, cordoned) {
        (false, _) => Tone::Bad,
        (true, true) => Tone::Warn,
        (true, false) => Tone::Good,
    };
    Cell { text: if cordoned { format!("{heard},cordoned") } else { heard }, tone }
}

fn pool(Pool { name, kind, health, capacity, allocated, size, free, .. }: &Pool, style: &Style) -> String {
    let space = free
        .zip(*size)
        .map(|(free, size)| format!("; {} of {} free", style.size(free), style.size(size)))
        .unwrap_or_default();
    let beyond = if allocated > capacity { ", which is more than it holds" } else { "" };
    format!(
        "{name} ({kind}): {health}; {} of {} allocated{beyond}{space}",
        style.size(*allocated),
        style.size(*capacity)
    )
}

pub(crate) fn overcommit(
    waifud_api::settings::Overcommit { running_only, disk }: waifud_api::settings::Overcommit,
) -> String {
    let disks =
        if disk > 1 { format!("may add up to {disk} times their pool") } else { "must fit their pool".to_owned() };
    format!("the memory of {} VMs counts; disks {disks}", if running_only { "running" } else { "all" })
}

fn updates(all @ Updates { pending, packages, kept_packages, needs_reboot, problem, .. }: &Updates) -> Vec<String> {
    let more = if packages.len() < *pending as usize { " …" } else { "" };
    let names = (*pending > 0).then(|| format!("{}{more}", packages.join(" ")));
    let kept = (!kept_packages.is_empty()).then(|| format!("kept back: {}", kept_packages.join(" ")));
    [Some(all.summary()), names, kept, needs_reboot.clone(), problem.clone()].into_iter().flatten().collect()
}

pub(crate) fn details(node: &Node, style: &Style) -> Details {
    let ago = |text: String| if style.human { format!("{text} ago") } else { text };
    let labels = node.labels.iter().map(|(key, value)| format!("{key}={value}"));
    Details::default()
        .with("name", &node.name)
        .with("status", status_cell(node, style).text)
        .with("role", node.role)
        .with("vms", node.vms)
        .with("cpus", format!("{} of {} allocated; {} threads", node.reserved.cpus, node.capacity.cpus, node.threads))
        .with(
            "memory",
            format!("{} of {} allocated", style.size(node.reserved.memory), style.size(node.capacity.memory)),
        )
        .with("disk", format!("{} of {} allocated", style.size(node.reserved.disk), style.size(node.capacity.disk)))
        .with_some("overcommit", node.overcommit.map(overcommit))
        .with_each("pools", node.pools.iter().map(|one| pool(one, style)))
        .with_some("guests", (!node.witness).then_some(if node.kvm { "on the CPU (KVM)" } else { "emulated (TCG)" }))
        .with("arch", node.arch)
        .with_some("cpu model", node.cpu_model.as_ref())
        .with_some("cpu features", Some(&node.cpu_features).filter(|features| !features.is_empty()))
        .with("subnet", node.subnet)
        .with("address", node.address)
        .with_each("bridges", &node.bridges)
        .with_some("version", node.version.as_ref())
        .with_each("updates", node.updates.iter().flat_map(updates))
        .with_each("labels", labels)
        .with("joined", ago(style.since(Some(node.joined_at))))
        .with("id", node.id)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{
        output::{Out, Terminal},
        views::vm::tests::style,
    };
    use expect_test::expect;

    pub(crate) fn node() -> Node {
        serde_json::from_str(
            r#"{
                "name": "n1", "id": "0000000000000001", "address": "192.168.1.11:7443", "alive": true,
                "since": "2026-03-01T12:00:00Z", "cordoned": false, "role": "leader",
                "capacity": { "cpus": 16, "memory": 33285996544, "disk": 429496729600 },
                "reserved": { "cpus": 2, "memory": 4294967296, "disk": 10737418240 },
                "threads": 4, "vms": 1, "subnet": "10.77.1.0/24", "kvm": true, "arch": "x86_64", "bridges": ["br0", "br1"], "labels": {},
                "version": "0.1.0", "joined_at": "2026-03-01T12:00:00Z"
            }"#,
        )
        .unwrap()
    }

    #[test]
    fn nodes_as_table_and_details() {
        let mut gone = node();
        gone.name = "n2".parse().unwrap();
        (gone.alive, gone.cordoned) = (false, true);
        let nodes = [node(), gone];
        let shown = |human| {
            Out::of(None, style(human), Terminal { out: human, ..Terminal::default() }).list_text(&nodes).unwrap()
        };
        expect![[r#"
            NAME  STATUS                  ROLE    VMS   CPU    MEMORY        DISK  SUBNET
            n1    alive                   leader    1  2/16  4/31 GiB  10/400 GiB  10.77.1.0/24
            n2    silent for 1h,cordoned  leader    1  2/16  4/31 GiB  10/400 GiB  10.77.1.0/24
        "#]]
        .assert_eq(&shown(true));
        expect![[r#"
            n1|alive|leader|1|2/16|4294967296/33285996544|10737418240/429496729600|10.77.1.0/24
            n2|silent,cordoned|leader|1|2/16|4294967296/33285996544|10737418240/429496729600|10.77.1.0/24
        "#]]
        .assert_eq(&shown(false).replace('\t', "|"));
        expect![[r#"
            name     n1
            status   alive
            role     leader
            vms      1
            cpus     2 of 16 allocated; 4 threads
            memory   4 GiB of 31 GiB allocated
            disk     10 GiB of 400 GiB allocated
            guests   on the CPU (KVM)
            arch     x86_64
            subnet   10.77.1.0/24
            address  192.168.1.11:7443
            bridges  br0
                     br1
            version  0.1.0
            joined   1h ago
            id       0000000000000001
        "#]]
        .assert_eq(&details(&node(), &style(true)).render());
    }
}
