//! Commands for the whole cluster: creating it, and raising its feature level.

use super::{
    super::{
        events::Changes,
        rows, rules,
        stop::{Halt, Stop},
    },
    FEATURE_LEVEL, Work, cas, forwards, nodes, power,
};
use waifud_model::{
    command::{InitCluster, Reply},
    digest::Blake3,
    event::{EventKind, Subject},
    level,
    state::ClusterInfo,
};

pub(super) fn init(work: &mut Work<'_>, init: &InitCluster) -> Result<Reply, Stop> {
    let subnet = rules::cluster::may_init(init)?;
    let info = ClusterInfo {
        id: init.cluster,
        ca_cert: init.ca_cert.clone(),
        ca_key: init.ca_key.clone(),
        cidr: init.cidr,
        subnet_prefix: init.subnet_prefix,
        // Not the newest level: the first command must have the same effect in every later build.
        feature_level: level::FIRST,
    };
    rows::cluster::insert(work.db, &info, subnet)?;
    // The CA's key is left out; even its digest and size would be of no use to a reader.
    let changes = Changes::none()
        .set("id", info.id)
        .set("cidr", info.cidr)
        .set("subnet_prefix", info.subnet_prefix)
        .set("ca_cert", Blake3::of(&info.ca_cert))
        .set("feature_level", info.feature_level);
    work.events.add(Subject::Cluster, EventKind::Created, changes)?;
    work.level = info.feature_level;
    nodes::insert(work, &init.node, subnet)
}

pub(super) fn raise_level(work: &mut Work<'_>, wanted: u32) -> Result<Reply, Stop> {
    work.caller.node()?;
    let current = work.level;
    rules::cluster::may_raise_level(current, wanted)?;
    if wanted > FEATURE_LEVEL {
        // A newer build accepts this. Refusing it here would make this node's state differ from the others.
        return Err(Halt::TooOld { wanted, known: FEATURE_LEVEL }.into());
    }
    rows::cluster::set_feature_level(work.db, wanted)?;
    work.level = wanted;
    if wanted == level::SECOND {
        work.db.execute_batch(include_str!("../schema_2.sql"))?;
        power::start_recording_times(work)?;
        cas::separate(work)?;
    }
    if wanted == level::THIRD {
        work.db.execute_batch(include_str!("../schema_3.sql"))?;
    }
    if wanted == level::FOURTH {
        work.db.execute_batch(include_str!("../schema_4.sql"))?;
    }
    if wanted == level::FIFTH {
        forwards::keep_open(work)?;
    }
    let changes = Changes::none().diff("feature_level", &current, &wanted);
    work.events.add(Subject::Cluster, EventKind::Changed, changes)?;
    Ok(Reply::Done)
}
