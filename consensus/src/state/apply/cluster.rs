//! Commands for the whole cluster: creating it, and raising its feature level.

use super::{
    super::{
        events::Changes,
        rows, rules,
        stop::{Halt, Stop},
    },
    FEATURE_LEVEL, Work, forwards, nodes,
};
use waifud_model::{
    ca::CertificateAuthority,
    command::{InitCluster, Reply},
    digest::Blake3,
    event::{EventKind, Subject},
    level,
    state::ClusterInfo,
};

pub(super) fn init(work: &mut Work<'_>, init: &InitCluster) -> Result<Reply, Stop> {
    if init.level < level::BASE {
        return Err(Halt::OlderLog.into());
    }
    check_known(init.level)?;
    let subnet = rules::cluster::may_init(init)?;
    let info = ClusterInfo {
        id: init.cluster,
        ca_cert: init.ca_cert.clone(),
        ca_key: init.ca_key.clone(),
        cidr: init.cidr,
        subnet_prefix: init.subnet_prefix,
        feature_level: init.level,
    };
    rows::cluster::insert(work.db, &info, subnet)?;
    rows::cluster::set_feature_level(work.db, init.level)?;
    let ca = CertificateAuthority { certificate: init.ca_cert.clone(), key: init.ca_key.clone() };
    rows::https_ca::insert(work.db, &ca, work.now)?;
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
    check_known(wanted)?;
    rows::cluster::set_feature_level(work.db, wanted)?;
    work.level = wanted;
    if wanted == level::FIFTH {
        forwards::keep_open(work)?;
    }
    let changes = Changes::none().diff("feature_level", &current, &wanted);
    work.events.add(Subject::Cluster, EventKind::Changed, changes)?;
    Ok(Reply::Done)
}

/// A newer build accepts a higher level. Refusing it here would make this node's state differ from the others.
fn check_known(wanted: u32) -> Result<(), Halt> {
    if wanted > FEATURE_LEVEL { Err(Halt::TooOld { wanted, known: FEATURE_LEVEL }) } else { Ok(()) }
}
