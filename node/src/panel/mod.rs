//! The files of the panel. This module belongs to the programs, so that a change of the panel recompiles no library.

use waifud_model::digest::Sha256;
use waifud_web::PanelFile;

/// The built panel, or the stub page (see `build.rs`).
#[derive(rust_embed::Embed)]
#[folder = "$WAIFUD_PANEL_DIR"]
struct Files;

pub(crate) fn file(name: &str) -> Option<PanelFile> {
    Files::get(name).map(|file| PanelFile { digest: Sha256(file.metadata.sha256_hash()), bytes: file.data })
}
