//! The options for a role, a scope and its limits, which tokens and the groups of single sign-on share.

use super::{hardware_args::CardArg, selection::labels};
use crate::{exit::Failure, typed::size};
use std::collections::BTreeMap;
use waifud_api::token::ApiTokenCreate;
use waifud_model::{
    expiry::Life, firewall::Outside, forward::Grant, hardware::VlanSet, labels::Label, name::DeviceName,
    size::ByteSize, token::Role,
};

/// What the holder of a token with a scope may use.
#[derive(Debug, clap::Args)]
pub(crate) struct Limits {
    /// Bridge to which the token can connect VMs, or VLANs on it: br0:20+30-39; may be given several times [default: none]
    #[arg(long, value_name = "BRIDGE", requires = "scope")]
    bridge: Vec<CardArg>,
    /// Device that the token can give to VMs; may be given several times [default: none]
    #[arg(long, value_name = "DEVICE", requires = "scope", value_delimiter = ',')]
    device: Vec<DeviceName>,
    /// Port, range of ports or floating address that the token can forward; may be given several times [default: none]
    #[arg(long, value_name = "PORTS|ADDRESS", requires = "scope", value_delimiter = ',')]
    forward: Vec<Grant>,
    /// The most that its new VMs may reach [default: the internet and the VMs of the scope; with --bridge, all]
    #[arg(long, value_name = "all|internet|none", requires = "scope")]
    outside: Option<Outside>,
    /// Longest life of its new VMs, counted from their creation: 2h. The token then cannot protect a VM [default: no limit]
    #[arg(long, value_name = "TIME", requires = "scope")]
    max_life: Option<Life>,
    /// Let an operator back up, browse, restore and undelete the VMs of the scope
    #[arg(long, requires = "scope")]
    backups: bool,
    /// Maximum number of VMs in the scope, including those created by others [default: no limit]
    #[arg(long, value_name = "NUMBER", requires = "scope")]
    max_vms: Option<u64>,
    /// Maximum number of CPUs that all VMs in the scope have together
    #[arg(long, value_name = "NUMBER", requires = "scope")]
    max_cpus: Option<u64>,
    /// Maximum memory that all VMs in the scope have together: 32G
    #[arg(long, value_name = "SIZE", value_parser = size, requires = "scope")]
    max_memory: Option<ByteSize>,
    /// Maximum disk space that all VMs in the scope have together: 500G
    #[arg(long, value_name = "SIZE", value_parser = size, requires = "scope")]
    max_disk: Option<ByteSize>,
}

/// The values of `--role`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum RoleArg {
    /// Only see, start and stop VMs, and use their consoles
    User,
    /// View
    Viewer,
    /// View, and change VMs and templates
    Operator,
    /// Everything, including nodes and tokens
    Admin,
}

/// The rights that these options give, to a token or to a group of single sign-on.
pub(super) fn rights(role: RoleArg, scope: Vec<Label>, limits: Limits) -> Result<ApiTokenCreate, Failure> {
    let (mut bridges, mut vlans) = (Vec::new(), BTreeMap::<_, VlanSet>::new());
    for card in limits.bridge {
        match card.vlans {
            None => bridges.push(card.bridge),
            Some(more) => {
                let allowed = vlans.entry(card.bridge).or_default();
                *allowed = allowed.ranges().chain(more.all().ranges()).collect();
            }
        }
    }
    Ok(ApiTokenCreate {
        role: match role {
            RoleArg::User => Role::User,
            RoleArg::Viewer => Role::Viewer,
            RoleArg::Operator => Role::Operator,
            RoleArg::Admin => Role::Admin,
        },
        description: String::new(),
        valid_seconds: None,
        scope: Some(labels(scope)?).filter(|labels| !labels.is_empty()),
        bridges,
        vlans,
        devices: limits.device,
        forwards: limits.forward,
        outside: limits.outside,
        max_life: limits.max_life.filter(|life| *life != Life::Unlimited),
        backups: limits.backups,
        max_vms: limits.max_vms,
        max_cpus: limits.max_cpus,
        max_memory: limits.max_memory,
        max_disk: limits.max_disk,
    })
}

/// The `old` rights, changed by the options that are given.
pub(super) fn changed_rights(
    old: &ApiTokenCreate,
    role: Option<RoleArg>,
    scope: Vec<Label>,
    limits: Limits,
) -> Result<ApiTokenCreate, Failure> {
    let (names_bridges, names_outside, names_life) =
        (!limits.bridge.is_empty(), limits.outside.is_some(), limits.max_life.is_some());
    let named = rights(role.unwrap_or(RoleArg::Viewer), scope, limits)?;
    let mut new = old.clone();
    if role.is_some() {
        new.role = named.role;
    }
    if names_bridges {
        new.bridges = named.bridges;
        new.vlans = named.vlans;
    }
    if !named.devices.is_empty() {
        new.devices = named.devices;
    }
    if !named.forwards.is_empty() {
        new.forwards = named.forwards;
    }
    if names_outside {
        new.outside = named.outside;
    }
    if names_life {
        new.max_life = named.max_life;
    }
    // Only an operator can have that right.
    new.backups = named.backups || (new.backups && new.role == Role::Operator);
    new.scope = named.scope.or(new.scope);
    new.max_vms = named.max_vms.or(new.max_vms);
    new.max_cpus = named.max_cpus.or(new.max_cpus);
    new.max_memory = named.max_memory.or(new.max_memory);
    new.max_disk = named.max_disk.or(new.max_disk);
    Ok(new)
}
