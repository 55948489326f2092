//! Turns the disks of a machine into the blocks of an import, without their zeros. A thread reads ahead of the network.

use super::{
    Machine, Result,
    disk::Content,
    span::{BLOCK, is_zero},
    vma,
};
use crate::Error;
use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use std::{
    collections::BTreeMap,
    io,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::mpsc;
use waifud_api::import::BlockHeader;

/// Blocks between the disk and the network: enough to keep both busy.
const QUEUE: usize = 8;
/// A node waits half a minute for the next block, and reading zeros may take longer.
const SEND_EVERY: Duration = Duration::from_secs(5);

pub trait Progress: Send + Sync + 'static {
    /// So many bytes of all are read, including the holes.
    fn read(&self, done: u64, all: u64);
    /// Everything is read, or a file has failed. In that case, the blocks lack their end.
    fn ended(&self, result: Result<()>);
}

/// Joins adjacent data into blocks.
struct Sender<'a> {
    queue: mpsc::Sender<Bytes>,
    /// The block that is not sent yet. Its bytes begin with room for the header.
    header: BlockHeader,
    bytes: Vec<u8>,
    sent_at: Instant,
    /// How far each file is read, and the length of all.
    reached: Vec<u64>,
    all: u64,
    progress: &'a dyn Progress,
}

/// The blocks of all disks, and then their end.
pub fn blocks(machine: Arc<Machine>, progress: Arc<dyn Progress>) -> BoxStream<'static, io::Result<Bytes>> {
    let (queue, mut blocks) = mpsc::channel(QUEUE);
    std::thread::spawn(move || {
        let mut sender = Sender {
            queue,
            header: BlockHeader { file: 0, length: 0, offset: 0 },
            bytes: vec![0; BlockHeader::SIZE],
            sent_at: Instant::now(),
            reached: vec![0; machine.disks.len()],
            all: machine.disks.iter().map(|disk| disk.content.length()).fold(0, u64::saturating_add),
            progress: &*progress,
        };
        match sender.send_all(&machine) {
            // The request has ended, and reports why.
            Err(Error::Closed) => {}
            result => progress.ended(result),
        }
    });
    stream::poll_fn(move |context| blocks.poll_recv(context)).map(Ok).boxed()
}

impl Sender<'_> {
    fn send_all(&mut self, machine: &Machine) -> Result<()> {
        let mut devices = BTreeMap::new();
        let disks = (0..).zip(machine.disks.iter().map(|disk| &disk.content));
        for (file, content) in disks.chain(machine.firmware_volumes.iter().map(|(file, content)| (*file, content))) {
            if let Content::Backup(id, _) = content {
                devices.insert(*id, file);
            }
            content.visit(&mut |at, data| self.add(file, at, data))?;
        }
        if let Some(backup) = &machine.backup {
            vma::visit(backup, |id, at, data| match devices.get(&id) {
                Some(file) => self.add(*file, at, data),
                None => self.keep_alive(),
            })?;
        }
        self.flush()?;
        self.send(BlockHeader::END.to_bytes().to_vec())
    }

    fn add(&mut self, file: u32, at: u64, data: &[u8]) -> Result<()> {
        for (offset, block) in (at..).step_by(BLOCK).zip(data.chunks(BLOCK)).filter(|(_, block)| !is_zero(block)) {
            let length = block.len() as u32;
            let open = self.header;
            let continues = file == open.file && offset == open.offset + u64::from(open.length);
            if !continues || open.length + length > BlockHeader::LENGTH_MAX {
                self.flush()?;
                self.header = BlockHeader { file, length: 0, offset };
            }
            self.header.length += length;
            self.bytes.extend_from_slice(block);
        }
        if let Some(reached) = self.reached.get_mut(file as usize) {
            *reached = at.saturating_add(data.len() as u64).max(*reached);
        }
        self.keep_alive()
    }

    fn keep_alive(&mut self) -> Result<()> {
        if self.sent_at.elapsed() < SEND_EVERY { Ok(()) } else { self.send_block() }
    }

    fn flush(&mut self) -> Result<()> {
        if self.header.length == 0 { Ok(()) } else { self.send_block() }
    }

    fn send_block(&mut self) -> Result<()> {
        let mut bytes = std::mem::replace(&mut self.bytes, vec![0; BlockHeader::SIZE]);
        bytes[..BlockHeader::SIZE].copy_from_slice(&self.header.to_bytes());
        self.header.length = 0;
        self.progress.read(self.reached.iter().copied().fold(0, u64::saturating_add), self.all);
        self.send(bytes)
    }

    fn send(&mut self, bytes: Vec<u8>) -> Result<()> {
        self.queue.blocking_send(bytes.into()).map_err(|_| Error::Closed)?;
        self.sent_at = Instant::now();
        Ok(())
    }
}
