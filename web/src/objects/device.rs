//! The named devices of nodes. Only a node itself can look at its devices.

use super::{Found, Job, Result, Served, wrong};
use crate::{app::App, auth::roles::Access, request::lookup::look_up, view};
use waifud_api::{device::DeviceChoice, object::DeviceSpec, problem::ProblemCode};
use waifud_control::error::ControlError;
use waifud_model::{
    command::Command,
    host::{DeviceSource, HostCommand},
    name::{DeviceName, NodeName},
    node::Node,
    scope::Scope,
};

impl Served for DeviceSpec {
    const READS: Access = Access::VIEWER;
    const WRITES: Access = Access::ADMIN;

    async fn list(app: &App, _: &Scope) -> Result<Vec<Found<Self>>> {
        let mut all = Vec::new();
        for Node { name: node, host, .. } in app.consensus.read(|view| view.hosts()).await? {
            for (name, source) in host.devices {
                let mut spec = Self { name, node: node.clone(), pci: None, usb: None, disk: None, dir: None };
                match source.clone() {
                    DeviceSource::Pci(functions) => spec.pci = functions.into_keys().next(),
                    DeviceSource::Usb { id, port, .. } => spec.usb = port.or(Some(id)),
                    DeviceSource::Disk(path) => spec.disk = Some(path),
                    DeviceSource::Dir(path) => spec.dir = Some(path),
                }
                all.push(Found::new(spec).with("source", Some(source)));
            }
        }
        Ok(all)
    }

    fn node(&self) -> Option<&NodeName> {
        Some(&self.node)
    }

    async fn complete(mut self, job: &Job<'_>, old: Option<&Self>) -> Result<Self> {
        let Some(old) = old else { return Ok(self) };
        // A device of another kind takes the place of the old one.
        if choices(&self).len() > 1 {
            let pairs = [
                (&mut self.pci, &old.pci),
                (&mut self.usb, &old.usb),
                (&mut self.disk, &old.disk),
                (&mut self.dir, &old.dir),
            ];
            for (new, _) in pairs.into_iter().filter(|(new, old)| **new == **old) {
                *new = None;
            }
        }
        let (node, source) = find(job.app, &self).await?;
        Ok(if node.host.devices.get(&self.name) == Some(&source) { old.clone() } else { self })
    }

    async fn put(&self, job: &mut Job<'_>, old: Option<&Self>) -> Result<()> {
        let (node, source) = find(job.app, self).await?;
        job.notes.extend(
            old.map(|_| "a guest that has the old one gets this one at its next start; on USB, at once".to_owned()),
        );
        job.propose(Command::Host(HostCommand::AddDevice(node.id, self.name.clone(), source))).await
    }

    async fn delete(&self, job: &mut Job<'_>) -> Result<()> {
        let node = find_host(job.app, self.node.clone()).await?;
        job.propose(Command::Host(HostCommand::RemoveDevice(node.id, self.name.clone()))).await
    }
}

fn choices(DeviceSpec { pci, usb, disk, dir, .. }: &DeviceSpec) -> Vec<DeviceChoice> {
    let given = [("pci", pci), ("usb", usb), ("disk", disk), ("dir", dir)].into_iter();
    given
        .filter_map(|(kind, id)| Some(DeviceChoice { kind: kind.to_owned(), id: id.clone()?, replace: true }))
        .collect()
}

async fn find(app: &App, spec: &DeviceSpec) -> Result<(Node, DeviceSource)> {
    let [choice] = choices(spec).try_into().map_err(|_| wrong("pci", "give one of pci, usb, disk and dir"))?;
    choose(app, &spec.name, choice).await
}

/// This node, and the device that a choice means here.
pub(crate) async fn choose(app: &App, name: &DeviceName, choice: DeviceChoice) -> Result<(Node, DeviceSource)> {
    let node = find_host(app, app.name.clone()).await?;
    let source = app.hardware.choose(node.host.clone(), name.clone(), choice).await;
    let source = source.map_err(|(code, why)| ControlError::Conflict {
        code,
        detail: format!("{} cannot give that to a VM: {why}", app.name),
        remedy: format!("waifuctl device scan {}", app.name),
    })?;
    Ok((node, source))
}

pub(crate) async fn find_host(app: &App, name: NodeName) -> Result<Node> {
    let node = look_up(app, move |view| view::find_node(view, &name)).await?.map_err(ControlError::Missing)?;
    if node.is_witness() {
        let detail = format!("{} is a witness, which runs no VMs", node.name);
        let remedy = "choose another node".to_owned();
        return Err(ControlError::Conflict { code: ProblemCode::Invalid, detail, remedy }.into());
    }
    Ok(node)
}
