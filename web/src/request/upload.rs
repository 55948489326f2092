//! Reads the body of a request as a stream, which fails if the client pauses too long.

use axum::body::Body;
use futures::{StreamExt as _, stream};
use std::{io, time::Duration};
use waifud_control::ports::Upload;

/// How long an upload may pause. Its total time is not limited.
const CHUNK_WITHIN: Duration = Duration::from_secs(30);

pub(crate) fn upload(body: Body) -> Upload {
    let chunks = stream::try_unfold(body.into_data_stream(), |mut body| async {
        match tokio::time::timeout(CHUNK_WITHIN, body.next()).await {
            Ok(chunk) => Ok(chunk.transpose().map_err(io::Error::other)?.map(|chunk| (chunk, body))),
            Err(_) => Err(io::Error::from(io::ErrorKind::TimedOut)),
        }
    });
    chunks.boxed()
}
