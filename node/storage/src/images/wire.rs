//! How nodes ask each other for parts of images. One stream carries any number of questions, each answered before the next.
//! In and out: frames on a pair of byte streams that someone else has authenticated.
//!
//! ```text
//!   asks:     u32 length, postcard Request, then 1 if the node accepts Answer::Referral
//!   answers:  u32 length, postcard Answer, then as many bytes as Answer::Part says
//! ```
//!
//! The last byte of a question follows the postcard value, and counts as 0 if it is missing.
//! Nothing here trusts the other side: lengths are checked before memory is taken.

use super::tree::encoded_max;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use waifud_model::{digest::Blake3, ids::NodeId};

/// The largest part that is asked for at once: large enough that the round trip does not matter, small enough to hold in
/// memory for each of several peers.
pub(super) const PART_MAX: u64 = 4 << 20;

/// Requests and answers are a few dozen bytes.
const FRAME_MAX: u32 = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) version: Blake3,
    pub(super) start: u64,
    /// Up to, but not including, this one; at most [`PART_MAX`] further.
    pub(super) end: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Answer {
    /// So many bytes follow: the part as Bao encodes it.
    Part(u64),
    NotHere,
    /// It is here, but this part of it cannot be read.
    Unreadable,
    /// The question makes no sense.
    Refused,
    /// The question named a partial download by its key. So many of its bytes follow, without a proof.
    Unverified(u64),
    /// That node is getting this part too, and passes it on.
    Referral(NodeId),
}

/// Sends a question, and returns the answer with the bytes that follow it.
pub(super) async fn ask(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    request: Request,
    accepts_referral: bool,
) -> io::Result<(Answer, Vec<u8>)> {
    send(to, &(request, accepts_referral)).await?;
    to.flush().await?;
    let answer = receive(from).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    let (Answer::Part(len) | Answer::Unverified(len)) = answer else { return Ok((answer, Vec::new())) };
    Ok((answer, receive_part(from, len, request.end - request.start).await?))
}

pub(super) async fn send<T: Serialize + Sync>(to: &mut (impl AsyncWrite + Unpin), frame: &T) -> io::Result<()> {
    let bytes = postcard::to_vec(frame).map_err(io::Error::other)?;
    let len = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    to.write_all(&len.to_le_bytes()).await?;
    to.write_all(&bytes).await
}

/// Receives a frame; `None` where the stream ends before one begins.
pub(super) async fn receive<T: DeserializeOwned>(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<T>> {
    Ok(receive_flagged(from).await?.map(|(frame, _)| frame))
}

/// Receives a frame, and whether the flag after its value is set.
pub(super) async fn receive_flagged<T: DeserializeOwned>(
    from: &mut (impl AsyncRead + Unpin),
) -> io::Result<Option<(T, bool)>> {
    let mut len = [0; 4];
    match from.read(&mut len[..1]).await? {
        0 => return Ok(None),
        _ => from.read_exact(&mut len[1..]).await?,
    };
    let len = u32::from_le_bytes(len);
    if len > FRAME_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a frame of {len} bytes")));
    }
    let mut bytes = vec![0; len as usize];
    from.read_exact(&mut bytes).await?;
    let (frame, rest) = postcard::take_from_bytes(&bytes).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))?;
    Ok(Some((frame, rest.first() == Some(&1))))
}

/// Receives the bytes that follow [`Answer::Part`] of a question for `asked` bytes.
pub(super) async fn receive_part(from: &mut (impl AsyncRead + Unpin), len: u64, asked: u64) -> io::Result<Vec<u8>> {
    if len > encoded_max(asked) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("{len} bytes for {asked} that were asked for")));
    }
    let mut part = vec![0; len as usize];
    from.read_exact(&mut part).await?;
    Ok(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn last_byte_of_a_question_is_optional() {
        let request = Request { version: Blake3::of(b""), start: 1, end: 2 };
        let (mut plain, mut flagged) = (Vec::new(), Vec::new());
        send(&mut plain, &request).await.unwrap();
        ask(&mut tokio::io::empty(), &mut flagged, request, true).await.unwrap_err();
        assert_eq!(receive_flagged(&mut &plain[..]).await.unwrap(), Some((request, false)));
        assert_eq!(postcard::from_bytes(&flagged[4..]), Ok(request));
    }
}
