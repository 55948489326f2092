//! Keeps the facts true while the host changes: KVM's module and bridges may come after waifud, and QEMU is upgraded under it.

use super::{Facts, NoKvm, detect, is_bridge, opens_kvm, platform};
use crate::config::{self, Config};
use std::time::{Duration, SystemTime};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use waifud_model::node::Capacity;
use waifud_tasks::{Next, Periodic, RoundError};

const LOOK_EVERY: Duration = Duration::from_secs(15);
/// udev loads the module within seconds of the boot.
const KVM_COMES_WITHIN: Duration = Duration::from_secs(30);

/// What shows cheaply that the facts may have changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Signs {
    opens_kvm: bool,
    bridges: Vec<bool>,
    pub(super) qemu: Option<SystemTime>,
}

impl Signs {
    pub(super) fn read(config: &Config) -> Self {
        let bridges = config.network.bridges.iter().map(|name| is_bridge(name.as_str())).collect();
        Self { opens_kvm: opens_kvm(), bridges, qemu: platform::qemu_changed_at() }
    }
}

/// For a node that had KVM: waits a little for its module, so that guests are not emulated after a boot.
pub(crate) async fn await_kvm(config: &Config, facts: &watch::Sender<Facts>) {
    let until = Instant::now() + KVM_COMES_WITHIN;
    if config.node.accel == config::Accel::Auto && facts.borrow().no_kvm == Some(NoKvm::Device) {
        tracing::info!("waiting for /dev/kvm, which this node had before");
        while !opens_kvm() && Instant::now() < until {
            sleep(KVM_COMES_WITHIN / 100).await;
        }
    }
    if let Err(error) = update(config, facts).await {
        tracing::warn!(error, "could not examine this machine again");
    }
}

/// Never returns.
pub(crate) async fn follow(config: Config, facts: watch::Sender<Facts>, periodic: Periodic) {
    let round = async move || update(&config, &facts).await.map(|()| Next::Interval);
    periodic.work("machine facts", LOOK_EVERY).run(round).await;
}

async fn update(config: &Config, facts: &watch::Sender<Facts>) -> Result<(), RoundError> {
    let old = facts.borrow().clone();
    if old.signs == Some(Signs::read(config)) {
        return Ok(());
    }
    let config = config.clone();
    let new = tokio::task::spawn_blocking(move || detect(&config)).await??;
    // The sizes stay: that of a file system on ZFS changes all the time.
    let capacity = Capacity { kvm: new.capacity.kvm, bridges: new.capacity.bridges.clone(), ..old.capacity };
    facts.send_replace(Facts { capacity, ..new });
    Ok(())
}
