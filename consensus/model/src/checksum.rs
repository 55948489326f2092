//! Checksums of images, in the forms in which they are published.
//!
//! ```text
//!   9f3c…                    the digits alone, in upper or lower case
//!   sha512:9f3c…             with the name of the algorithm
//!   9f3c… *debian-12.qcow2   from SHA256SUMS or SHA512SUMS
//!   SHA256 (f.qcow2) = 9f3c… from a CHECKSUM file of Fedora, or from openssl
//! ```

use crate::digest::{DigestError, Sha256, Sha512};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// A checksum that an image must have. The stronger algorithm is the greater value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Checksum {
    Sha256(Sha256),
    Sha512(Sha512),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChecksumError {
    #[error("there are several lines; give only the one for this image")]
    SeveralLines,
    #[error("this is {0}, but a SHA-256 or a SHA-512 is needed")]
    Algorithm(String),
    #[error(transparent)]
    Digits(#[from] DigestError),
    #[error("it has no SHA-256 or SHA-512 for {0}")]
    NotListed(String),
    #[error("it has different checksums for {0}")]
    Ambiguous(String),
}

impl Checksum {
    pub fn strongest(sha256: Option<Sha256>, sha512: Option<Sha512>) -> Option<Self> {
        sha512.map(Self::Sha512).or(sha256.map(Self::Sha256))
    }

    /// Finds the strongest checksum of `file` in a file of checksums. Comments, signatures and other algorithms are
    /// skipped. A checksum without a name counts only if no other one has a name. Two checksums that contradict each other
    /// are an error. A file of this name in a subdirectory counts only if there is none beside the list.
    pub fn find(sums: &str, file: &str) -> Result<Self, ChecksumError> {
        let all: Vec<_> = sums.split(['\n', '\r']).filter_map(|text| line(text.trim()).ok()).collect();
        let has_names = all.iter().any(|(_, name)| !name.is_empty());
        let is_exact = |name: &str| name.trim_start_matches("./") == file;
        let has_exact = all.iter().any(|(_, name)| is_exact(name));
        let is_it = |name: &str| if has_exact { is_exact(name) } else { name.rsplit('/').next() == Some(file) };
        let listed = all.iter().filter(|(_, name)| !has_names || is_it(name));
        let mut sums = listed.map(|(sum, _)| *sum);
        let best = sums.clone().max().ok_or_else(|| ChecksumError::NotListed(file.to_owned()))?;
        if sums.any(|sum| sum.algorithm() == best.algorithm() && sum != best) {
            return Err(ChecksumError::Ambiguous(file.to_owned()));
        }
        Ok(best)
    }

    pub const fn algorithm(&self) -> &'static str {
        match self {
            Self::Sha256(_) => "SHA-256",
            Self::Sha512(_) => "SHA-512",
        }
    }

    pub const fn sha256(self) -> Option<Sha256> {
        if let Self::Sha256(sum) = self { Some(sum) } else { None }
    }

    pub const fn sha512(self) -> Option<Sha512> {
        if let Self::Sha512(sum) = self { Some(sum) } else { None }
    }

    pub fn is_one_of(self, sha256: Sha256, sha512: Option<Sha512>) -> bool {
        self == Self::Sha256(sha256) || Some(self) == sha512.map(Self::Sha512)
    }

    /// Compares this checksum with those of some bytes. If it differs, returns theirs in the same algorithm.
    pub fn mismatch(self, sha256: Sha256, sha512: Sha512) -> Option<Self> {
        let actual = if self.sha256().is_some() { Self::Sha256(sha256) } else { Self::Sha512(sha512) };
        (actual != self).then_some(actual)
    }
}

/// The checksum in one line, and the name of its file, which may be empty.
fn line(text: &str) -> Result<(Checksum, &str), ChecksumError> {
    // sha256sum begins a line with `\` if it had to escape the file's name.
    let text = text.trim_start_matches('\\');
    // A name after the digits may contain any character, so only the first word can be an algorithm.
    let after_word = |separator| text.split_once(separator).filter(|(word, _)| !word.trim_end().contains([' ', '\t']));
    let tagged = after_word('(').and_then(|(algorithm, rest)| {
        let (name, digits) = rest.rsplit_once('=')?;
        Some((algorithm, digits.trim(), name.trim_end().strip_suffix(')')?))
    });
    let (algorithm, digits, name) = tagged.unwrap_or_else(|| {
        let (algorithm, rest) = after_word(':').unwrap_or(("", text));
        let (digits, name) = rest.trim().split_once(char::is_whitespace).unwrap_or((rest.trim(), ""));
        (algorithm, digits, name.trim_start().trim_start_matches('*'))
    });
    let other = |name: &str| Err(ChecksumError::Algorithm(name.chars().take(40).collect()));
    let sum = match (algorithm.trim().to_lowercase().replace('-', "").as_str(), digits.len()) {
        ("", 32) => return other("an MD5"),
        ("", 40) => return other("a SHA-1"),
        ("sha512" | "sha2512", _) | ("", 97..) => Checksum::Sha512(digits.parse()?),
        ("sha256" | "sha2256" | "", _) => Checksum::Sha256(digits.parse()?),
        (name, _) => return other(name),
    };
    Ok((sum, name))
}

impl FromStr for Checksum {
    type Err = ChecksumError;

    fn from_str(text: &str) -> Result<Self, ChecksumError> {
        let text = text.trim_start_matches('\u{feff}').trim();
        if text.contains(['\n', '\r']) {
            return Err(ChecksumError::SeveralLines);
        }
        Ok(line(text)?.0)
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sha256(sum) => sum.fmt(f),
            Self::Sha512(sum) => sum.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn published_forms_are_accepted() {
        for bits in [256, 512] {
            let sum = "9F3c21ab".repeat(bits / 32);
            for text in [
                sum.clone(),
                format!("  {sum}\r\n"),
                format!("sha{bits}:{sum}"),
                format!("SHA-{bits}: {sum}"),
                format!("{sum} *disk.qcow2"),
                format!("{sum}  a:b (1)=.qcow2"),
                format!("\\{sum}  a\\\\b.qcow2"),
                format!("SHA{bits} (Fedora-Cloud-42 (x86).qcow2) = {sum}"),
                format!("SHA2-{bits}(disk.qcow2)= {sum}"),
            ] {
                assert_eq!(text.parse::<Checksum>().map(|sum| sum.to_string()), Ok(sum.to_lowercase()), "{text}");
            }
        }
    }

    #[test]
    fn other_checksums_are_named() {
        for (text, why) in [
            (format!("BLAKE2b (disk.qcow2) = {}", "0".repeat(128)), "this is blake2b, but"),
            ("0".repeat(32), "this is an MD5, but"),
            ("0".repeat(63), "is not a SHA-256 digest"),
            ("0".repeat(127), "is not a SHA-512 digest"),
            (format!("sha512:{}", "0".repeat(64)), "is not a SHA-512 digest"),
            (format!("{0}  a\n{0}  b", "0".repeat(64)), "several lines"),
            (String::new(), "is not a SHA-256 digest"),
        ] {
            let refused = text.parse::<Checksum>().unwrap_err().to_string();
            assert!(refused.contains(why), "{text}: {refused}");
        }
    }

    #[test]
    fn checksum_is_found_by_the_whole_name() {
        let [right, wrong] = ["1", "2"].map(|digit| digit.repeat(128));
        for sums in [
            format!("{wrong}  a.img.xz\r\n{right} *a.img\r\n{wrong}  ba.img\r\n"),
            format!("-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n\n# a.img: 7 bytes\nSHA512 (a.img) = {right}\n"),
            format!("# MD5 HASH\n{wrong:.32}  a.img\n{wrong:.64}  a.img\n# SHA512 HASH\n{right}  ./a.img\n"),
            format!("{right}\n"),
            format!("{wrong}  arm64/a.img\n{right}  a.img\n"),
        ] {
            assert_eq!(Checksum::find(&sums, "a.img"), right.parse(), "{sums}");
        }
        let error = |sums: &str| Checksum::find(sums, "a.img").unwrap_err();
        assert!(matches!(error(&format!("{wrong}  b.img\n{wrong}")), ChecksumError::NotListed(_)));
        assert!(matches!(error("<html>"), ChecksumError::NotListed(_)));
        assert!(matches!(error(&format!("{right}  x/a.img\n{wrong}  y/a.img")), ChecksumError::Ambiguous(_)));
    }
}
