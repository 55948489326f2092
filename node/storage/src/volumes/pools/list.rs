//! The pools of a node by their names.
//!
//! Operations borrow a pool for minutes, so a change adds a new list, and the earlier ones stay. Only administrators change pools.

use super::status::WatchedPool;
use std::{
    collections::BTreeMap,
    ops::Deref,
    sync::{Arc, OnceLock},
};
use waifud_model::name::PoolName;

pub(super) type ByName = BTreeMap<PoolName, Arc<WatchedPool>>;

/// It stands for its newest pools, which may be others at each use.
#[derive(Debug)]
pub(super) struct List {
    pools: ByName,
    next: OnceLock<Box<Self>>,
}

impl List {
    pub(super) const fn new(pools: ByName) -> Self {
        Self { pools, next: OnceLock::new() }
    }

    /// Only one task may call this.
    pub(super) fn replace(&self, pools: ByName) {
        self.newest().next.get_or_init(|| Box::new(Self::new(pools)));
    }

    fn newest(&self) -> &Self {
        let mut list = self;
        while let Some(next) = list.next.get() {
            list = next;
        }
        list
    }
}

impl Deref for List {
    type Target = ByName;

    fn deref(&self) -> &ByName {
        &self.newest().pools
    }
}
