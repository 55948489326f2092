//! The beginnings of downloads, from which a later attempt or another node continues. They are unverified, and never
//! get the name of an image here.

use super::{
    ImageError,
    download::Body,
    import::{Limits, blocking},
    layout::Layout,
};
use bytes::Bytes;
use futures::StreamExt as _;
use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::PathBuf,
    sync::Arc,
};
use tokio::sync::{OwnedMutexGuard, watch};
use waifud_common::files;
use waifud_model::{
    digest::Blake3,
    size::ByteSize,
    template::{Progress, RemoteFile, Validator},
};

/// Names the content of a file on all nodes. None if nothing would reveal that two parts are of different files.
pub(super) fn key(file: &RemoteFile) -> Option<Blake3> {
    let identity = match (&file.checksum, &file.validator) {
        (Some(checksum), _) => checksum.to_string(),
        // A weak tag allows other bytes.
        (None, Some(Validator::Tag(value) | Validator::Date(value))) if !value.starts_with("W/") => {
            format!("{} {value}", file.url)
        }
        (None, _) => return None,
    };
    Some(Blake3(blake3::derive_key("waifud partial download", identity.as_bytes())))
}

/// Reads at most `len` bytes of a partial download for another node; none if there is no such download.
pub(super) fn read(layout: &Layout, key: Blake3, start: u64, len: u64) -> io::Result<Option<Vec<u8>>> {
    let Ok(file) = File::open(layout.partial(key, true)).or_else(|_| File::open(layout.partial(key, false))) else {
        return Ok(None);
    };
    let mut bytes = vec![0; len as usize];
    let count = file.read_at(&mut bytes, start)?;
    bytes.truncate(count);
    Ok(Some(bytes))
}

/// The only access for writing to a partial download. Its file exists once it has bytes.
#[derive(Debug, Clone)]
pub(super) struct Partial {
    pub(super) path: PathBuf,
    layout: Layout,
    /// Shared with the writing thread, which may outlive a cancelled download.
    _turn: Arc<OwnedMutexGuard<()>>,
}

impl Partial {
    pub(super) fn new(layout: &Layout, key: Blake3, file: &RemoteFile, turn: OwnedMutexGuard<()>) -> Self {
        Self { path: layout.partial(key, file.checksum.is_some()), layout: layout.clone(), _turn: Arc::new(turn) }
    }

    pub(super) fn len(&self) -> u64 {
        fs::metadata(&self.path).map_or(0, |file| file.len())
    }

    pub(super) async fn remove(&self) -> Result<(), ImageError> {
        let this = self.clone();
        blocking(move || this.unlink()).await
    }

    pub(super) async fn append(&self, block: Bytes) -> Result<(), ImageError> {
        let this = self.clone();
        blocking(move || this.write(&block)).await
    }

    /// Writes an answer that begins at zero or at the end of this file.
    pub(super) async fn receive(
        &self,
        mut body: Body,
        limits: Limits,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), ImageError> {
        self.layout.make()?;
        if body.start == 0 {
            self.remove().await?;
        }
        let mut done = ByteSize::bytes(body.start);
        let total = body.head.size;
        if let Some(total) = total {
            limits.check(total)?;
            self.layout.require(total.saturating_sub(done))?;
        }
        progress.send_replace(Progress { done, total });
        while let Some(block) = body.stream.next().await {
            let block = block?;
            if done == ByteSize::ZERO {
                super::detect::wrapping(&block)?;
            }
            done = done + ByteSize::bytes(block.len() as u64);
            limits.check(done)?;
            self.append(block).await?;
            progress.send_replace(Progress { done, total });
        }
        if done == ByteSize::ZERO { Err(super::Refusal::Empty.into()) } else { Ok(()) }
    }

    fn unlink(&self) -> Result<(), ImageError> {
        files::remove(&self.path).map(drop).map_err(ImageError::io("remove", &self.path))
    }

    fn write(&self, block: &[u8]) -> Result<(), ImageError> {
        let size = ByteSize::bytes(block.len() as u64);
        self.layout.require(size)?;
        let file = File::options().create(true).append(true).mode(0o600).open(&self.path);
        file.and_then(|mut file| file.write_all(block))
            .map_err(|error| self.layout.write_error(&self.path, size, error))
    }
}
