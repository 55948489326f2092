//! Amounts of memory and disk, in bytes.

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, Unexpected, Visitor},
};
use std::{fmt, ops::Add, ops::Sub, str::FromStr};

/// A number of bytes. Users write it with binary suffixes: `512M`, `10G`, `4Gi`, `1.5GiB`, `1048576`. A text with a small
/// number and no unit is refused, because the unit is probably missing.
///
/// In JSON it is the plain number of bytes, so that every client can compute with it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ByteSize(u64);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SizeError {
    #[error("{0:?} is not a size; write a number with K, M, G or T, for example 512M or 10G")]
    Invalid(String),
    #[error("{0:?} is not a size, because a comma is ambiguous; write 1.5G or 1500M, for example")]
    Comma(String),
    #[error("{number} without a unit means bytes; write {remedy}")]
    NoUnit {
        number: String,
        /// The same number with each likely unit.
        remedy: String,
    },
}

/// A smaller number without a unit is probably a mistake.
const BYTES: ByteSize = ByteSize::mib(1);

/// From this number on, a size without a unit can only have been meant in megabytes.
const MEGABYTES: u64 = 1024;

const PARSER: parse_size::Config = parse_size::Config::new().with_binary();

const UNITS: [(&str, u64); 4] = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];

impl ByteSize {
    pub const ZERO: Self = Self(0);

    pub const fn bytes(n: u64) -> Self {
        Self(n)
    }

    /// From mebibytes (2^20 bytes); saturates.
    pub const fn mib(n: u64) -> Self {
        Self(n.saturating_mul(1 << 20))
    }

    /// From gibibytes (2^30 bytes); saturates.
    pub const fn gib(n: u64) -> Self {
        Self(n.saturating_mul(1 << 30))
    }

    pub const fn as_bytes(self) -> u64 {
        self.0
    }

    /// Whole kibibytes, rounded down: libvirt's unit of memory.
    pub const fn as_kib(self) -> u64 {
        self.0 >> 10
    }

    /// The difference, or zero if `other` is larger.
    #[must_use]
    pub const fn saturating_sub(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }
}

impl Add for ByteSize {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }
}

impl Sub for ByteSize {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.saturating_sub(other)
    }
}

impl std::iter::Sum for ByteSize {
    fn sum<I: Iterator<Item = Self>>(iter: I) -> Self {
        iter.fold(Self::ZERO, Add::add)
    }
}

impl ByteSize {
    /// The largest binary unit that is not larger than this size.
    fn unit(self) -> (&'static str, u64) {
        UNITS.into_iter().find(|(_, size)| self.0 >= *size).unwrap_or(("B", 1))
    }

    /// The number of units, with one decimal place if it is not whole.
    fn count(self, unit: u64) -> String {
        if self.0.is_multiple_of(unit) {
            (self.0 / unit).to_string()
        } else {
            // Only for display: a double is exact enough for one decimal place of any possible size.
            format!("{:.1}", self.0 as f64 / unit as f64)
        }
    }

    /// The next size in whole MiB, as users type it: `1127M`.
    pub fn rounded_up(self) -> String {
        format!("{}M", self.0.div_ceil(1 << 20).max(1))
    }

    /// This size as a part of `all`, in the unit of `all`: `3.1/8 GiB`.
    pub fn part_of(self, all: Self) -> String {
        format!("{}/{all}", self.count(all.unit().1))
    }
}

impl fmt::Display for ByteSize {
    /// Uses the largest binary unit that fits, with one decimal place if the number is not whole: `512 MiB`, `1.5
    /// GiB`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, size) = self.unit();
        f.pad(&format!("{} {unit}", self.count(size)))
    }
}

/// A size as a setting has it: an exact text such as `100M`, which is empty for none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct OptionalSize(Option<ByteSize>);

impl OptionalSize {
    /// Zero means none.
    pub fn new(size: ByteSize) -> Self {
        Self(Some(size).filter(|size| *size != ByteSize::ZERO))
    }

    pub const fn get(self) -> Option<ByteSize> {
        self.0
    }
}

impl FromStr for OptionalSize {
    type Err = SizeError;

    fn from_str(text: &str) -> Result<Self, SizeError> {
        if matches!(text, "" | "none") { Ok(Self(None)) } else { text.parse().map(Self::new) }
    }
}

impl fmt::Display for OptionalSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(ByteSize(bytes)) = self.0 else { return f.pad("") };
        let (unit, size) = UNITS.into_iter().find(|(_, size)| bytes.is_multiple_of(*size)).unwrap_or(("B", 1));
        f.pad(&format!("{}{}", bytes / size, &unit[..1]))
    }
}

crate::stored_as_text!(OptionalSize);

impl fmt::Debug for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for ByteSize {
    type Err = SizeError;

    fn from_str(text: &str) -> Result<Self, SizeError> {
        if text.contains(',') {
            return Err(SizeError::Comma(text.to_owned()));
        }
        let refuse = || SizeError::Invalid(text.to_owned());
        let unit = text.trim().trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
        let number = text.trim().strip_suffix(unit).unwrap_or_default();
        let unit = unit.trim_start();
        let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
        // The parser would accept `1 5G` and `1e9`, and its arithmetic overflows with more than 20 digits.
        let is_unit = unit.chars().next().is_none_or(|first| "bkmgt".contains(first.to_ascii_lowercase()));
        if !is_unit || whole.len() > 20 || fraction.len() > 6 || fraction.contains('.') {
            return Err(refuse());
        }
        // The parser rounds a fraction to the nearest byte. Stored sizes were rounded down, and documents must match them.
        let parse = |digits: &str| PARSER.parse_size(format!("{digits}{unit}")).map_err(|_| refuse());
        let part = parse(fraction)? / 10_u64.pow(fraction.len() as u32);
        let size = parse(whole)?.checked_add(part).map(Self).ok_or_else(refuse)?;
        if unit.is_empty() && size < BYTES && (size > Self::ZERO || number.contains('.')) {
            let remedy = if size.0 < MEGABYTES { format!("{number}G, or {number}M") } else { format!("{number}M") };
            return Err(SizeError::NoUnit { number: number.to_owned(), remedy });
        }
        Ok(size)
    }
}

impl Serialize for ByteSize {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_u64(self.0)
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    /// Accepts a number of bytes; in human-readable formats also a text with a suffix.
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        if !d.is_human_readable() {
            return u64::deserialize(d).map(Self);
        }
        d.deserialize_any(SizeVisitor)
    }
}

/// Reads both forms. An untagged enum would do the same, but its errors do not name the cause.
struct SizeVisitor;

impl Visitor<'_> for SizeVisitor {
    type Value = ByteSize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a size such as 512M or 10G")
    }

    fn visit_u64<E: de::Error>(self, bytes: u64) -> Result<ByteSize, E> {
        Ok(ByteSize(bytes))
    }

    fn visit_i64<E: de::Error>(self, bytes: i64) -> Result<ByteSize, E> {
        u64::try_from(bytes).map(ByteSize).map_err(|_| E::invalid_value(Unexpected::Signed(bytes), &self))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<ByteSize, E> {
        Err(E::custom(format_args!("{number} has no unit; write {number}G or {number}M")))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<ByteSize, E> {
        text.parse().map_err(E::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_parse_and_display() {
        let cases = [
            ("512M", 512 << 20, "512 MiB"),
            ("1.5G", 3 << 29, "1.5 GiB"),
            ("1.2gb", 1_288_490_188, "1.2 GiB"),
            ("10 GiB", 10 << 30, "10 GiB"),
            ("512Mi", 512 << 20, "512 MiB"),
            ("4Gi", 4 << 30, "4 GiB"),
            ("1023B", 1023, "1023 B"),
            ("0", 0, "0 B"),
        ];
        for (text, bytes, shown) in cases {
            let size: ByteSize = text.parse().unwrap();
            assert_eq!((size.as_bytes(), size.to_string().as_str()), (bytes, shown), "{text}");
        }
        for bad in ["", "G", "-1", "1X", "1e9", "18446744073709551616", "99999999999T", "1.", ".5G"] {
            assert!(bad.parse::<ByteSize>().is_err(), "{bad}");
        }
        for bad in ["1 5G", "1_000M", "1.2.3G", "1i", "1P", "1G B", "184467440737095516155"] {
            assert_eq!(bad.parse::<ByteSize>(), Err(SizeError::Invalid(bad.to_owned())));
        }
        assert_eq!("1,5G".parse::<ByteSize>(), Err(SizeError::Comma("1,5G".to_owned())));
    }

    #[test]
    fn typed_size_needs_a_unit() {
        let typed = |text: &str| text.parse().map(ByteSize::as_bytes);
        assert_eq!(typed("4").unwrap_err().to_string(), "4 without a unit means bytes; write 4G, or 4M");
        assert_eq!(typed("4096").unwrap_err().to_string(), "4096 without a unit means bytes; write 4096M");
        assert_eq!(typed(" 1.5").unwrap_err().to_string(), "1.5 without a unit means bytes; write 1.5G, or 1.5M");
        assert!("100".parse::<OptionalSize>().is_err());
        assert!(typed("4x").unwrap_err().to_string().contains("512M"));
        // Lists in a pipe print bytes, so these are accepted. The cluster checks the minimum size.
        for (text, bytes) in [("268435456", 256 << 20), ("4K", 4 << 10), ("0", 0), ("1.5G", 3 << 29)] {
            assert_eq!(typed(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn json_size_is_number_or_text() {
        assert_eq!(serde_json::from_str::<ByteSize>("1048576").unwrap(), ByteSize::mib(1));
        assert_eq!(serde_json::from_str::<ByteSize>("\"1M\"").unwrap(), ByteSize::mib(1));
        assert_eq!(serde_json::to_string(&ByteSize::mib(1)).unwrap(), "1048576");
        for (json, why) in [
            ("1.5", "1.5 has no unit; write 1.5G or 1.5M"),
            ("\"4\"", "4 without a unit means bytes"),
            ("\"lots\"", "\"lots\" is not a size"),
            ("-1", "expected a size such as 512M"),
            ("true", "expected a size such as 512M"),
        ] {
            let error = serde_json::from_str::<ByteSize>(json).unwrap_err().to_string();
            assert!(error.contains(why), "{json}: {error}");
        }
    }
}
