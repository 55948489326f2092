//! Examines this node: libvirt, disks, clock, KVM, addresses, names, certificates, the shared cache.
//!
//! In: handles to what runs here, and the machine itself. Out: findings. All checks run at the same time, each within [`WITHIN`]: a
//! check that hangs is a finding of its own and does not delay the others. `judge.rs` turns what was seen into findings; it is pure.

mod consensus_probe;
mod damaged_files;
mod devices;
mod judge;
mod known_faults;
mod probes;

use crate::{
    config::Config,
    facts::Facts,
    host::{clock, layout::Layout, systemd},
};
use async_trait::async_trait;
use consensus_probe::ConsensusProbe;
use hickory_proto::{
    op::{Message, MessageType, Query, ResponseCode},
    rr::{Name, RecordType},
};
use judge::{Certificate, FileSystemSpace};
use nix::sys::statvfs::statvfs;
use probes::Probes;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime},
};
use tokio::{net::UdpSocket, sync::watch};
use waifud_api::doctor::{Check, Finding, Verdict};
use waifud_common::{causes::chain, clock::timestamp, files};
use waifud_consensus::{Handle, Liveness};
use waifud_control::ports::{AcknowledgedWarning, DiskSpace, Doctor, HostReadings, Probe};
use waifud_gossip::identity::Identity;
use waifud_hypervisor::{Hypervisor, read_only_rules};
use waifud_metadata::cache::Cache;
use waifud_model::{ids::NodeId, side_files, size::ByteSize};
use waifud_net::{MESH, conflicting};

pub(crate) use damaged_files::FilesProbe;
pub(crate) use devices::DevicesProbe;

/// Time limit of a check. Whatever works answers within milliseconds, and the user waits for the slowest check.
pub(crate) const WITHIN: Duration = Duration::from_secs(2);
/// Maximum size of the name server's answer to a query without records: a header and the question.
const ANSWER_MAX: usize = 512;

#[derive(Debug)]
pub(crate) struct NodeDoctor {
    me: NodeId,
    data_dir: PathBuf,
    bridge: String,
    names: SocketAddr,
    tls_cert: Option<[PathBuf; 2]>,
    facts: watch::Receiver<Facts>,
    consensus: Handle,
    liveness: watch::Receiver<Liveness>,
    identity: watch::Receiver<Arc<Identity>>,
    guests: OnceLock<Guests>,
    probes: Probes,
}

/// What exists only once guests are served. The API of a machine that has just joined starts earlier.
#[derive(Debug)]
struct Guests {
    hypervisor: Arc<dyn Hypervisor>,
    cache: Option<Arc<Cache>>,
}

impl NodeDoctor {
    pub(crate) fn new(
        me: NodeId,
        config: &Config,
        facts: watch::Receiver<Facts>,
        consensus: Handle,
        liveness: watch::Receiver<Liveness>,
        identity: watch::Receiver<Arc<Identity>>,
    ) -> Self {
        let probes = Probes::default();

        probes.add(Arc::new(ConsensusProbe(consensus.clone())));
        probes.add(Arc::new(known_faults::KnownFaults {
            me,
            consensus: consensus.clone(),
            pools: config.pools.clone(),
        }));

        Self {
            me,
            data_dir: config.node.data_dir.clone(),
            bridge: config.network.bridge.clone(),
            names: config.network.names_listen,
            tls_cert: crate::listeners::own_certificate::files(config),
            facts,
            consensus,
            liveness,
            identity,
            guests: OnceLock::new(),
            probes,
        }
    }

    /// Includes this part of the daemon in all later examinations.
    pub(crate) fn add_probe(&self, probe: Arc<dyn Probe>) {
        self.probes.add(probe);
    }

    /// Sets what serves guests, once it has started.
    pub(crate) fn attach(&self, hypervisor: Arc<dyn Hypervisor>, cache: Option<Arc<Cache>>) {
        if self.guests.set(Guests { hypervisor, cache }).is_err() {
            tracing::error!("guests were served twice");
        }
    }

    fn clock(&self) -> Finding {
        let liveness = self.liveness.borrow();
        let others = liveness.alive.iter().filter(|node| **node != self.me).count();
        judge::clock(liveness.clock_offset_ms, others, clock::behind(self.consensus.applied().borrow().at))
    }

    fn disk(&self) -> Finding {
        match statvfs(&self.data_dir) {
            Ok(stat) => judge::disk(
                &self.data_dir,
                FileSystemSpace {
                    free: ByteSize::bytes(stat.blocks_available().saturating_mul(stat.fragment_size())),
                    all: ByteSize::bytes(stat.blocks().saturating_mul(stat.fragment_size())),
                    inodes_free: stat.files_available(),
                    inodes: stat.files(),
                },
            ),
            Err(errno) => judge::disk_unreadable(&self.data_dir, errno.desc()),
        }
    }

    async fn libvirt(&self) -> Finding {
        let Some(guests) = self.guests.get() else { return starting(Check::Libvirt) };
        let health = guests.hypervisor.health().borrow().clone();
        let listed = tokio::time::timeout(WITHIN, guests.hypervisor.list()).await;
        let listed = match listed {
            Ok(Ok(domains)) => Ok(domains.len()),
            Ok(Err(error)) => Err(chain(&error)),
            Err(_) => Err(format!("no answer in {} s", WITHIN.as_secs())),
        };
        judge::libvirt(&health, listed)
    }

    async fn routes(&self) -> Finding {
        let (me, interfaces) = (self.me, [MESH, self.bridge.as_str()]);
        let missing: Vec<_> =
            interfaces.into_iter().filter(|name| !Path::new("/sys/class/net").join(name).exists()).collect();
        let read = self.consensus.read(move |view| {
            let others = view.nodes()?.into_iter().filter(|node| node.id != me).map(|node| node.subnet).collect();
            Ok((view.cluster()?.map(|cluster| cluster.cidr), others))
        });
        let (cluster, subnets): (_, Vec<_>) = match read.await {
            Ok((Some(cluster), subnets)) => (cluster, subnets),
            Ok((None, _)) => return starting(Check::Routes),
            Err(error) => return Finding::unknown(Check::Routes, chain(&error)),
        };
        let found = tokio::time::timeout(WITHIN, conflicting(cluster, &subnets, &interfaces)).await;
        match found {
            Ok(Ok(conflicts)) => judge::routes(cluster, &missing, &conflicts),
            Ok(Err(error)) => Finding::unknown(Check::Routes, chain(&error)),
            Err(_) => Finding::unknown(Check::Routes, "the kernel did not list its routes in time"),
        }
    }

    async fn names(&self) -> Finding {
        let asked = tokio::time::timeout(WITHIN, ask_names(self.names)).await;
        let asked = match asked {
            Ok(asked) => asked.map_err(|error| error.to_string()),
            Err(_) => Err("no answer".to_owned()),
        };
        judge::names(self.names, asked)
    }

    fn certificates(&self) -> Finding {
        let mut all = vec![Certificate {
            what: "the certificate for other nodes".to_owned(),
            ends: Ok(self.identity.borrow().expires_at()),
            renewed: true,
        }];
        if let Some(files) = &self.tls_cert {
            all.push(Certificate { what: files[0].display().to_string(), ends: judge::end_of(files), renewed: false });
        }
        judge::certificates(&all, SystemTime::now())
    }

    async fn cache(&self) -> Finding {
        let Some(guests) = self.guests.get() else { return starting(Check::Redis) };
        let Some(cache) = &guests.cache else { return judge::cache(None) };
        let asked = tokio::time::timeout(WITHIN, cache.answers()).await;
        judge::cache(Some(match asked {
            Ok(answer) => answer.map_err(|error| chain(&error)),
            Err(_) => Err("no answer".to_owned()),
        }))
    }
}

#[async_trait]
impl Doctor for NodeDoctor {
    async fn acknowledged(&self) -> std::io::Result<Vec<AcknowledgedWarning>> {
        let file = Layout::new(&self.data_dir).cluster().acknowledged();
        let pairs: Option<Vec<(String, String)>> =
            tokio::task::spawn_blocking(move || side_files::ACKNOWLEDGED.read_json(&file)).await??;
        Ok(pairs.into_iter().flatten().map(|(check, seen)| AcknowledgedWarning { check, seen }).collect())
    }

    async fn acknowledge(&self, warnings: Vec<AcknowledgedWarning>) -> std::io::Result<()> {
        // 0.4.0 reads the file as pairs.
        let pairs = Vec::from_iter(warnings.into_iter().map(|warning| (warning.check, warning.seen)));
        let file = Layout::new(&self.data_dir).cluster().acknowledged();
        tokio::task::spawn_blocking(move || files::replace(&file, &serde_json::to_vec(&pairs)?)).await?
    }

    async fn examine(&self) -> Vec<Finding> {
        let me = self.me;
        if self.consensus.read(move |view| view.is_witness(me)).await.is_ok_and(|is_witness| is_witness) {
            return [self.clock(), self.disk(), self.certificates()]
                .into_iter()
                .chain(self.probes.findings().await)
                .collect();
        }
        let (libvirt, routes, names, cache, probed) =
            tokio::join!(self.libvirt(), self.routes(), self.names(), self.cache(), self.probes.findings());
        let kvm = judge::kvm(self.facts.borrow().accel);
        let mut findings = vec![self.clock(), self.disk(), libvirt, kvm, routes, names, self.certificates(), cache];
        findings.extend(probed);
        findings.extend(read_only_rules().map(judge::read_only_rules));
        findings.extend(systemd::inactive_units().map(judge::inactive_unit));
        findings.extend(option_env!("WAIFUD_PANEL_IS_STUB").is_some().then(judge::missing_panel));
        // A pool that hangs or is full is the likely cause of other findings.
        findings.sort_by_key(|finding| finding.verdict != Verdict::Wrong || finding.check != Check::Pools);
        tracing::debug!(at = clock::now().0, ?findings, "examined this node");
        findings
    }

    fn readings(&self) -> HostReadings {
        let layout = Layout::new(&self.data_dir);
        let mut file_systems = BTreeSet::new();
        let mut disks = Vec::new();
        for directory in [self.data_dir.clone(), layout.volumes(), layout.images()] {
            // Each file system is listed once, so that sums are right.
            if let Ok(stat) = statvfs(&directory)
                && file_systems.insert(stat.filesystem_id())
            {
                disks.push(DiskSpace {
                    directory: directory.display().to_string(),
                    free: ByteSize::bytes(stat.blocks_available().saturating_mul(stat.fragment_size())),
                    size: ByteSize::bytes(stat.blocks().saturating_mul(stat.fragment_size())),
                });
            }
        }
        let mut certificates = BTreeMap::from([("peers", timestamp(self.identity.borrow().expires_at()))]);
        if let Some(end) = self.tls_cert.as_ref().and_then(|files| judge::end_of(files).ok()) {
            certificates.insert("https", timestamp(end));
        }
        HostReadings { disks, certificates, ..HostReadings::default() }
    }
}

fn starting(check: Check) -> Finding {
    Finding::unknown(check, "guests are not served yet: waifud is starting, or this node has just joined")
}

/// Checks whether the local name server is authoritative for the guests' domain.
async fn ask_names(server: SocketAddr) -> io::Result<()> {
    let server = match server.ip() {
        // A server that listens on all addresses also answers on localhost.
        IpAddr::V4(ip) if ip.is_unspecified() => SocketAddr::new(Ipv4Addr::LOCALHOST.into(), server.port()),
        _ => server,
    };
    let socket = UdpSocket::bind((IpAddr::from([0, 0, 0, 0]), 0)).await?;
    socket.connect(server).await?;
    let mut question = Message::query();
    let name = Name::from_ascii(format!("{}.", waifud_net::DOMAIN)).map_err(io::Error::other)?;
    question.add_query(Query::query(name, RecordType::SOA));
    socket.send(&question.to_vec().map_err(io::Error::other)?).await?;
    let mut answer = [0; ANSWER_MAX];
    let length = socket.recv(&mut answer).await?;
    let answer = Message::from_vec(answer.get(..length).unwrap_or_default()).map_err(io::Error::other)?;
    let header = answer.metadata;
    // Another program that uses the port may be a name server too.
    match (header.message_type, header.response_code, header.authoritative) {
        (MessageType::Response, ResponseCode::NoError, true) => Ok(()),
        (_, code, _) => Err(io::Error::other(format!("the server there does not know the guests' domain ({code})"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_an_authoritative_answer_of_the_name_server_is_accepted() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let server = socket.local_addr().unwrap();
        for (is_ours, code) in
            [(true, ResponseCode::NoError), (false, ResponseCode::NoError), (false, ResponseCode::Refused)]
        {
            let (asked, ()) = tokio::join!(ask_names(server), async {
                let mut question = [0; ANSWER_MAX];
                let (length, asker) = socket.recv_from(&mut question).await.unwrap();
                let mut message = Message::from_vec(&question[..length]).unwrap();
                assert_eq!(message.queries[0].name().to_string(), format!("{}.", waifud_net::DOMAIN));
                message.metadata.message_type = MessageType::Response;
                (message.metadata.authoritative, message.metadata.response_code) = (is_ours, code);
                socket.send_to(&message.to_vec().unwrap(), asker).await.unwrap();
            });
            assert_eq!(asked.is_ok(), is_ours, "{asked:?}");
        }
        drop(socket);
        assert!(ask_names(server).await.is_err(), "nothing listens there any more");
    }
}
