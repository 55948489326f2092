//! The part of `waifud run` that a witness leaves out: libvirt, pools, the guests' network and their services.

use super::{LocalNode, RunError, end};
use crate::{
    cluster::{membership::MemberState, own_record},
    config::Config,
    daemon::{
        guest_services,
        vm_service::Started,
        workload::{Workload, network_layout},
    },
    doctor::{DevicesProbe, NodeDoctor},
    facts::Facts,
    guests::{
        end_lease::{Agree, end_lease},
        forwards::{self, Networks},
        ipv6, lan,
        stop_guests::{StopGuestsError, StoppedGuests, stop_guests},
        usage,
    },
    host::{drives::Drives, layout::Layout, systemd},
};
use futures::future::{BoxFuture, LocalBoxFuture};
use std::{error::Error, sync::Arc};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use waifud_control::ports::{Observer, Probe};
use waifud_hypervisor::Accel;
use waifud_model::ipv6::Prefix;
use waifud_model::{network, node::Node, state::ClusterInfo};
use waifud_storage::{images::Store, owner::Owner};
use waifud_vms::jobs::Jobs;

/// All ways to libvirt. A program that does not call [`Self::libvirt`] is linked without that library.
#[derive(Debug, Clone, Copy)]
pub struct Hosting {
    pub(super) serve: fn(Member<'_>) -> LocalBoxFuture<'_, Result<(), RunError>>,
    pub stop_guests: fn(&Config) -> LocalBoxFuture<'_, Result<StoppedGuests, StopGuestsError>>,
    pub end_lease: for<'a> fn(&'a Config, &'a str, Agree<'a>) -> Ended<'a>,
}

type Ended<'a> = LocalBoxFuture<'a, Result<(), Box<dyn Error>>>;

impl Hosting {
    /// Not a constant, whose code would be compiled with the program.
    #[inline(never)]
    pub fn libvirt() -> Self {
        Self {
            serve: |member| Box::pin(serve(member)),
            stop_guests: |config| Box::pin(stop_guests(config)),
            end_lease: |config, vm, agree| Box::pin(end_lease(config, vm, agree)),
        }
    }
}

/// A node that knows its record, and serves clients.
pub(super) struct Member<'a> {
    pub(super) node: &'a LocalNode,
    pub(super) config: &'a Config,
    pub(super) cluster: ClusterInfo,
    pub(super) record: Node,
    pub(super) facts: watch::Receiver<Facts>,
    pub(super) observer: Arc<dyn Observer>,
    pub(super) store: Arc<Store>,
    pub(super) owner: Owner,
    pub(super) doctor: Arc<NodeDoctor>,
    pub(super) kept_bridge: Option<Arc<dyn Probe>>,
    pub(super) known: watch::Receiver<MemberState>,
    pub(super) confirmed: watch::Receiver<MemberState>,
    pub(super) tracker: &'a TaskTracker,
    pub(super) stop: &'a CancellationToken,
}

async fn serve(mut member: Member<'_>) -> Result<(), RunError> {
    let Member { node, config, ref cluster, ref record, ref facts, observer, store, doctor, tracker, stop, .. } =
        member;
    let observed = observer.observed();
    let LocalNode { consensus, gossip, vms, .. } = node;
    let (layout, periodic) = (&Layout::new(&config.node.data_dir), &vms.periodic);
    // A drill must not take the addresses of the real cluster.
    if !layout.drill().exists() {
        let forwards = forwards::Service {
            me: record.id,
            gateway: network::gateway(record.subnet),
            cluster: cluster.cidr,
            consensus: consensus.clone(),
            observed: observer.observed(),
            networks: Networks::new(config, consensus.clone(), gossip.clone()),
        };
        doctor.add_probe(forwards.probe());
        tracker.spawn(forwards.run(periodic.clone(), stop.clone()));
    }
    let mut changing = facts.clone();
    let first = changing.borrow_and_update().clone();
    let accel = watch::Sender::new(first.accel);
    let (workload, machine) = Workload::start(
        config,
        layout,
        cluster,
        record,
        (&first.capacity, accel.subscribe()),
        store,
        member.owner,
        gossip,
        consensus,
        observer,
        periodic,
    )
    .await?;
    let Started { reconciler, notes, jobs, probes } = vms.start(config, machine, tracker, stop)?;
    let me = record.id;
    let bridge = config.network.bridge.clone();
    let further =
        crate::guests::further_addresses::Asker { me, bridge, consensus: consensus.clone(), gossip: gossip.clone() };
    let (pools, published) = (jobs.pools.clone(), Default::default());
    let drives = Arc::new(Drives { me, consensus: consensus.clone(), gossip: gossip.clone(), pools, published });
    doctor.add_probe(drives.clone());
    let ipv6 = Arc::new(ipv6::Service {
        me,
        layout: network_layout(config, cluster, record),
        prefix: Prefix::of(cluster.id),
        consensus: consensus.clone(),
        gossip: gossip.clone(),
        failure: Default::default(),
    });
    doctor.add_probe(ipv6.clone());
    let upkeep: [BoxFuture<'static, ()>; _] = [
        Box::pin(drives.watch(periodic.clone())),
        Box::pin(pass_accel_on(changing, accel, jobs.clone())),
        Box::pin(jobs.watch_replaced(me, periodic.clone())),
        Box::pin(own_record::report_libvirt(workload.hypervisor().health(), gossip.clone(), periodic.clone())),
        Box::pin(lan::publish(me, consensus.clone(), workload.hypervisor(), gossip.clone(), periodic.clone())),
        Box::pin(ipv6.run(periodic.clone())),
        Box::pin(further.run(periodic.clone())),
        Box::pin(own_record::report_abilities(me, consensus.clone(), facts.clone(), periodic.clone())),
    ];
    upkeep.into_iter().for_each(|work| drop(tracker.spawn(stop.clone().run_until_cancelled_owned(work))));
    doctor.add_probe(Arc::new(DevicesProbe { me, consensus: consensus.clone() }));
    tracker.spawn(usage::publish(
        workload.hypervisor(),
        gossip.clone(),
        vms.usage.clone(),
        periodic.clone(),
        stop.clone(),
    ));
    probes.into_iter().for_each(|probe| doctor.add_probe(probe));
    let dependencies = guest_services::Dependencies {
        config,
        layout,
        cluster,
        record,
        consensus,
        liveness: node.liveness.subscribe(),
        peers: &node.peers,
        doctor: &doctor,
        hypervisor: workload.hypervisor(),
        reconciler: reconciler.clone(),
        notes,
        member_state: member.confirmed,
        observed,
        periodic,
    };
    let cache = guest_services::start(dependencies, tracker, stop)?;
    doctor.attach(workload.hypervisor(), cache);
    workload.network_probes().into_iter().for_each(|probe| doctor.add_probe(probe));
    doctor.add_probe(Arc::new(waifud_control::expiry::ExpiryProbe(consensus.clone(), me)));
    member.kept_bridge.into_iter().for_each(|probe| doctor.add_probe(probe));
    doctor.add_probe(workload.images_probe());
    let ended = end::wait_for_end(&mut member.known, stop).await;
    systemd::stopping();
    workload.stop();
    reconciler.stop().await;
    ended
}

/// Lets the next guests start with KVM when it comes, and has the running ones compared with that.
async fn pass_accel_on(mut facts: watch::Receiver<Facts>, accel: watch::Sender<Accel>, jobs: Arc<Jobs>) {
    while facts.changed().await.is_ok() {
        let now = facts.borrow_and_update().accel;
        if accel.send_replace(now) != now {
            jobs.wake_all();
        }
    }
}
