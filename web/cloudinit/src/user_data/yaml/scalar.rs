//! The type that cloud-init's YAML parser gives to a scalar, and whether it can build the value.
//!
//! The parser is PyYAML, which follows YAML 1.1 (PyYAML 6 `resolver.py`, `constructor.py`). If it cannot build one
//! value, cloud-init drops the whole document (22.4 `cloudinit/util.py`, `load_yaml`).

use granit_parser::{Event, Tag};

/// The type of a scalar without quotes and tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Plain {
    Text,
    Null,
    /// A number or a boolean, which Python compares as a number.
    Number,
    Date,
    /// Written like a date, but the day or the time does not exist.
    WrongDate,
    /// `<<`, which merges mappings if it is a key.
    Merge,
    /// `=`, which only a key may be.
    Equals,
}

impl Plain {
    pub(crate) fn of(text: &str) -> Self {
        match text {
            "" | "~" | "null" | "Null" | "NULL" => Self::Null,
            "<<" => Self::Merge,
            "=" => Self::Equals,
            _ if is_boolean(text) || is_number(text) => Self::Number,
            _ => match date(text) {
                Some(true) => Self::Date,
                Some(false) => Self::WrongDate,
                None => Self::Text,
            },
        }
    }
}

/// Whether cloud-init's parser supports the tag of a node, and the node has the right form. The tag `!` alone means no
/// tag. `!!python/unicode` only worked before 24.2 (`cloudinit/safeyaml.py`).
pub(crate) fn is_tag_valid(tag: &Tag, event: &Event<'_>) -> bool {
    // A tag that is written in full has no handle.
    let full = format!("{}{}", tag.handle(), tag.suffix());
    if full == "!" {
        return true;
    }
    let Some(name) = full.strip_prefix("tag:yaml.org,2002:") else { return false };
    match (name, event) {
        ("str" | "null", Event::Scalar { .. })
        | ("seq" | "omap" | "pairs", Event::SequenceStart { .. })
        | ("map" | "set", Event::MappingStart { .. }) => true,
        ("int", Event::Scalar { value: text, .. }) => is_integer(unsigned(text)),
        ("float", Event::Scalar { value: text, .. }) => is_number(text),
        ("bool", Event::Scalar { value: text, .. }) => is_boolean(&text.to_lowercase()),
        ("timestamp", Event::Scalar { value: text, .. }) => date(text) == Some(true),
        ("binary", Event::Scalar { value: text, .. }) => is_base64(text),
        _ => false,
    }
}

fn is_boolean(text: &str) -> bool {
    let lower = text.to_ascii_lowercase();
    let known = ["yes", "no", "true", "false", "on", "off"].contains(&lower.as_str());
    let is_lower_after_first = text.get(1..).is_some_and(|rest| rest.chars().all(|c| c.is_ascii_lowercase()));
    known && (is_lower_after_first || text.chars().all(|c| c.is_ascii_uppercase()))
}

/// Numbers of YAML 1.1 include `0b1`, `1_000` and `52:54:30`, which is in base 60.
pub(crate) fn is_number(text: &str) -> bool {
    is_integer(unsigned(text)) || is_float(text)
}

fn unsigned(text: &str) -> &str {
    text.trim_prefix(['-', '+'])
}

fn is_integer(text: &str) -> bool {
    let based = [("0b", 2), ("0x", 16), ("0", 8)];
    let based = based.into_iter().find_map(|(prefix, base)| Some((text.strip_prefix(prefix)?, base)));
    match based {
        Some((digits, base)) => {
            let has_digit = digits.chars().any(|c| c != '_') || base == 8;
            has_digit && digits.chars().all(|c| c == '_' || c.is_digit(base))
        }
        None => is_in_base_60(text),
    }
}

/// A decimal number, or several with colons between them.
fn is_in_base_60(text: &str) -> bool {
    let (first, rest) = text.split_once(':').map_or((text, None), |(first, rest)| (first, Some(rest)));
    let digit = |c: char| c.is_ascii_digit();
    let is_first = first.starts_with(digit) && first.chars().all(|c| c == '_' || digit(c));
    let below_60 = |part: &str| match part.as_bytes() {
        [one] => one.is_ascii_digit(),
        [ten, one] => (b'0'..=b'5').contains(ten) && one.is_ascii_digit(),
        _ => false,
    };
    is_first && rest.is_none_or(|rest| rest.split(':').all(below_60))
}

fn is_float(text: &str) -> bool {
    let number = unsigned(text);
    if matches!(number, ".inf" | ".Inf" | ".INF") || matches!(text, ".nan" | ".NaN" | ".NAN") {
        return true;
    }
    let Some((whole, rest)) = number.split_once('.') else { return false };
    let (fraction, exponent) = rest.split_once(['e', 'E']).map_or((rest, None), |(f, e)| (f, Some(e)));
    let digit = |c: char| c.is_ascii_digit();
    let has_exponent = |e: &str| e.strip_prefix(['-', '+']).is_some_and(|e| !e.is_empty() && e.chars().all(digit));
    let starts = if whole.is_empty() {
        // A number that begins with the dot has no sign.
        number.len() == text.len() && fraction.starts_with(digit)
    } else {
        is_in_base_60(whole) && (exponent.is_none() || !whole.contains(':'))
    };
    starts && fraction.chars().all(|c| c == '_' || digit(c)) && exponent.is_none_or(has_exponent)
}

/// Whether a date, such as `2024-02-30` or `2024-2-3 4:05:06 +01:00`, exists; none if this is no date.
fn date(text: &str) -> Option<bool> {
    let mut rest = text;
    let year = number(&mut rest, 4, 4)?;
    rest = rest.strip_prefix('-')?;
    let month = number(&mut rest, 1, 2)?;
    rest = rest.strip_prefix('-')?;
    let day = number(&mut rest, 1, 2)?;
    let is_leap = (year % 4 == 0 && year % 100 != 0) || year % 400 == 0;
    let days = match month {
        2 if is_leap => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        1..=12 => 31,
        _ => 0,
    };
    let exists = year > 0 && (1..=days).contains(&day);
    if rest.is_empty() {
        return (text.len() == "2024-02-03".len()).then_some(exists);
    }
    Some(time(rest)? && exists)
}

/// Whether the time after a date exists; none if this is no time.
fn time(text: &str) -> Option<bool> {
    let blank = [' ', '\t'];
    let mut rest = text.strip_prefix(['T', 't']).or_else(|| text.strip_prefix(blank))?.trim_start_matches(blank);
    let hour = number(&mut rest, 1, 2)?;
    rest = rest.strip_prefix(':')?;
    let minute = number(&mut rest, 2, 2)?;
    rest = rest.strip_prefix(':')?;
    let second = number(&mut rest, 2, 2)?;
    if let Some(fraction) = rest.strip_prefix('.') {
        rest = fraction.trim_start_matches(|c: char| c.is_ascii_digit());
    }
    rest = rest.trim_start_matches(blank);
    let mut offset = 0;
    if let Some(zone) = rest.strip_prefix(['-', '+']) {
        rest = zone;
        offset = 60 * number(&mut rest, 1, 2)?;
        if let Some(minutes) = rest.strip_prefix(':') {
            rest = minutes;
            offset += number(&mut rest, 2, 2)?;
        }
    } else {
        rest = rest.trim_prefix('Z');
    }
    rest.is_empty().then_some(hour < 24 && minute < 60 && second < 60 && offset < 24 * 60)
}

/// Takes a number with `least` to `most` digits from the beginning.
fn number(text: &mut &str, least: usize, most: usize) -> Option<u32> {
    let length = text.bytes().take(most).take_while(u8::is_ascii_digit).count();
    let (digits, rest) = text.split_at_checked(length).filter(|_| length >= least)?;
    *text = rest;
    digits.parse().ok()
}

/// Whether Python decodes this base64: it skips other characters, and requires the padding.
fn is_base64(text: &str) -> bool {
    let (data, padding) = text.split_once('=').map_or((text, 0), |(data, rest)| (data, 1 + rest.matches('=').count()));
    let length = data.chars().filter(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '/')).count();
    text.is_ascii() && matches!((length % 4, padding), (0, _) | (2, 2..) | (3, 1..))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As PyYAML 6.0 reads them.
    #[test]
    fn plain_scalars_have_the_types_of_yaml_1_1() {
        for (kind, texts) in [
            (Plain::Null, &["", "~", "null", "NULL"][..]),
            (
                Plain::Number,
                &["yes", "Off", "TRUE", "0", "-12", "0644", "0b10", "0x_f", "1_000", "1.", "-.inf", ".nan"],
            ),
            (Plain::Number, &["1.5e+3", ".5", "190:20:30", "+12:30:45.", "52:54:00:12:34:56"]),
            (
                Plain::Text,
                &["yEs", "y", "08", "1e3", "-.5", ".", "1.2.3", "52:54:00:0a:4d:02", "1:60", "2024-1-1", "a b"],
            ),
            (Plain::Text, &["2024-01-01x", "2024-01-01 10:00", "12345-01-01", "0b12", "nUll", "1.5e3", "-.nan"]),
            (Plain::Date, &["2024-02-29", "2024-2-3 4:05:06", "2024-02-03T04:05:06.7Z", "2024-02-03 04:05:06 -11:30"]),
            (Plain::WrongDate, &["2024-02-30", "2023-02-29", "2024-13-01", "0000-01-01", "2024-01-01 24:00:00"]),
            (Plain::WrongDate, &["2024-01-01 10:00:60", "2024-01-01T10:00:00+24:00"]),
            (Plain::Merge, &["<<"]),
            (Plain::Equals, &["="]),
        ] {
            for text in texts {
                assert_eq!(Plain::of(text), kind, "{text}");
            }
        }
    }

    #[test]
    fn base64_needs_its_padding() {
        for good in ["", "YWI=", "YQ==", "YWJj", " YW\nJj ", "%%%%"] {
            assert!(is_base64(good), "{good}");
        }
        for bad in ["abc", "YQ=", "YWJjZ", "YÄ=="] {
            assert!(!is_base64(bad), "{bad}");
        }
    }
}
