//! The TUN device: packets from and to the host's network stack.
//!
//! The device is persistent, so that routes through it survive this process. It uses segmentation offload in both
//! directions: one call reads or writes up to 64 KiB of one TCP stream.

use std::io;

use tun_rs::{AsyncDevice, DeviceBuilder, GROTable, VIRTIO_NET_HDR_LEN};

use crate::config::Interface;
use crate::packet::DATA_OVERHEAD;

/// The maximum number of packets in one read: 64 KiB in the 536 bytes that every TCP must be able to receive (RFC
/// 9293) are 123.
const SEGMENTS: usize = 128;

/// How many packets are collected before they are written: twice as many as one received batch can contain.
const WRITES: usize = 128;

/// The space before each written packet, for the offload header.
const HEADROOM: usize = VIRTIO_NET_HDR_LEN;

/// `EBADFD`: a TUN descriptor returns this if its interface was deleted.
const GONE: i32 = nix::libc::EBADFD;

/// Opens the device, and creates it if necessary. Must be called on the runtime that reads from it.
pub(super) fn open(interface: &Interface) -> io::Result<AsyncDevice> {
    let device = DeviceBuilder::new()
        .name(&interface.name)
        .with(|options| {
            options.offload(true).multi_queue(true).packet_information(false);
        })
        // `crate::host` sets up the link, the MTU and the routes, in the same way as for the kernel's interface.
        .inherit_enable_state()
        .build_async()?;
    device.persist()?;
    Ok(device)
}

/// Whether the device is permanently unusable.
pub(super) fn is_gone(error: &io::Error) -> bool {
    error.raw_os_error() == Some(GONE)
}

pub(super) struct Reads {
    whole: Vec<u8>,
    packets: Vec<Vec<u8>>,
    sizes: Vec<usize>,
    count: usize,
}

impl Reads {
    pub(super) fn new(mtu: u16) -> Self {
        // At least 2 KiB, for an interface whose MTU somebody raised by hand.
        let room = usize::from(mtu).max(2048);
        Self {
            whole: vec![0; VIRTIO_NET_HDR_LEN + usize::from(u16::MAX)],
            packets: vec![vec![0; room]; SEGMENTS],
            sizes: vec![0; SEGMENTS],
            count: 0,
        }
    }

    pub(super) async fn read(&mut self, tun: &AsyncDevice) -> io::Result<()> {
        self.count = 0;
        self.count = tun.recv_multiple(&mut self.whole, &mut self.packets, &mut self.sizes, 0).await?;
        Ok(())
    }

    /// Reads packets that are already available, without waiting.
    pub(super) fn try_read(&mut self, tun: &AsyncDevice) -> io::Result<()> {
        self.count = 0;
        self.count = tun.try_recv_multiple(&mut self.whole, &mut self.packets, &mut self.sizes, 0)?;
        Ok(())
    }

    pub(super) fn packets(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.packets[..self.count].iter().zip(&self.sizes).map(|(packet, size)| &packet[..*size])
    }
}

/// Packets that will be written together. Consecutive packets of one TCP stream are merged into a large one.
///
/// Its buffers are allocated at their first use, because even empty ones take 1.5 MiB.
#[derive(Default)]
pub(super) struct Writes {
    packets: Vec<Vec<u8>>,
    used: usize,
    merged: Option<GROTable>,
}

impl Writes {
    pub(super) fn is_full(&self) -> bool {
        self.used == WRITES
    }

    /// A buffer to decrypt a message of `length` bytes into. It only counts after a call of [`Self::keep`].
    pub(super) fn room(&mut self, length: usize) -> &mut [u8] {
        if self.used == self.packets.len() {
            // With capacity for a complete merged packet; the kernel provides memory only for pages that are written.
            self.packets.push(Vec::with_capacity(2 * HEADROOM + usize::from(u16::MAX)));
        }
        let packet = &mut self.packets[self.used];
        // Existing bytes are not cleared, because they will be overwritten.
        packet.resize(HEADROOM + length.max(DATA_OVERHEAD), 0);
        &mut packet[HEADROOM..]
    }

    /// Adds the first `length` bytes of the buffer as a packet to write.
    pub(super) fn keep(&mut self, length: usize) {
        self.packets[self.used].truncate(HEADROOM + length);
        self.used += 1;
    }

    /// Writes all collected packets. Packets that the kernel rejects are dropped. Fails if the device no longer exists.
    pub(super) async fn flush(&mut self, tun: &AsyncDevice) -> io::Result<()> {
        if self.used == 0 {
            return Ok(());
        }
        let merged = self.merged.get_or_insert_with(GROTable::new);
        let written = tun.send_multiple(merged, &mut self.packets[..self.used], HEADROOM).await;
        self.used = 0;
        match written {
            Err(error) if is_gone(&error) => Err(error),
            // EIO while the link is down; EINVAL for a packet that the kernel considers malformed.
            Err(error) => {
                tracing::debug!(%error, "could not write packets to the interface");
                Ok(())
            }
            Ok(_) => Ok(()),
        }
    }
}
