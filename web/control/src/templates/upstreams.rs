//! This node's settings for the catalog and for refreshes, and what it remembers of them.

use parking_lot::Mutex;
use std::{collections::BTreeMap, path::PathBuf, time::Duration};
use waifud_model::{name::TemplateName, template::Followed};

/// A node's settings for the catalog and for refreshes, and what it remembers of them.
#[derive(Debug)]
pub struct Upstreams {
    pub catalog: Option<PathBuf>,
    pub every: Duration,
    /// Why the last scheduled refresh failed, unless one has succeeded since.
    pub failures: Mutex<BTreeMap<TemplateName, String>>,
    /// Files that got a new validator without new content. They would otherwise be downloaded at every refresh.
    pub(crate) touched: Mutex<BTreeMap<TemplateName, Followed>>,
}

impl Upstreams {
    /// With the node's own file of catalog entries, and the time between two refreshes.
    pub fn new(catalog: Option<PathBuf>, every: Duration) -> Self {
        Self { catalog, every, failures: Mutex::default(), touched: Mutex::default() }
    }
}
