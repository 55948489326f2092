//! The result of booting a backup for a test.

use crate::time::Time;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use waifud_model::{backup::short_id, digest::Sha256, name::NodeName};

/// The result of booting a backup without a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BootTest {
    /// `passed`; `failed`; or `skipped` if a scheduled test could not run, as for lack of room. That is tried again.
    pub result: String,
    /// When it ended.
    pub at: Time,
    /// The id of the backup, which may have expired since.
    #[schema(value_type = String)]
    pub backup: Sha256,
    /// Why it failed or was skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The node that has a picture of the screen, for `GET /backups/{id}/screen`. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub screen_on: Option<NodeName>,
}

impl BootTest {
    pub fn has_failed(&self) -> bool {
        self.result == "failed"
    }

    pub fn is_skipped(&self) -> bool {
        self.result == "skipped"
    }

    /// The command that shows more of a test that has not passed.
    pub fn remedy(&self) -> String {
        let id = short_id(self.backup);
        match self.screen_on {
            Some(_) => format!("waifuctl backup screen {id} screen.png"),
            None => format!("waifuctl backup verify {id} --boot"),
        }
    }
}

impl fmt::Display for BootTest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let was = if self.is_skipped() { "was " } else { "" };
        write!(f, "the boot test of {} {was}{}", short_id(self.backup), self.result)?;
        self.reason.as_ref().map_or(Ok(()), |why| write!(f, ": {why}"))
    }
}
