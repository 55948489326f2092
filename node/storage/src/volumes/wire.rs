//! Messages and bytes between the two nodes of a move. Runs of zeros are not sent.
//!
//! ```text
//!   frame = length, then until that is reached: number of zeros, number of bytes, those bytes     (numbers: u32, big-endian)
//! ```

use super::{VolumeError, work::Result};
use serde::{Serialize, de::DeserializeOwned};
use std::{fmt, io, ops::Range};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The unit in which zeros and differences are found.
const BLOCK: usize = 4096;

/// The longest frame: more than a guest's console log.
const FRAME_MAX: usize = 32 << 20;

pub trait Line: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Line for T {}

/// The runs of blocks in which `new` differs from `old`, or without that from zeros.
pub(super) fn differences(new: &[u8], old: Option<&[u8]>) -> Vec<Range<usize>> {
    let mut runs: Vec<Range<usize>> = Vec::new();
    for start in (0..new.len()).step_by(BLOCK) {
        let block = start..new.len().min(start + BLOCK);
        match runs.last_mut() {
            _ if new[block.clone()] == *old.map_or(&[0; BLOCK][..block.len()], |old| &old[block.clone()]) => {}
            Some(last) if last.end == start => last.end = block.end,
            _ => runs.push(block),
        }
    }
    runs
}

pub async fn write_frame(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    if bytes.len() > FRAME_MAX {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let number = |length: usize| (length as u32).to_be_bytes();
    let (mut numbers, mut at) = (number(bytes.len()).to_vec(), 0);
    for run in differences(bytes, None).into_iter().chain(std::iter::once(bytes.len()..bytes.len())) {
        if at < bytes.len() {
            numbers.extend([number(run.start - at), number(run.len())].as_flattened());
            at = run.end;
            to.write_all(&std::mem::take(&mut numbers)).await?;
            to.write_all(&bytes[run]).await?;
        }
    }
    to.write_all(&numbers).await
}

pub async fn read_frame(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let length = Some(from.read_u32().await? as usize).filter(|length| *length <= FRAME_MAX);
    let mut bytes = vec![0; length.ok_or(io::ErrorKind::InvalidData)?];
    let mut at = 0;
    while at < bytes.len() {
        let start = at + from.read_u32().await? as usize;
        at = start + from.read_u32().await? as usize;
        from.read_exact(bytes.get_mut(start..at).ok_or(io::ErrorKind::InvalidData)?).await?;
    }
    Ok(bytes)
}

/// A stream on which one side asks, and the other answers or says why it cannot.
pub struct Wire(pub Box<dyn Line>);

impl fmt::Debug for Wire {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Wire")
    }
}

impl Wire {
    pub async fn send_bytes(&mut self, bytes: &[u8]) -> Result<()> {
        let Err(error) = write_frame(&mut self.0, bytes).await else { return Ok(()) };
        // The other side may have stopped reading after it has sent its reason.
        let is_closed = error.kind() != io::ErrorKind::InvalidInput;
        let reason = if is_closed { self.reply::<serde::de::IgnoredAny>().await.err() } else { None };
        Err(reason.filter(|reason| matches!(reason, VolumeError::Target(_))).unwrap_or(VolumeError::Link(error)))
    }

    pub async fn bytes(&mut self) -> Result<Vec<u8>> {
        read_frame(&mut self.0).await.map_err(VolumeError::Link)
    }

    pub async fn send(&mut self, message: &(impl Serialize + Sync)) -> Result<()> {
        self.send_bytes(&serde_json::to_vec(message).map_err(|error| VolumeError::Link(error.into()))?).await
    }

    pub async fn receive<T: DeserializeOwned>(&mut self) -> Result<T> {
        serde_json::from_slice(&self.bytes().await?).map_err(|error| VolumeError::Link(error.into()))
    }

    pub async fn answer(&mut self, answer: impl Serialize + Send + Sync) -> Result<()> {
        self.send(&Ok::<_, ()>(answer)).await
    }

    pub async fn refuse(&mut self, why: String) -> Result<()> {
        self.send(&Err::<(), _>(why)).await
    }

    pub async fn reply<T: DeserializeOwned>(&mut self) -> Result<T> {
        self.receive::<std::result::Result<T, String>>().await?.map_err(VolumeError::Target)
    }

    pub async fn ask<T: DeserializeOwned>(&mut self, question: &(impl Serialize + Sync)) -> Result<T> {
        self.send(question).await?;
        self.reply().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_arrive_whole_and_without_their_zeros() {
        let (zeros, ones) = (vec![0; 3 * BLOCK], vec![1; BLOCK + 5]);
        for bytes in [Vec::new(), zeros.clone(), ones.clone(), [&zeros[..], &ones, &zeros, &ones, &zeros].concat()] {
            let mut sent = Vec::new();
            write_frame(&mut sent, &bytes).await.unwrap();
            assert!(sent.len() <= 4 * BLOCK + 28, "{} bytes were sent", sent.len());
            let mut rest = sent.as_slice();
            assert_eq!(read_frame(&mut rest).await.unwrap(), bytes);
            assert!(rest.is_empty());
        }
    }
}
