//! Reads SSH public keys from the files that people have, and recognises private keys, which must never leave the
//! machine that they are on.
//!
//! The result is always a line in OpenSSH's format (sshd(8), "AUTHORIZED_KEYS FILE FORMAT"). Errors contain only line
//! numbers, because the text may be a secret.

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use std::str;

/// Why a text is refused as a file of SSH public keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SshKeyError {
    #[error("it contains a private key")]
    Private,
    #[error("it contains no SSH key")]
    Empty,
    #[error("line {0} is no public key in OpenSSH's format")]
    NotAKey(usize),
    #[error("line {0}: this key is not complete, or goes on in the next line")]
    Incomplete(usize),
}

/// Texts that occur only in files of private keys: PEM, PKCS #8, OpenSSH, SSH.com, PGP and SSH 1; PuTTY; age; and the
/// beginning of OpenSSH's format in base64, for a key without its first line.
const PRIVATE: [&str; 6] =
    ["PRIVATE KEY", "PuTTY-User-Key-File", "Private-Lines:", "Private-MAC:", "AGE-SECRET-KEY-", "b3BlbnNzaC1rZXktdjE"];

/// The first and last line of a key in the format of RFC 4716, which PuTTYgen saves.
const BEGIN: &str = "---- BEGIN SSH2 PUBLIC KEY ----";
const END: &str = "---- END SSH2 PUBLIC KEY ----";

/// The options that sshd accepts in front of a key. Anything else there means that the line has another format, such as
/// that of `known_hosts`.
const OPTIONS: [&str; 22] = [
    "agent-forwarding",
    "cert-authority",
    "command",
    "environment",
    "expiry-time",
    "from",
    "no-agent-forwarding",
    "no-port-forwarding",
    "no-pty",
    "no-touch-required",
    "no-user-rc",
    "no-x11-forwarding",
    "permitlisten",
    "permitopen",
    "port-forwarding",
    "principals",
    "pty",
    "restrict",
    "tunnel",
    "user-rc",
    "verify-required",
    "x11-forwarding",
];

/// Whether the text contains a private key, in any common format. It may stand between public keys, or be only a part.
pub fn has_private_key(text: &str) -> bool {
    PRIVATE.iter().any(|mark| text.contains(mark)) || text.lines().any(|line| is_private_der(line.trim()))
}

/// Whether the bytes are a private key in a binary format: DER, or a PKCS #12 container.
pub fn is_binary_private_key(bytes: &[u8]) -> bool {
    let content = match bytes {
        [0x30, 0x82, _, _, content @ ..] | [0x30, 0x81, _, content @ ..] | [0x30, 0..=0x80, content @ ..] => content,
        _ => return false,
    };
    // The version number. It is 3 in PKCS #12 (RFC 7292, section 4).
    matches!(content, [2, 1, 0 | 1 | 3, ..])
}

/// Whether the line is a complete public key, with or without options in front.
pub fn is_public_key(line: &str) -> bool {
    let KeyWords { kind, blob } = key_words(line);
    is_key(kind, blob)
}

/// The public keys in a file, each as one line in OpenSSH's format. Blank lines and comments are left out. Refuses a file
/// with a private key, without a key, or with anything that is no key.
pub fn read(text: &str) -> Result<Vec<String>, SshKeyError> {
    if has_private_key(text) {
        return Err(SshKeyError::Private);
    }
    let mut keys = Vec::new();
    let mut lines = (1..).zip(text.lines().map(str::trim));
    while let Some((number, line)) = lines.next() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if line == BEGIN {
            let key = rfc4716(&mut lines.by_ref().map(|(_, line)| line));
            keys.push(key.ok_or(SshKeyError::Incomplete(number))?);
        } else if is_public_key(line) {
            keys.push(line.to_owned());
        } else if ["ssh-", "ecdsa-", "sk-"].iter().any(|start| key_words(line).kind.starts_with(start)) {
            return Err(SshKeyError::Incomplete(number));
        } else {
            return Err(SshKeyError::NotAKey(number));
        }
    }
    if keys.is_empty() { Err(SshKeyError::Empty) } else { Ok(keys) }
}

/// Converts the lines after [`BEGIN`], up to [`END`].
fn rfc4716<'a>(lines: &mut impl Iterator<Item = &'a str>) -> Option<String> {
    let mut comment = String::new();
    let mut blob = String::new();
    loop {
        let line = lines.next()?;
        if line == END {
            break;
        }
        let Some((header, value)) = line.split_once(':') else {
            blob.push_str(line);
            continue;
        };
        // A header goes on in the next line after a backslash.
        let mut value = value.trim().to_owned();
        while value.ends_with('\\') {
            value.pop();
            value.push_str(lines.next()?);
        }
        if header.eq_ignore_ascii_case("comment") {
            comment = value.trim_matches('"').to_owned();
        }
    }
    let bytes = BASE64.decode(&blob).ok()?;
    let kind = str::from_utf8(fields(&bytes)?.first().copied()?).ok()?;
    is_key(kind, &blob).then(|| format!("{kind} {blob} {comment}").trim_end().to_owned())
}

struct KeyWords<'a> {
    kind: &'a str,
    blob: &'a str,
}

/// The type and the blob of a key, after the options that may stand in front.
fn key_words(line: &str) -> KeyWords<'_> {
    let (first, rest) = word(line);
    let (second, rest) = word(rest);
    if is_option(first) {
        KeyWords { kind: second, blob: word(rest).0 }
    } else {
        KeyWords { kind: first, blob: second }
    }
}

/// The first word, and the rest. White space in quotes does not end a word.
fn word(text: &str) -> (&str, &str) {
    let text = text.trim_start();
    let mut quoted = false;
    let mut escaped = false;
    let end = text.find(|c: char| {
        quoted ^= c == '"' && !escaped;
        escaped = c == '\\' && !escaped;
        c.is_whitespace() && !quoted
    });
    text.split_at(end.unwrap_or(text.len()))
}

/// Whether the word begins with an option for sshd.
fn is_option(word: &str) -> bool {
    let name = word.split(['=', ',']).next().unwrap_or_default().to_ascii_lowercase();
    OPTIONS.contains(&name.as_str())
}

/// Whether `blob` is a complete key of the type `kind`: the first field of the blob is its type, too (RFC 4253, section
/// 6.6). sshd ignores certificates in this place.
fn is_key(kind: &str, blob: &str) -> bool {
    let bytes = BASE64.decode(blob).unwrap_or_default();
    let fields = fields(&bytes).unwrap_or_default();
    fields.len() > 1 && fields.first() == Some(&kind.as_bytes()) && !kind.contains("-cert-")
}

/// The fields of a key, each with its length in front; none if the last one is cut off.
fn fields(mut bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut fields = Vec::new();
    while !bytes.is_empty() {
        let (length, rest) = bytes.split_first_chunk::<4>()?;
        let (field, rest) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
        fields.push(field);
        bytes = rest;
    }
    Some(fields)
}

/// Whether the line is the beginning of an unencrypted private key in base64, without the line that would say so. Those
/// of PKCS #1, PKCS #8 and SEC 1 are sequences that begin with the version 0 or 1; public keys are not.
fn is_private_der(line: &str) -> bool {
    let bytes = line.get(..12).and_then(|start| BASE64.decode(start).ok()).unwrap_or_default();
    is_binary_private_key(&bytes)
}

#[cfg(test)]
mod tests;
