//! The files of a build's context that its `.dockerignore` leaves out. Docker applies that file again in the guest, so a
//! pattern that is in doubt here only makes more be sent.

use super::upload::{fault, normal};
use crate::exit::Failure;
use globset::{GlobBuilder, GlobMatcher};
use std::{fs, path::Path};
use waifud_common::text::decode_lossy;

const FILE: &str = ".dockerignore";

/// By default, nothing is ignored.
#[derive(Debug, Default)]
pub(super) struct Ignored(Vec<Rule>);

#[derive(Debug)]
struct Rule {
    matcher: GlobMatcher,
    is_exception: bool,
}

impl Ignored {
    /// `dockerfile` is relative to the context.
    pub(super) fn read(context: &Path, dockerfile: &str) -> Result<Self, Failure> {
        let own = format!("{dockerfile}{FILE}");
        let Some(file) = [&own, FILE].map(|name| context.join(name)).into_iter().find(|file| file.is_file()) else {
            return Ok(Self::default());
        };
        let bytes = fs::read(&file).map_err(fault(&file))?;
        let needed = [dockerfile, &own, FILE].map(|name| format!("!{}", globset::escape(name)));
        let text = decode_lossy(&bytes);
        let lines = text.lines().filter(|line| !line.starts_with('#')).chain(needed.iter().map(String::as_str));
        let rule = |line: &str| {
            let (is_exception, pattern) = line.strip_prefix('!').map_or((false, line), |rest| (true, rest.trim()));
            let clean = normal(&Path::new("/").join(pattern));
            // Unlike Docker, the library gives braces a meaning, and reads `**.js` as `*.js`.
            let pattern = clean.to_str()?[1..].replace('{', r"\{").replace('}', r"\}");
            let glob = GlobBuilder::new(&pattern).literal_separator(!(is_exception && pattern.contains("**"))).build();
            Some(Rule { matcher: glob.ok()?.compile_matcher(), is_exception })
        };
        Ok(Self(lines.map(str::trim).map(rule).collect::<Option<_>>().unwrap_or_default()))
    }

    /// `path` is relative to the context. A directory counts only if no exception may be in it.
    pub(super) fn has(&self, path: &Path, is_dir: bool) -> bool {
        let decides = |rule: &&Rule| {
            let is_matched = path.ancestors().any(|part| !part.is_empty() && rule.matcher.is_match(part));
            is_matched || (is_dir && rule.is_exception && may_be_in(rule.matcher.glob().glob(), path))
        };
        self.0.iter().rfind(decides).is_some_and(|rule| !rule.is_exception)
    }
}

fn may_be_in(pattern: &str, dir: &Path) -> bool {
    let literal = pattern.split(['*', '?', '[', '\\']).next().unwrap_or_default();
    let dir = format!("{}/", dir.display());
    (pattern.contains('/') || pattern.contains("**")) && (literal.starts_with(&dir) || dir.starts_with(literal))
}
