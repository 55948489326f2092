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

/// Creates the empty file `$3` that will replace `$1`: with the owner, permissions and attributes of that one, or else with the
/// permissions `$2`. Only GNU's cp can leave out the contents.
const BEGIN: &str = r#"
if [ -e "$1" ] && [ ! -f "$1" ]; then
    echo "$1 is not a plain file" >&2
    exit 1
fi
umask 077
if ! (set -C && : >"$3"); then
    echo "$1 cannot be written" >&2
    exit 1
fi
if [ -e "$1" ]; then
    cp --attributes-only --preserve=all "$1" "$3" 2>/dev/null || cp -p "$1" "$3"
else
    [ -z "$2" ] || chmod "$2" "$3"
fi
"#;

/// Puts `$2` in the place of `$1`, or of the file to which that links. That one may be in another file system.
const FINISH: &str = r#"
target=$1 new=$2
if [ -L "$1" ]; then
    target=$(readlink -f "$1") || { echo "$1 links into a directory that does not exist" >&2; exit 1; }
    new=${target%/*}/${2##*/}
    [ "$2" -ef "$new" ] || mv -f "$2" "$new" || { rm -f "$new"; exit 1; }
fi
mv -f "$new" "$target" || { rm -f "$new"; exit 1; }
"#;

const DISCARD: &str = r#"rm -f "$1""#;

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
    /// Writes a file beside `path`, and renames it when it is complete. A file that exists keeps its owner and permissions.
    /// Without a `mode`, only its owner can read a new file. `name` must be unique, and no user of the guest may guess it. If
    /// the future is dropped, the unfinished file stays.
    ///
    /// The agent itself cannot rename, so a guest without a shell gets the file in place. So do the kernel's files.
    pub async fn replace_file(
        self,
        path: &str,
        name: &str,
        mode: Option<u32>,
        contents: impl Stream<Item = io::Result<Bytes>> + Send + Unpin,
    ) -> Result<(), AgentError> {
        let is_kernels = path.starts_with("/proc/") || path.starts_with("/sys/");
        let Some((dir, _)) = path.rsplit_once('/').filter(|_| path.starts_with('/') && !is_kernels) else {
            return self.write_file(path, mode, contents).await;
        };
        let new = format!("{dir}/.waifud-{name}");
        let written = match self.script(BEGIN, &[path, &octal(mode), &new]).await {
            Ok(Ok(())) => self.patient().fill_and_rename(&new, path, contents).await,
            Ok(Err(why)) => Err(AgentError::Refused(why)),
            Err(AgentError::Refused(_)) => return self.overwrite(path, contents).await,
            Err(error @ AgentError::Unanswered) => Err(error),
            Err(error) => return Err(error),
        };
        if written.is_err()
            && let Err(error) = self.script(DISCARD, &[&new]).await
        {
            tracing::debug!(vm = %self.vm, %error, "could not delete an unfinished file in a guest");
        }
        written
    }

    async fn fill_and_rename(
        self,
        new: &str,
        path: &str,
        contents: impl Stream<Item = io::Result<Bytes>> + Send + Unpin,
    ) -> Result<(), AgentError> {
        self.overwrite(new, contents).await?;
        self.script(FINISH, &[path, new]).await?.map_err(AgentError::Refused)
    }

    /// Writes a file in place. After an error, it may be incomplete.
    pub(super) async fn write_file(
        self,
        path: &str,
        mode: Option<u32>,
        contents: impl Stream<Item = io::Result<Bytes>> + Send + Unpin,
    ) -> Result<(), AgentError> {
        match self.script(PREPARE, &[path, &octal(mode)]).await {
            Ok(done) => done.map_err(AgentError::Refused)?,
            // Without a shell, the guest is not a Unix system, and these permissions mean nothing there.
            Err(AgentError::Refused(_)) => {}
            Err(error) => return Err(error),
        }
        self.overwrite(path, contents).await
    }

    async fn overwrite(
        self,
        path: &str,
        contents: impl Stream<Item = io::Result<Bytes>> + Send + Unpin,
    ) -> Result<(), AgentError> {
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

fn octal(mode: Option<u32>) -> String {
    mode.map(|mode| format!("{mode:o}")).unwrap_or_default()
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
    tokio::spawn(async move {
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
