//! Reads and writes a disk as a guest sees it, whatever files it consists of, through a confined `qemu-nbd`.
//!
//! This is a client for the few parts of the protocol that this needs, with one request at a time. The names and numbers
//! are those of `doc/proto.md` in the NBD project.

use super::{
    OpenDisk,
    error::at,
    sync::joined,
    work::{Result, Source, format_name, on_thread, utf8},
};
use crate::images::qemu_img::{Files, drain, serve_nbd};
use async_trait::async_trait;
use std::{
    io::{self, Read as _, Write as _},
    ops::Range,
    os::unix::{
        fs::PermissionsExt as _,
        net::{UnixListener, UnixStream},
    },
    path::PathBuf,
    time::Duration,
};
use tokio::{io::AsyncWriteExt as _, process::Child};

const OPTION_MAGIC: &[u8] = b"IHAVEOPT";
/// Fixed newstyle, without the padding of zeros.
const CLIENT_FLAGS: u32 = 3;
const OPT_EXPORT_NAME: u32 = 1;
const OPT_STRUCTURED_REPLY: u32 = 8;
const OPT_SET_META_CONTEXT: u32 = 10;
const REP_ACK: u32 = 1;
const REP_ERROR: u32 = 1 << 31;
const ALLOCATION: &[u8] = b"base:allocation";
const STATE_ZERO: u32 = 2;
/// QEMU's own context (`docs/interop/nbd.rst`): the number of the file that has a range, or 0.
const DEPTH: &[u8] = b"qemu:allocation-depth";

const REQUEST_MAGIC: u32 = 0x2560_9513;
const CMD_READ: u16 = 0;
const CMD_WRITE: u16 = 1;
const CMD_FLUSH: u16 = 3;
const CMD_BLOCK_STATUS: u16 = 7;
const SIMPLE_REPLY: u32 = 0x6744_6698;
const FLAG_DONE: u16 = 1;
const REPLY_DATA: u16 = 1;
const REPLY_HOLE: u16 = 2;
const REPLY_STATUS: u16 = 5;
const REPLY_ERROR: u16 = 1 << 15;

/// The most bytes that one request reads or writes. QEMU accepts 32 MiB.
const TRANSFER_MAX: usize = 4 << 20;
/// The most bytes whose state one request asks for.
const STATUS_MAX: u64 = 1 << 30;
/// How long one request may take. A flush can have gigabytes to write.
const ANSWER_WITHIN: Duration = Duration::from_mins(15);

#[derive(Debug)]
pub(super) struct NbdDisk {
    stream: UnixStream,
    size: u64,
    server: Option<Child>,
    /// Its data is what was written to it, even zeros.
    is_layer: bool,
    /// See [`Source::data`].
    data: Option<Vec<Range<u64>>>,
}

impl NbdDisk {
    pub(super) async fn open(source: &Source, writable: bool) -> Result<Self> {
        let Source { chain, remote, .. } = source;
        let format = format_name(source.format);
        let opened = match remote {
            // It needs the network, so it cannot be confined. It only passes raw bytes on.
            Some(remote) => {
                Self::serve(&chain[0], &[mode(writable), "--format=raw", &remote.for_qemu()], None, false).await
            }
            None if source.is_read_once => match Self::open_chain(format, chain, false, &["--cache=none"]).await {
                // Some file systems refuse O_DIRECT. Any other error occurs again.
                Err(_) => Self::open_files(format, chain, false).await,
                opened => opened,
            },
            None => Self::open_files(format, chain, writable).await,
        };
        Ok(Self { data: source.data.clone().map(joined), ..opened? })
    }

    /// Opens a file in any format that QEMU knows, with those below it.
    pub(super) async fn open_files(format: &str, chain: &[PathBuf], writable: bool) -> Result<Self> {
        Self::open_chain(format, chain, writable, &[]).await
    }

    async fn open_chain(format: &str, chain: &[PathBuf], writable: bool, options: &[&str]) -> Result<Self> {
        let paths: Vec<_> = chain.iter().map(PathBuf::as_path).collect();
        let files = Files { read: &paths, write: &paths[..usize::from(writable)] };
        let arguments = [options, &[mode(writable), "--format", format, utf8(&chain[0])?]].concat();
        Self::serve(&chain[0], &arguments, Some(files), false).await
    }

    /// Opens one qcow2 file without those below it.
    pub(super) async fn open_layer(file: &PathBuf) -> Result<Self> {
        let image = serde_json::json!({ "backing": null, "file": { "driver": "file", "filename": utf8(file)? } });
        let arguments = ["--read-only", "--allocation-depth", "--format", "qcow2", &format!("json:{image}")];
        Self::serve(file, &arguments, Some(Files { read: &[file], write: &[] }), true).await
    }

    async fn serve(top: &PathBuf, arguments: &[&str], files: Option<Files<'_>>, is_layer: bool) -> Result<Self> {
        let (listener, stream) = connected().map_err(at("open", top))?;
        let mut server = serve_nbd(arguments, files, listener.into()).await.map_err(at("run qemu-nbd for", top))?;
        let output = tokio::spawn(drain(server.stderr.take()));
        let opened = on_thread(top, move |top| Self::negotiate(stream, is_layer).map_err(at("open", top))).await;
        if let Ok(disk) = opened {
            if let Some(mut input) = server.stdin.take() {
                input.write_all(b"\n").await.map_err(at("open", top))?;
            }
            return Ok(Self { server: Some(server), ..disk });
        }
        drop(server);
        let output = output.await.ok().and_then(io::Result::ok).filter(|output| !output.is_empty());
        output.map_or(opened, |output| Err(at("open", top)(io::Error::other(String::from_utf8_lossy(&output).trim()))))
    }

    fn negotiate(stream: UnixStream, is_layer: bool) -> io::Result<Self> {
        stream.set_read_timeout(Some(ANSWER_WITHIN))?;
        stream.set_write_timeout(Some(ANSWER_WITHIN))?;
        let mut disk = Self { stream, size: 0, server: None, is_layer, data: None };
        if disk.take::<18>()?[8..16] != *OPTION_MAGIC {
            return Err(invalid());
        }
        disk.stream.write_all(&CLIENT_FLAGS.to_be_bytes())?;
        // An export without a name, and one query.
        let query = if is_layer { DEPTH } else { ALLOCATION };
        let context = [&[0, 0, 0, 0, 0, 0, 0, 1], &length(query.len())?.to_be_bytes()[..], query].concat();
        for (option, data) in [(OPT_STRUCTURED_REPLY, &[][..]), (OPT_SET_META_CONTEXT, &context)] {
            disk.send_option(option, data)?;
            loop {
                disk.take::<12>()?;
                let kind = u32::from_be_bytes(disk.take()?);
                disk.payload()?;
                match kind {
                    REP_ACK => break,
                    REP_ERROR.. => return Err(invalid()),
                    _ => {}
                }
            }
        }
        disk.send_option(OPT_EXPORT_NAME, &[])?;
        disk.size = u64::from_be_bytes(disk.take()?);
        disk.take::<2>()?;
        Ok(disk)
    }

    fn send_option(&mut self, option: u32, data: &[u8]) -> io::Result<()> {
        self.stream.write_all(&[OPTION_MAGIC, &option.to_be_bytes(), &length(data.len())?.to_be_bytes(), data].concat())
    }

    fn request(&mut self, command: u16, offset: u64, bytes: u32) -> io::Result<()> {
        // It has no flags, and its cookie is zero.
        let parts: [&[u8]; 6] = [
            &REQUEST_MAGIC.to_be_bytes(),
            &[0; 2],
            &command.to_be_bytes(),
            &[0; 8],
            &offset.to_be_bytes(),
            &bytes.to_be_bytes(),
        ];
        self.stream.write_all(&parts.concat())
    }

    /// Reads a whole reply. `chunk` reads the length and the payload of each part that has data.
    fn reply(&mut self, mut chunk: impl FnMut(&mut Self, u16) -> io::Result<()>) -> io::Result<()> {
        loop {
            if u32::from_be_bytes(self.take()?) == SIMPLE_REPLY {
                let code = i32::from_be_bytes(self.take()?);
                self.take::<8>()?;
                return if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code)) };
            }
            let flags = u16::from_be_bytes(self.take()?);
            let kind = u16::from_be_bytes(self.take()?);
            self.take::<8>()?;
            match kind {
                0 => drop(self.payload()?),
                // The protocol's codes are those of Linux.
                REPLY_ERROR.. => {
                    let code = self.payload()?.first_chunk().copied().map(i32::from_be_bytes);
                    return Err(code.map_or_else(invalid, io::Error::from_raw_os_error));
                }
                _ => chunk(self, kind)?,
            }
            if flags & FLAG_DONE != 0 {
                return Ok(());
            }
        }
    }

    fn take<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.stream.read_exact(&mut bytes).map(|()| bytes)
    }

    /// Reads a length, and that many bytes.
    fn payload(&mut self) -> io::Result<Vec<u8>> {
        let bytes = u32::from_be_bytes(self.take()?) as usize;
        let mut payload = vec![0; Some(bytes).filter(|bytes| *bytes <= TRANSFER_MAX).ok_or_else(invalid)?];
        self.stream.read_exact(&mut payload).map(|()| payload)
    }
}

#[async_trait]
impl OpenDisk for NbdDisk {
    fn size(&self) -> u64 {
        self.size
    }

    fn data_ranges(&mut self) -> io::Result<Vec<Range<u64>>> {
        if let Some(known) = &self.data {
            return Ok(known.clone());
        }
        let mut ranges: Vec<Range<u64>> = Vec::new();
        let mut offset = 0;
        while offset < self.size {
            let before = offset;
            self.request(CMD_BLOCK_STATUS, offset, length((self.size - offset).min(STATUS_MAX))?)?;
            self.reply(|disk, kind| {
                let payload = disk.payload()?;
                let (words, _) = payload.as_chunks::<4>();
                let (extents, _) =
                    words.get(1..).filter(|_| kind == REPLY_STATUS).ok_or_else(invalid)?.as_chunks::<2>();
                for [bytes, flags] in extents.iter().map(|extent| extent.map(u32::from_be_bytes)) {
                    let end = disk.size.min(offset + u64::from(bytes));
                    let is_data = if disk.is_layer { flags > 0 } else { flags & STATE_ZERO == 0 };
                    match ranges.last_mut() {
                        _ if !is_data => {}
                        Some(last) if last.end == offset => last.end = end,
                        _ => ranges.push(offset..end),
                    }
                    offset = end;
                }
                Ok(())
            })?;
            if offset == before {
                return Err(invalid());
            }
        }
        Ok(ranges)
    }

    fn read_exact_at(&mut self, buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
        for part in buffer.chunks_mut(TRANSFER_MAX) {
            self.request(CMD_READ, offset, length(part.len())?)?;
            let mut filled = 0;
            self.reply(|disk, kind| {
                let bytes = u32::from_be_bytes(disk.take()?);
                let start = u64::from_be_bytes(disk.take()?).checked_sub(offset).ok_or_else(invalid)?;
                let bytes = match kind {
                    REPLY_DATA => bytes.checked_sub(8).ok_or_else(invalid)?,
                    REPLY_HOLE => u32::from_be_bytes(disk.take()?),
                    _ => return Err(invalid()),
                };
                let place = part.get_mut(start as usize..).and_then(|rest| rest.get_mut(..bytes as usize));
                let place = place.ok_or_else(invalid)?;
                filled += place.len();
                if kind == REPLY_HOLE {
                    place.fill(0);
                    return Ok(());
                }
                disk.stream.read_exact(place)
            })?;
            if filled != part.len() {
                return Err(invalid());
            }
            offset += part.len() as u64;
        }
        Ok(())
    }

    fn write_all_at(&mut self, data: &[u8], mut offset: u64) -> io::Result<()> {
        for part in data.chunks(TRANSFER_MAX) {
            self.request(CMD_WRITE, offset, length(part.len())?)?;
            self.stream.write_all(part)?;
            self.reply(|_, _| Err(invalid()))?;
            offset += part.len() as u64;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.request(CMD_FLUSH, 0, 0)?;
        self.reply(|_, _| Err(invalid()))
    }

    async fn close(self: Box<Self>) -> io::Result<()> {
        drop(self.stream);
        let Some(mut server) = self.server else { return Ok(()) };
        server.wait().await.map(drop)
    }
}

const fn mode(writable: bool) -> &'static str {
    if writable { "--cache=writeback" } else { "--read-only" }
}

/// A listener with one waiting connection. It has no name any more, so nothing else can connect.
fn connected() -> io::Result<(UnixListener, UnixStream)> {
    let dir = tempfile::Builder::new().permissions(std::fs::Permissions::from_mode(0o700)).tempdir()?;
    let path = dir.path().join("nbd");
    Ok((UnixListener::bind(&path)?, UnixStream::connect(&path)?))
}

fn length(bytes: impl TryInto<u32>) -> io::Result<u32> {
    bytes.try_into().map_err(|_| invalid())
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "qemu-nbd gave an answer that could not be parsed")
}
