//! `pool`: adds, changes, lists and deletes pools.

use super::objects::{self, fields, send};
use crate::{complete, confirm, context::Context, exit::Failure, output::Select, views::pool::PoolRow};
use serde_json::Value;
use waifud_api::{
    document::Size,
    exit::Exit,
    object::{Kind as _, ObjectAction, ObjectBatch, ObjectQuery, ObjectSpec, PoolSpec},
};
use waifud_model::{
    name::{NodeName, PoolName},
    size::ByteSize,
};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Give a pool to all hosts, also later ones, or to some
    ///
    /// Each host tries the place first. If one cannot use it, nothing changes.
    #[command(before_help = "Examples:
  waifuctl pool add nas --nfs 192.168.1.5:/vms
  waifuctl pool add big --dir /srv/vms --node n1,n2
  waifuctl pool add fast --zfs tank
  waifuctl pool add ceph --ceph vms")]
    Add(AddArgs),
    /// Change the reserve or the hosts of a pool
    #[command(before_help = "Examples:
  waifuctl pool set nas --reserve 50G
  waifuctl pool set big --node n1,n2,n3
  waifuctl pool set big --all-nodes")]
    Set(SetArgs),
    /// List the pools of all nodes, with their health and room
    #[command(before_help = "Examples:
  waifuctl pool list
  waifuctl pool list node=n1")]
    List(Select),
    /// Delete an empty pool; no file is removed
    #[command(before_help = "Examples:
  waifuctl pool delete nas")]
    Delete(DeleteArgs),
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("place").required(true))]
pub(crate) struct AddArgs {
    /// A name for it
    name: PoolName,
    /// A share of a server with NFS 4.1 or later, which each host mounts
    #[arg(long, value_name = "SERVER:/PATH", group = "place")]
    nfs: Option<String>,
    /// A directory that each of its hosts has
    #[arg(long, value_name = "PATH", group = "place")]
    dir: Option<String>,
    /// A ZFS dataset that each of its hosts has
    #[arg(long, value_name = "DATASET", group = "place")]
    zfs: Option<String>,
    /// A pool of Ceph
    #[arg(long, value_name = "POOL", group = "place")]
    ceph: Option<String>,
    /// Only these hosts [default: all, also later ones]
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', add = complete::nodes())]
    node: Option<Vec<NodeName>>,
    /// The space that stays free [default: 5 %, at least 10G, at most a fifth]
    #[arg(long, value_name = "SIZE")]
    reserve: Option<ByteSize>,
    /// Only let the hosts try it
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
pub(crate) struct SetArgs {
    /// The pool
    name: PoolName,
    /// These hosts, in place of its present ones
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', group = "change", add = complete::nodes())]
    node: Option<Vec<NodeName>>,
    /// All hosts, also later ones
    #[arg(long, group = "change", conflicts_with = "node")]
    all_nodes: bool,
    /// The space that stays free
    #[arg(long, value_name = "SIZE", group = "change")]
    reserve: Option<ByteSize>,
    /// Return to the default reserve
    #[arg(long, group = "change", conflicts_with = "reserve")]
    default_reserve: bool,
    /// Only check it
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DeleteArgs {
    /// The pool
    name: PoolName,
    /// Succeed if there is no such pool
    #[arg(long)]
    if_exists: bool,
    /// Only check it
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Add(AddArgs { name, nfs, dir, zfs, ceph, node, reserve, dry_run }) => {
            let old = find(context, &name).await?;
            let keeps = |had: &Vec<NodeName>| node.iter().all(|new| had.iter().all(|host| new.contains(host)));
            if node.is_some() && old.as_ref().is_some_and(|old| !old.nodes.as_ref().is_some_and(keeps)) {
                let remedy = format!("name all its hosts: waifuctl pool set {name} --node NODE,...");
                return Err(Failure::ended(
                    Exit::Conflict,
                    format!("the pool {name} exists, also on other hosts"),
                    remedy,
                ));
            }
            let is_new = old.is_none();
            let spec = PoolSpec { name: name.clone(), nfs, dir, zfs, ceph, nodes: node, reserve: reserve.map(Size) };
            let batch = ObjectBatch { put: vec![ObjectSpec(fields(&spec))], ..ObjectBatch::default() };
            change(context, &name, &batch, !is_new, dry_run).await?;
            if is_new && !dry_run {
                context.hint(&format!("to use it:  waifuctl create -t TEMPLATE --pool {name}"));
            }
            Ok(())
        }
        Command::Set(SetArgs { name, node, all_nodes, reserve, default_reserve, dry_run }) => {
            if find(context, &name).await?.is_none() {
                return Err(missing(context, &name).await?);
            }
            let mut spec = fields(&PoolSpec {
                name: name.clone(),
                nodes: node,
                reserve: reserve.map(Size),
                ..PoolSpec::default()
            });
            spec.extend(all_nodes.then(|| ("nodes".to_owned(), Value::Null)));
            spec.extend(default_reserve.then(|| ("reserve".to_owned(), Value::Null)));
            let batch = ObjectBatch { put: vec![ObjectSpec(spec)], ..ObjectBatch::default() };
            change(context, &name, &batch, true, dry_run).await
        }
        Command::Delete(DeleteArgs { name, if_exists, dry_run }) => {
            if !if_exists && find(context, &name).await?.is_none() {
                return Err(missing(context, &name).await?);
            }
            let batch = ObjectBatch { delete: vec![name.to_string()], ..ObjectBatch::default() };
            change(context, &name, &batch, true, dry_run).await
        }
        Command::List(select) => context.out.list(&select.keep(rows(context).await?)?),
    }
}

async fn rows(context: &Context) -> Result<Vec<PoolRow>, Failure> {
    let nodes = context.value(context.client.nodes().await?).into_iter();
    Ok(nodes
        .flat_map(|node| node.pools.into_iter().map(move |pool| PoolRow { node: node.name.clone(), pool }))
        .collect())
}

async fn find(context: &Context, name: &PoolName) -> Result<Option<PoolSpec>, Failure> {
    Ok(objects::list::<PoolSpec>(context).await?.into_iter().find(|pool| pool.name == *name))
}

async fn missing(context: &Context, name: &PoolName) -> Result<Failure, Failure> {
    let remedy = match rows(context).await?.into_iter().find(|row| row.pool.name == *name) {
        Some(_) if name.is_default() => {
            "every host has its own; [node] disk_reserve in its waifud.toml sets the reserve".to_owned()
        }
        Some(row) => {
            format!("{} has one of its own, in its waifud.toml; or waifuctl doctor says why it keeps it", row.node)
        }
        None => "waifuctl pool list".to_owned(),
    };
    Ok(Failure::ended(Exit::NotFound, format!("the cluster has no pool {name}"), remedy))
}

/// Asks first if a host loses sight of its files or pauses its guests, which only happens to a pool that `exists`.
async fn change(
    context: &Context,
    name: &PoolName,
    batch: &ObjectBatch,
    exists: bool,
    dry_run: bool,
) -> Result<(), Failure> {
    let kind = PoolSpec::INFO.kind;
    if exists && !dry_run {
        let losses = send(context, kind, batch, ObjectQuery { dry_run: true, exact: false }).await?.losses;
        losses.iter().for_each(|line| context.hint(line));
        if !losses.is_empty() {
            confirm::agree(context, &format!("Change the pool {name} anyway?")).await?;
        }
    }
    let done = send(context, kind, batch, ObjectQuery { dry_run, exact: false }).await?;
    done.notes.iter().for_each(|line| context.hint(line));
    if dry_run {
        done.losses.iter().for_each(|line| context.hint(line));
    }
    let is = if dry_run { "would be" } else { "is" };
    let what = match done.action {
        ObjectAction::Unchanged if batch.put.is_empty() => "does not exist".to_owned(),
        ObjectAction::Unchanged => "is unchanged".to_owned(),
        ObjectAction::Create => format!("{is} added"),
        ObjectAction::Delete => format!("{is} deleted"),
        _ => format!("{is} changed"),
    };
    context.progress.done(&format!("the pool {name} {what}"), "");
    Ok(())
}
