//! The nodes that use the directory of images. Images never change, so several can. But none of them knows which images the
//! disks of the others need, so nothing is deleted there.

use super::{ImageError, layout::Layout};
use crate::owner::Owner;
use std::{fs::File, path::PathBuf};
use waifud_common::{files, shell::quote};
use waifud_model::name::NodeName;

/// How the name of a node's mark begins. The file is empty, so that it fits on a full disk.
const MARK: &str = ".user-";

/// Another node that uses the directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherUser {
    pub name: NodeName,
    /// The command that removes its mark.
    pub removal: String,
}

impl Layout {
    fn mark(&self, owner: &Owner) -> PathBuf {
        self.dir.join(format!("{MARK}{owner}"))
    }

    fn users(&self) -> Result<Vec<Owner>, ImageError> {
        Ok(self.names()?.iter().filter_map(|name| Owner::parse(name.strip_prefix(MARK)?)).collect())
    }

    /// Removes the marks from before this machine was the present node. A clone that still is that node writes its mark again.
    pub(super) fn succeed(&self, me: &Owner, is_inside: bool) -> Result<(), ImageError> {
        let users = self.users()?;
        if users.contains(me) {
            return Ok(());
        }
        let is_former = |user: &Owner| me.has_data_of(user, is_inside) || (user.node == me.node && is_inside);
        if let Some(other) = users.iter().find(|user| me.is_drill() && !is_former(user)) {
            return Err(ImageError::OfRealNode { dir: self.dir.clone(), node: other.name.clone() });
        }
        users.iter().filter(|user| is_former(user)).try_for_each(|user| self.unlink(&self.mark(user)))
    }

    /// Writes this node's mark if that is missing, and returns the others.
    pub(super) fn other_users(&self) -> Result<Vec<OtherUser>, ImageError> {
        let Some(me) = &self.owner else { return Ok(Vec::new()) };
        let users = self.users()?;
        // A directory that cannot be written must still serve its images.
        if !users.contains(me)
            && let Err(error) = File::create(self.mark(me)).and_then(|_| files::sync(&self.dir))
        {
            tracing::warn!(dir = ?self.dir, %error, "could not mark the directory of images as this node's");
        }
        let other = |user: &Owner| OtherUser {
            name: user.name.clone(),
            removal: format!("rm {}", quote(&self.mark(user).to_string_lossy())),
        };
        Ok(users.iter().filter(|user| *user != me).map(other).collect())
    }
}
