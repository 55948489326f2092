//! The catalog of images: the stock entries, those in this node's file, and those of the cluster. Of entries with the
//! same name and instruction set, the later one in this order counts.

mod file;
pub mod location;
pub(crate) mod public_url;

use crate::{
    Control,
    error::{ControlError, Missing},
};
use std::collections::BTreeMap;
use waifud_api::catalog as wire;
use waifud_common::nearest::nearest;
use waifud_model::{
    name::TemplateName,
    node::{Arch, Node},
    template::{CatalogEntry, GuestSystem, Location},
};

const STOCK: &str = include_str!("stock.toml");

/// The origin of the entries in this node's file.
pub const FILE: &str = "file";
/// The origin of the cluster's own entries.
pub const CLUSTER: &str = "cluster";

/// All entries, with their origins. The node's file is read each time, so a change needs no restart.
pub async fn entries(control: &Control) -> Result<Vec<(CatalogEntry, &'static str)>, ControlError> {
    let stock = file::parse(STOCK.as_bytes()).map_err(|_| ControlError::Internal("the stock catalog is invalid"))?;
    let mut own = Vec::new();
    if let Some(path) = &control.upstreams.catalog {
        own = file::read(path).await.map_err(|why| ControlError::Field {
            field: "catalog",
            why: format!("{} on {}: {why}", path.display(), control.name),
        })?;
    }
    let cluster = control.consensus.read(|view| view.catalog()).await?;
    let mut all = BTreeMap::new();
    for (entries, origin) in [(stock, "stock"), (own, FILE), (cluster, CLUSTER)] {
        all.extend(entries.into_iter().map(|entry| ((entry.name.clone(), entry.arch), (entry, origin))));
    }
    Ok(all.into_values().collect())
}

/// The entry for an instruction set, by default for that of this node.
pub async fn find(
    control: &Control,
    name: &TemplateName,
    arch: Option<Arch>,
) -> Result<(CatalogEntry, &'static str), ControlError> {
    let arch = arch.unwrap_or(own_arch(control).await?);
    let all: Vec<_> = entries(control).await?.into_iter().filter(|(entry, _)| entry.arch == arch).collect();
    let found = all.iter().find(|(entry, _)| entry.name == *name).cloned();
    found.ok_or_else(|| {
        let letters = |text: &str| text.to_lowercase().replace([' ', '-'], "");
        let titled = all.iter().find(|(entry, _)| letters(&entry.title).starts_with(&letters(name.as_str())));
        let similar = nearest(name.as_str(), all.iter().map(|(entry, _)| entry.name.clone()))
            .or_else(|| titled.map(|(entry, _)| entry.name.clone()));
        ControlError::Missing(Missing::Entry { name: name.clone(), arch, similar })
    })
}

pub async fn own_arch(control: &Control) -> Result<Arch, ControlError> {
    let me = control.node;
    let hosts = control.consensus.read(|view| view.hosts()).await?;
    // A witness takes that of a host.
    Ok(hosts.iter().min_by_key(|host| host.id != me).ok_or(ControlError::NotInitialised)?.capacity.arch)
}

pub fn show(entry: CatalogEntry, origin: &str, nodes: &[Node]) -> wire::CatalogEntry {
    let CatalogEntry { name, arch, title, location: Location { url, sums, sha256 }, system, least_disk } = entry;
    let GuestSystem { user, least_cpu, firmware, os, .. } = system;
    let usable = nodes.iter().any(|node| node.capacity.arch == arch);
    wire::CatalogEntry {
        name,
        title,
        origin: origin.to_owned(),
        usable,
        url,
        sums,
        sha256,
        least_disk,
        user,
        arch: Some(arch),
        least_cpu,
        firmware,
        os,
    }
}
