//! Where alerts go, and the heartbeat.

use super::{Info, Kind};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Where alerts and messages about failed backups are sent.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_debug_implementations, reason = "it has secrets")]
pub struct Alerts {
    /// The word with which the subjects of messages begin, in place of `waifud`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// A URL that gets a POST with JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// The URL of a topic of ntfy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ntfy: Option<String>,
    /// `smtp://HOST`, `smtp+starttls://USER:PASSWORD@HOST` or `smtps://USER:PASSWORD@HOST`, optionally with a port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mail_server: Option<String>,
    /// The address that gets the mail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mail_to: Option<String>,
    /// The sender's address; by default the same one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mail_from: Option<String>,
}

impl Kind for Alerts {
    const INFO: Info =
        Info { secrets: &["webhook", "ntfy", "mail_server"], kept: &["mail_to"], ..Info::new("alerts", "Alerts", &[]) };
}

/// A URL that the cluster calls while it works, so that another service notices its silence.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_debug_implementations, reason = "it has secrets")]
pub struct Heartbeat {
    /// It gets a GET every minute while the cluster has a quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

impl Kind for Heartbeat {
    const INFO: Info = Info { secrets: &["url"], is_exclusive: true, ..Info::new("heartbeat", "Heartbeat", &[]) };
}
