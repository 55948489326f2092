//! The port through which people are notified of alerts.

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use std::fmt;
use waifud_model::alert::AlertChange;

/// A message for people.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    pub subject: String,
    pub body: String,
    /// An object for programs.
    pub fields: serde_json::Value,
}

#[async_trait]
pub trait Notifier: Send + Sync + fmt::Debug {
    /// The changes that this node has sent to people, and that the cluster's state lacks.
    fn unrecorded(&self) -> Vec<AlertChange>;

    /// Queues messages, and replaces those changes. Both outlast a restart, if the disk takes them.
    async fn post(&self, notices: Vec<Notice>, unrecorded: Vec<AlertChange>);
}
