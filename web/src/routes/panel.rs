//! Serves the panel's static files, which the daemon embeds.
//!
//! Files have a strict content security policy, and are cached by their content. Every object of the panel has a URL,
//! so any other path that a browser opens gets the page itself. The panel needs no token, so it must not contain
//! secrets.

use crate::problem::Failure;
use axum::response::{IntoResponse, Response};
use http::{
    HeaderMap, HeaderName, Method, StatusCode, Uri,
    header::{
        ACCEPT, ACCEPT_ENCODING, ALLOW, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, ETAG, IF_NONE_MATCH, VARY,
    },
};
use std::borrow::Cow;
use waifud_model::digest::Sha256;

/// Finds a file of the built panel by its path below `dist`.
pub type Panel = fn(&str) -> Option<PanelFile>;

#[derive(Debug)]
pub struct PanelFile {
    pub bytes: Cow<'static, [u8]>,
    pub digest: Sha256,
}

const PAGE: &str = "index.html";

/// Files with a digest in their name never change. The page that refers to them is always revalidated.
const FOREVER: &str = "public, max-age=31536000, immutable";
const ASK_AGAIN: &str = "no-cache";

/// The directory of the consoles' documents. Their libraries need inline styles, and the page embeds them.
const FRAMES: &str = "frames/";

/// Allows only content from this origin, no inline code, and no embedding in other sites.
fn security(name: &str) -> [(HeaderName, String); 4] {
    let (own, framing) = if name.starts_with(FRAMES) {
        ("style-src 'self' 'unsafe-inline'; img-src 'self' data: blob:; frame-ancestors 'self'", "SAMEORIGIN")
    } else {
        ("style-src 'self'; img-src 'self' data:; frame-src 'self'; frame-ancestors 'none'", "DENY")
    };
    let policy = format!(
        "default-src 'none'; script-src 'self'; font-src 'self'; connect-src 'self'; manifest-src 'self'; \
         base-uri 'none'; form-action 'self'; {own}"
    );
    [
        (http::header::CONTENT_SECURITY_POLICY, policy),
        (http::header::X_FRAME_OPTIONS, framing.to_owned()),
        (http::header::REFERRER_POLICY, "no-referrer".to_owned()),
        (HeaderName::from_static("cross-origin-opener-policy"), "same-origin".to_owned()),
    ]
}

/// Serves a file of the panel. This is the fallback for all paths without a route.
pub(crate) fn serve(panel: Panel, method: &Method, uri: &Uri, headers: &HeaderMap) -> Result<Response, Failure> {
    let path = uri.path();
    if path == "/api" || path.starts_with("/api/") {
        return Err(Failure::NoSuchPath(path.to_owned()));
    }
    if !matches!(*method, Method::GET | Method::HEAD) {
        return Ok(([(ALLOW, "GET, HEAD")], Failure::Method(method.to_string())).into_response());
    }
    let name = path.trim_start_matches('/');
    let opened = headers.get(ACCEPT).and_then(|v| v.to_str().ok()).is_some_and(|v| v.contains("text/html"));
    let (name, file) = match panel(name) {
        Some(file) => (name, file),
        None if name.is_empty() || opened => (PAGE, panel(PAGE).ok_or_else(|| Failure::NoSuchPath("/".to_owned()))?),
        None => return Err(Failure::NoSuchPath(path.to_owned())),
    };
    Ok(answer(panel, name, file, headers))
}

fn answer(panel: Panel, name: &str, file: PanelFile, headers: &HeaderMap) -> Response {
    let lists = |header, item: &str| {
        let text = headers.get(header).and_then(|value| value.to_str().ok());
        text.is_some_and(|text| text.split(',').any(|listed| listed.trim() == item))
    };
    // The build has compressed the files.
    let packed = lists(ACCEPT_ENCODING, "gzip").then(|| panel(&format!("{name}.gz"))).flatten();
    let encoding = packed.is_some().then_some([(CONTENT_ENCODING, "gzip")]);
    let file = packed.unwrap_or(file);
    let etag = format!("\"{}\"", file.digest.short());
    let caching = if has_digest(name) { FOREVER } else { ASK_AGAIN };
    let unchanged = lists(IF_NONE_MATCH, &etag);
    let head = [(CACHE_CONTROL, caching.to_owned()), (ETAG, etag), (VARY, "accept-encoding".to_owned())];
    if unchanged {
        return (StatusCode::NOT_MODIFIED, security(name), head).into_response();
    }
    (security(name), head, encoding, [(CONTENT_TYPE, content_type(name))], file.bytes).into_response()
}

/// esbuild names its outputs `name-HASH.ext`. The hash has eight characters in base 32.
fn has_digest(name: &str) -> bool {
    let stem = name.rsplit('/').next().unwrap_or(name).split('.').next().unwrap_or(name);
    stem.rsplit_once('-')
        .is_some_and(|(_, hash)| hash.len() == 8 && hash.bytes().all(|b| b.is_ascii_uppercase() || b.is_ascii_digit()))
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit_once('.').map_or("", |(_, extension)| extension) {
        "html" => "text/html; charset=utf-8",
        "js" | "mjs" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "json" | "map" => "application/json",
        "webmanifest" => "application/manifest+json",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        "ico" => "image/x-icon",
        "woff2" => "font/woff2",
        "txt" => "text/plain; charset=utf-8",
        _ => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_with_digest_are_cached_forever() {
        assert!(has_digest("assets/main-7XQK2ABC.js"));
        for name in ["index.html", "main.js", "vm-list.js", "icon-64.png", "main-7xqk2abc.js"] {
            assert!(!has_digest(name), "{name}");
        }
    }
}
