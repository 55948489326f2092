//! Observations as keys and values: those that this node publishes, and snapshots of those of all nodes.

use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::Notify;
use waifud_model::ids::NodeId;

/// Longest key, in bytes. A VM's is 39 bytes long, an image's 70.
pub const KEY_MAX: usize = 128;
/// Longest value, in bytes. chitchat ends a message at the first value that does not fit into the rest of 64 KiB, so
/// larger ones would delay all values after them.
pub const VALUE_MAX: usize = 8 << 10;
/// Most keys of one node, enough for several thousand VMs and images.
pub const KEYS_MAX: usize = 8_192;

/// An internal key that is set from the start of every run. So version 0 means that no data of this run has arrived
/// yet, and until then the observations of the previous run are shown. A new value makes the cluster lively (`pace.rs`).
pub(super) const GENERATION_KEY: &str = ".";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// The key is empty, reserved, too long or not plain ASCII. chitchat splits keys after their first byte, so a
    /// non-ASCII key would crash gossip on every node that receives it.
    #[error("{0:?} is not an observation's key: 1 to {KEY_MAX} printable ASCII characters, and not {GENERATION_KEY:?}")]
    Key(String),
    #[error("the observation {key} is {len} bytes long; at most {VALUE_MAX} are gossiped")]
    Value { key: String, len: usize },
    #[error("a node publishes at most {KEYS_MAX} observations")]
    Count,
}

/// The observations that this node publishes. chitchat's copy is corrected to match them.
#[derive(Debug, Default)]
pub(super) struct Published {
    values: Mutex<BTreeMap<String, String>>,
    changed: Notify,
}

impl Published {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.values.lock()
    }

    /// Returns whether the value is new.
    pub(super) fn set(&self, key: String, value: String) -> Result<bool, PublishError> {
        let plain = key.bytes().all(|byte| byte.is_ascii_graphic());
        if key.is_empty() || key.len() > KEY_MAX || key == GENERATION_KEY || !plain {
            return Err(PublishError::Key(key.chars().take(KEY_MAX).collect()));
        }
        if value.len() > VALUE_MAX {
            return Err(PublishError::Value { key, len: value.len() });
        }
        let mut values = self.lock();
        if values.get(&key) == Some(&value) {
            return Ok(false);
        }
        if values.len() >= KEYS_MAX && !values.contains_key(&key) {
            return Err(PublishError::Count);
        }
        values.insert(key, value);
        Ok(true)
    }

    pub(super) fn remove(&self, key: &str) -> bool {
        self.lock().remove(key).is_some()
    }

    pub(super) fn count(&self) -> usize {
        self.lock().len()
    }

    pub(super) fn announce(&self, is_news: bool) {
        if is_news {
            self.changed.notify_one();
        }
    }

    /// Waits for the next announced change, or returns at once if there was one since the last call.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// All observations, for the start of a new run.
    pub(super) fn all(&self) -> Vec<(String, String)> {
        self.lock().iter().map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    /// Corrects chitchat's copy of this node's state. Returns true if something had to be corrected.
    pub(super) fn restore(&self, state: &mut chitchat::NodeState) -> bool {
        let values = self.lock();
        let copy = || state.key_values().filter(|(key, _)| *key != GENERATION_KEY);
        // Both are sorted, so an idle node's rounds need no search for each key.
        if copy().eq(values.iter().map(|(key, value)| (key.as_str(), value.as_str()))) {
            return false;
        }
        let surplus: Vec<String> =
            copy().filter(|(key, _)| !values.contains_key(*key)).map(|(key, _)| key.to_owned()).collect();
        let missing = values.iter().filter(|(key, value)| state.get(key) != Some(value));
        let missing: Vec<(String, String)> = missing.map(|(key, value)| (key.clone(), value.clone())).collect();
        surplus.iter().for_each(|key| state.delete(key));
        missing.into_iter().for_each(|(key, value)| state.set(key, value));
        true
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeObservations {
    values: BTreeMap<String, String>,
    stamp: Stamp,
}

/// The run and version that a copy was made from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Stamp {
    generation: u64,
    version: u64,
    collected: u64,
}

impl Stamp {
    fn of(state: &chitchat::NodeState) -> Self {
        Self {
            generation: state.chitchat_id().generation_id,
            version: state.max_version(),
            collected: state.last_gc_version(),
        }
    }
}

impl NodeObservations {
    pub fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// All keys and values, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// The keys that begin with `prefix` and their values, sorted by key.
    pub fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.values
            .range::<str, _>((std::ops::Bound::Included(prefix), std::ops::Bound::Unbounded))
            .map(|(key, value)| (key.as_str(), value.as_str()))
            .take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// A copy of `state`. Returns `last` again if nothing has changed since, or if no data of the current run has
    /// arrived.
    pub(super) fn copy(state: &chitchat::NodeState, last: Option<&Arc<Self>>) -> Arc<Self> {
        let stamp = Stamp::of(state);
        match last {
            Some(last) if last.stamp == stamp || stamp.version == 0 => last.clone(),
            _ => {
                let values = state.key_values().filter(|(key, _)| *key != GENERATION_KEY);
                Arc::new(Self { values: values.map(|(k, v)| (k.to_owned(), v.to_owned())).collect(), stamp })
            }
        }
    }
}

/// The observations of all members. Unchanged nodes share their values with the previous snapshot.
pub type Observations = BTreeMap<NodeId, Arc<NodeObservations>>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_observation_keeps_the_old_value() {
        let published = Published::default();
        published.set("vm/1".into(), "running".into()).unwrap();
        let long = published.set("vm/1".into(), "x".repeat(VALUE_MAX + 1));
        assert_eq!(long, Err(PublishError::Value { key: "vm/1".into(), len: VALUE_MAX + 1 }));
        published.set("limit".into(), "x".repeat(VALUE_MAX)).unwrap();
        assert!(matches!(published.set(String::new(), "x".into()), Err(PublishError::Key(_))));
        assert!(matches!(published.set("k".repeat(KEY_MAX + 1), "x".into()), Err(PublishError::Key(_))));
        for bad in [GENERATION_KEY, "ärger", "two words", "tab\t"] {
            assert!(matches!(published.set(bad.into(), "x".into()), Err(PublishError::Key(_))), "{bad}");
        }
        assert_eq!(published.all()[1], ("vm/1".into(), "running".into()));
        for n in published.all().len()..KEYS_MAX {
            published.set(format!("k{n}"), String::new()).unwrap();
        }
        assert_eq!(published.set("one-more".into(), String::new()), Err(PublishError::Count));
        published.set("vm/1".into(), "stopped".into()).unwrap();
    }

    #[test]
    fn lost_observations_are_restored() {
        let published = Published::default();
        published.set("a".into(), "1".into()).unwrap();
        published.set("b".into(), "2".into()).unwrap();
        let mut state = chitchat::NodeState::for_test();
        state.set(GENERATION_KEY, "7");
        state.set("b", "overwritten");
        state.set("c", "made up");
        assert!(published.restore(&mut state));
        let values: Vec<_> = state.key_values().collect();
        assert_eq!(values, [(GENERATION_KEY, "7"), ("a", "1"), ("b", "2")]);
        assert!(!published.restore(&mut state), "nothing is left to do");
        published.remove("a");
        assert!(published.restore(&mut state));
        assert_eq!(state.get("a"), None);
    }

    #[test]
    fn unchanged_observations_are_shared() {
        let mut state = chitchat::NodeState::for_test();
        state.set("vm/1", "running");
        state.set("vm/2", "stopped");
        state.set("w", "x");
        let first = NodeObservations::copy(&state, None);
        assert!(Arc::ptr_eq(&first, &NodeObservations::copy(&state, Some(&first))));
        assert_eq!(first.with_prefix("vm/").collect::<Vec<_>>(), [("vm/1", "running"), ("vm/2", "stopped")]);
        state.delete("vm/1");
        let second = NodeObservations::copy(&state, Some(&first));
        assert_eq!((second.get("vm/1"), first.get("vm/1")), (None, Some("running")));
        let new_life = chitchat::NodeState::for_test();
        assert!(Arc::ptr_eq(&second, &NodeObservations::copy(&new_life, Some(&second))));
    }
}
