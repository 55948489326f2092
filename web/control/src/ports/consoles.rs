//! The port to the consoles of this node's guests, and the types of its messages.
//!
//! It only works for VMs that this node owns. If an output channel ends, the node is about to stop, and the viewer
//! should reconnect.

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use std::{fmt, io};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::mpsc,
};
use waifud_api::console::{FromConsole, LogsQuery, Replay, ToConsole};
use waifud_model::{ids::VmId, name::VmName};

/// The serial ports, screens and logs of this node's guests.
#[async_trait]
pub trait Consoles: Send + Sync + fmt::Debug {
    /// Opens the serial console for one more viewer.
    async fn attach(&self, vm: VmId, viewer: Viewer) -> Result<Attached, ConsoleError>;

    /// Opens a separate RFB connection to the guest's screen.
    async fn screen(&self, vm: VmId) -> Result<Box<dyn Line>, ConsoleError>;

    /// The output of the guest's serial port. A guest that has written nothing has an empty log.
    async fn log(&self, vm: VmId, part: LogsQuery) -> Result<Log, ConsoleError>;
}

/// A stream of bytes in both directions.
pub trait Line: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Line for T {}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Viewer {
    /// The VM's name, for the first message.
    pub vm: VmName,
    /// The viewer's identity, which other viewers see.
    pub who: String,
    /// Take over writing from the viewer who has it.
    pub take: bool,
    pub read_only: bool,
    /// What to send first.
    pub replay: Replay,
}

/// A viewer's channels. The viewer leaves by dropping them.
#[derive(Debug)]
pub struct Attached {
    pub output: mpsc::Receiver<ToViewer>,
    /// Messages from the viewer. Sending waits while the guest does not read.
    pub input: mpsc::Sender<FromViewer>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ToViewer {
    Bytes(Bytes),
    Control(FromConsole),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FromViewer {
    Bytes(Bytes),
    Control(ToConsole),
}

pub struct Log {
    /// The offset of the first byte in the log.
    pub offset: u64,
    /// The bytes. The stream does not end if the log is followed.
    pub bytes: BoxStream<'static, io::Result<Bytes>>,
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Log").field("offset", &self.offset).finish_non_exhaustive()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ConsoleError {
    #[error("the guest is off")]
    Off,
    /// The guest's state is unknown: the hypervisor does not answer, or the node has just started.
    #[error("the hypervisor of this node does not answer")]
    Silent,
    #[error("the console already has {0} viewers")]
    Full(usize),
    #[error("the console cannot be opened")]
    Failed(#[source] Box<dyn std::error::Error + Send + Sync>),
}
