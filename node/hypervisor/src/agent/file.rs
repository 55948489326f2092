//! Reads and writes files in guests.

use super::{Agent, AgentError, Hypervisor, PIECE};
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;
use std::{io, sync::Arc};
use tokio::sync::mpsc;
use waifud_api::agent::Base64;
use waifud_model::ids::VmId;

/// How many pieces may wait for a slow client.
const QUEUE: usize = 2;

/// Refuses files that would block the agent for all other requests until another program writes to them.
const CHECK: &str = r#"
if [ -d "$1" ]; then
    echo "$1 is a directory" >&2
    exit 1
fi
if [ -p "$1" ] || [ -c "$1" ] || [ -S "$1" ]; then
    echo "$1 is not a plain file" >&2
    exit 1
fi
"#;

/// Creates the file `$1`, unless it exists, with the permissions `$2`. The agent itself would let everyone write to it.
const PREPARE: &str = r#"
if [ -e "$1" ]; then
    [ -f "$1" ] && exit
    echo "$1 is not a plain file" >&2
    exit 1
fi
umask 077
: >"$1" || exit 1
[ -z "$2" ] || chmod "$2" "$1"
"#;

#[derive(Deserialize)]
struct Piece {
    #[serde(rename = "buf-b64")]
    data: Base64,
}

#[derive(Deserialize)]
struct Written {
    count: usize,
}

impl Agent<'_> {
    /// Writes a file, and replaces its contents if it exists. Without a `mode`, only its owner can read a new file. After an
    /// error, the file may be incomplete.
    pub async fn write_file(
        self,
        path: &str,
        mode: Option<u32>,
        contents: impl Stream<Item = io::Result<Bytes>> + Send + Unpin,
    ) -> Result<(), AgentError> {
        let mode = mode.map(|mode| format!("{mode:o}")).unwrap_or_default();
        match self.script(PREPARE, &[path, &mode]).await {
            Ok(done) => done.map_err(AgentError::Refused)?,
            // Without a shell, the guest is not a Unix system, and these permissions mean nothing there.
            Err(AgentError::Refused(_)) => {}
            Err(error) => return Err(error),
        }
        let file = self.open(path, "w").await?;
        let written = self.patient().fill(file, contents).await;
        self.close(file).await;
        written
    }

    async fn fill(
        self,
        file: i64,
        mut contents: impl Stream<Item = io::Result<Bytes>> + Send + Unpin,
    ) -> Result<(), AgentError> {
        let mut piece = Vec::new();
        while let Some(chunk) = contents.next().await {
            let chunk = chunk.map_err(AgentError::Contents)?;
            for part in chunk.chunks(PIECE) {
                if piece.len() + part.len() > PIECE {
                    self.write(file, std::mem::take(&mut piece)).await?;
                }
                piece.extend_from_slice(part);
            }
        }
        if !piece.is_empty() {
            self.write(file, piece).await?;
        }
        // The agent buffers what it writes, so a full disk shows only here.
        self.ask::<IgnoredAny>("guest-file-flush", json!({ "handle": file })).await.map(drop)
    }

    async fn write(self, file: i64, piece: Vec<u8>) -> Result<(), AgentError> {
        let length = piece.len();
        let arguments = json!({ "handle": file, "buf-b64": Base64(piece) });
        match self.ask::<Written>("guest-file-write", arguments).await? {
            Written { count } if count == length => Ok(()),
            Written { count } => Err(AgentError::Refused(format!("only {count} of {length} bytes were written"))),
        }
    }

    pub(super) async fn open(self, path: &str, mode: &str) -> Result<i64, AgentError> {
        self.ask("guest-file-open", json!({ "path": path, "mode": mode })).await
    }

    /// The next bytes; none at the end of the file. If the file has grown since, the next call returns more.
    pub(super) async fn read(self, file: i64) -> Result<Vec<u8>, AgentError> {
        let arguments = json!({ "handle": file, "count": PIECE });
        self.ask::<Piece>("guest-file-read", arguments).await.map(|piece| piece.data.0)
    }

    pub(super) async fn close(self, file: i64) {
        if let Err(error) = self.ask::<IgnoredAny>("guest-file-close", json!({ "handle": file })).await {
            tracing::debug!(vm = %self.vm, %error, "could not close a file in a guest");
        }
    }
}

pub async fn read_file(
    hypervisor: Arc<dyn Hypervisor>,
    vm: VmId,
    path: &str,
) -> Result<mpsc::Receiver<io::Result<Bytes>>, AgentError> {
    let agent = Agent::new(&*hypervisor, vm);
    match agent.script(CHECK, &[path]).await {
        Ok(good) => good.map_err(AgentError::Refused)?,
        // The guest has no shell, or allows only files.
        Err(AgentError::Refused(_) | AgentError::Blocked(_)) => {}
        Err(error) => return Err(error),
    }
    let file = agent.open(path, "r").await?;
    let (sender, contents) = mpsc::channel(QUEUE);
    waifud_tasks::spawn(async move {
        let agent = Agent::new(&*hypervisor, vm).patient();
        loop {
            let piece = match agent.read(file).await {
                Ok(piece) if piece.is_empty() => break,
                Ok(piece) => Ok(Bytes::from(piece)),
                Err(error) => Err(io::Error::other(error)),
            };
            let failed = piece.is_err();
            // The client may have left.
            if sender.send(piece).await.is_err() || failed {
                break;
            }
        }
        agent.close(file).await;
    });
    Ok(contents)
}
