//! Serves the disks of a backup to the appliance's QEMU, read-only, on a Unix socket. A disk's export name is its index.
//!
//! This has the least of the protocol that QEMU accepts. The names and numbers are those of `doc/proto.md` in the NBD project.

use std::{
    fs::{self, Permissions},
    io::{self, Read, Write as _},
    os::unix::{
        fs::{PermissionsExt as _, chown},
        net::{UnixListener, UnixStream},
    },
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use super::disk::Disk;
use crate::BackupError;

/// The two magic numbers, and the flag for fixed newstyle.
const GREETING: &[u8] = b"NBDMAGICIHAVEOPT\0\x01";
const OPT_EXPORT_NAME: u32 = 1;
const OPTION_REPLY: u64 = 0x3_e889_0455_65a9;
const REP_ERR_UNSUP: u32 = 1 << 31 | 1;
/// `HAS_FLAGS` and `READ_ONLY`.
const EXPORT_FLAGS: u16 = 3;
const CMD_READ: u16 = 0;
const SIMPLE_REPLY: u32 = 0x6744_6698;
const EIO: u32 = 5;
/// The most that a client may ask for at once.
const LENGTH_MAX: u32 = 32 << 20;

/// Accepts connections until it is dropped. Those that exist then stay.
pub(super) struct Server {
    pub(super) socket: PathBuf,
    is_closed: Arc<AtomicBool>,
}

impl Server {
    /// The socket gets a random name in `directory`, and is open only to `user`. `failure` gets the first error of the target.
    pub(super) fn start(
        directory: &Path,
        user: u32,
        disks: &[Arc<Disk>],
        failure: &Arc<OnceLock<BackupError>>,
    ) -> io::Result<Self> {
        let socket = directory.join(format!("reader-{:016x}.sock", rand::random::<u64>()));
        let listener = UnixListener::bind(&socket)?;
        let server = Self { socket, is_closed: Arc::default() };
        fs::set_permissions(&server.socket, Permissions::from_mode(0o600))?;
        chown(&server.socket, Some(user), None)?;
        let (disks, failure, is_closed) = (disks.to_vec(), failure.clone(), server.is_closed.clone());
        let accept = move || {
            for client in listener.incoming().map_while(Result::ok).take_while(|_| !is_closed.load(Ordering::SeqCst)) {
                let (disks, failure) = (disks.clone(), failure.clone());
                thread::spawn(move || {
                    if let Err(error) = serve(client, &disks, &failure) {
                        tracing::debug!(%error, "the appliance has left a disk of a backup");
                    }
                });
            }
        };
        thread::Builder::new().spawn(accept)?;
        Ok(server)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::SeqCst);
        // A connection wakes the thread that accepts.
        if let Err(error) = UnixStream::connect(&self.socket).and(fs::remove_file(&self.socket)) {
            tracing::warn!(%error, socket = %self.socket.display(), "could not close a socket");
        }
    }
}

fn serve(mut client: UnixStream, disks: &[Arc<Disk>], failure: &OnceLock<BackupError>) -> io::Result<()> {
    let disk = negotiate(&mut client, disks)?;
    loop {
        let _magic_and_flags: [u8; 6] = take(&mut client)?;
        let command = u16::from_be_bytes(take(&mut client)?);
        let cookie: [u8; 8] = take(&mut client)?;
        let offset = u64::from_be_bytes(take(&mut client)?);
        let length = length(&mut client)?;
        // A read-only export gets only reads, and the request to disconnect.
        if command != CMD_READ {
            return Ok(());
        }
        let mut data = vec![0; length];
        let mut status = 0;
        if let Err(error) = disk.read(offset, &mut data) {
            failure.get_or_init(|| error);
            data.clear();
            status = EIO;
        }
        client.write_all(&[&SIMPLE_REPLY.to_be_bytes()[..], &status.to_be_bytes(), &cookie].concat())?;
        client.write_all(&data)?;
    }
}

fn negotiate<'a>(client: &mut UnixStream, disks: &'a [Arc<Disk>]) -> io::Result<&'a Disk> {
    client.write_all(GREETING)?;
    let _flags: [u8; 4] = take(client)?;
    loop {
        let _magic: [u8; 8] = take(client)?;
        let option: [u8; 4] = take(client)?;
        let mut data = vec![0; length(client)?];
        client.read_exact(&mut data)?;
        if u32::from_be_bytes(option) == OPT_EXPORT_NAME {
            let index = String::from_utf8_lossy(&data).parse::<usize>().ok();
            let disk = index.and_then(|index| disks.get(index)).ok_or(io::ErrorKind::NotFound)?;
            client.write_all(&[&disk.size.to_be_bytes()[..], &EXPORT_FLAGS.to_be_bytes(), &[0; 124]].concat())?;
            return Ok(disk);
        }
        client
            .write_all(&[&OPTION_REPLY.to_be_bytes()[..], &option, &REP_ERR_UNSUP.to_be_bytes(), &[0; 4]].concat())?;
    }
}

fn take<const N: usize>(client: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    client.read_exact(&mut bytes).map(|()| bytes)
}

fn length(client: &mut impl Read) -> io::Result<usize> {
    let length = u32::from_be_bytes(take(client)?);
    (length <= LENGTH_MAX).then_some(length as usize).ok_or(io::ErrorKind::InvalidData.into())
}
