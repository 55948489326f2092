//! Reads text that people bring, in the encodings in which editors and spreadsheets save it.
//!
//! A byte order mark decides between UTF-8 and UTF-16, and is removed. Text without a mark is UTF-8. Everything else,
//! such as Windows-1252, is refused, because guessing would change letters silently.

use std::{borrow::Cow, error::Error, fmt, str};

/// The bytes are not text in a supported encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TextError {
    /// Neither UTF-8 nor marked as UTF-16.
    NotUtf8 {
        /// The first line with an invalid byte, from one.
        line: usize,
    },
    /// Every second byte is zero, but there is no byte order mark.
    UnmarkedUtf16,
    /// An unpaired surrogate, or half a character at the end.
    NotUtf16 {
        /// The first line with an invalid character, from one.
        line: usize,
    },
}

impl TextError {
    /// The line of the error, from one; none if the whole text is in the wrong encoding.
    pub const fn line(&self) -> Option<usize> {
        match self {
            Self::NotUtf8 { line } | Self::NotUtf16 { line } => Some(*line),
            Self::UnmarkedUtf16 => None,
        }
    }
}

impl fmt::Display for TextError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotUtf8 { line } => write!(f, "line {line} is not UTF-8: save the file as UTF-8"),
            Self::UnmarkedUtf16 => {
                f.write_str("this looks like UTF-16 without a byte order mark: save the file as UTF-8")
            }
            Self::NotUtf16 { line } => write!(f, "line {line} is not valid UTF-16: save the file as UTF-8"),
        }
    }
}

impl Error for TextError {}

/// Decodes a whole file or field. Line ends stay as they are; [`unix_lines`] changes them. Accepts only UTF-8 and UTF-16.
/// The error names the line.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest).map(Cow::Borrowed),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes).map(Cow::Owned),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes).map(Cow::Owned),
        [0, first, 0, second, ..] | [first, 0, second, 0, ..] if *first != 0 && *second != 0 => {
            Err(TextError::UnmarkedUtf16)
        }
        _ => utf8(bytes).map(Cow::Borrowed),
    }
}

/// The text with `\n` at the end of every line, also where it had `\r\n` or, as old Macs write it, `\r`.
pub fn unix_lines(text: &str) -> Cow<'_, str> {
    if text.contains('\r') { Cow::Owned(text.replace("\r\n", "\n").replace('\r', "\n")) } else { Cow::Borrowed(text) }
}

/// The name of a character that looks like a space or like nothing, but is neither to YAML and shells. Text that was
/// copied from web pages and word processors contains such characters.
pub const fn false_space(character: char) -> Option<&'static str> {
    Some(match character {
        '\u{a0}' => "a no-break space (U+00A0)",
        '\u{202f}' => "a narrow no-break space (U+202F)",
        '\u{3000}' => "an ideographic space (U+3000)",
        '\u{1680}' | '\u{2000}'..='\u{200a}' | '\u{205f}' => "a typographic space",
        '\u{feff}' => "a byte order mark (U+FEFF) inside the text",
        // Without U+200C and U+200D, which belong to words in some languages, and to emoji.
        '\u{ad}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}' => {
            "an invisible character"
        }
        _ => return None,
    })
}

/// Explains a parser's error in `line` by a [`false_space`] outside a comment, there or in the line before: parsers
/// often notice one a line too late. Returns its line, from one, and a message.
pub fn false_space_near(text: &str, line: usize) -> Option<(usize, String)> {
    (1..=line).zip(text.lines()).skip(line.saturating_sub(2)).find_map(|(number, content)| {
        let name = content.chars().take_while(|c| *c != '#').find_map(false_space)?;
        Some((number, format!("there is {name} in this line; use an ordinary space")))
    })
}

fn utf8(bytes: &[u8]) -> Result<&str, TextError> {
    str::from_utf8(bytes).map_err(|error| {
        let before = &bytes[..error.valid_up_to()];
        TextError::NotUtf8 { line: 1 + before.iter().filter(|byte| **byte == b'\n').count() }
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(bytes.len());
    let broken = |text: &str| TextError::NotUtf16 { line: 1 + text.matches('\n').count() };
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        text.push(character.map_err(|_| broken(&text))?);
    }
    if rest.is_empty() { Ok(text) } else { Err(broken(&text)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16_of(text: &str, mark: [u8; 2], bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        mark.into_iter().chain(text.encode_utf16().flat_map(bytes)).collect()
    }

    #[test]
    fn marked_texts_are_decoded_without_the_mark() {
        let text = "name: Käse 🧀\r\nnext";
        assert_eq!(decode(text.as_bytes()).unwrap(), text);
        assert_eq!(decode(&[&b"\xef\xbb\xbf"[..], text.as_bytes()].concat()).unwrap(), text);
        assert_eq!(decode(&utf16_of(text, [0xff, 0xfe], u16::to_le_bytes)).unwrap(), text);
        assert_eq!(decode(&utf16_of(text, [0xfe, 0xff], u16::to_be_bytes)).unwrap(), text);
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn errors_name_the_line() {
        assert_eq!(decode(b"a\nb\nK\xe4se"), Err(TextError::NotUtf8 { line: 3 }));
        assert_eq!(decode(b"a\0b\0"), Err(TextError::UnmarkedUtf16));
        assert_eq!(decode(b"\xff\xfea\0\n\0b"), Err(TextError::NotUtf16 { line: 2 }));
        assert_eq!(decode(b"\xff\xfe\x00\xd8a\0"), Err(TextError::NotUtf16 { line: 1 }));
    }

    #[test]
    fn error_messages_name_the_line_and_the_remedy() {
        let error = decode(b"a\nK\xe4se").unwrap_err();
        assert_eq!(
            (error.line(), error.to_string()),
            (Some(2), "line 2 is not UTF-8: save the file as UTF-8".to_owned())
        );
        assert_eq!(TextError::UnmarkedUtf16.line(), None);
    }

    #[test]
    fn false_spaces_have_names() {
        let names: Vec<_> = "a b\tc\u{a0}d\u{200b}\u{200d}é".chars().filter_map(false_space).collect();
        assert_eq!(names, ["a no-break space (U+00A0)", "an invisible character"]);
    }

    #[test]
    fn all_line_ends_become_newlines() {
        assert_eq!(unix_lines("a\r\nb\rc\n"), "a\nb\nc\n");
    }
}
