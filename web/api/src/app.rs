//! Apps: VMs from the template `apps`, which run one Compose stack.
//!
//! `GET /vms/{name}/app` gives an [`App`]. `POST` takes an [`AppRequest`], and answers with one [`AppLine`] a line. The work
//! continues if the client leaves. Logs and commands need no route of their own: `exec` runs [`PROGRAM`] `compose …`.

use crate::{problem::Problem, time::Time};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
    ops::Not,
};
use utoipa::ToSchema;
use waifud_model::{forward::Ports, name::SnapshotName, size::ByteSize};

pub use waifud_model::app::{DATA_DISK, TEMPLATE};

/// The program in the guest that runs the stack.
pub const PROGRAM: &str = "/usr/bin/app";
/// The directory of the guest to which clients upload [archives](AppUp::archive).
pub const UPLOADS: &str = "/var/tmp";
/// How long a stack may take to become healthy after its start, in seconds.
pub const HEALTHY_WITHIN: u32 = 300;

/// What to do with the stack of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum AppRequest {
    /// Only check these files, and show what `up` would do.
    Check(AppUp),
    /// Make the stack and its forwards match these files, and wait until it is healthy.
    Up(AppUp),
    /// Take newer images. If the stack is then not healthy in time, images and data go back.
    Update {
        /// Also take the newest version of the template.
        #[serde(default, skip_serializing_if = "Not::not")]
        system: bool,
        /// How long the new stack may take to become healthy, in seconds; 300 by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        within: Option<u32>,
    },
    /// Go back to the images and the data from before the last update. The present ones stay as a snapshot.
    Rollback {},
    /// Stop the containers until the next `up`. Their data and the forwards stay.
    Down {},
}

/// The files and options of a stack. Only the guest stores them.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AppUp {
    /// Text files, by their paths relative to the project's directory. A path may begin with one `../`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, String>,
    /// More files: a tar archive that was written to `/var/tmp` in the guest. The project's directory is `app/` in it. The
    /// request deletes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<String>,
    /// The Compose files, as with `-f`. Without them, Compose looks for its usual names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub compose_files: Vec<String>,
    /// The files with variables, as with `--env-file`. Without them, Compose reads `.env`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub env_files: Vec<String>,
    /// The profiles to enable.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub profiles: Vec<String>,
    /// Variables for the Compose files. They win over those of `.env`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, String>,
    /// Registries by their host, such as `ghcr.io` or `nas:5000`. The guest remembers those that are left out.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub registries: BTreeMap<String, Registry>,
    /// Where the files come from, such as `laptop:/home/ana/shop`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// A floating address for its ports. Without this, they stay where they are; at first, on all hosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub at: Option<IpAddr>,
    /// The networks that may connect to its ports. Without this, they stay as they are; at first, all may.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub from: BTreeSet<IpNet>,
    /// How long the stack may take to become healthy, in seconds; 300 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub within: Option<u32>,
}

impl fmt::Debug for AppUp {
    /// Without files, variables and passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AppUp").field("origin", &self.origin).finish_non_exhaustive()
    }
}

/// How the guest reaches a registry.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Registry {
    /// `USER:PASSWORD` in base64, as in Docker's `config.json`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth: Option<String>,
    /// The CA of its certificate, in PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// It may be reached by plain HTTP, or with any certificate.
    #[serde(skip_serializing_if = "Not::not")]
    pub insecure: bool,
}

impl fmt::Debug for Registry {
    /// Without the password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").field("insecure", &self.insecure).finish_non_exhaustive()
    }
}

/// A line of the answer to an [`AppRequest`]. Empty lines only show that the connection is alive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum AppLine {
    /// A step begins.
    Step {
        /// A description of the step.
        text: String,
    },
    /// A line that Docker or Compose has printed. It may quote secrets.
    Output {
        /// The line.
        text: String,
    },
    /// Something to know before the work goes on.
    Warning {
        /// The warning.
        text: String,
    },
    /// The files have passed the checks.
    Checked {
        /// What `up` does.
        plan: AppPlan,
    },
    /// The work is done. This is the last line.
    Done {
        /// The result, in a sentence.
        text: String,
    },
    /// The work has failed. This is the last line.
    Failed {
        /// Why.
        problem: Box<Problem>,
        /// True if the stack and its data are as before the request.
        unchanged: bool,
    },
    /// A kind that only a newer server knows.
    #[serde(other)]
    Other,
}

/// What `up` does with some files.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct AppPlan {
    /// The images that the services name.
    pub images: Vec<String>,
    /// The ports of the VM that get forwards, such as `8080/tcp`.
    #[schema(value_type = Vec<String>)]
    pub ports: Vec<Ports>,
    /// Those of the present stack.
    #[schema(value_type = Vec<String>)]
    pub ports_before: Vec<Ports>,
    /// The files and directories that the stack mounts or builds from. They are relative to the project's directory, or
    /// absolute if they are elsewhere in the VM.
    pub paths: Vec<String>,
    /// Those that only builds use, each with its Dockerfiles. A client may leave out what `.dockerignore` lists there.
    pub contexts: BTreeMap<String, Vec<String>>,
    /// What differs, such as `file compose.yaml` or `service web`. Empty if `up` would change nothing.
    pub changes: Vec<String>,
    /// Whether a service that exists gets another image.
    pub replaces_images: bool,
    /// Where the present files came from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// What works differently than on the client's machine, and the warnings of Compose.
    pub warnings: Vec<String>,
}

/// The stack of an app, as its guest reports it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct App {
    /// Its health.
    pub health: AppHealth,
    /// Its containers, by name.
    pub services: Vec<AppService>,
    /// The size of its data disk's file system, in bytes.
    #[schema(value_type = u64)]
    pub disk_size: ByteSize,
    /// What is free of that.
    #[schema(value_type = u64)]
    pub disk_free: ByteSize,
    /// The writable volumes that are not in the VM. A rollback cannot include them.
    pub outside: Vec<String>,
    /// Its last update.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update: Option<AppUpdate>,
}

/// A container of an app.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct AppService {
    /// The name of its service.
    pub name: String,
    /// Its image, as the Compose file names it.
    pub image: String,
    /// `healthy`, `running` (it has no check), `starting`, `unhealthy`, `restarting`, `finished` (it has exited with 0),
    /// `failed`, `stopped` or `missing`.
    pub state: String,
    /// Since when it runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// How often Docker has restarted it.
    pub restarts: u32,
    /// Its published ports, such as `8080:80/tcp`.
    pub ports: Vec<String>,
}

/// The health of an app.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct AppHealth {
    /// Its state.
    pub state: AppState,
    /// What is wrong, such as `web is unhealthy`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
}

/// The state of an app's stack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AppState {
    /// It has no files yet.
    Empty,
    /// No service has a problem, but some are not healthy yet.
    Starting,
    /// Each check passes, and each service without one has run for 30 seconds or has exited with 0.
    Healthy,
    /// A service is unhealthy, restarts or has failed.
    Unhealthy,
    /// Its containers were stopped on request.
    Down,
    /// Its ports are closed for an update.
    Updating,
    /// Its guest is off or does not answer.
    #[default]
    #[serde(other)]
    Unknown,
}

impl fmt::Display for AppState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}").to_lowercase())
    }
}

/// The last update of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AppUpdate {
    /// When it began.
    pub at: Time,
    /// `trying`, `done`, `failed`, `rolled_back` (by itself) or `undone` (on request).
    pub phase: String,
    /// The snapshot from before it. Absent once that has expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub snapshot: Option<SnapshotName>,
    /// Why it has failed, and where the discarded data is.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub why: String,
}
