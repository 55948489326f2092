//! The tunnel as a smoltcp device: it takes one incoming packet at a time, and queues outgoing packets.
//!
//! It must not block; the driver moves packets from the queue to the channel.

use super::MTU;
use smoltcp::{
    phy::{self, DeviceCapabilities, Medium},
    time::Instant,
};
use std::collections::VecDeque;

/// The queue length at which sockets must keep their data: 364 kB, the windows of ten connections.
const QUEUE: usize = 256;

#[derive(Debug)]
pub(super) struct Device<P> {
    pub(super) incoming: Option<P>,
    /// The packets from smoltcp, oldest first.
    pub(super) outgoing: VecDeque<Vec<u8>>,
}

impl<P> Device<P> {
    pub(super) fn new() -> Self {
        Self { incoming: None, outgoing: VecDeque::new() }
    }

    /// Whether sockets must keep their data.
    pub(super) fn is_full(&self) -> bool {
        self.outgoing.len() >= QUEUE
    }

    /// Whether there is room again for more than one or two packets.
    pub(super) fn has_drained(&self) -> bool {
        self.outgoing.len() <= QUEUE / 2
    }

    /// Whether incoming packets must be dropped too, because even direct replies (ACK, RST) would pile up.
    pub(super) fn is_overfull(&self) -> bool {
        self.outgoing.len() >= 2 * QUEUE
    }
}

impl<P: AsRef<[u8]>> phy::Device for Device<P> {
    type RxToken<'a>
        = Incoming<P>
    where
        P: 'a;
    type TxToken<'a>
        = Outgoing<'a>
    where
        P: 'a;

    fn receive(&mut self, _: Instant) -> Option<(Incoming<P>, Outgoing<'_>)> {
        self.incoming.take().map(|packet| (Incoming(packet), Outgoing(&mut self.outgoing)))
    }

    fn transmit(&mut self, _: Instant) -> Option<Outgoing<'_>> {
        (!self.is_full()).then_some(Outgoing(&mut self.outgoing))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.medium = Medium::Ip;
        capabilities.max_transmission_unit = MTU;
        capabilities
    }
}

#[derive(Debug)]
pub(super) struct Incoming<P>(P);

impl<P: AsRef<[u8]>> phy::RxToken for Incoming<P> {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, read: F) -> R {
        read(self.0.as_ref())
    }
}

#[derive(Debug)]
pub(super) struct Outgoing<'a>(&'a mut VecDeque<Vec<u8>>);

impl phy::TxToken for Outgoing<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, length: usize, write: F) -> R {
        let mut bytes = vec![0; length];
        let result = write(&mut bytes);
        self.0.push_back(bytes);
        result
    }
}
