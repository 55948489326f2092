//! Commands for the pools of the cluster.

use super::{
    super::{
        events::Changes,
        rows,
        rules::{nodes, pools as rules},
        stop::Stop,
    },
    Work,
};
use waifud_model::{
    command::Reply,
    event::{EventKind, Subject},
    name::PoolName,
    storage::ClusterPool,
    token::Role,
};

pub(super) fn replace(work: &mut Work<'_>, name: &PoolName, new: Option<&ClusterPool>) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Admin)?;
    let losing = new.map_or_else(|| rules::may_delete(work.view, name), |new| rules::may_define(work.view, new))?;
    // No VM may get a disk there while the host has yet to learn of this.
    for id in losing {
        let mut node = nodes::find(work.view, id)?;
        node.pools.remove(name);
        rows::node::update(work.db, &node)?;
    }
    let mut settings = work.view.settings()?;
    settings.pools.retain(|other| other.name != *name);
    settings.pools.extend(new.cloned());
    settings.pools.sort_by(|one, other| one.name.cmp(&other.name));
    rows::named::put(work.db, &settings)?;
    let changes = match new {
        Some(new) => Changes::none().set("cluster_pool", name).set("place", &new.source),
        None => Changes::none().unset("cluster_pool", name),
    };
    work.events.add(Subject::Cluster, EventKind::Changed, changes).map(|()| Reply::Done)
}
