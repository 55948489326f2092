//! Examines this node's part in the consensus: whether it takes part at all, and whether its disk is fast enough.

use async_trait::async_trait;
use std::time::Duration;
use waifud_api::doctor::{Check, Finding};
use waifud_consensus::{Handle, Status};
use waifud_control::ports::Probe;

/// A busy hard disk takes up to three seconds for a synced write; a longer one is reported.
const SLOW: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct ConsensusProbe(pub(super) Handle);

#[async_trait]
impl Probe for ConsensusProbe {
    fn check(&self) -> Check {
        Check::Consensus
    }

    async fn findings(&self) -> Vec<Finding> {
        let status = self.0.status().borrow().clone();
        vec![judge(&status, self.0.log_write_under_way())]
    }
}

fn judge(status: &Status, writing: Option<Duration>) -> Finding {
    if let Some(why) = &status.halted {
        let seen = format!("this node has stopped taking part in changes: {why}");
        return Finding::wrong(
            Check::Consensus,
            seen,
            "its vote is missing, and the state it shows is out of date; its VMs keep running",
            "if its disk is full, make room: it then takes part again by itself. Otherwise fix the cause, then: systemctl \
             restart waifud",
        );
    }
    if let Some(writing) = writing.filter(|time| *time >= SLOW) {
        return Finding::wrong(
            Check::Consensus,
            format!("a write to the disk with the data directory has not ended for {} s", writing.as_secs()),
            "this node cannot confirm changes, and its guests' disks may hang too",
            "journalctl -k and smartctl -a show whether the disk is failing; iotop shows which programs keep it busy",
        );
    }
    if !status.is_led {
        return Finding::warning(
            Check::Consensus,
            "this node knows no leader",
            "changes wait until a majority of the voters agrees on one",
            "see which nodes are missing: waifuctl cluster status",
        );
    }
    Finding::well(Check::Consensus, format!("this node takes part in changes, and has applied {}", status.applied))
}
