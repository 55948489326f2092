//! Reads the state. Every list is sorted, so that all nodes show the same.

mod backups;
mod firewall;
mod forwards;
mod hosts;
mod migrations;
mod room;
mod storage;
mod templates;
mod tokens;

pub use tokens::TokenOrigins;

use super::{
    brief::{NodeBrief, VmBrief},
    digest,
    events::{self, EventQuery, SubjectKey},
    read::ReadError,
    requests,
    rows::{Cells, cloud_defaults, cluster, https_ca, net_peer, node, token, vm},
};
use ipnet::Ipv4Net;
use rusqlite::{Connection, Params, Row};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};
use waifud_model::{
    ca::CertificateAuthority,
    cloud_init::CloudDefaults,
    command::{Actor, Reply, RequestKey},
    digest::Blake3,
    event::{Event, EventPosition, SubjectKind},
    ids::{Generation, NodeId, TokenId, VmId},
    mesh::NetPeer,
    name::{DiskName, NodeName, PeerName, VmName},
    node::Node,
    reject::Reject,
    scope::Scope,
    sso::Sso,
    state::{ClusterInfo, ClusterState},
    time::Timestamp,
    token::{ApiToken, JoinToken},
    vm::{Mac, Vm},
};

/// The state as seen by one connection. Within a read transaction all answers are consistent.
///
/// Every method returns [`ReadError`] if SQLite fails or a row holds something that apply never wrote.
#[derive(Debug, Clone, Copy)]
pub struct View<'a> {
    db: &'a Connection,
}

impl<'a> View<'a> {
    pub const fn new(db: &'a Connection) -> Self {
        Self { db }
    }

    /// The cluster's properties; none before it is initialised.
    pub fn cluster(&self) -> Result<Option<ClusterInfo>, ReadError> {
        self.one(&format!("SELECT {} FROM cluster", cluster::COLUMNS), [], cluster::read)
    }

    /// The CAs for HTTPS: the one in use, then the one that will replace it, if there is one. Empty before the cluster
    /// is initialised.
    pub fn https_cas(&self) -> Result<Vec<CertificateAuthority>, ReadError> {
        self.many(&format!("SELECT {} FROM https_cas ORDER BY number", https_ca::COLUMNS), [], https_ca::read)
    }

    /// The cluster's feature level; zero before it is initialised.
    pub fn level(&self) -> Result<u32, ReadError> {
        let level =
            self.one("SELECT feature_level FROM cluster", [], |row| Cells::of("cluster", row).plain::<u32>())?;
        Ok(level.unwrap_or(0))
    }

    /// The time of the last accepted command; zero before the first.
    pub fn log_time(&self) -> Result<Timestamp, ReadError> {
        let time = self.one("SELECT log_time FROM clock", [], |row| Cells::of("clock", row).time())?;
        Ok(time.unwrap_or_default())
    }

    pub fn node(&self, id: NodeId) -> Result<Option<Node>, ReadError> {
        self.one(&format!("SELECT {} FROM nodes WHERE id = ?1", node::COLUMNS), [node::key(id)], node::read)
    }

    pub fn node_by_name(&self, name: &NodeName) -> Result<Option<Node>, ReadError> {
        self.one(&format!("SELECT {} FROM nodes WHERE name = ?1", node::COLUMNS), [name.as_str()], node::read)
    }

    /// All nodes, sorted by name.
    pub fn nodes(&self) -> Result<Vec<Node>, ReadError> {
        self.many(&format!("SELECT {} FROM nodes ORDER BY name", node::COLUMNS), [], node::read)
    }

    /// The same in short, for work that every node repeats after each change.
    pub fn nodes_brief(&self) -> Result<Vec<NodeBrief>, ReadError> {
        self.many(&format!("SELECT {} FROM nodes ORDER BY name", node::BRIEF_COLUMNS), [], node::read_brief)
    }

    /// The nodes that are no witnesses, sorted by name.
    pub fn hosts(&self) -> Result<Vec<Node>, ReadError> {
        Ok(self.nodes()?.into_iter().filter(|node| !node.is_witness()).collect())
    }

    pub fn is_witness(&self, node: NodeId) -> Result<bool, ReadError> {
        Ok(self.node(node)?.is_some_and(|node| node.is_witness()))
    }

    /// All machines outside the cluster that may reach the guests, sorted by name.
    pub fn net_peers(&self) -> Result<Vec<NetPeer>, ReadError> {
        self.many(&format!("SELECT {} FROM net_peers ORDER BY name", net_peer::COLUMNS), [], net_peer::read)
    }

    /// One such machine, by name.
    pub fn net_peer(&self, name: &PeerName) -> Result<Option<NetPeer>, ReadError> {
        let sql = format!("SELECT {} FROM net_peers WHERE name = ?1", net_peer::COLUMNS);
        self.one(&sql, [name.as_str()], net_peer::read)
    }

    /// The cloud-init data that all guests get; empty until it is set.
    pub fn cloud_defaults(&self) -> Result<CloudDefaults, ReadError> {
        let sql = format!("SELECT {} FROM cloud_defaults", cloud_defaults::COLUMNS);
        Ok(self.one(&sql, [], cloud_defaults::read)?.unwrap_or_default())
    }

    pub fn vm(&self, id: VmId) -> Result<Option<Vm>, ReadError> {
        self.one(&format!("SELECT {} FROM vms WHERE id = ?1", vm::COLUMNS), [id.as_bytes()], vm::read)
    }

    pub fn vm_by_name(&self, name: &VmName) -> Result<Option<Vm>, ReadError> {
        self.one(&format!("SELECT {} FROM vms WHERE name = ?1", vm::COLUMNS), [name.as_str()], vm::read)
    }

    /// One VM, by address. This identifies the guest that sent a request.
    pub fn vm_by_ip(&self, ip: Ipv4Addr) -> Result<Option<Vm>, ReadError> {
        self.one(&format!("SELECT {} FROM vms WHERE ip = ?1", vm::COLUMNS), [ip.to_bits()], vm::read)
    }

    /// All VMs, including those being deleted, sorted by name.
    pub fn vms(&self) -> Result<Vec<Vm>, ReadError> {
        // Sorted here, because SQLite would use the index of names and read the rows in random order.
        let mut vms = self.many(&format!("SELECT {} FROM vms", vm::COLUMNS), [], vm::read)?;
        vms.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(vms)
    }

    /// The same without the guests' documents, for lists.
    pub fn vms_brief(&self) -> Result<Vec<VmBrief>, ReadError> {
        let mut vms = self.many(&format!("SELECT {} FROM vms", vm::BRIEF_COLUMNS), [], vm::read_brief)?;
        vms.sort_unstable_by(|a, b| a.vm.name.cmp(&b.vm.name));
        Ok(vms)
    }

    /// The names of all VMs, with their owners, sorted by name.
    pub fn vm_names(&self) -> Result<Vec<(VmName, NodeId)>, ReadError> {
        self.many("SELECT name, node FROM vms ORDER BY name", [], vm::read_name)
    }

    /// The guests' addresses with the owner of each VM, sorted by address.
    fn addresses(&self) -> Result<Vec<(Ipv4Addr, NodeId)>, ReadError> {
        self.many("SELECT ip, node FROM vms ORDER BY ip", [], |row| {
            let mut cells = Cells::of("vms", row);
            Ok((Ipv4Addr::from_bits(cells.plain()?), cells.id("node", NodeId::new)?))
        })
    }

    /// The same with the guests that an older state lacks. If two have one address, the recorded VM has it.
    pub(super) fn addresses_in_use(&self) -> Result<BTreeMap<Ipv4Addr, NodeId>, ReadError> {
        let unrecorded = self.all_ahead()?.into_iter().map(|ahead| (ahead.vm.ip, ahead.vm.node));
        Ok(unrecorded.chain(self.addresses()?).collect())
    }

    /// For each node, the addresses of its VMs that are not of its subnet, sorted.
    pub fn foreign_addresses(&self) -> Result<BTreeMap<NodeId, Vec<Ipv4Addr>>, ReadError> {
        let subnets: BTreeMap<_, _> = self.nodes_brief()?.into_iter().map(|node| (node.id, node.subnet)).collect();
        let mut foreign: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (ip, node) in self.addresses_in_use()? {
            if !subnets.get(&node).is_some_and(|subnet| subnet.contains(&ip)) {
                foreign.entry(node).or_default().push(ip);
            }
        }
        Ok(foreign)
    }

    /// A node's VMs, including those being deleted, sorted by name.
    pub fn vms_on(&self, id: NodeId) -> Result<Vec<Vm>, ReadError> {
        let sql = format!("SELECT {} FROM vms WHERE node = ?1 ORDER BY name", vm::COLUMNS);
        self.many(&sql, [node::key(id)], vm::read)
    }

    /// All join tokens, including used up and expired ones, sorted by id.
    pub fn join_tokens(&self) -> Result<Vec<JoinToken>, ReadError> {
        let sql = format!("SELECT {} FROM join_tokens ORDER BY id", token::JOIN_COLUMNS);
        self.many(&sql, [], token::read_join)
    }

    pub fn join_token(&self, id: TokenId) -> Result<Option<JoinToken>, ReadError> {
        let sql = format!("SELECT {} FROM join_tokens WHERE id = ?1", token::JOIN_COLUMNS);
        self.one(&sql, [token::key(id)], token::read_join)
    }

    /// All API tokens, including expired ones, sorted by id.
    pub fn api_tokens(&self) -> Result<Vec<ApiToken>, ReadError> {
        let sql = format!("SELECT {} FROM api_tokens ORDER BY id", token::API_COLUMNS);
        self.many(&sql, [], token::read_api)
    }

    pub fn sso(&self) -> Result<Sso, ReadError> {
        Ok(super::rows::named::one(*self, "")?.unwrap_or_default())
    }

    pub fn api_token(&self, id: TokenId) -> Result<Option<ApiToken>, ReadError> {
        let sql = format!("SELECT {} FROM api_tokens WHERE id = ?1", token::API_COLUMNS);
        self.one(&sql, [token::key(id)], token::read_api)
    }

    pub fn events(&self, query: &EventQuery) -> Result<Vec<Event>, ReadError> {
        events::find(*self, query)
    }

    /// The matching commands of people, each with its events, oldest first. The query's limit counts commands.
    pub fn commands(&self, query: &EventQuery) -> Result<Vec<Vec<Event>>, ReadError> {
        events::commands(*self, query)
    }

    /// All objects with this name that the stored events mention.
    pub fn named(&self, kind: SubjectKind, name: &str) -> Result<Vec<SubjectKey>, ReadError> {
        events::named(*self, kind, name)
    }

    /// Whether a token with this scope may see the object. For a deleted VM its last labels count. If their events
    /// are no longer stored, no token with a scope may see it.
    pub fn sees(&self, scope: &Scope, key: &SubjectKey) -> Result<bool, ReadError> {
        events::sees(*self, scope, key)
    }

    pub fn newest_event(&self) -> Result<Option<EventPosition>, ReadError> {
        events::newest(*self)
    }

    /// The place before which some events are no longer stored; none if all events are stored.
    pub fn events_forgotten(&self) -> Result<Option<EventPosition>, ReadError> {
        events::forgotten(*self)
    }

    /// The last place before all events at this time and later.
    pub fn event_before(&self, at: Timestamp) -> Result<EventPosition, ReadError> {
        events::before(*self, at)
    }

    /// Whether the VM's deletion was requested. A missing record does not prove that: it may have been removed with
    /// its node, or the VM may be newer than a restored state.
    pub fn was_deleted(&self, vm: VmId) -> Result<bool, ReadError> {
        events::was_deleted(*self, vm)
    }

    /// Whether a user has asked to erase the VM's disks at once, and its owner has done so.
    pub fn was_deleted_for_good(&self, vm: VmId) -> Result<bool, ReadError> {
        events::was_deleted_for_good(*self, vm)
    }

    /// Template versions whose deletion is in the event history, including those that were added again later.
    pub fn deleted_versions(&self) -> Result<BTreeSet<Blake3>, ReadError> {
        events::deleted_versions(*self)
    }

    /// Whether the disk with that name, which was added in generation `born`, was removed from the VM, or the VM was
    /// deleted.
    pub fn was_disk_removed(&self, vm: VmId, disk: &DiskName, born: Generation) -> Result<bool, ReadError> {
        events::was_removed(*self, vm, disk, born)
    }

    /// Whether the VM was started since it got this disk. Without a name, this is about its current root disk.
    pub fn was_disk_used(&self, vm: VmId, disk: Option<&DiskName>) -> Result<bool, ReadError> {
        events::was_used(*self, vm, disk)
    }

    /// The result of an earlier request with the same key, if it is still stored: its reply, or an error if the key
    /// was used for another request.
    pub fn remembered(&self, actor: &Actor, request: &RequestKey) -> Result<Option<Result<Reply, Reject>>, ReadError> {
        requests::find(*self, &actor.requester(), request)
    }

    /// Everything except events and remembered requests.
    pub fn whole(&self) -> Result<ClusterState, ReadError> {
        Ok(ClusterState {
            cluster: self.cluster()?,
            https_cas: self.https_cas()?,
            nodes: self.nodes()?.into_iter().map(|node| (node.id, node)).collect(),
            vms: self.vms()?.into_iter().map(|vm| (vm.id, vm)).collect(),
            templates: self.templates()?.into_iter().map(|t| ((t.template.clone(), t.version), t)).collect(),
            template_settings: self.all_template_settings()?.into_iter().map(|s| (s.template.clone(), s)).collect(),
            claims: self.claims()?.into_iter().map(|claim| (claim.job.template.clone(), claim)).collect(),
            catalog: self.catalog()?,
            schedules: self.schedules()?,
            cloud_defaults: self.cloud_defaults()?,
            net_peers: self.net_peers()?.into_iter().map(|peer| (peer.name.clone(), peer)).collect(),
            forwards: self.forwards()?,
            net_rules: self.net_rules()?,
            sso: self.sso()?,
            join_tokens: self.join_tokens()?.into_iter().map(|token| (token.id, token)).collect(),
            api_tokens: self.api_tokens()?.into_iter().map(|token| (token.id, token)).collect(),
            log_time: self.log_time()?,
        })
    }

    /// BLAKE3 over all replicated data, including events and remembered requests. Reads all rows.
    pub fn digest(&self) -> Result<Blake3, ReadError> {
        digest::digest(self.db)
    }

    pub(super) fn has_node(&self, id: NodeId) -> Result<bool, ReadError> {
        self.any("SELECT 1 FROM nodes WHERE id = ?1", [node::key(id)])
    }

    pub(super) fn last_subnet(&self) -> Result<Option<Ipv4Net>, ReadError> {
        self.one("SELECT last_subnet FROM cluster", [], cluster::last_subnet)
    }

    pub(super) fn last_guest_ip(&self, id: NodeId) -> Result<Option<Ipv4Addr>, ReadError> {
        Ok(self.one("SELECT last_ip FROM nodes WHERE id = ?1", [node::key(id)], node::last_ip)?.flatten())
    }

    /// Whether a VM has this address, or a restored one the MAC that belongs to it.
    pub(super) fn has_guest_ip(&self, ip: Ipv4Addr) -> Result<bool, ReadError> {
        self.any("SELECT 1 FROM vms WHERE ip = ?1 OR mac = ?2", (ip.to_bits(), Mac::of(ip).0))
    }

    pub(super) fn last_peer_ip(&self) -> Result<Option<Ipv4Addr>, ReadError> {
        Ok(self.one("SELECT last_peer FROM cluster", [], cluster::last_peer)?.flatten())
    }

    pub(super) fn has_peer_ip(&self, ip: Ipv4Addr) -> Result<bool, ReadError> {
        self.any("SELECT 1 FROM net_peers WHERE ip = ?1", [ip.to_bits()])
    }

    fn any(&self, sql: &str, params: impl Params) -> Result<bool, ReadError> {
        Ok(self.db.prepare_cached(sql)?.exists(params)?)
    }

    pub(super) fn one<T>(
        &self,
        sql: &str,
        params: impl Params,
        read: impl FnOnce(&Row<'_>) -> Result<T, ReadError>,
    ) -> Result<Option<T>, ReadError> {
        let mut statement = self.db.prepare_cached(sql)?;
        let mut rows = statement.query(params)?;
        rows.next()?.map(read).transpose()
    }

    /// Reads rows until `take` returns false or an error.
    pub(super) fn each(
        &self,
        sql: &str,
        params: impl Params,
        mut take: impl FnMut(&Row<'_>) -> Result<bool, ReadError>,
    ) -> Result<(), ReadError> {
        let mut statement = self.db.prepare_cached(sql)?;
        let mut rows = statement.query(params)?;
        while let Some(row) = rows.next()? {
            if !take(row)? {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn many<T>(
        &self,
        sql: &str,
        params: impl Params,
        read: impl Fn(&Row<'_>) -> Result<T, ReadError>,
    ) -> Result<Vec<T>, ReadError> {
        let mut statement = self.db.prepare_cached(sql)?;
        let mut rows = statement.query(params)?;
        let mut found = Vec::new();
        while let Some(row) = rows.next()? {
            found.push(read(row)?);
        }
        Ok(found)
    }
}
