//! The calls that import a VM from files.

use super::{
    Answer, Client, ClientError, IdempotencyKey,
    request::{Body, Request},
};
use crate::{
    import::{ImportPreview, VmImport},
    paths,
    vm::Vm,
};
use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use reqwest::Method;
use std::io;

impl Client {
    /// Checks whether a VM could be imported, and where it would be placed.
    pub async fn preview_import(&self, import: &VmImport) -> Result<Answer<ImportPreview>, ClientError> {
        self.post(paths::IMPORT_PREVIEW.to_owned(), self.json(import)?, &IdempotencyKey::random()).await
    }

    /// Creates a VM from files, however long that takes. `blocks` returns their data as [`crate::import`] describes it,
    /// and is called again if another endpoint must be tried.
    pub async fn import_vm(
        &self,
        import: &VmImport,
        blocks: impl Fn() -> BoxStream<'static, io::Result<Bytes>> + Send + Sync + 'static,
    ) -> Result<Answer<Vm>, ClientError> {
        let json = self.json_bytes(import)?;
        let open = move || {
            let line = [json.clone(), Bytes::from_static(b"\n")];
            reqwest::Body::wrap_stream(stream::iter(line.map(Ok)).chain(blocks()))
        };
        let body = Body::Streamed(Box::new(open));
        let request = self.write(Method::POST, paths::IMPORTS.to_owned(), body, &IdempotencyKey::random());
        // A failed upload is not repeated automatically, because it may be terabytes.
        self.without_timeout(Request { repeatable: false, ..request }).await
    }
}
