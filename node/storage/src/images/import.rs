//! Takes an image in from a stream of bytes: written and hashed on the way, compared, converted, and only then given its
//! name. In: bytes from a client or from a download; out: what the replicated state records of a version. Whatever goes
//! wrong, and when the caller gives up, nothing is left behind.

use super::{
    ImageError, convert::convert, detect, inspect::inspect, integrity::Held, layout::Layout, qemu_img::QemuImg,
    tree::Tree,
};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use sha2::{Digest, Sha256 as Sha256Hasher, Sha512 as Sha512Hasher};
use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
    pin::pin,
};
use tempfile::TempPath;
use tokio::sync::{mpsc, watch};
use waifud_model::{
    checksum::Checksum,
    digest::{Blake3, Sha256, Sha512},
    size::ByteSize,
    template::{ImageFormat, Progress},
};

/// Blocks between the network and the disk: enough to keep both busy, few enough that a slow disk is felt by the sender.
const QUEUE: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImportedImage {
    /// BLAKE3 of the published file.
    pub version: Blake3,
    /// BLAKE3 of the stored bytes: their name in the store.
    pub image: Blake3,
    /// SHA-256 of the published file.
    pub sha256: Sha256,
    /// SHA-512 of the published file.
    pub sha512: Sha512,
    pub size: ByteSize,
    /// Size of the disk a guest sees.
    pub virtual_size: ByteSize,
    pub format: ImageFormat,
}

/// What is known before the first byte.
#[derive(Debug, Clone, Copy, Default)]
pub struct Expected {
    /// The checksum that its publisher states; anything else is refused.
    pub checksum: Option<Checksum>,
    /// How many bytes there will be. Only a hint: it refuses early what will not fit.
    pub size: Option<ByteSize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    pub max_size: ByteSize,
    /// Largest disk that an image may make.
    pub max_virtual_size: ByteSize,
}

impl Limits {
    pub(super) fn check(self, size: ByteSize) -> Result<(), ImageError> {
        if size > self.max_size { Err(ImageError::TooLarge { max: self.max_size }) } else { Ok(()) }
    }
}

/// The bytes, written, and what they hash to.
struct Written {
    file: TempPath,
    version: Blake3,
    sha256: Sha256,
    sha512: Sha512,
}

/// Computes all digests of a published file.
#[derive(Default)]
struct Hashers {
    blake3: blake3::Hasher,
    sha256: Sha256Hasher,
    sha512: Sha512Hasher,
}

impl Hashers {
    fn update(&mut self, block: &[u8]) {
        self.blake3.update(block);
        self.sha256.update(block);
        self.sha512.update(block);
    }

    fn finish(self, file: TempPath) -> Written {
        Written {
            file,
            version: Blake3(*self.blake3.finalize().as_bytes()),
            sha256: Sha256(self.sha256.finalize().into()),
            sha512: Sha512(self.sha512.finalize().into()),
        }
    }
}

impl Write for Hashers {
    fn write(&mut self, block: &[u8]) -> io::Result<usize> {
        self.update(block);
        Ok(block.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// What the writing thread is told.
enum Block {
    More(Bytes),
    /// There is no more. Without this word, the end of the queue means that the sender gave up.
    End,
}

/// Takes the image in. True if it was not here before, or was damaged.
pub(super) async fn import<S, E>(
    layout: &Layout,
    tool: &QemuImg,
    limits: Limits,
    stream: S,
    expected: Expected,
    progress: &watch::Sender<Progress>,
) -> Result<(ImportedImage, bool), ImageError>
where
    S: Stream<Item = Result<Bytes, E>> + Send,
    E: Into<ImageError>,
{
    if let Some(size) = expected.size {
        limits.check(size)?;
        layout.require(size)?;
    }
    progress.send_replace(Progress { done: ByteSize::ZERO, total: expected.size });
    let written = receive(layout, limits, stream, expected.size, progress).await?;
    store(layout, tool, limits, written, expected.checksum).await
}

/// As [`import`], for a file in the directory of images. The file is gone afterwards.
pub(super) async fn import_file(
    layout: &Layout,
    tool: &QemuImg,
    limits: Limits,
    path: &Path,
    checksum: Option<Checksum>,
) -> Result<(ImportedImage, bool), ImageError> {
    let file = layout.temporary()?.into_temp_path();
    fs::rename(path, &file).map_err(ImageError::io("rename", path))?;
    let written = blocking(move || {
        let mut hashers = Hashers::default();
        File::open(&file)
            .and_then(|mut bytes| io::copy(&mut bytes, &mut hashers))
            .map_err(ImageError::io("read", &*file))?;
        Ok(hashers.finish(file))
    });
    store(layout, tool, limits, written.await?, checksum).await
}

/// Verifies, converts and inspects a file, and gives it its name.
async fn store(
    layout: &Layout,
    tool: &QemuImg,
    limits: Limits,
    written: Written,
    checksum: Option<Checksum>,
) -> Result<(ImportedImage, bool), ImageError> {
    let Written { file, version, sha256, sha512 } = written;
    // A login page has a wrong checksum too, but that is not the cause.
    let wrapping = detect::wrapping_of(&file)?;
    if let Some(expected) = checksum
        && let Some(found) = expected.mismatch(sha256, sha512)
    {
        return Err(ImageError::Checksum { expected: expected.into(), found: found.into() });
    }
    let file = match wrapping {
        Some(wrapping) => convert(layout, tool, limits, file, wrapping).await?,
        None => file,
    };
    let seen = inspect(tool, &file, limits.max_virtual_size).await?;
    let size = ByteSize::bytes(file.metadata().map_err(ImageError::io("read", &*file))?.len());
    let layout = layout.clone();
    let known = wrapping.is_none().then_some(version);
    let (image, is_new) = blocking(move || settle(&layout, &file, size, known, seen.format)).await?;
    Ok((
        ImportedImage { version, image, sha256, sha512, size, virtual_size: seen.virtual_size, format: seen.format },
        is_new,
    ))
}

/// Passes the stream on to the writing thread.
async fn receive<S, E>(
    layout: &Layout,
    limits: Limits,
    stream: S,
    size: Option<ByteSize>,
    progress: &watch::Sender<Progress>,
) -> Result<Written, ImageError>
where
    S: Stream<Item = Result<Bytes, E>> + Send,
    E: Into<ImageError>,
{
    let (blocks, queue) = mpsc::channel(QUEUE);
    let writer = {
        let layout = layout.clone();
        blocking(move || write(&layout, queue, size))
    };
    let feed = async move {
        let mut stream = pin!(stream);
        let mut done = ByteSize::ZERO;
        while let Some(block) = stream.next().await {
            let block = block.map_err(Into::into)?;
            if done == ByteSize::ZERO {
                detect::wrapping(&block)?;
            }
            done = done + ByteSize::bytes(block.len() as u64);
            limits.check(done)?;
            progress.send_modify(|p| p.done = done);
            if blocks.send(Block::More(block)).await.is_err() {
                // The writer has ended, and its own result says why.
                return Ok(());
            }
        }
        blocks.send(Block::End).await.ok();
        Ok::<_, ImageError>(())
    };
    let (fed, written) = tokio::join!(feed, writer);
    fed?;
    // Without an error of the feed, `End` was sent, so the writer gives a result of its own.
    written?.ok_or_else(|| ImageError::Upload { source: std::io::ErrorKind::UnexpectedEof.into() })
}

/// Writes blocks as they come, hashing them on the way. `None` if the sender gave up.
fn write(
    layout: &Layout,
    mut queue: mpsc::Receiver<Block>,
    expected: Option<ByteSize>,
) -> Result<Option<Written>, ImageError> {
    let mut file = layout.temporary()?;
    let mut hashers = Hashers::default();
    let mut size = ByteSize::ZERO;
    loop {
        match queue.blocking_recv() {
            Some(Block::More(block)) => {
                size = size + ByteSize::bytes(block.len() as u64);
                let needed = expected.unwrap_or(size).max(size);
                // Others fill the disk too, and a client need not say how much it will send.
                layout.require(ByteSize::bytes(block.len() as u64))?;
                file.write_all(&block).map_err(|e| layout.write_error(file.path(), needed, e))?;
                hashers.update(&block);
            }
            Some(Block::End) => break,
            None => return Ok(None),
        }
    }
    file.as_file().sync_all().map_err(|e| layout.write_error(file.path(), size, e))?;
    Ok(Some(hashers.finish(file.into_temp_path())))
}

/// Makes the tree, which reads everything back from the disk, and gives both their names. Returns the digest, which must
/// be the `known` one, and false if the same bytes were here.
fn settle(
    layout: &Layout,
    file: &Path,
    size: ByteSize,
    known: Option<Blake3>,
    format: ImageFormat,
) -> Result<(Blake3, bool), ImageError> {
    let tree = layout.temporary()?;
    let root = Tree::build(file, tree.path()).map_err(|e| layout.write_error(tree.path(), size, e))?;
    if let Some(expected) = known.filter(|known| *known != root) {
        return Err(ImageError::Misread { path: file.to_owned(), expected });
    }
    if let Held::Verified(_) = layout.held(root) {
        // They may be in use.
        return Ok((root, false));
    }
    layout.publish(root, format, file, tree.path())?;
    Ok((root, true))
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ImageError> + Send + 'static,
) -> Result<T, ImageError> {
    let broken =
        |e: tokio::task::JoinError| ImageError::Io { doing: "work on", path: "images".into(), source: e.into() };
    tokio::task::spawn_blocking(work).await.map_err(broken)?
}
