//! A guest of the VM `web` that writes numbered blocks to two disks, for the tests of failovers.

use super::{guest::Guest, moves::run};
use anyhow::{Result, ensure};
use waifud_tests::cluster::{Cluster, wait};

/// The number of blocks that each guest has for itself.
const REGION: u64 = 20_000;

pub(crate) struct Writer {
    guest: Guest,
    first: u64,
}

impl Writer {
    /// For a guest that writes nothing.
    pub(crate) fn idle(guest: &Guest) -> Self {
        Self { guest: guest.clone(), first: 0 }
    }

    /// Lets the guest write one block after the other to both disks, and print the number of each when it is flushed.
    pub(crate) async fn start(cluster: &Cluster, guest: &Guest, region: u64) -> Result<Self> {
        let first = 200_000 + region * REGION;
        let write =
            "for d in a b; do echo $n | dd bs=512 seek=$n conv=notrunc,sync,fsync of=/dev/vd$d 2>&- || exit; done";
        let script = format!("n={first}; while sleep 1; do {write}; echo ACK $n. > /dev/console; n=$((n+1)); done");
        run(cluster, guest, &format!("(setsid sh -c '{script}' &)"))?;
        let writer = Self { guest: guest.clone(), first };
        writer.goes_on(cluster).await.map(|()| writer)
    }

    fn acknowledged(&self, cluster: &Cluster) -> u64 {
        let serial = self.guest.serial(cluster);
        let numbers = serial.split("ACK ").filter_map(|rest| rest.split_once('.')?.0.parse::<u64>().ok());
        numbers
            .filter(|number| (self.first..self.first + REGION).contains(number))
            .max()
            .map_or(0, |last| last + 1 - self.first)
    }

    pub(crate) async fn goes_on(&self, cluster: &Cluster) -> Result<()> {
        let before = self.acknowledged(cluster);
        wait("writes", async || (self.acknowledged(cluster) > before + 2).then_some(())).await
    }

    /// How many of its blocks each disk has, as another guest reads them.
    pub(crate) fn stored(&self, cluster: &Cluster, reader: &Guest) -> Result<Vec<u64>> {
        let read =
            format!("dd bs=512 skip={} count=2000 iflag=direct if=/dev/vd$d 2>&- | tr -d '\\0' | wc -l", self.first);
        run(cluster, reader, &format!("for d in a b; do {read}; done"))?
            .lines()
            .map(|line| Ok(line.trim().parse()?))
            .collect()
    }

    /// Waits for the VM on another node. Returns its new guest, and what that finds.
    pub(crate) async fn is_replaced(&self, cluster: &Cluster) -> Result<(Guest, Vec<u64>)> {
        let moved = || Guest::named(cluster, "web").ok().filter(|new| new.owner != self.guest.owner);
        let new = wait("the failover", async || moved()).await?;
        new.serves(cluster).await?;
        self.has_lost_nothing(cluster, &new).map(|stored| (new, stored))
    }

    /// Returns what a later guest finds.
    pub(crate) fn has_lost_nothing(&self, cluster: &Cluster, new: &Guest) -> Result<Vec<u64>> {
        let (stored, acknowledged) = (self.stored(cluster, new)?, self.acknowledged(cluster));
        ensure!(stored.iter().all(|blocks| *blocks >= acknowledged), "{acknowledged} were acknowledged: {stored:?}");
        Ok(stored)
    }

    pub(crate) async fn ends(&self, cluster: &Cluster) -> Result<()> {
        wait("the old guest to end", async || self.guest.process(cluster).is_none().then_some(())).await
    }
}
