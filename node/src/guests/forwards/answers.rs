//! Checks whether the TCP ports of this node's guests answer, and publishes those that do.

use futures::{StreamExt as _, stream};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::{net::TcpStream, sync::watch, time::timeout};
use waifud_control::forwards::Check;
use waifud_gossip::membership::Gossip;
use waifud_tasks::{Next, Periodic};

/// The gossip keys begin like this, and end with a VM's id. Each value has ports, separated by spaces.
pub(crate) const ANSWERS: &str = "answers/";
const EVERY: Duration = Duration::from_secs(2);
/// Long enough for the kernel to send its request again, which it does after a second.
const WITHIN: Duration = Duration::from_millis(1500);
const AT_ONCE: usize = 256;

/// Never returns. It sleeps while there is nothing to check.
pub(super) async fn publish(wanted: watch::Receiver<BTreeSet<Check>>, gossip: Gossip, periodic: Periodic) {
    let work = periodic.work("ports of shared forwards", EVERY).woken_by(wanted.clone());
    let mut published = BTreeSet::new();
    work.run(async move || {
        let checks = wanted.borrow().clone();
        let next = if checks.is_empty() { Next::WhenWoken } else { Next::Interval };
        let answering: Vec<_> = stream::iter(checks).map(answering).buffered(AT_ONCE).collect().await;
        let mut ports = BTreeMap::<_, Vec<_>>::new();
        for Check { vm, port, .. } in answering.into_iter().flatten() {
            ports.entry(format!("{ANSWERS}{vm}")).or_default().push(port.to_string());
        }
        let before = std::mem::replace(&mut published, ports.keys().cloned().collect());
        before.difference(&published).for_each(|key| gossip.withdraw(key));
        ports.into_iter().try_for_each(|(key, ports)| gossip.publish(key, ports.join(" ")))?;
        Ok(next)
    })
    .await;
}

async fn answering(check: Check) -> Option<Check> {
    answers(check.ip.into(), check.port).await.then_some(check)
}

pub(super) async fn answers(ip: std::net::IpAddr, port: u16) -> bool {
    matches!(timeout(WITHIN, TcpStream::connect((ip, port))).await, Ok(Ok(_)))
}
