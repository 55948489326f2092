//! Downloads into the store that continue where an earlier attempt, or another node, has stopped.

use super::Store;
use crate::images::{
    DownloadError, Expected, ImageError, ImportedImage, detect,
    download::Body,
    import::{self, blocking},
    partial::{self, Partial},
    wire::{self, Answer, PART_MAX, Request},
};
use std::{io, time::Duration};
use tokio::{sync::watch, time::timeout};
use waifud_model::{
    ids::NodeId,
    template::{Progress, RemoteFile, RemoteHead, Validator},
};

/// How often one download continues after its connection broke, if each attempt got further than the one before.
const CONTINUATIONS: u32 = 20;

impl Store {
    /// Downloads an image. If the server fails or the future is dropped, the bytes so far are kept for the next call. Other
    /// failures are as in [`Self::import`].
    pub async fn download(
        &self,
        file: &RemoteFile,
        progress: &watch::Sender<Progress>,
    ) -> Result<ImportedImage, ImageError> {
        let Some(key) = partial::key(file) else {
            return self.import_body(self.downloader.get(&file.url, false).await?, progress).await;
        };
        let partial = Partial::new(&self.layout, key, file, self.version_lock(key).lock_owned().await);
        let is_continued = partial.len() > 0;
        let mut result = self.complete(&partial, file, progress).await;
        if is_continued && matches!(result, Err(ImageError::Checksum { .. })) {
            // The wrong bytes may be those of the earlier attempt.
            result = self.complete(&partial, file, progress).await;
        }
        if !matches!(result, Err(ImageError::Download(_))) {
            partial.remove().await?;
        }
        result
    }

    /// Reads the beginning of a file; none if it still has the `known` validator. Fails if the beginning shows that the
    /// file would be refused.
    pub async fn probe(&self, file: &RemoteFile, known: Option<&Validator>) -> Result<Option<RemoteHead>, ImageError> {
        let Some(mut body) = self.downloader.get_changed(&file.url, file.checksum.is_some(), known).await? else {
            return Ok(None);
        };
        detect::wrapping(&body.beginning(detect::HEAD).await?)?;
        Ok(Some(body.head))
    }

    /// Copies what `node` has downloaded of a file since the last call, so that this node could continue.
    pub async fn mirror(&self, node: NodeId, file: &RemoteFile) -> io::Result<()> {
        let (Some(key), Some(partial)) = (partial::key(file), self.idle_partial(file)) else { return Ok(()) };
        let (mut reader, mut writer) = timeout(self.patience.open, self.peers.open(node)).await??;
        loop {
            let start = partial.len();
            let request = Request { version: key, start, end: start + PART_MAX };
            let answer = timeout(self.patience.part, wire::ask(&mut reader, &mut writer, request, false)).await??;
            let (Answer::Unverified(len @ 1..), bytes) = answer else { return Ok(()) };
            partial.append(bytes.into()).await.map_err(io::Error::other)?;
            self.pace.wait(len).await;
            if len < PART_MAX {
                return Ok(());
            }
        }
    }

    /// Deletes the beginning of a download, unless it is running here.
    pub async fn discard(&self, file: &RemoteFile) -> Result<(), ImageError> {
        match self.idle_partial(file) {
            Some(partial) => partial.remove().await,
            None => Ok(()),
        }
    }

    /// Deletes the beginnings of downloads that were not continued for `age`.
    pub async fn discard_older(&self, age: Duration) -> Result<(), ImageError> {
        let layout = self.layout.clone();
        for (key, path) in blocking(move || layout.old_partials(age)).await? {
            if let Ok(_turn) = self.version_lock(key).try_lock_owned() {
                self.layout.unlink(&path)?;
            }
        }
        Ok(())
    }

    fn idle_partial(&self, file: &RemoteFile) -> Option<Partial> {
        let key = partial::key(file)?;
        Some(Partial::new(&self.layout, key, file, self.version_lock(key).try_lock_owned().ok()?))
    }

    /// Downloads the rest of the file and imports it, which uses up the partial download.
    async fn complete(
        &self,
        partial: &Partial,
        file: &RemoteFile,
        progress: &watch::Sender<Progress>,
    ) -> Result<ImportedImage, ImageError> {
        // With a checksum, the rest may come from a mirror that has other validators.
        let known = file.validator.as_ref().filter(|_| file.checksum.is_none());
        for attempt in 0.. {
            let before = partial.len();
            let body = self.downloader.get_from(&file.url, before, known).await?;
            if known.is_some() && body.head.validator.as_ref() != known {
                return self.import_body(body, progress).await;
            }
            match partial.receive(body, self.limits, progress).await {
                Ok(()) => break,
                Err(ImageError::Download(error @ (DownloadError::Broken { .. } | DownloadError::Timeout { .. })))
                    if partial.len() > before && attempt < CONTINUATIONS =>
                {
                    tracing::info!(%error, "a download is continued");
                }
                Err(error) => return Err(error),
            }
        }
        self.taken_in(import::import_file(&self.layout, &self.tool, self.limits, &partial.path, file.checksum).await?)
            .await
    }

    /// Imports a file that has no checksum and cannot be continued.
    async fn import_body(&self, body: Body, progress: &watch::Sender<Progress>) -> Result<ImportedImage, ImageError> {
        let expected = Expected { checksum: None, size: body.head.size };
        self.taken_in(import::import(&self.layout, &self.tool, self.limits, body.stream, expected, progress).await?)
            .await
    }
}
