//! Events as sentences, for `waifuctl history` and the panel. The cluster stores them as changed fields.

use crate::event::{Change, Subject};
use waifud_model::{event::EventKind, name::TemplateName};

/// These only count or identify. What they mean follows from the other fields.
const SILENT: &str =
    "generation disk_life instance task grace phase ended surplus comparisons of_version sha256 origin mac key labels";
const LINE_MAX: usize = 160;

/// What has happened, as the end of a sentence that begins with its subject: `moved from n1 to n2`.
pub fn predicate(subject: &Subject, kind: EventKind, changes: &[Change]) -> String {
    let fields = Fields(changes);
    let (why, said) = (fields.value("error"), |text: &str| text.to_owned());
    let because = |word: &str| why.map_or_else(|| said(word), |why| format!("{word}: {why}"));
    let text = match (kind, subject) {
        (EventKind::Started, _) => said("started"),
        (EventKind::Stopped, _) if why == Some("its power was taken away") => said("was powered off"),
        (EventKind::Stopped, _) if why.is_some() => because("stopped"),
        (EventKind::Stopped, _) => said(if fields.has("desired") { "was shut down from inside" } else { "shut down" }),
        (EventKind::Crashed, _) => because("crashed"),
        (EventKind::Failed, _) => because("failed"),
        (EventKind::Deleting, _) if fields.has("released") => said("is being given back to libvirt"),
        (EventKind::Deleting, _) if fields.has("expired") => said("has expired, and is being deleted"),
        (EventKind::Deleting, _) => said("is being deleted"),
        (EventKind::Deleted, Subject::Token { .. }) => said("was revoked"),
        (EventKind::Deleted, Subject::Node { .. }) => said("was removed"),
        (EventKind::Deleted, _) => said("was deleted"),
        (EventKind::Created, _) => fields.first(&PHRASES[..4]).unwrap_or_else(|| created(subject, fields)),
        (EventKind::Changed | EventKind::Opened, _) => fields.first(PHRASES).unwrap_or_else(|| settings(fields)),
    };
    plain(&text)
}

/// A client drops the words of a node, so that what it prints as JSON keeps its form.
pub(crate) fn unread<'de, D: serde::Deserializer<'de>>(words: D) -> Result<String, D::Error> {
    serde::Deserialize::deserialize(words).map(|serde::de::IgnoredAny| String::new())
}

#[derive(Clone, Copy)]
struct Fields<'a>(&'a [Change]);

impl<'a> Fields<'a> {
    fn has(self, field: &str) -> bool {
        self.0.iter().any(|change| change.field == field)
    }

    fn value(self, field: &str) -> Option<&'a str> {
        self.0.iter().find(|change| change.field == field)?.new.as_deref()
    }

    fn old(self, field: &str) -> Option<&'a str> {
        self.0.iter().find(|change| change.field == field)?.old.as_deref()
    }

    fn first(self, phrases: &[(&str, &str)]) -> Option<String> {
        phrases.iter().find_map(|(condition, text)| {
            let holds = |part: &str| match (part.split_once('='), part.strip_prefix('-')) {
                (Some((field, value)), _) => self.value(field) == Some(value),
                (None, Some(field)) => self.old(field).is_some(),
                (None, None) => self.has(part),
            };
            condition.split('+').all(holds).then(|| self.fill(text)).flatten()
        })
    }

    /// None if a value is missing.
    fn fill(self, text: &str) -> Option<String> {
        let part = |(at, part): (usize, &str)| match part.strip_prefix('-') {
            _ if at % 2 == 0 => Some(part.to_owned()),
            Some(field) => self.old(field).map(str::to_owned),
            None => self.value(part).map(str::to_owned),
        };
        text.split(['{', '}']).enumerate().map(part).collect()
    }
}

/// The first row decides whose fields the event has, and whose text can be filled in. `-` stands for a field's old value. Only
/// the first four are for new objects.
const PHRASES: &[(&str, &str)] = &[
    ("undeleted", "was undeleted"),
    ("adopted", "was adopted from its node"),
    ("imported", "was imported from the libvirt domain {imported}"),
    ("restored+ip", "was restored from the backup {restored}"),
    ("restored", "was restored to the snapshot {restored}"),
    ("replaced_by", "was replaced by a VM from a backup; it was called {-name}"),
    ("undone_for", "was set aside, because its restore was undone; it was called {-name}"),
    ("back_for", "is back in place of the VM from a backup; it was called {-name}"),
    ("boot_once", "was asked to boot from its CD"),
    ("reboots", "was asked to reboot"),
    ("migration=copying", "began to move to {migration_to}"),
    ("migration=copying", "began to move to another node"),
    ("migration=stopping", "is being stopped for its move"),
    ("migration=cancelling", "was asked to cancel its move"),
    ("migration=switched", "moved from {-node} to {node}"),
    ("migration=undone", "did not move: {error}"),
    ("stays", "stays on its node: {stays}"),
    ("failover", "failed over from {-node} to {node}, {failover}"),
    ("surplus", "has a complete replica again, {replica}"),
    ("replica", "was set to be replicated {replica}"),
    ("replica", "no longer has a replica"),
    ("next_replica", "began a new replica on {next_replica}"),
    ("next_replica", "gave up its new replica on {-next_replica}"),
    ("lease", "is ready to fail over"),
    ("unprotected", "is not ready to fail over: {unprotected}"),
    ("unmet", "cannot be made as safe as was asked: {unmet}"),
    ("origin_of_replica=off", "was set to have no replica"),
    ("origin_of_replica=own", "now has its own setting for a replica"),
    ("origin_of_replica=ended rule", "loses its replica in a day, because no rule asks for it"),
    ("origin_of_replica", "follows the safety rules for its replica"),
    ("origin_of_failover=off", "was set to fail over only on request"),
    ("safety_rule+terms", "got a safety rule for {safety_rule}: {terms}"),
    ("safety_rule", "ended the safety rule for {-safety_rule}"),
    ("cluster_pool+place", "got the pool {cluster_pool}: {place}"),
    ("cluster_pool", "lost the pool {-cluster_pool}"),
    ("comparisons", "was asked to compare its replica"),
    ("disk_life", "was recreated from {image}"),
    ("disk_life", "was recreated from its template"),
    ("name", "was renamed; it was called {-name}"),
    ("snapshot", "got the snapshot {snapshot}"),
    ("snapshot", "had its snapshot {-snapshot} deleted"),
    ("detached", "had its disk {detached} detached"),
    ("detached", "gave up its detached disk {-detached}"),
    ("forward", "got the forward {forward}"),
    ("forward", "lost the forward {-forward}"),
    ("net_rule", "got the rule {net_rule}"),
    ("net_rule", "lost the rule {-net_rule}"),
    ("storage", "reported: {storage}"),
    ("retention", "got a retention rule for {retention}"),
    ("schedule=none", "ended a schedule of snapshots"),
    ("schedule", "got a schedule of snapshots: {schedule}"),
    ("backup_schedule=none", "ended a schedule of backups"),
    ("backup_schedule", "got a schedule of backups: {backup_schedule}"),
    ("backup_failed", "has a failed backup: {backup_failed}"),
    ("backup", "has the backup {backup}"),
    ("backup", "had its backup {-backup} deleted"),
    ("prune=begun", "began to prune {backup_target}"),
    ("prune=failed", "failed to prune {backup_target}"),
    ("prune", "pruned {backup_target}"),
    ("found", "listed the backups in {backup_target} again"),
    ("sheet_confirmed", "had the recovery sheet of {backup_target} confirmed"),
    ("backup_target", "set up the backup target {backup_target}"),
    ("backup_target", "removed the backup target {-backup_target}"),
    ("console=serial", "had its serial console opened"),
    ("console=serial (read only)", "had its serial console watched"),
    ("console=screen", "had its screen opened"),
    ("console=command", "ran a command through its guest agent"),
    ("console=file (read)", "had a file read through its guest agent"),
    ("console=file (written)", "had a file sent to it through its guest agent"),
    ("console=ssh", "had a shell opened over SSH"),
    ("reboot=requested", "was asked to reboot {nodes}"),
    ("reboot=stopped", "stopped its reboot: {error}"),
    ("reboot=cancelled", "had its reboot cancelled"),
    ("reboot=done", "has had its turn in the reboot"),
    ("reboot", "is {reboot}"),
    ("shutdown", "was asked to shut down"),
    ("evacuated=true", "is being evacuated"),
    ("evacuated", "gets its VMs back"),
    ("cordoned=true", "was cordoned"),
    ("cordoned", "was uncordoned"),
    ("mesh", "joined the guests' network"),
    ("-fingerprint", "renewed its key"),
    ("pools", "now has the pools {pools}"),
    ("-version", "had a version deleted"),
    ("version", "got a new version"),
    ("download", "ended the download of {-download}"),
    ("catalog", "got the catalog entry {catalog}"),
    ("catalog", "deleted the catalog entry {-catalog}"),
    ("sso_issuer", "signs people in with {sso_issuer}"),
    ("sso_issuer", "no longer signs people in with {-sso_issuer}"),
    ("sso_group", "gives the group {sso_group} the role {role}"),
    ("sso_group", "no longer gives the group {-sso_group} access"),
    ("rule", "got the new rights of the group {rule}"),
    ("link", "was used to sign in"),
    ("notify=none", "no longer sends notifications"),
    ("notify", "sends notifications by {notify}"),
    ("-feature_level", "was upgraded to feature level {feature_level}"),
    ("next_https_ca", "got a new CA for HTTPS"),
    ("-https_ca", "retired its old CA for HTTPS"),
    ("https_ca", "got its CA for HTTPS"),
    ("-ca_cert", "replaced the CA of its nodes"),
    ("history", "was recovered"),
    ("-ahead", "no longer lacks a VM"),
    ("ahead", "learnt of a VM that its state had lost"),
    ("desired=running", "was asked to start"),
    ("desired=stopped", "was asked to stop"),
    ("desired=paused", "was asked to pause"),
];

fn created(subject: &Subject, fields: Fields<'_>) -> String {
    let template = fields.value("image").filter(|image| !image.starts_with(&format!("{}@", TemplateName::none())));
    match (subject, template) {
        (Subject::Vm { .. }, Some(template)) => format!("was created from {template}"),
        (Subject::Node { .. }, _) => "joined the cluster".to_owned(),
        (Subject::Template { .. }, _) => "was added".to_owned(),
        (Subject::Token { .. }, _) if fields.has("group") => "was created for a sign-in".to_owned(),
        _ => "was created".to_owned(),
    }
}

fn settings(fields: Fields<'_>) -> String {
    let told = fields.0.iter().filter(|change| !SILENT.split(' ').any(|silent| silent == change.field));
    let mut texts = Vec::from_iter(told.map(setting));
    texts.extend(fields.has("instance").then(|| "was set to run cloud-init again".to_owned()));
    match texts.split_last() {
        None => "got a command that changed nothing".to_owned(),
        Some((only, [])) => only.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
    }
}

fn setting(Change { field, old, new }: &Change) -> String {
    let (group, member) = field.split_once('.').unwrap_or((field, ""));
    let (old, new) = (old.as_deref(), new.as_deref());
    let name = match group {
        "disks" => format!("disk {member}"),
        "disk_pools" => format!("pool of the disk {member}"),
        "cpus" => "number of CPUs".to_owned(),
        "disk" => "root disk".to_owned(),
        "count_memory" => "way of counting memory".to_owned(),
        "overcommit_disk" => "factor for disks".to_owned(),
        "memory_max" => "maximum memory".to_owned(),
        "user_data" => "cloud-config".to_owned(),
        "advertise" => "address".to_owned(),
        _ => field.replace(['_', '.'], " ").replace("cpu", "CPU").replace("ssh", "SSH").replace("tpm", "TPM"),
    };
    let word = |value| match value {
        "true" => "yes",
        "false" => "no",
        other => other,
    };
    match (group, old, new.filter(|new| !new.is_empty() || group == "labels")) {
        ("labels", _, None) => format!("lost the label {member}"),
        ("labels", _, Some(value)) => format!("got the label {member}={value}"),
        ("disks", None, Some(size)) => format!("got a disk named {member} ({size})"),
        ("disks", _, None) => format!("had its disk {member} deleted"),
        ("cd", _, Some("none")) => "had its CD ejected".to_owned(),
        ("cd", _, Some(cd)) => format!("had the CD {cd} inserted"),
        ("image", _, None) => "no longer has a template".to_owned(),
        ("unmet", ..) => "can be made as safe as was asked".to_owned(),
        ("protected", _, Some("true")) => "was protected".to_owned(),
        ("protected", ..) => "is no longer protected".to_owned(),
        (.., None) => format!("had its {name} removed"),
        ("user_data" | "vendor_data" | "network_config" | "ssh_keys" | "description", ..) => {
            format!("had its {name} changed")
        }
        (_, None | Some(""), Some(new)) => format!("had its {name} changed to {}", word(new)),
        (_, Some(old), Some(new)) => format!("had its {name} changed from {} to {}", word(old), word(new)),
    }
}

/// A text without digests, and not too long for a line.
fn plain(text: &str) -> String {
    let is_digest = |word: &str| word.len() == 64 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let mut clean = String::new();
    for piece in text.split_inclusive(|c: char| !c.is_ascii_alphanumeric()) {
        let word = piece.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        if is_digest(word) {
            clean.truncate(clean.trim_end_matches('@').len());
        }
        clean += if is_digest(word) { &piece[word.len()..] } else { piece };
    }
    if clean.len() > LINE_MAX { format!("{}…", &clean[..clean.floor_char_boundary(LINE_MAX)]) } else { clean }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Changes are written `field:old:new`.
    fn sentence(kind: EventKind, changes: &str) -> String {
        let change = |text: &str| {
            let mut parts = text.splitn(3, ':').map(|part| Some(part.to_owned()).filter(|part| !part.is_empty()));
            Change { field: parts.next().flatten().unwrap(), old: parts.next().flatten(), new: parts.next().flatten() }
        };
        let vm = Subject::Vm { id: waifud_model::ids::VmId::from_random([1; 16]), name: "web".parse().unwrap() };
        predicate(&vm, kind, &Vec::from_iter(changes.split(' ').map(change)))
    }

    #[test]
    fn events_read_as_a_user_would_write_them() {
        let created = format!("image::debian@{} disk_life::1 cpus::2", "9f3c21ab".repeat(8));
        assert_eq!(sentence(EventKind::Created, &created), "was created from debian");
        for (changes, wanted) in [
            ("disk_life:1:2 instance::3", "was recreated from its template"),
            ("desired:running:stopped grace::60", "was asked to stop"),
            (
                "cpus:2:4 generation::7 tpm:false:true",
                "had its number of CPUs changed from 2 to 4 and had its TPM changed from no to yes",
            ),
            ("user_data::blake3", "had its cloud-config changed"),
            ("labels.env:prod:", "lost the label env"),
            ("migration::switched node:a:b", "moved from a to b"),
            ("failover:manual:automatic", "had its failover changed from manual to automatic"),
            ("forward::8080:80/tcp", "got the forward 8080:80/tcp"),
            ("forward:53/udp:", "lost the forward 53/udp"),
            ("https_ca::1", "got its CA for HTTPS"),
            ("some_new_field::{x}", "had its some new field changed to {x}"),
        ] {
            assert_eq!(sentence(EventKind::Changed, changes), wanted);
        }
    }
}
