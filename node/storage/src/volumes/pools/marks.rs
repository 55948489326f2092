//! Decides from the mark of a pool whether this node may use it. Pure.
//!
//! The mark has one word for each user, `<pool>_<node's name>_<node>_<data directory>`. Only a directory can have several. On
//! Ceph and NFS, each node has a mark of its own, for what is named for it.
//!
//! A machine that becomes another node takes its pools along, and adds `+<former node>` to its word. If it was only a clone of that
//! node, the original sees this, and takes them back.

use crate::owner::Owner;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use waifud_model::{ids::NodeId, name::PoolName};

/// A node, and what it calls the pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct User {
    pub(super) pool: PoolName,
    pub(super) owner: Owner,
    /// The node that it has taken the pool from, because it has its data directory.
    pub(super) former: Option<NodeId>,
}

impl User {
    pub(super) const fn new(pool: PoolName, owner: Owner) -> Self {
        Self { pool, owner, former: None }
    }
}

pub(super) fn parse(mark: &str) -> Option<Vec<User>> {
    let user = |word: &str| {
        let mut parts = word.splitn(2, '+');
        let (pool, owner) = parts.next()?.split_once('_')?;
        let former = parts.next().map(str::parse).transpose().ok()?;
        Some(User { pool: pool.parse().ok()?, owner: Owner::parse(owner)?, former })
    };
    mark.trim_start_matches('\u{feff}').split_whitespace().map(user).collect()
}

pub(super) fn text<'a>(users: impl IntoIterator<Item = &'a User>) -> String {
    let word = |User { pool, owner, former }: &User| {
        format!("{pool}_{owner}{}", former.map(|node| format!("+{node}")).unwrap_or_default())
    };
    let words: BTreeSet<_> = users.into_iter().map(word).collect();
    Vec::from_iter(words).join(" ")
}

/// What a data directory has had to do with a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Past {
    Nothing,
    /// It has used the pool with a version that wrote no marks.
    Unmarked,
    /// It knows the pool only from the record of the node that it has replaced.
    Inherited,
    /// The same, but that node's guests still ran. It must not get the pool by waiting until they reboot.
    Contested,
    /// It has used the pool as this node, with this mark.
    Held(NodeId, String),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// This node may use the pool, with this word, beside these others.
    Use(User, Vec<User>),
    /// It may take the place of the machine that it has replaced, if no guest has a disk there open.
    Inherit(Vec<User>),
    /// It belongs to these.
    Leave(Vec<User>),
}

#[derive(Debug)]
pub(super) struct Applicant {
    pub(super) me: User,
    /// All pools in this node's configuration.
    pub(super) configured: BTreeSet<PoolName>,
    pub(super) is_directory: bool,
    /// See [`crate::owner::is_inside`].
    pub(super) is_inside: bool,
}

impl Applicant {
    pub(super) fn has_data_of(&self, user: &User) -> bool {
        self.me.owner.has_data_of(&user.owner, self.is_inside)
    }

    /// Whether it is the same pool of the same node, on whichever machine.
    pub(super) fn has_place_of(&self, user: &User) -> bool {
        (&user.pool, user.owner.node) == (&self.me.pool, self.me.owner.node)
    }

    /// `recorded` are the members whose records have a pool with the same id.
    pub(super) fn judge(&self, marked: Vec<User>, past: &Past, mut recorded: Vec<User>) -> Verdict {
        let User { pool, owner: me, .. } = &self.me;
        // Cloned machines have equal ids in separate directories.
        recorded.retain(|user| !(self.has_place_of(user) || (self.is_inside && user.pool.is_default())));
        let past = if me.is_drill() && !pool.is_default() && *past == Past::Unmarked { &Past::Inherited } else { past };
        let mut others = if marked.is_empty() { self.presumed(past, &recorded) } else { marked };
        let is_vacant = others.is_empty();
        let own: Vec<_> = others.extract_if(.., |user| self.is_own(user, past, &recorded)).collect();
        let has_twin = others.iter().any(|user| self.has_place_of(user));
        let shares = self.is_directory && *past == Past::Unmarked && !has_twin && !me.is_drill();
        if is_vacant || !own.is_empty() || shares {
            let former = own.first().filter(|user| user.former != Some(me.node));
            let former =
                former.and_then(|user| if user.owner.node == me.node { user.former } else { Some(user.owner.node) });
            return Verdict::Use(User { former, ..self.me.clone() }, others);
        }
        if has_twin && *past == Past::Inherited && (self.is_inside || !me.is_drill()) {
            others.retain(|user| !self.has_place_of(user));
            return Verdict::Inherit(others);
        }
        Verdict::Leave(others)
    }

    /// The users of a pool without a mark.
    fn presumed(&self, past: &Past, recorded: &[User]) -> Vec<User> {
        let beside = recorded.iter().filter(|_| self.is_directory).cloned();
        let replaced = User { owner: Owner { data: String::new(), ..self.me.owner.clone() }, ..self.me.clone() };
        match past {
            Past::Nothing => recorded.to_vec(),
            Past::Unmarked => beside.collect(),
            Past::Inherited | Past::Contested => beside.chain([replaced]).collect(),
            Past::Held(_, mark) => parse(mark).unwrap_or_default(),
        }
    }

    /// Whether a word stands for this pool of this machine, perhaps from before one of them got its present name.
    fn is_own(&self, user: &User, past: &Past, recorded: &[User]) -> bool {
        let node = user.owner.node;
        if user.pool != self.me.pool && self.configured.contains(&user.pool) {
            return false;
        }
        if node == self.me.owner.node {
            let is_original = !matches!(past, Past::Inherited | Past::Contested) && !self.me.owner.is_drill();
            return self.has_data_of(user) || (user.owner.data.is_empty() && is_original);
        }
        // A node that is still a member, or that this machine never was, has a clone of this data directory.
        let is_clone = recorded.iter().any(|member| member.owner.node == node)
            || matches!(past, Past::Held(was, _) if *was != node);
        let was_taken = user.former == Some(self.me.owner.node);
        self.has_data_of(user) && (self.is_inside || !self.is_directory || !is_clone || was_taken)
    }
}
