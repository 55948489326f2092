//! Answers that a server has compressed although it was asked not to (RFC 9110, 8.4).

use super::{DownloadError, ImageError};
use bytes::Bytes;
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use reqwest::{Response, header::CONTENT_ENCODING};
use std::io::Write as _;

/// A piece can grow a thousand times.
const PIECE: usize = 4096;
/// Each coding with the extension of its files. Other values are mistakes, such as `UTF-8`, on plain content.
const CODINGS: [(&str, &str); 5] =
    [("gzip", "gz"), ("x-gzip", "gz"), ("zstd", ".zst"), ("br", ".br"), ("deflate", ".zz")];

type Blocks = BoxStream<'static, Result<Bytes, ImageError>>;

/// Many servers label a compressed file in this way too. Its checksum is that of the compressed bytes, so it has no coding.
pub(super) fn of(answer: &Response) -> Option<&'static str> {
    let said = answer.headers().get(CONTENT_ENCODING)?.to_str().ok()?;
    let (coding, extension) = CODINGS.into_iter().find(|(coding, _)| said.eq_ignore_ascii_case(coding))?;
    (!answer.url().path().ends_with(extension)).then_some(coding)
}

pub(super) fn decode(url: String, coding: Option<&'static str>, blocks: Blocks) -> Result<Blocks, DownloadError> {
    let Some(coding) = coding else { return Ok(blocks) };
    if !coding.ends_with("gzip") {
        return Err(DownloadError::Coding { url, coding, why: "waifud cannot decode that".to_owned() });
    }
    let split = |block: Bytes| {
        stream::iter((0..block.len()).step_by(PIECE))
            .map(move |at| Ok(Some(block.slice(at..block.len().min(at + PIECE)))))
    };
    let pieces = blocks.map_ok(split).try_flatten().chain(stream::once(async { Ok::<_, ImageError>(None) }));
    let mut decoder = flate2::write::MultiGzDecoder::new(Vec::new());
    let decoded = pieces.map(move |piece| {
        let done = match piece? {
            Some(piece) => decoder.write_all(&piece),
            None => decoder.try_finish(),
        };
        done.map_err(|error| DownloadError::Coding { url: url.clone(), coding, why: error.to_string() })?;
        Ok(std::mem::take(decoder.get_mut()).into())
    });
    Ok(decoded.boxed())
}
