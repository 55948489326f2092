//! The calls for events, the history of a name, and the audit log.

use super::{Answer, Client, ClientError};
use crate::{
    event::{Event, EventsQuery},
    history::{AuditEntry, AuditQuery, History, HistoryQuery},
    paths,
    select::ObjectName,
};

impl Client {
    /// Lists past events, oldest first.
    pub async fn events(&self, query: EventsQuery) -> Result<Answer<Vec<Event>>, ClientError> {
        self.get(paths::queried(paths::EVENTS, &query)).await
    }

    /// Gets the history of a name: all objects that had it, including deleted ones. A name that no object ever had is not
    /// found.
    pub async fn history(&self, object: &ObjectName, query: HistoryQuery) -> Result<Answer<History>, ClientError> {
        self.get(paths::queried(&paths::history(object), &query)).await
    }

    /// Gets the audit log: the commands of people and their programs, oldest first. Only for admins.
    pub async fn audit(&self, query: AuditQuery) -> Result<Answer<Vec<AuditEntry>>, ClientError> {
        self.get(paths::queried(paths::AUDIT, &query)).await
    }
}
