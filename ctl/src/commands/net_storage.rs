//! `net storage`: which VMs may use the NFS and Ceph servers of the cluster's pools and backup targets.

use crate::{context::Context, exit::Failure, wait};
use waifud_api::{
    client::IdempotencyKey,
    firewall::{NetStorage, StorageException, StorageExceptionChange},
};
use waifud_model::{
    firewall::{Storage, selector, spelled},
    labels::Labels,
};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the servers whose NFS or Ceph ports are closed to VMs, and the exceptions
    #[command(before_help = "Examples:
  waifuctl net storage list")]
    List,
    /// Let the VMs with some labels use a server; it takes them for their host
    #[command(before_help = "Examples:
  waifuctl net storage open 192.168.1.5 app=media
  waifuctl net storage open ceph app=k8s,env=prod")]
    Open {
        /// Address of an NFS server, or ceph
        server: Storage,
        /// Labels that a VM must all have
        #[arg(value_parser = selector)]
        labels: Labels,
    },
    /// Delete an exception
    #[command(before_help = "Examples:
  waifuctl net storage close 192.168.1.5 app=media
  waifuctl net storage close ceph db-1")]
    Close {
        /// Address of an NFS server, or ceph
        server: Storage,
        /// The exception's labels, or the name or id of its VM
        #[arg(value_name = "LABELS|VM")]
        client: String,
    },
}

pub(super) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    context.out.check::<NetStorage>()?;
    let (storage, open, labels, vm) = match command {
        Command::List => {
            let all = context.value(context.client.net_storage().await?);
            if all.is_empty() && context.terminal.out {
                context.hint("No pool and no backup target is on NFS or Ceph.");
            }
            return context.out.list(&all);
        }
        Command::Open { server, labels } => (server, true, Some(labels), None),
        Command::Close { server, client } if client.contains('=') => {
            (server, false, Some(selector(&client).map_err(Failure::Usage)?), None)
        }
        Command::Close { server, client } => (server, false, None, Some(client)),
    };
    let client = labels.as_ref().map(spelled).or(vm.clone()).unwrap_or_default();
    let (request, key) = (StorageExceptionChange { storage, open, labels, vm }, IdempotencyKey::random());
    let mut all = context.value(wait::accepted(context.client.change_net_storage(&request, &key)).await?);
    context
        .progress
        .done(if open { "added the exception" } else { "deleted the exception" }, &format!("{storage} for {client}"));
    all.retain(|one| one.storage == storage);
    if open && all.iter().all(|one| one.addresses.is_empty()) {
        context.hint(&format!("no pool and no backup target is on {storage} now, so this has no effect yet"));
    }
    let is_unused = |one: &StorageException| one.labels == request.labels && one.vms.is_empty();
    if open && all.iter().flat_map(|one| &one.exceptions).any(is_unused) {
        context.hint(&format!("no VM has {client} yet"));
    }
    context.out.list(&all)
}
