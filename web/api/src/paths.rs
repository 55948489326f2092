//! The paths of the API: as templates for the router, and filled in for clients.
//!
//! All names and ids in paths consist of letters, digits, `-` and `.`, so only other texts need escaping.

use crate::select::ObjectName;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use std::fmt::Display;
use waifud_model::{
    ids::{TaskId, TokenId},
    name::{NodeName, PeerName, TemplateName, VmName},
};

/// Is the process up? Public.
pub const HEALTHZ: &str = "/healthz";
/// Can the node accept writes? Public. If not, the answer is 503 with a problem whose `errors` name each failed check.
pub const READYZ: &str = "/readyz";
/// `GET` gives OpenMetrics text (query [`MetricsQuery`](crate::metrics::MetricsQuery)).
pub const METRICS: &str = "/metrics";
/// `POST` takes a [`Batch`](crate::batch::Batch) and gives a [`BatchAnswer`](crate::batch::BatchAnswer).
pub const BATCH: &str = "/api/v1/batch";
/// The OpenAPI document.
pub const OPENAPI: &str = "/api/v1/openapi.json";
/// The JSON Schema of the files for `waifuctl apply`.
pub const SCHEMA_APPLY: &str = "/api/v1/schema/apply.json";

/// `GET` lists ([`Vec`] of [`Vm`](crate::vm::Vm), query [`VmListQuery`](crate::vm::VmListQuery)); `POST` takes
/// [`VmCreate`](crate::vm::VmCreate) and gives [`VmCreated`](crate::vm::VmCreated), or with `?dry_run=true`
/// [`PlacementPreview`](crate::vm::PlacementPreview).
pub const VMS: &str = "/api/v1/vms";
/// `GET` gives a [`Vm`](crate::vm::Vm); `PATCH` takes a [`VmUpdate`](crate::vm_change::VmUpdate) and gives the VM, or with
/// `?dry_run=true` a [`VmUpdatePreview`](crate::vm_change::VmUpdatePreview); `DELETE` gives it too (202), in phase *deleting*.
pub const VM: &str = "/api/v1/vms/{name}";
/// `POST` gives a [`Vm`](crate::vm::Vm).
pub const VM_START: &str = "/api/v1/vms/{name}/start";
/// `POST` gives a [`Vm`](crate::vm::Vm).
pub const VM_STOP: &str = "/api/v1/vms/{name}/stop";
/// `POST` (query [`GraceQuery`](crate::vm_change::GraceQuery)) gives a [`Vm`](crate::vm::Vm).
pub const VM_REBOOT: &str = "/api/v1/vms/{name}/reboot";
/// Like [`VM_REBOOT`].
pub const VM_BOOT_CD: &str = "/api/v1/vms/{name}/boot-cd";
/// `POST` gives a [`Vm`](crate::vm::Vm).
pub const VM_PAUSE: &str = "/api/v1/vms/{name}/pause";
/// `POST` gives a [`Vm`](crate::vm::Vm).
pub const VM_RESUME: &str = "/api/v1/vms/{name}/resume";
/// `POST` (query [`ReinitQuery`](crate::vm_change::ReinitQuery)) gives a [`Vm`](crate::vm::Vm).
pub const VM_REINIT: &str = "/api/v1/vms/{name}/reinit";
/// `POST` takes a [`VmRename`](crate::vm_change::VmRename) and gives a [`Vm`](crate::vm::Vm).
pub const VM_RENAME: &str = "/api/v1/vms/{name}/rename";
/// `GET` gives a [`CloudInit`](crate::cloud_init::CloudInit), to operators; `PUT` replaces it (query
/// [`CloudInitQuery`](crate::cloud_init::CloudInitQuery)) and gives a [`CloudInitSaved`](crate::cloud_init::CloudInitSaved).
pub const VM_CLOUD_INIT: &str = "/api/v1/vms/{name}/cloud-init";
/// `GET` becomes a WebSocket (query [`ConsoleQuery`](crate::console::ConsoleQuery)), for operators.
pub const VM_CONSOLE: &str = "/api/v1/vms/{name}/console";
/// `GET` becomes a WebSocket that carries RFB, for operators.
pub const VM_VNC: &str = "/api/v1/vms/{name}/vnc";
/// `GET` gives text (query [`LogsQuery`](crate::console::LogsQuery)), to operators.
pub const VM_LOGS: &str = "/api/v1/vms/{name}/logs";
/// `POST` takes an [`ExecRequest`](crate::agent::ExecRequest) and gives a stream of
/// [`ExecOutput`](crate::agent::ExecOutput)s, to operators.
pub const VM_EXEC: &str = "/api/v1/vms/{name}/exec";
/// `GET` gives an [`App`](crate::app::App). `POST` takes an [`AppRequest`](crate::app::AppRequest) and gives a stream of
/// [`AppLine`](crate::app::AppLine)s, to operators.
pub const VM_APP: &str = "/api/v1/vms/{name}/app";
/// `POST` (204) records that the caller opens a shell over SSH.
pub const VM_SHELL: &str = "/api/v1/vms/{name}/shell";
/// `GET` gives a file in the guest, `PUT` replaces it (query [`FileQuery`](crate::agent::FileQuery)), for operators.
pub const VM_FILE: &str = "/api/v1/vms/{name}/file";
/// `GET` lists [`Template`](crate::template::Template)s.
pub const TEMPLATES: &str = "/api/v1/templates";
/// `GET` gives a [`Template`](crate::template::Template); `DELETE` (204) takes
/// [`TemplateQuery`](crate::template::TemplateQuery); `PATCH` takes a
/// [`VersionUpdate`](crate::template::VersionUpdate).
pub const TEMPLATE: &str = "/api/v1/templates/{name}";
/// `POST` takes bytes (`application/octet-stream`, query [`VersionUpload`](crate::template::VersionUpload)) or a
/// [`VersionDownload`](crate::template::VersionDownload), and gives a [`TemplateVersion`](crate::template::TemplateVersion).
pub const TEMPLATE_VERSIONS: &str = "/api/v1/templates/{name}/versions";
/// `POST` takes a [`CatalogDownload`](crate::catalog::CatalogDownload), and gives the new version.
pub const TEMPLATE_FROM_CATALOG: &str = "/api/v1/templates/{name}/from-catalog";
/// `POST` gives [`Refreshed`](crate::template::Refreshed).
pub const TEMPLATE_REFRESH: &str = "/api/v1/templates/{name}/refresh";
/// `PUT` takes [`TemplateSettings`](crate::template::TemplateSettings), and gives the template.
pub const TEMPLATE_SETTINGS: &str = "/api/v1/templates/{name}/settings";
/// `GET` lists each [`CatalogEntry`](crate::catalog::CatalogEntry).
pub const CATALOG: &str = "/api/v1/catalog";
/// `PUT` takes a [`CatalogEntrySet`](crate::catalog::CatalogEntrySet), and gives the entry; `DELETE` (204).
pub const CATALOG_ENTRY: &str = "/api/v1/catalog/{name}";
/// `GET` gives a [`CatalogCheck`](crate::catalog::CatalogCheck).
pub const CATALOG_CHECK: &str = "/api/v1/catalog/{name}/check";
/// `GET` gives [`VmDisks`](crate::snapshot::VmDisks).
pub const VM_DISKS: &str = "/api/v1/vms/{name}/disks";
/// `GET` lists [`Snapshot`](crate::snapshot::Snapshot)s; `POST` takes one.
pub const VM_SNAPSHOTS: &str = "/api/v1/vms/{name}/snapshots";
/// `DELETE` deletes a snapshot.
pub const VM_SNAPSHOT: &str = "/api/v1/vms/{name}/snapshots/{snapshot}";
/// `POST` restores a snapshot.
pub const VM_RESTORE: &str = "/api/v1/vms/{name}/snapshots/{snapshot}/restore";
/// `POST` creates a VM with copies of the disks.
pub const VM_COPY: &str = "/api/v1/vms/{name}/copy";
/// `POST` creates a VM from the files of its disks.
pub const IMPORTS: &str = "/api/v1/imports";
/// `POST` keeps a file on the node for an import.
pub const UPLOADS: &str = "/api/v1/imports/uploads";
/// `POST` checks whether such a VM could be created.
pub const IMPORT_PREVIEW: &str = "/api/v1/imports/preview";
/// `POST` adds the root disk of a VM as a version.
pub const TEMPLATE_FROM_VM: &str = "/api/v1/templates/{name}/from-vm";
/// `GET` lists [`Schedule`](crate::snapshot::Schedule)s; `PUT` sets or ends one.
pub const SCHEDULES: &str = "/api/v1/snapshot-schedules";
/// `POST`: let smaller retention rules of snapshots take effect now.
pub const SCHEDULES_NOW: &str = "/api/v1/snapshot-schedules/now";
/// `POST`: keep a snapshot from expiring.
pub const VM_SNAPSHOT_KEEP: &str = "/api/v1/vms/{name}/snapshots/{snapshot}/keep";
/// `PUT` takes the query [`NoteQuery`](crate::snapshot::NoteQuery).
pub const VM_SNAPSHOT_NOTE: &str = "/api/v1/vms/{name}/snapshots/{snapshot}/note";
/// `GET` gives a [`UsageHistory`](crate::usage::UsageHistory).
pub const VM_USAGE: &str = "/api/v1/vms/{name}/usage";
/// `GET` gives the caller's [`Session`](crate::session::Session); `POST` signs a browser in, `DELETE` (204) out.
pub const SESSION: &str = "/api/v1/session";
/// `POST` creates a [`SignInLink`](crate::session::SignInLink).
pub const SIGN_IN_LINKS: &str = "/api/v1/session/links";
/// The start of the paths that need no token, because they lead to one.
pub const SIGN_IN: &str = "/api/v1/sign-in";
/// `POST` creates a [`LoginCode`](crate::sso::LoginCode).
pub const LOGIN_CODES: &str = "/api/v1/sign-in/codes";
/// `POST` gives a [`LoginOutcome`](crate::sso::LoginOutcome).
pub const LOGIN_POLL: &str = "/api/v1/sign-in/codes/poll";
/// `GET` gives the [`Sso`](crate::sso::Sso); `PATCH` sets its provider, and `DELETE` removes that.
pub const SSO: &str = "/api/v1/cluster/sso";
/// `PUT` takes an [`SsoMap`](crate::sso::SsoMap); `DELETE` removes a rule.
pub const SSO_RULES: &str = "/api/v1/cluster/sso/rules";
/// `GET` lists [`Task`](crate::task::Task)s.
pub const TASKS: &str = "/api/v1/tasks";
/// `GET` gives a [`Task`](crate::task::Task); `DELETE` (204) cancels it.
pub const TASK: &str = "/api/v1/tasks/{id}";
/// `GET` lists [`Node`](crate::node::Node)s.
pub const NODES: &str = "/api/v1/nodes";
/// `GET` gives a [`Node`](crate::node::Node); `PATCH` takes a [`NodeUpdate`](crate::node::NodeUpdate) and gives it too; `DELETE` (204) takes [`NodeRemoveQuery`](crate::node::NodeRemoveQuery).
pub const NODE: &str = "/api/v1/nodes/{name}";
/// `GET` gives a [`NodeReport`](crate::doctor::NodeReport) from that node itself.
pub const NODE_DOCTOR: &str = "/api/v1/nodes/{name}/doctor";
/// `PUT` and `DELETE` acknowledge the warnings of a check, and undo that.
pub const NODE_ACKNOWLEDGED: &str = "/api/v1/nodes/{name}/acknowledged/{check}";
/// `GET` gives a [`UsageHistory`](crate::usage::UsageHistory).
pub const NODE_USAGE: &str = "/api/v1/nodes/{name}/usage";
/// `POST` gives a [`Node`](crate::node::Node).
pub const NODE_CORDON: &str = "/api/v1/nodes/{name}/cordon";
/// `POST` gives a [`Node`](crate::node::Node).
pub const NODE_UNCORDON: &str = "/api/v1/nodes/{name}/uncordon";
/// `GET` gives a [`ClusterStatus`](crate::cluster::ClusterStatus).
pub const CLUSTER: &str = "/api/v1/cluster";
/// `POST` takes a [`NodeFind`](crate::cluster::NodeFind) and gives a [`NodeFound`](crate::cluster::NodeFound).
pub const CLUSTER_FIND: &str = "/api/v1/cluster/find";
/// `POST` takes [`UpgradeQuery`](crate::cluster::UpgradeQuery) and gives a [`ClusterUpgrade`](crate::cluster::ClusterUpgrade).
pub const CLUSTER_UPGRADE: &str = "/api/v1/cluster/upgrade";
/// `POST` generates the CA that will replace the one for HTTPS, and gives [`HttpsCas`](crate::cluster::HttpsCas).
pub const CLUSTER_HTTPS_CA: &str = "/api/v1/cluster/https-ca";
/// `POST` retires the old CA for HTTPS and gives [`HttpsCas`](crate::cluster::HttpsCas).
pub const CLUSTER_HTTPS_CA_RETIRE: &str = "/api/v1/cluster/https-ca/retire";
/// `POST` replaces the CA that signs the nodes' certificates for each other (204).
pub const CLUSTER_NODE_CA: &str = "/api/v1/cluster/node-ca";
/// `POST` takes a [`ClusterBackup`](crate::cluster::ClusterBackup) and gives the state as a file encrypted with `age`.
pub const CLUSTER_BACKUP: &str = "/api/v1/cluster/backup";
/// `GET` gives [`HostDisks`](crate::disk::HostDisks).
pub const DISKS: &str = "/api/v1/disks";
/// `DELETE` deletes a disk that no VM uses.
pub const DISK: &str = "/api/v1/disks/{node}/{file}";
/// `POST` attaches a disk that no VM uses to a VM (query [`AttachQuery`](crate::disk::AttachQuery)) and gives the
/// [`Vm`](crate::vm::Vm).
pub const DISK_ATTACH: &str = "/api/v1/disks/{node}/{file}/attach";
/// `GET` gives a disk that no VM uses as one file.
pub const DISK_EXPORT: &str = "/api/v1/disks/{node}/{file}/export";
/// `POST` creates a [`Vm`](crate::vm::Vm) from a copy of such a disk.
pub const DISK_COPY: &str = "/api/v1/disks/{node}/{file}/copy";
/// `GET` gives a disk of a VM as one file.
pub const VM_EXPORT: &str = "/api/v1/vms/{name}/export";
/// `POST` detaches a data disk and gives the [`Vm`](crate::vm::Vm).
pub const DISK_DETACH: &str = "/api/v1/vms/{name}/disks/{disk}/detach";
/// `GET` gives a list of [`Domain`](crate::domain::Domain).
pub const DOMAINS: &str = "/api/v1/domains";
/// `GET`: the devices in a node's machine.
pub const NODE_DEVICES: &str = "/api/v1/nodes/{name}/devices";
/// `POST` names a device, `DELETE` takes the name away.
pub const NODE_DEVICE: &str = "/api/v1/nodes/{name}/devices/{device}";
/// `POST` lets a host try a place for a pool.
pub const POOL_TRIAL: &str = "/api/v1/nodes/{name}/pools/{pool}/trial";
/// `POST` takes over a domain and gives the [`Vm`](crate::vm::Vm).
pub const DOMAIN_IMPORT: &str = "/api/v1/domains/{node}/{uuid}/import";
/// `POST` gives a VM back to libvirt, with the answer [`Release`](crate::domain::Release).
pub const VM_RELEASE: &str = "/api/v1/vms/{name}/release";
/// `POST` (query [`MigrateQuery`](crate::migration::MigrateQuery)) gives a
/// [`MigrationPlan`](crate::migration::MigrationPlan).
pub const VM_MIGRATE: &str = "/api/v1/vms/{name}/migrate";
/// `DELETE` cancels the move of a VM and gives the [`Vm`](crate::vm::Vm).
pub const VM_MIGRATION: &str = "/api/v1/vms/{name}/migration";
/// `PUT` (query [`ReplicateQuery`](crate::replica::ReplicateQuery)) and `DELETE` give the [`Vm`](crate::vm::Vm).
pub const VM_REPLICA: &str = "/api/v1/vms/{name}/replica";
/// `GET` gives a [`VmSafety`](crate::safety::VmSafety) for each VM.
pub const SAFETY: &str = "/api/v1/safety";
/// `POST` (query [`FailoverQuery`](crate::replica::FailoverQuery)) gives a [`FailoverPlan`](crate::replica::FailoverPlan).
pub const VM_FAILOVER: &str = "/api/v1/vms/{name}/failover";
/// `POST` (query [`EvacuateQuery`](crate::migration::EvacuateQuery)) gives a [`Node`](crate::node::Node).
pub const NODE_EVACUATE: &str = "/api/v1/nodes/{name}/evacuate";
/// `POST` gives a [`Node`](crate::node::Node).
pub const NODE_RESTORE: &str = "/api/v1/nodes/{name}/restore";
/// `GET` and `PATCH` (a [`SettingsUpdate`](crate::settings::SettingsUpdate)) give the
/// [`ClusterSettings`](crate::settings::ClusterSettings).
pub const CLUSTER_SETTINGS: &str = "/api/v1/cluster/settings";
/// `PATCH` (the same) gives the node's [`Overcommit`](crate::settings::Overcommit).
pub const NODE_SETTINGS: &str = "/api/v1/nodes/{name}/settings";
/// `GET` lists the [`Drive`](crate::drive::Drive)s of all hosts.
pub const DRIVES: &str = "/api/v1/drives";
/// `GET` gives a [`HostPower`](crate::power::HostPower).
pub const NODE_POWER: &str = "/api/v1/nodes/{name}/power";
/// `POST` (query [`RebootQuery`](crate::power::RebootQuery)), `GET` and `DELETE` give a [`Reboot`](crate::power::Reboot).
pub const CLUSTER_REBOOT: &str = "/api/v1/cluster/reboot";
/// `POST` (query [`UpdateQuery`](crate::power::UpdateQuery)) gives a [`Reboot`](crate::power::Reboot).
pub const CLUSTER_UPDATE: &str = "/api/v1/cluster/update";
/// `POST` (query [`ShutdownQuery`](crate::power::ShutdownQuery)) and `DELETE` give a [`Shutdown`](crate::power::Shutdown).
pub const CLUSTER_SHUTDOWN: &str = "/api/v1/cluster/shutdown";
/// `POST` restores a deleted VM and gives the [`Vm`](crate::vm::Vm).
pub const VM_UNDELETE: &str = "/api/v1/vms/{name}/undelete";
/// `GET` lists what is [`Unrecorded`](crate::disk::Unrecorded).
pub const UNRECORDED: &str = "/api/v1/unrecorded";
/// `POST` records that for one VM.
pub const VM_ADOPT: &str = "/api/v1/vms/{name}/adopt";
/// `GET` gives [`CloudDefaults`](crate::cloud_init::CloudDefaults), to operators; `PUT` replaces them and gives a
/// [`CloudInitSaved`](crate::cloud_init::CloudInitSaved). The `ETag` is the defaults' generation.
pub const CLUSTER_CLOUD_INIT: &str = "/api/v1/cluster/cloud-init";
/// `GET` gives a [`Net`](crate::net::Net).
pub const NET: &str = "/api/v1/net";
/// `GET` lists [`Forward`](crate::forward::Forward)s; `POST` takes [`ForwardCreate`](crate::forward::ForwardCreate) and gives the forward.
pub const NET_FORWARDS: &str = "/api/v1/net/forwards";
/// `DELETE` (204).
pub const NET_FORWARD: &str = "/api/v1/net/forwards/{id}";
/// `GET` lists [`NetRule`](crate::firewall::NetRule)s; `POST` takes [`NetRulesChange`](crate::firewall::NetRulesChange).
pub const NET_RULES: &str = "/api/v1/net/rules";
/// `GET` gives a [`NetCheck`](crate::firewall::NetCheck).
pub const NET_CHECK: &str = "/api/v1/net/check";
/// `GET` lists [`NetStorage`](crate::firewall::NetStorage); `POST` takes a
/// [`StorageExceptionChange`](crate::firewall::StorageExceptionChange), and gives the same list.
pub const NET_STORAGE: &str = "/api/v1/net/storage";
/// `GET` gives a [`VmAccess`](crate::firewall::VmAccess).
pub const VM_ACCESS: &str = "/api/v1/vms/{name}/access";
/// `GET` gives the answering host's [`ForwardObstacle`](crate::forward::ForwardObstacle).
pub const NET_OBSTACLE: &str = "/api/v1/net/obstacle";
/// `GET` lists [`NetPeer`](crate::net::NetPeer)s; `POST` takes [`NetPeerCreate`](crate::net::NetPeerCreate) and gives the peer.
pub const NET_PEERS: &str = "/api/v1/net/peers";
/// `GET` gives a [`NetPeer`](crate::net::NetPeer); `DELETE` (204).
pub const NET_PEER: &str = "/api/v1/net/peers/{name}";
/// `GET` lists [`JoinToken`](crate::token::JoinToken)s; `POST` takes [`JoinTokenCreate`](crate::token::JoinTokenCreate) and
/// gives [`JoinTokenCreated`](crate::token::JoinTokenCreated).
pub const JOIN_TOKENS: &str = "/api/v1/cluster/join-tokens";
/// `DELETE` (204).
pub const JOIN_TOKEN: &str = "/api/v1/cluster/join-tokens/{id}";
/// `GET` lists [`ApiToken`](crate::token::ApiToken)s; `POST` takes [`ApiTokenCreate`](crate::token::ApiTokenCreate) and gives
/// [`ApiTokenCreated`](crate::token::ApiTokenCreated).
pub const TOKENS: &str = "/api/v1/tokens";
/// `DELETE` (204).
pub const TOKEN: &str = "/api/v1/tokens/{id}";
/// `GET` lists [`Event`](crate::event::Event)s (query [`EventsQuery`](crate::event::EventsQuery)), or streams
/// [`StreamItem`](crate::event::StreamItem)s where `Accept` is `text/event-stream`.
pub const EVENTS: &str = "/api/v1/events";

/// `GET` gives the [`History`](crate::history::History) of a name (query [`HistoryQuery`](crate::history::HistoryQuery)).
pub const HISTORY: &str = "/api/v1/history/{kind}/{name}";
/// `GET` lists [`AuditEntry`](crate::history::AuditEntry)s (query [`AuditQuery`](crate::history::AuditQuery)), to admins.
pub const AUDIT: &str = "/api/v1/audit";

/// `GET` lists [`Backup`](crate::backup::Backup)s, oldest first.
pub const BACKUPS: &str = "/api/v1/backups";
/// `GET` gives a [`Backup`](crate::backup::Backup); `DELETE` (204).
pub const BACKUP: &str = "/api/v1/backups/{id}";
/// `POST` checks a backup (query [`VerifyQuery`](crate::backup::VerifyQuery)) and gives it.
pub const BACKUP_VERIFY: &str = "/api/v1/backups/{id}/verify";
/// `POST` restores a backup (query [`RestoreQuery`](crate::backup::RestoreQuery)) and gives
/// [`Restored`](crate::backup::Restored).
pub const BACKUP_RESTORE: &str = "/api/v1/backups/{id}/restore";
/// `POST` undoes the restore over a VM (query [`UndoRestoreQuery`](crate::backup::UndoRestoreQuery)) and gives the same.
pub const VM_UNDO_RESTORE: &str = "/api/v1/vms/{name}/undo-restore";
/// `GET` lists a directory in a backup (query [`BackupFileQuery`](crate::backup::BackupFileQuery)).
pub const BACKUP_DIRECTORY: &str = "/api/v1/backups/{id}/directory";
/// `GET` gives the bytes of a file in a backup (the same query).
pub const BACKUP_FILE: &str = "/api/v1/backups/{id}/file";
/// `POST` puts files of a backup into a guest (query [`RestoreFiles`](crate::backup::RestoreFiles)) and gives
/// [`FilesRestored`](crate::backup::FilesRestored).
pub const VM_RESTORE_FILES: &str = "/api/v1/vms/{name}/restore-files";
/// `POST` backs a VM up (query [`BackupQuery`](crate::backup::BackupQuery)) and gives the backup.
pub const VM_BACKUPS: &str = "/api/v1/vms/{name}/backups";
/// `POST` does the same for the cluster's state.
pub const CLUSTER_BACKUPS: &str = "/api/v1/cluster/backups";
/// `GET` lists a [`BackupStatus`](crate::backup::BackupStatus) for the cluster's state and for each VM.
pub const BACKUP_STATUS: &str = "/api/v1/backup-status";
/// `GET` lists [`BackupSchedule`](crate::backup::BackupSchedule)s; `PUT` sets or ends one.
pub const BACKUP_SCHEDULES: &str = "/api/v1/backup-schedules";
/// `POST`: let smaller retention rules of backups take effect now.
pub const BACKUP_SCHEDULES_NOW: &str = "/api/v1/backup-schedules/now";
/// `POST` copies a backup (query [`BackupCopyQuery`](crate::backup::BackupCopyQuery)) and gives the copy.
pub const BACKUP_COPY: &str = "/api/v1/backups/{id}/copy";
/// `GET` gives the screen at the end of its last boot test, as PNG.
pub const BACKUP_SCREEN: &str = "/api/v1/backups/{id}/screen";
/// `POST`: keep a backup from expiring.
pub const BACKUP_KEEP: &str = "/api/v1/backups/{id}/keep";
/// `GET` lists [`BackupTarget`](crate::backup::BackupTarget)s.
pub const BACKUP_TARGETS: &str = "/api/v1/backup-targets";
/// `PUT` takes a [`BackupTargetSet`](crate::backup::BackupTargetSet) and gives the target; `DELETE` (204).
pub const BACKUP_TARGET: &str = "/api/v1/backup-targets/{name}";
/// `GET` gives a [`RecoverySheet`](crate::backup::RecoverySheet), or its text if `Accept` is `text/plain`.
pub const BACKUP_TARGET_SHEET: &str = "/api/v1/backup-targets/{name}/sheet";
/// `POST` records that the sheet is kept elsewhere, and gives the target.
pub const BACKUP_TARGET_CONFIRM: &str = "/api/v1/backup-targets/{name}/confirm";
/// `POST` lists the target again, frees the space of deleted backups, and gives the target.
pub const BACKUP_TARGET_PRUNE: &str = "/api/v1/backup-targets/{name}/prune";
/// `GET` gives [`NotifySettings`](crate::backup::NotifySettings); `PUT` changes them.
pub const NOTIFY: &str = "/api/v1/notify";
/// `POST` sends a message for a test (204).
pub const NOTIFY_TEST: &str = "/api/v1/notify/test";
/// `GET` gives the list of [`ObjectKind`](crate::object::ObjectKind).
pub const OBJECT_KINDS: &str = "/api/v1/objects";
/// `GET` gives a list of [`Object`](crate::object::Object); `POST` takes an [`ObjectBatch`](crate::object::ObjectBatch).
pub const OBJECTS: &str = "/api/v1/objects/{kind}";

/// The path of one backup or backup target, or of an operation on it, such as [`BACKUP_VERIFY`].
pub fn backup(template: &'static str, id_or_name: impl Display) -> String {
    filled(template, id_or_name)
}

pub fn history(object: &ObjectName) -> String {
    filled(&filled(HISTORY, object.kind()), object.name())
}

fn filled(template: &str, value: impl Display) -> String {
    let (before, rest) = template.split_once('{').unwrap_or((template, "}"));
    let after = rest.split_once('}').map_or("", |(_, after)| after);
    format!("{before}{value}{after}")
}

/// The path of one VM or of an operation on it: `template` is one of [`VM`], [`VM_START`], [`VM_STOP`],
/// [`VM_CLOUD_INIT`].
pub fn vm(template: &'static str, name: &VmName) -> String {
    filled(template, name)
}

/// The path of one template or catalog entry, or of an operation on it, such as [`TEMPLATE_VERSIONS`].
pub fn template(template: &'static str, name: &TemplateName) -> String {
    filled(template, name)
}

/// The path of one node or of an operation on it: `template` is one of [`NODE`], [`NODE_DOCTOR`], [`NODE_CORDON`],
/// [`NODE_UNCORDON`].
pub fn node(template: &'static str, name: &NodeName) -> String {
    filled(template, name)
}

/// The path of one peer: `template` is [`NET_PEER`].
pub fn net_peer(template: &'static str, name: &PeerName) -> String {
    filled(template, name)
}

pub fn net_forward(id: waifud_model::ids::ForwardId) -> String {
    filled(NET_FORWARD, id)
}

pub fn objects(kind: &str) -> String {
    filled(OBJECTS, kind)
}

pub fn task(id: TaskId) -> String {
    filled(TASK, id)
}

/// The path of something that a node has, such as [`DISK`]. `text` stays one segment, whatever its characters.
pub fn on_node(template: &'static str, node: &NodeName, text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    filled(&filled(template, node), utf8_percent_encode(text, ESCAPED))
}

/// Adds the fields of a query type to a path.
///
/// A node refuses parameters that it does not know, so a parameter that 0.4.0 lacks must be skipped while it has its default.
///
/// # Panics
/// If a field is a list or a struct, which the server could not parse either.
#[expect(clippy::expect_used, reason = "it depends only on the type, and a request must not lose `dry_run`")]
pub fn queried(path: &str, query: &impl Serialize) -> String {
    let query = serde_urlencoded::to_string(query).expect("the fields of a query are plain values");
    if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
}

/// The path of one token: `template` is [`TOKEN`] or [`JOIN_TOKEN`].
pub fn token(template: &'static str, id: TokenId) -> String {
    filled(template, id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{agent::FileQuery, snapshot::CopyQuery, template::VersionUpload, vm_change::DeleteQuery};

    #[test]
    fn paths_are_filled_in() {
        let name = VmName::new("web-1").unwrap();
        assert_eq!(vm(VM, &name), "/api/v1/vms/web-1");
        assert_eq!(vm(VM_START, &name), "/api/v1/vms/web-1/start");
        assert_eq!(history(&"vm/web-1".parse().unwrap()), "/api/v1/history/vm/web-1");
        assert_eq!(token(JOIN_TOKEN, TokenId::from_random(1)), "/api/v1/cluster/join-tokens/0000000000000001");
    }

    #[test]
    fn texts_are_escaped() {
        let node = NodeName::new("n1").unwrap();
        assert_eq!(on_node(DISK_COPY, &node, "a-1_b.raw/?# ä"), "/api/v1/disks/n1/a-1_b.raw%2F%3F%23%20%C3%A4/copy");
        let query = FileQuery { path: Some("/a b&mode=7?#ä".to_owned()), mode: Some("640".to_owned()) };
        assert_eq!(queried("/x", &query), "/x?path=%2Fa+b%26mode%3D7%3F%23%C3%A4&mode=640");
    }

    #[test]
    fn queries_have_only_the_given_parameters() {
        assert_eq!(queried("/x", &DeleteQuery::default()), "/x");
        let to = VmName::new("b").unwrap();
        let copy = CopyQuery { to, snapshot: None, stopped: true, active: false, dry_run: true };
        assert_eq!(queried("/x", &copy), "/x?to=b&stopped=true&dry_run=true");
        let query = "user=debian&arch=x86_64&least_cpu=x86-64-v2-AES&firmware=uefi&os=windows";
        let upload: VersionUpload = serde_urlencoded::from_str(query).unwrap();
        assert_eq!(queried("/x", &upload), format!("/x?{query}"));
    }
}
