//! Finds out what Ceph would refuse later: how much room the pool has, whether it takes writes, and whether the key can fence.

use super::{RbdPool, client::failed};
use crate::{
    room::Room,
    volumes::{VolumeError, pool::Examined, work::Result},
};
use waifud_model::{failover::FenceRights, size::ByteSize};

/// An address for documentation (RFC 5737), with a nonce, so that it stands for no whole host.
const NO_CLIENT: &str = "198.51.100.255:0/1";

/// Ceph's health checks that mean that data or a daemon is missing. Its other warnings may last for months.
const WEAKNESSES: [&str; 4] = ["MON_DOWN", "OSD_DOWN", "PG_AVAILABILITY", "PG_DEGRADED"];

/// What Ceph denies this node, and the remedy, as text for users.
#[derive(Debug, Clone)]
pub struct MissingRight {
    pub seen: String,
    pub remedy: String,
}

fn says(error: &VolumeError, words: &str) -> bool {
    matches!(error, VolumeError::Ceph { message, .. } if message.contains(words))
}

impl RbdPool {
    /// Ceph's words for those checks, and for its errors. A muted one does not count.
    pub(in crate::volumes) async fn weakness(&self) -> Result<Option<String>> {
        let report: serde_json::Value = self.json(&["ceph", "health"]).await?;
        let checks = report["checks"].as_object().into_iter().flatten().filter(|(code, check)| {
            (WEAKNESSES.contains(&code.as_str()) || check["severity"] == "HEALTH_ERR") && check["muted"] != true
        });
        let said = Vec::from_iter(checks.map(|(code, check)| check["summary"]["message"].as_str().unwrap_or(code)));
        Ok((!said.is_empty()).then(|| said.join("; ")))
    }

    /// Without the id and the mark.
    pub(super) async fn health(&self) -> Result<Examined> {
        let command = ["ceph", "df", "detail"];
        let report: serde_json::Value = self.json(&command).await?;
        let ours = report["pools"].as_array().into_iter().flatten().find(|pool| pool["name"] == *self.pool);
        let bytes = |name| ours.and_then(|pool| pool["stats"][name].as_u64()).unwrap_or_default();
        let [used, free, quota] = ["stored", "max_avail", "quota_bytes"].map(bytes).map(ByteSize::bytes);
        if used + free == ByteSize::ZERO {
            return Err(failed(&command, "it reports no space for the pool; is a manager running?".to_owned()));
        }
        let all = if quota == ByteSize::ZERO { used + free } else { quota.min(used + free) };
        // Any write would do as a test. This one also lets `rbd rm` work in a full pool, which cannot create that object.
        // Its deadline is short, because a node that has not heard Ceph for 20 seconds may silence its guests.
        let written = self.text(&["rados", "create", "rbd_trash", "--rados-osd-op-timeout=5"]).await;
        let is_stuck = written.is_err_and(|error| says(&error, "error creating") && !says(&error, "(17) File exists"));
        self.memory.lock().is_stuck = is_stuck;
        let room = Room { free: if is_stuck { ByteSize::ZERO } else { all.saturating_sub(used) }, all };
        let warning = is_stuck.then(|| self.why_stuck());
        Ok(Examined { room, warning, without_quota: Some(free), is_stuck, ..Examined::default() })
    }

    pub(super) fn is_stuck(&self) -> bool {
        self.memory.lock().is_stuck
    }

    pub(super) fn why_stuck(&self) -> String {
        format!(
            "Ceph takes no writes in {0}; ceph health detail says why. If it is full, raise its quota (ceph osd pool set-quota {0} \
             max_bytes SIZE), or free space: waifuctl delete VM --now and disk delete still work, and so does \
             snapshot delete after waifuctl stop VM --force",
            self.pool
        )
    }

    /// Errors other than a denial say nothing about the key, and the pool's health shows them.
    pub(in crate::volumes) async fn missing_right(&self, rights: FenceRights) -> Option<MissingRight> {
        let attempt = async {
            // Each entry makes all of Ceph's daemons read a new map. Removing one that is absent changes nothing.
            if rights == FenceRights::Block || !self.memory.lock().has_blocked {
                self.text(&["ceph", "osd", "blocklist", "add", NO_CLIENT, "1"]).await?;
                self.memory.lock().has_blocked = true;
            }
            if rights == FenceRights::All {
                self.text(&["ceph", "osd", "blocklist", "rm", NO_CLIENT]).await?;
            }
            Ok(())
        };
        let Self { pool, access, .. } = self;
        let user = &access.user;
        attempt.await.is_err_and(|error| says(&error, "EACCES")).then(|| MissingRight {
            seen: format!(
                "the key client.{user} may not change Ceph's blocklist, with which a failover shuts the old guest out"
            ),
            remedy: format!(
                "as Ceph's administrator (ceph.md): ceph auth caps client.{user} \
                 mon 'profile rbd, allow command \"osd blocklist\" with blocklistop=rm' osd 'profile rbd pool={pool}'"
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{client::Client, fake::POOL},
        *,
    };
    use std::sync::Arc;

    /// A Ceph with much room, whose pool has stored so much of a quota.
    #[derive(Debug)]
    struct Limited {
        ceph: Arc<dyn Client>,
        stored: ByteSize,
        quota: ByteSize,
    }

    #[async_trait::async_trait]
    impl Client for Limited {
        async fn run(&self, command: &[&str], input: &[u8]) -> Result<Vec<u8>> {
            if !command.starts_with(&["ceph", "df"]) {
                return self.ceph.run(command, input).await;
            }
            let [stored, quota, free] = [self.stored, self.quota, ByteSize::gib(1000)].map(ByteSize::as_bytes);
            let stats = serde_json::json!({ "stored": stored, "quota_bytes": quota, "max_avail": free });
            Ok(serde_json::json!({ "pools": [{ "name": POOL, "stats": stats }] }).to_string().into_bytes())
        }
    }

    impl RbdPool {
        /// For the test of a pool's status, which cannot reach the client.
        pub(in crate::volumes) fn with_quota(self, stored: ByteSize, quota: ByteSize) -> Self {
            Self { client: Arc::new(Limited { ceph: self.client, stored, quota }), ..self }
        }
    }
}
