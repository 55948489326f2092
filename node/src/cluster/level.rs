//! The feature level of this build, and since when this node runs a build with that level.
//!
//! The cluster's level rises automatically after all nodes have run such a build for a while. Until then an upgrade can be undone.

use crate::host::{clock, layout::ClusterDir};
use std::io;
use waifud_common::files;
use waifud_control::ports::KnownLevel;
use waifud_model::{level, side_files};

/// Returns the time recorded when this node first ran a build of this level. Records it if this is the first time.
pub(crate) fn known(cluster: &ClusterDir) -> io::Result<KnownLevel> {
    let path = cluster.level();
    let noted = side_files::LEVEL.read_text(&path)?;
    if let Some(noted) = noted.filter(|noted: &KnownLevel| noted.level == level::NEWEST) {
        return Ok(noted);
    }
    let now = KnownLevel { level: level::NEWEST, since: clock::now() };
    files::replace(&path, now.to_string().as_bytes())?;
    Ok(now)
}
