//! Types and parsers for the values of options. The parsers also reject values that are valid but probably a mistake.

use waifud_model::size::ByteSize;

/// The values of `--output`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// Aligned columns.
    Table,
    /// Aligned columns, all of them.
    Wide,
    /// JSON as the API returned it.
    Json,
    /// The same as YAML.
    Yaml,
    /// Comma-separated values with a header (RFC 4180).
    Csv,
    /// Names only, one a line.
    Name,
}

pub(crate) fn one_or_more(text: &str) -> Result<u32, String> {
    text.parse().ok().filter(|count| *count > 0).ok_or_else(|| "write a whole number, 1 or more".to_owned())
}

/// The size of memory or of a disk.
pub(crate) fn size(text: &str) -> Result<ByteSize, String> {
    text.parse::<ByteSize>().map_err(|error| error.to_string())
}

/// A new size: `20G`; or how much larger than now: `+5G`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SizeChange {
    To(ByteSize),
    By(ByteSize),
}

impl SizeChange {
    /// The new size of what has the size `now`.
    pub(crate) fn applied(self, now: ByteSize) -> ByteSize {
        match self {
            Self::To(size) => size,
            Self::By(more) => now + more,
        }
    }
}

/// The new size of existing memory or of a disk.
pub(crate) fn size_change(text: &str) -> Result<SizeChange, String> {
    match text.strip_prefix('+') {
        Some(more) => size(more).map(SizeChange::By),
        None => size(text).map(SizeChange::To),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_is_at_least_one() {
        assert_eq!(one_or_more("4"), Ok(4));
        for none in ["0", "-1", "x", ""] {
            assert!(one_or_more(none).is_err(), "{none:?}");
        }
    }

    #[test]
    fn sizes_can_grow_by_an_amount() {
        let grown = |text: &str| size_change(text).map(|change| change.applied(ByteSize::gib(10)));
        assert_eq!(grown("+5G"), Ok(ByteSize::gib(15)));
        assert_eq!(grown("20G"), Ok(ByteSize::gib(20)));
        assert!(grown("+5").is_err() && grown("-5G").is_err() && grown("++5G").is_err());
    }
}
