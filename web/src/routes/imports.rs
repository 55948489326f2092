//! `/imports`: VMs from the disk files of other hypervisors.

use super::templates::is_bytes;
use crate::{
    app::{App, request_id},
    auth::roles::Operator,
    ops::{answer::vm_changed, vm_import},
    problem::Failure,
    request::{
        forward::{HOPS, WHILE_ALIVE, send_to},
        idempotency::{self, KeyedJson},
        upload::upload,
    },
};
use axum::{
    Json,
    body::Body,
    extract::{Request, State},
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderValue, StatusCode, header};
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _};
use tokio_util::io::StreamReader;
use waifud_api::{
    headers::OCTET_STREAM,
    import::{BlockHeader, ImportPreview, VmImport},
    paths,
    vm::Vm,
};
use waifud_control::ports::{DiskBlock, DiskBlocks, Upload};

type Reader = StreamReader<Upload, Bytes>;

/// Check whether a VM could be imported, and show where it would be placed.
#[utoipa::path(post, path = "/api/v1/imports/preview", tag = "vms", operation_id = "preview_import",
    request_body = VmImport,
    responses((status = 200, body = ImportPreview)))]
pub(super) async fn preview(
    Operator(caller): Operator,
    State(app): State<App>,
    KeyedJson { body, .. }: KeyedJson<VmImport>,
) -> Result<Response, Failure> {
    let placement = vm_import::plan(&app, &caller, &body).await?.placement;
    Ok(Json(ImportPreview { placement }).into_response())
}

/// Create a VM from the files of its disks.
///
/// The body is a `VmImport` as one line of JSON, and then blocks of the files in any order. A block begins with three
/// numbers, highest byte first: its file (4 bytes, 0 for the root disk), its length (4 bytes, at most 1 MiB) and its
/// offset (8 bytes). What no block covers is zeros. The body ends with 16 bytes of 0xff.
#[utoipa::path(post, path = "/api/v1/imports", tag = "vms", operation_id = "import_vm",
    request_body(content((Vec<u8> = "application/octet-stream"))),
    responses((status = 201, body = Vm)))]
pub(super) async fn import(
    Operator(caller): Operator,
    State(app): State<App>,
    request: Request,
) -> Result<Response, Failure> {
    let (parts, body) = request.into_parts();
    if !is_bytes(&parts.headers) {
        return Err(Failure::MediaType { wanted: OCTET_STREAM });
    }
    let mut body = StreamReader::new(upload(body));
    let line = first_line(&mut body).await?;
    let mut import: VmImport = idempotency::parse(&line)?;
    // Two requests count as the same one if they describe the same VM.
    let key =
        idempotency::seal(app.random.as_ref(), app.clock.now(), &parts.method, &parts.uri, &parts.headers, &line)?;
    let author = caller.author(key);
    if let Some(done) = vm_import::replay(&app, &author).await? {
        return Ok(vm_changed(StatusCode::CREATED, done));
    }
    if parts.headers.contains_key(HOPS) {
        // The node that accepted the request has chosen this one.
        import.node.get_or_insert_with(|| app.name.clone());
    }
    let plan = vm_import::plan(&app, &caller, &import).await?;
    if plan.owner.id != app.node {
        let (rest, buffered) = body.into_inner_with_chunk();
        let is_broken_off = Arc::new(AtomicBool::new(false));
        let noticed = Arc::clone(&is_broken_off);
        let rest = rest.inspect_err(move |_| noticed.store(true, Relaxed));
        let body = stream::iter([Bytes::from(line)].into_iter().chain(buffered).map(Ok)).chain(rest);
        let mut request = Request::new(Body::from_stream(body));
        *request.method_mut() = parts.method;
        *request.uri_mut() = http::Uri::from_static(paths::IMPORTS);
        request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(OCTET_STREAM));
        let answer = send_to(&app, &caller, &plan.owner, request, &parts.headers, WHILE_ALIVE).await;
        // A body that the client does not finish is not the owner's fault.
        return answer.map_err(|failure| if is_broken_off.load(Relaxed) { Failure::BrokenOff } else { failure });
    }
    // If the client leaves, the work must still delete the disks, or complete the VM.
    let files = import.files().collect();
    let work = async move { vm_import::run(&app, &author, plan.create, files, blocks(body)).await };
    Ok(vm_changed(StatusCode::CREATED, request_id::detached(work).await?))
}

async fn first_line(body: &mut Reader) -> Result<Vec<u8>, Failure> {
    let mut line = Vec::new();
    let read = body.take(crate::BODY_LIMIT.as_bytes()).read_until(b'\n', &mut line).await;
    if read.map_err(|_| Failure::BrokenOff)? == crate::BODY_LIMIT_BYTES {
        return Err(Failure::TooLarge { limit: crate::BODY_LIMIT });
    }
    Ok(line)
}

/// The blocks of a body. They end with an error unless the sender has marked their end.
fn blocks(body: Reader) -> DiskBlocks {
    let blocks = stream::try_unfold(body, |mut body| async {
        let mut header = [0; BlockHeader::SIZE];
        body.read_exact(&mut header).await?;
        let header = BlockHeader::from_bytes(header);
        if header == BlockHeader::END {
            return Ok(None);
        }
        if header.length > BlockHeader::LENGTH_MAX {
            return Err(io::Error::other(format!("a block has {} bytes, which is too long", header.length)));
        }
        let mut bytes = vec![0; header.length as usize];
        body.read_exact(&mut bytes).await?;
        Ok(Some((DiskBlock { file: header.file as usize, offset: header.offset, bytes }, body)))
    });
    blocks.boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(body: &[u8]) -> io::Result<Vec<(usize, u64, Vec<u8>)>> {
        let chunks: Vec<_> = body.chunks(5).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
        let blocks = blocks(StreamReader::new(stream::iter(chunks).boxed()));
        blocks.map_ok(|block| (block.file, block.offset, block.bytes)).try_collect().await
    }

    #[tokio::test]
    async fn body_that_ends_anywhere_else_is_an_error() {
        let header = |length| BlockHeader { file: 1, length, offset: 7 }.to_bytes();
        let body = [&header(3)[..], b"abc", &header(0), &BlockHeader::END.to_bytes()].concat();
        assert_eq!(read(&body).await.unwrap(), [(1, 7, b"abc".to_vec()), (1, 7, Vec::new())]);
        for end in 0..body.len() {
            assert!(read(&body[..end]).await.is_err(), "{end}");
        }
        assert!(read(&header(u32::MAX)).await.unwrap_err().to_string().contains("too long"));
    }
}
