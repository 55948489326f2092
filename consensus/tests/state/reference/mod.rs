//! A reference model of the same rules, with maps and loops instead of a database. It shares only the data types with
//! apply.

mod backups;
mod cas;
mod changes;
mod imports;
mod leases;
mod moves;
mod net_peers;
mod nodes;
mod scope;
mod sessions;
mod storage;
mod upstreams;
mod vms;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use waifud_model::{
    ca::CertificateAuthority,
    cloud_init::{CloudDefaults, Datasource, Imds},
    command::{Actor, Command, Envelope, Origin, Reply},
    digest::Blake3,
    event::{EventKind, Subject},
    ids::{Generation, NodeId, TokenId, VmId},
    level,
    name::TemplateName,
    node::Node,
    reject::Reject,
    scope::Scope,
    state::{ClusterInfo, ClusterState},
    time::Timestamp,
    token::{ApiToken, JoinToken, Role},
    vm::{Phase, Vm},
};

/// The parts of an event that are compared: index, sequence number, subject and kind.
pub(crate) type Trace = (u64, u32, Subject, EventKind);

#[derive(Debug, Clone, Default)]
pub(crate) struct Reference {
    pub(crate) state: ClusterState,
    pub(crate) events: Vec<Trace>,
    pub(crate) backups: backups::Backups,
    /// Nodes that once reported less capacity than before. Only these may be overbooked.
    pub(crate) shrunk: BTreeSet<NodeId>,
    requests: BTreeMap<(String, String), Remembered>,
    added: BTreeMap<(TemplateName, Blake3), u64>,
    last_subnet: u32,
    last_peer: Option<u32>,
    last_host: BTreeMap<NodeId, u32>,
    /// The index of the current command.
    index: u64,
}

#[derive(Debug, Clone)]
struct Remembered {
    body: Blake3,
    reply: Reply,
    until: Timestamp,
}

#[derive(Clone)]
enum Who {
    /// With the VMs that they may access.
    Person(Role, Scope),
    Node(NodeId),
}

fn bad(field: &str) -> Reject {
    Reject::BadSpec { field: field.to_owned(), why: String::new() }
}

/// Refused values are compared by field only, because the wording is not a rule.
pub(crate) fn plain(reject: Reject) -> Reject {
    match reject {
        Reject::BadSpec { field, .. } => bad(&field),
        other => other,
    }
}

impl Reference {
    pub(crate) fn apply(&mut self, index: u64, envelope: &Envelope) -> Result<(Reply, bool), Reject> {
        let mut next = self.clone();
        next.index = index;
        let outcome = next.attempt(envelope)?;
        *self = next;
        Ok(outcome)
    }

    fn attempt(&mut self, envelope: &Envelope) -> Result<(Reply, bool), Reject> {
        let Envelope { request, actor, at, command } = envelope;
        let now = self.state.log_time.max(*at);
        self.state.log_time = now;
        let who = self.who(actor, command)?;
        self.requests.retain(|_, remembered| now < remembered.until);
        let key = (actor.requester(), request.key.clone());
        if let Some(known) = self.requests.get(&key) {
            return if known.body == request.body { Ok((known.reply.clone(), true)) } else { Err(Reject::KeyReused) };
        }
        let earlier = self.state.vms.clone();
        let reply = match command {
            Command::Session(command) => self.session(actor, &who, command)?,
            _ => self.before(&who, command).and_then(|()| self.command(who.clone(), command))?,
        };
        if let Command::CreateApiToken(token) = command {
            self.note_creators(actor, token.id);
        }
        scope::after(&who, &reply)?;
        self.quota(actor, &earlier)?;
        let lifetime = match request.origin {
            Origin::Client => Duration::from_hours(24),
            Origin::Internal => Duration::from_mins(10),
        };
        self.requests.insert(key, Remembered { body: request.body, reply: reply.clone(), until: now.plus(lifetime) });
        Ok((reply, false))
    }

    fn who(&self, actor: &Actor, command: &Command) -> Result<Who, Reject> {
        let Some(_) = self.state.cluster else {
            let Command::InitCluster(init) = command else { return Err(Reject::NotInitialised) };
            return match actor {
                Actor::Local { node, .. } if *node == init.node.id => Ok(Who::Person(Role::Admin, Scope::default())),
                Actor::Node(node) if *node == init.node.id => Ok(Who::Node(*node)),
                _ => Err(Reject::UnknownActor),
            };
        };
        match actor {
            Actor::Local { node, .. } if self.state.nodes.contains_key(node) => {
                Ok(Who::Person(Role::Admin, Scope::default()))
            }
            Actor::Node(node) if self.state.nodes.contains_key(node) => Ok(Who::Node(*node)),
            Actor::Token(id) => match self.state.api_tokens.get(id) {
                Some(token) if token.has_expired(self.state.log_time) => Err(Reject::UnknownActor),
                Some(token) => Ok(Who::Person(token.role, token.scope.clone())),
                None => Err(Reject::UnknownActor),
            },
            _ => Err(Reject::UnknownActor),
        }
    }

    fn command(&mut self, who: Who, command: &Command) -> Result<Reply, Reject> {
        if self.state.cluster.is_some() {
            self.may(&who, command)?;
        }
        let now = self.state.log_time;
        match command {
            Command::InitCluster(init) => {
                if self.state.cluster.is_some() {
                    return Err(Reject::AlreadyInitialised);
                }
                self.state.cluster = Some(ClusterInfo {
                    id: init.cluster,
                    ca_cert: init.ca_cert.clone(),
                    ca_key: init.ca_key.clone(),
                    cidr: init.cidr,
                    subnet_prefix: init.subnet_prefix,
                    feature_level: init.level,
                });
                let (certificate, key) = (init.ca_cert.clone(), init.ca_key.clone());
                self.state.https_cas = vec![CertificateAuthority { certificate, key }];
                self.event(Subject::Cluster, EventKind::Created);
                Ok(self.admit(&init.node, 0))
            }
            Command::AddHttpsCa(ca) => self.add_https_ca(ca),
            Command::RetireHttpsCa => self.retire_https_ca(),
            Command::ReplaceNodeCa(ca) => self.replace_node_ca(ca),
            Command::AddNode(add) => self.add_node(&add.node, add.token),
            Command::UpdateNode { node, advertise, capacity, platform } => {
                let old = self.node(*node)?;
                if let Some(other) = self.state.nodes.values().find(|n| n.id != *node && n.advertise == *advertise) {
                    return Err(Reject::NodeTaken { what: "address".into(), holder: other.id });
                }
                let was = &old.capacity;
                if capacity.cpus < was.cpus || capacity.memory < was.memory || capacity.disk < was.disk {
                    self.shrunk.insert(*node);
                }
                let platform = platform.clone().or(old.platform);
                Ok(self.changed(Node { advertise: *advertise, capacity: capacity.clone(), platform, ..old }))
            }
            Command::RotateNodeKey { node, fingerprint } => {
                let old = self.node(*node)?;
                if let Some(other) = self.state.nodes.values().find(|n| n.id != *node && n.fingerprint == *fingerprint)
                {
                    return Err(Reject::NodeTaken { what: "key".into(), holder: other.id });
                }
                Ok(self.changed(Node { fingerprint: *fingerprint, ..old }))
            }
            Command::SetMeshEnd { node, end } => {
                let old = self.node(*node)?;
                if let Some(holder) = self.key_holder(end.key).filter(|_| old.mesh.is_none_or(|m| m.key != end.key)) {
                    return Err(Reject::PeerTaken { what: "key".into(), holder });
                }
                Ok(self.changed(Node { mesh: Some(*end), ..old }))
            }
            Command::SetCordon { node, cordoned } => {
                let mut old = self.node(*node)?;
                if !cordoned && old.evacuation.take().is_some() {
                    self.forget_home(*node);
                }
                Ok(self.changed(Node { cordoned: *cordoned, ..old }))
            }
            Command::RemoveNode { node, force } => self.remove_node(*node, *force),
            Command::CreateJoinToken(token) => {
                if token.uses_left == 0 {
                    return Err(bad("uses"));
                }
                self.check_token(token.id, Some(token.expires_at))?;
                self.state.join_tokens.insert(token.id, JoinToken { created_at: now, ..token.clone() });
                Ok(self.done(Subject::Token(token.id), EventKind::Created))
            }
            Command::CreateApiToken(token) => {
                if token.role == Role::Admin && !token.scope.labels().is_empty() {
                    return Err(bad("scope"));
                }
                self.check_token(token.id, token.expires_at)?;
                self.state.api_tokens.insert(token.id, ApiToken { created_at: now, ..(**token).clone() });
                Ok(self.done(Subject::Token(token.id), EventKind::Created))
            }
            Command::RevokeJoinToken(id) => match self.state.join_tokens.remove(id) {
                Some(_) => Ok(self.done(Subject::Token(*id), EventKind::Deleted)),
                None => Err(Reject::NoSuchToken(*id)),
            },
            Command::RevokeApiToken(id) => self.revoke(*id),
            Command::Session(_) => unreachable!("it needs the actor"),
            Command::CreateVm(create) => self.create_vm(create),
            Command::SetPower { vm, desired, grace, expect, asked } => {
                self.set_power(*vm, *desired, *grace, *expect, *asked)
            }
            Command::RebootVm { vm, grace, expect, .. } => self.reboot(*vm, *grace, *expect),
            Command::ChangeVm { vm, change, expect } => self.change_vm(*vm, change, *expect),
            Command::RenameVm { vm, name, expect } => self.rename(*vm, name, *expect),
            Command::ReinitVm { vm, image, expect } => self.reinit(*vm, image, *expect),
            Command::SetNodeLabels { node, labels } => {
                let old = self.node(*node)?;
                Ok(self.changed(Node { labels: labels.applied(&old.labels).unwrap(), ..old }))
            }
            Command::SetCloudInit(set) => {
                let cloud_init = &set.cloud_init;
                if cloud_init.network_config.is_some() && cloud_init.datasource != Datasource::NoCloud {
                    return Err(bad("network_config"));
                }
                if cloud_init.imds == Imds::V2 && cloud_init.datasource != Datasource::Ec2 {
                    return Err(bad("imds"));
                }
                if cloud_init.ssh_keys.iter().any(String::is_empty) {
                    return Err(bad("ssh_keys"));
                }
                let mut vm = self.vm(set.vm)?;
                if vm.phase == Phase::Deleting {
                    return Err(Reject::VmDeleting(vm.id));
                }
                generation(&vm, set.expect)?;
                let before = vm.clone();
                if set.rerun {
                    vm.instance = vm.instance.max(vm.history.highest_instance) + 1;
                }
                vm.spec.cloud_init = set.cloud_init.clone();
                if vm != before {
                    vm.generation = Generation(vm.generation.0 + 1);
                }
                Ok(self.put(vm, EventKind::Changed))
            }
            Command::SetCloudDefaults(set) => {
                let actual = self.state.cloud_defaults.generation;
                if let Some(expected) = set.expect.filter(|expected| *expected != actual) {
                    return Err(Reject::StaleDefaults { expected, actual });
                }
                self.state.cloud_defaults = CloudDefaults {
                    user_data: set.user_data.clone(),
                    vendor_data: set.vendor_data.clone(),
                    generation: Generation(actual.0 + 1),
                };
                self.event(Subject::Cluster, EventKind::Changed);
                Ok(Reply::CloudDefaults(Box::new(self.state.cloud_defaults.clone())))
            }
            Command::AddNetPeer { name, key } => self.add_net_peer(name, *key),
            Command::RemoveNetPeer(name) => match self.state.net_peers.remove(name) {
                Some(_) => Ok(self.done(Subject::Peer(name.clone()), EventKind::Deleted)),
                None => Err(Reject::NoSuchPeer(name.clone())),
            },
            Command::DeleteDisk { node, disk } => {
                let node = self.node(*node)?;
                if disk.is_empty() || disk.contains('/') {
                    return Err(bad("disk"));
                }
                Ok(self.done(Subject::Node(node.id, node.name), EventKind::Changed))
            }
            Command::DeleteVm { vm, expect, now } => {
                let vm = self.vm(*vm)?;
                generation(&vm, *expect)?;
                if vm.spec.protected {
                    return Err(Reject::Protected(vm.id));
                }
                let vm = self.without_move(vm);
                let vm = self.with_deletion(vm);
                Ok(self
                    .put(Vm { phase: Phase::Deleting, delete_now: vm.delete_now || *now, ..vm }, EventKind::Deleting))
            }
            Command::ConfirmVmGone { vm } => {
                let vm = self.vm(*vm)?;
                if vm.phase != Phase::Deleting {
                    return Err(Reject::NotDeleting(vm.id));
                }
                self.remove_vm(&vm);
                Ok(self.done(Subject::Vm(vm.id, vm.last_name().clone()), EventKind::Deleted))
            }
            Command::OpenConsole { vm, .. } => {
                let vm = self.vm(*vm)?;
                Ok(self.put(vm, EventKind::Opened))
            }
            Command::AddTemplateVersion(version) => {
                let reply = self.add_version(version)?;
                self.change_settings(&version.template, |settings| settings.follows = None);
                Ok(reply)
            }
            Command::Template(command) => self.template_command(&who, command),
            Command::Storage(command) => self.storage_command(command),
            Command::Backup(command) => self.backup_command(command),
            Command::Migration(command) => self.move_command(command),
            Command::Host(_)
            | Command::Forward(_)
            | Command::Rule(_)
            | Command::ExpireVm { .. }
            | Command::Sso(_)
            | Command::Safety(_) => {
                unreachable!("a file of its own tests these")
            }
            Command::ChangeTemplateVersion(change) => self.change_version(change),
            Command::DeleteTemplate { template, version } => self.delete_template(template, *version),
            Command::ReportVmEvents(reports) => self.reports(who, reports),
            Command::RaiseFeatureLevel(wanted) => {
                let cluster = self.state.cluster.as_mut().unwrap();
                // Other tests cover the levels that halt a build.
                if (cluster.feature_level, *wanted) != (level::BASE, level::FIFTH) {
                    return Err(Reject::BadFeatureLevel { wanted: *wanted, current: cluster.feature_level });
                }
                cluster.feature_level = *wanted;
                Ok(self.done(Subject::Cluster, EventKind::Changed))
            }
        }
    }

    /// The permissions as one table.
    fn may(&self, who: &Who, command: &Command) -> Result<(), Reject> {
        let (role, owner) = match command {
            Command::InitCluster(_)
            | Command::Session(_)
            | Command::Host(_)
            | Command::Forward(_)
            | Command::Rule(_)
            | Command::Sso(_)
            | Command::Safety(_)
            | Command::ExpireVm { .. } => return Ok(()),
            Command::Backup(command) => (backups::role(command), None),
            Command::Migration(command) => self.move_permission(command)?,
            Command::Template(command) => upstreams::permission(who, command),
            Command::Storage(command) => self.storage_permission(who, command)?,
            Command::AddNode(_) => match who {
                Who::Node(_) => return Ok(()),
                Who::Person(..) => (Some(Role::Admin), None),
            },
            Command::RaiseFeatureLevel(_) | Command::ReportVmEvents(_) => match who {
                Who::Node(_) => return Ok(()),
                Who::Person(..) => (None, None),
            },
            Command::UpdateNode { node, .. }
            | Command::RotateNodeKey { node, .. }
            | Command::SetMeshEnd { node, .. } => (None, Some(*node)),
            Command::SetCordon { node, .. }
            | Command::SetNodeLabels { node, .. }
            | Command::RemoveNode { node, .. } => (Some(Role::Admin), Some(*node)),
            Command::CreateJoinToken(_)
            | Command::RevokeJoinToken(_)
            | Command::CreateApiToken(_)
            | Command::RevokeApiToken(_)
            | Command::SetCloudDefaults(_)
            | Command::AddNetPeer { .. }
            | Command::RemoveNetPeer(_)
            | Command::DeleteDisk { .. }
            | Command::AddHttpsCa(_)
            | Command::RetireHttpsCa
            | Command::ReplaceNodeCa(_) => (Some(Role::Admin), None),
            Command::CreateVm(_)
            | Command::ChangeVm { .. }
            | Command::RenameVm { .. }
            | Command::ReinitVm { .. }
            | Command::SetCloudInit(_)
            | Command::DeleteVm { .. }
            | Command::OpenConsole { .. }
            | Command::ChangeTemplateVersion(_)
            | Command::DeleteTemplate { .. } => (Some(Role::Operator), None),
            Command::AddTemplateVersion(version) => (Some(Role::Operator), Some(version.origin)),
            Command::SetPower { vm, .. } | Command::RebootVm { vm, .. } => match (who, self.vm(*vm)) {
                (Who::Node(_), vm) => (Some(Role::Operator), Some(vm?.node)),
                (Who::Person(..), _) => (Some(Role::Operator), None),
            },
            Command::ConfirmVmGone { vm } => match who {
                Who::Node(_) => (None, Some(self.vm(*vm)?.node)),
                Who::Person(..) => (None, None),
            },
        };
        match (who, role, owner) {
            (Who::Person(has, _), Some(needed), _) if *has >= needed => Ok(()),
            (Who::Person(..), Some(needed), _) => Err(Reject::NotAllowed { needed }),
            (Who::Person(..), None, _) => Err(Reject::NodesOnly),
            (Who::Node(node), _, Some(owner)) if *node == owner => Ok(()),
            (Who::Node(node), _, Some(_)) => Err(Reject::NotYours(*node)),
            (Who::Node(_), Some(needed), None) => Err(Reject::NotAllowed { needed }),
            (Who::Node(_), None, None) => Ok(()),
        }
    }

    fn check_token(&self, id: TokenId, end: Option<Timestamp>) -> Result<(), Reject> {
        if end.is_some_and(|end| end <= self.state.log_time) {
            return Err(bad("expires_at"));
        }
        if self.state.join_tokens.contains_key(&id) || self.state.api_tokens.contains_key(&id) {
            return Err(Reject::IdTaken(id.to_string()));
        }
        Ok(())
    }

    fn node(&self, id: NodeId) -> Result<Node, Reject> {
        self.state.nodes.get(&id).cloned().ok_or(Reject::NoSuchNode(id))
    }

    fn vm(&self, id: VmId) -> Result<Vm, Reject> {
        self.state.vms.get(&id).cloned().ok_or(Reject::NoSuchVm(id))
    }

    fn changed(&mut self, node: Node) -> Reply {
        self.event(Subject::Node(node.id, node.name.clone()), EventKind::Changed);
        self.state.nodes.insert(node.id, node.clone());
        Reply::Node(Box::new(node))
    }

    fn put(&mut self, vm: Vm, kind: EventKind) -> Reply {
        self.event(Subject::Vm(vm.id, vm.last_name().clone()), kind);
        self.state.vms.insert(vm.id, vm.clone());
        Reply::Vm(Box::new(vm))
    }

    fn done(&mut self, subject: Subject, kind: EventKind) -> Reply {
        self.event(subject, kind);
        Reply::Done
    }

    fn event(&mut self, subject: Subject, kind: EventKind) {
        let seq = self.events.iter().filter(|(index, ..)| *index == self.index).count();
        self.events.push((self.index, seq as u32, subject, kind));
    }
}

fn generation(vm: &Vm, expect: Option<Generation>) -> Result<(), Reject> {
    match expect {
        Some(expected) if expected != vm.generation => {
            Err(Reject::Stale { vm: vm.id, expected, actual: vm.generation })
        }
        _ => Ok(()),
    }
}
