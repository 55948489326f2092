//! Reads schedules and the allocation of pools.

use super::{
    super::{
        read::ReadError,
        rows::{named, node, vm},
    },
    View,
};
use std::collections::BTreeMap;
use waifud_model::{
    ids::NodeId,
    name::PoolName,
    size::ByteSize,
    storage::{Retention, Schedule, Series},
};

impl View<'_> {
    /// The schedules of snapshots, sorted by target.
    pub fn schedules(&self) -> Result<Vec<Schedule>, ReadError> {
        named::all(*self)
    }

    /// The last retention rule of some snapshots or backups.
    pub fn retention(&self, series: &Series) -> Result<Option<Retention>, ReadError> {
        named::one(*self, &named::series_name(series))
    }

    /// The space that is allocated in each pool of a node. This reads all VMs of the node.
    pub fn allocated_by_pool(&self, id: NodeId) -> Result<BTreeMap<PoolName, ByteSize>, ReadError> {
        let sql = format!("SELECT {} FROM vms WHERE node = ?1", vm::BRIEF_COLUMNS);
        let mut allocated = BTreeMap::<_, ByteSize>::new();
        for (pool, size) in
            self.many(&sql, [node::key(id)], vm::read_brief)?.iter().flat_map(|brief| brief.vm.spec.disks())
        {
            let sum = allocated.entry(pool.clone()).or_default();
            *sum = *sum + size;
        }
        Ok(allocated)
    }
}
