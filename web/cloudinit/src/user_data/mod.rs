//! Checks user-data, vendor-data and network-config before a guest gets them.
//!
//! A check returns the kind that the guest will recognise, and the problems by line. The data is never changed, and
//! never quoted, because it contains passwords and keys: messages name only lines, and keys of mappings if they look
//! like keys.
//!
//! An error is something that cloud-init would ignore or fail on; a warning is something that cloud-init silently
//! handles differently than intended. Not checked: the values of keys (they depend on the cloud-init release in the
//! image), parts of MIME multiparts, compressed data, templates, the targets of `#include`, and formats of other
//! programs than cloud-init.

mod cloud_config;
mod keys;
mod kind;
mod network_config;
#[cfg(test)]
mod tests;
mod yaml;

pub use kind::Kind;
pub use network_config::check as check_network_config;

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use std::borrow::Cow;
use waifud_common::text::{TextError, decode_script, false_space};
use waifud_model::cloud_init::UserData;

/// The result for user-data that the guest can use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checked {
    pub kind: Kind,
    /// Warnings for the user, sorted by line.
    pub warnings: Vec<Warning>,
}

/// Something that is allowed but probably not intended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// The line, from 1; none if the warning is about the whole text.
    pub line: Option<usize>,
    /// The problem, and how cloud-init handles it.
    pub message: String,
}

impl Warning {
    fn at(line: usize, message: impl Into<String>) -> Self {
        Self { line: Some(line), message: message.into() }
    }

    fn whole(message: impl Into<String>) -> Self {
        Self { line: None, message: message.into() }
    }
}

/// Why cloud-init could not use the data. Messages never quote it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CheckError {
    #[error("it is empty; leave it out, or begin with #cloud-config or #!")]
    Empty,
    #[error("it has {len} bytes; at most {max} are allowed. Let it fetch what is large, by #include or from a script", max = UserData::MAX)]
    TooLarge {
        /// Its size in bytes.
        len: usize,
    },
    #[error(transparent)]
    Encoding(#[from] TextError),
    #[error(
        "line 1: it begins with a byte order mark, behind which cloud-init does not see the first line; save it as UTF-8 without one"
    )]
    ByteOrderMark,
    #[error("line 1: cloud-init would ignore it, because it does not begin with a line that says what it is; {fix}")]
    Unrecognised { fix: &'static str },
    #[error("line {line}, column {column}: it is not YAML: {message}")]
    Yaml {
        /// The line, from 1.
        line: usize,
        /// The column, from 1, in characters.
        column: usize,
        message: String,
    },
    /// It is valid YAML, but cloud-init's parser cannot build it, and then ignores the whole text.
    #[error("line {line}, column {column}: cloud-init cannot load it: {reason}")]
    Unloadable {
        /// The line, from 1.
        line: usize,
        /// The column, from 1, in characters.
        column: usize,
        /// The violated rule, or the remedy.
        reason: &'static str,
    },
    /// It contains an expression of a template language.
    #[error(
        "line {line}: this is a template that was not rendered; render it first, or, in user-data, make the first line `## template: jinja` to let cloud-init do it"
    )]
    Unrendered { line: usize },
    #[error("line {line}, column {column}: it is not JSON")]
    Json {
        /// The line, from 1.
        line: usize,
        /// The column, from 1.
        column: usize,
    },
    #[error("line {line}: {what} must {expected}")]
    Shape {
        /// The line where the wrong element begins.
        line: usize,
        what: String,
        /// What cloud-init expects, to complete "must …".
        expected: &'static str,
    },
}

impl CheckError {
    /// The line of the error, from 1; none if it is about the whole text.
    pub const fn line(&self) -> Option<usize> {
        match self {
            Self::Empty | Self::TooLarge { .. } => None,
            Self::ByteOrderMark | Self::Unrecognised { .. } => Some(1),
            Self::Encoding(TextError { line })
            | Self::Yaml { line, .. }
            | Self::Unloadable { line, .. }
            | Self::Unrendered { line }
            | Self::Json { line, .. }
            | Self::Shape { line, .. } => Some(*line),
        }
    }

    pub const fn column(&self) -> Option<usize> {
        match self {
            Self::Yaml { column, .. } | Self::Unloadable { column, .. } | Self::Json { column, .. } => Some(*column),
            _ => None,
        }
    }
}

/// Checks user-data or vendor-data. Refuses what the guest would ignore or fail on.
pub fn check(bytes: &[u8]) -> Result<Checked, CheckError> {
    limit(bytes)?;
    let kind = Kind::of(bytes);
    if kind == Kind::Gzip {
        let message = "it is compressed, so it was not checked; a MIME multipart in it is not merged with the cluster's default user-data";
        return Ok(Checked { kind, warnings: vec![Warning::whole(message)] });
    }
    let text = text(bytes)?;
    let warnings = match kind {
        Kind::CloudConfig => cloud_config::check(text)?,
        Kind::CloudConfigArchive => cloud_config::check_archive(text)?,
        Kind::CloudConfigJsonPatch => cloud_config::check_json_patch(text)?,
        Kind::Include => include(text),
        Kind::Jinja => jinja(text)?,
        Kind::Script | Kind::PartHandler => warn_of_false_space(text).into_iter().collect(),
        Kind::Boothook => boothook(text)?,
        Kind::Ignition => ignition(text)?,
        Kind::Unknown => return Err(CheckError::Unrecognised { fix: fix(text) }),
        Kind::Multipart | Kind::Gzip | Kind::Cloudbase | Kind::Talos => Vec::new(),
    };
    Ok(Checked { kind, warnings })
}

fn limit(bytes: &[u8]) -> Result<(), CheckError> {
    match bytes.len() {
        0 => Err(CheckError::Empty),
        len if len > UserData::MAX => Err(CheckError::TooLarge { len }),
        _ => Ok(()),
    }
}

fn text(bytes: &[u8]) -> Result<&str, CheckError> {
    match decode_script(bytes)? {
        Cow::Borrowed(text) if text.len() == bytes.len() => Ok(text),
        _ => Err(CheckError::ByteOrderMark),
    }
}

fn shape(line: usize, what: impl Into<String>, expected: &'static str) -> CheckError {
    CheckError::Shape { line, what: what.into(), expected }
}

/// The maximum length of a quoted key. Only text that looks like a key is quoted, because an error in the YAML can
/// turn a secret into a key.
const QUOTABLE: usize = 40;

/// A key as it may appear in a message.
fn key_name(key: &str) -> String {
    let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.');
    if !key.is_empty() && key.len() <= QUOTABLE && key.bytes().all(plain) {
        format!("the key `{key}`")
    } else {
        "this key".to_owned()
    }
}

/// Suggests how to fix a beginning that the guest does not recognise.
fn fix(text: &str) -> &'static str {
    let root = yaml::parse(text).ok().and_then(|document| document.root);
    let keys: Vec<_> = root.iter().flat_map(|root| root.pairs().unwrap_or_default()).collect();
    let has = |name: &str| keys.iter().any(|(key, _)| key.text() == Some(name));
    let first = text.trim_start().lines().next().unwrap_or_default().to_ascii_lowercase().replace([' ', '_'], "-");
    let is_kind = |line: &str| ["#!", "#cloud-", "## template: jinja"].iter().any(|kind| line.starts_with(kind));
    if text.contains('\0') {
        "it contains NUL characters: save the file as UTF-8"
    } else if BASE64
        .decode(text.split_whitespace().collect::<String>())
        .is_ok_and(|bytes| Kind::of(&bytes) != Kind::Unknown)
    {
        "it is encoded in base64: give it decoded; for OpenTofu's cloudinit_config, set gzip and base64_encode to false"
    } else if has("variant") && has("version") {
        "it looks like a Butane configuration: convert it to Ignition with butane, and give the result"
    } else if ["network", "version", "ethernets"].into_iter().any(has) {
        "it looks like a network-config, which is a document of its own"
    } else if first.trim_start_matches(['#', '-']).starts_with("cloud-config")
        || keys.iter().any(|(key, _)| key.text().is_some_and(keys::known))
    {
        "it looks like cloud-config: make the first line exactly #cloud-config"
    } else if text.lines().any(is_kind) {
        "another line does: move it to the beginning"
    } else {
        "make the first line #cloud-config for YAML, or #!/bin/sh for a script"
    }
}

/// Warns about the first character in a program that looks like a space.
fn warn_of_false_space(text: &str) -> Option<Warning> {
    (1..).zip(text.lines()).filter(|(_, line)| !line.trim_start().starts_with('#')).find_map(|(number, line)| {
        let name = line.chars().find_map(false_space)?;
        Some(Warning::at(number, format!("{name} does not separate words; use an ordinary space")))
    })
}

/// The text after the word by which cloud-init recognises it. It does so in any case, but removes the word only in
/// lower case (22.4 `cloudinit/util.py`, `strip_prefix_suffix`).
fn after_first_word<'a>(text: &'a str, prefix: &str) -> Result<&'a str, CheckError> {
    let rest = text.trim_start().strip_prefix(prefix);
    rest.ok_or_else(|| shape(1, "the first word", "be in lower case"))
}

/// Checks `#cloud-boothook`: what follows is executed (22.4 `cloudinit/handlers/boot_hook.py`).
fn boothook(text: &str) -> Result<Vec<Warning>, CheckError> {
    let program = after_first_word(text, "#cloud-boothook")?;
    let mut warnings: Vec<_> = warn_of_false_space(text).into_iter().collect();
    if !program.trim_start().starts_with("#!") {
        warnings.push(Warning::whole("the guest cannot execute it: the second line must be #!/bin/sh or similar"));
    }
    Ok(warnings)
}

fn ignition(text: &str) -> Result<Vec<Warning>, CheckError> {
    match serde_json::from_str::<serde::de::IgnoredAny>(text) {
        Ok(_) => Ok(Vec::new()),
        Err(error) => Err(CheckError::Json { line: error.line(), column: error.column() }),
    }
}

/// Checks `#include`: one URL on each line (22.4 `cloudinit/user_data.py`, `_do_include`).
fn include(text: &str) -> Vec<Warning> {
    let mut urls = 0_usize;
    let mut warnings = Vec::new();
    for (n, line) in text.lines().enumerate() {
        let lower = line.to_ascii_lowercase();
        let rest =
            lower.strip_prefix("#include-once").or_else(|| lower.strip_prefix("#include")).unwrap_or(&lower).trim();
        if rest.is_empty() || rest.starts_with('#') {
            continue;
        }
        urls += 1;
        if !["http://", "https://", "ftp://", "ftps://", "file://"].iter().any(|scheme| rest.starts_with(scheme)) {
            warnings.push(Warning::at(n + 1, "this is not a URL; cloud-init reads one URL on each line"));
        }
    }
    if urls == 0 {
        warnings.push(Warning::whole("it includes nothing: no line has a URL"));
    }
    warnings
}

/// Checks a template. The guest determines the kind of the rendered text; before that, only the second line can be
/// checked.
fn jinja(text: &str) -> Result<Vec<Warning>, CheckError> {
    let start = text.trim_start();
    let (_, body) = start.split_once('\n').unwrap_or_default();
    if body.trim_start().starts_with('{') {
        return Ok(Vec::new());
    }
    match Kind::of(body.as_bytes()) {
        Kind::CloudConfig if !["{{", "{%", "{#"].iter().any(|mark| body.contains(mark)) => cloud_config::check(text),
        // The rendered text becomes a file as it is, and the kernel needs `#!` at its very beginning.
        Kind::Script if !body.starts_with('#') => {
            Err(shape(2, "the line after `## template: jinja`", "begin with #!, without white space before it"))
        }
        Kind::CloudConfig | Kind::CloudConfigJsonPatch | Kind::Script | Kind::Boothook => Ok(Vec::new()),
        Kind::Unknown => Ok(vec![Warning::whole(
            "what follows the template's first line does not say what it is; cloud-init ignores a template that renders to nothing it knows",
        )]),
        // 22.4 `cloudinit/stages.py`, `_default_handlers`.
        kind => Ok(vec![Warning::whole(format!("cloud-init only renders cloud-config and scripts, not this {kind}"))]),
    }
}
