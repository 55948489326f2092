//! Reads text that people bring, in the encodings in which editors and spreadsheets save it.
//!
//! A byte order mark decides between UTF-8 and UTF-16, and is removed. Text without a mark is UTF-8. Everything else,
//! such as Windows-1252, is refused, because guessing would change letters silently.

use encoding_rs::UTF_8;
use std::borrow::Cow;

/// The bytes are not text in a supported encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not UTF-8: save the file as UTF-8")]
pub struct TextError {
    /// The first line with an invalid character, from one.
    pub line: usize,
}

impl TextError {
    fn at_first(invalid: char, text: &str) -> Self {
        Self { line: 1 + text.chars().take_while(|c| *c != invalid).filter(|c| *c == '\n').count() }
    }
}

/// Decodes a whole file or field. Line ends stay as they are; [`unix_lines`] changes them. NUL is refused: UTF-16 without a
/// mark would pass for UTF-8 otherwise.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let text = decode_script(bytes)?;
    if text.contains('\0') { Err(TextError::at_first('\0', &text)) } else { Ok(text) }
}

/// Like [`decode`], but accepts NUL, which a guest's script may contain.
pub fn decode_script(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    if is_malformed { Err(TextError::at_first(char::REPLACEMENT_CHARACTER, &text)) } else { Ok(text) }
}

/// Like [`decode`], but invalid bytes become U+FFFD. It is for files whose comments may have any encoding.
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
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
    fn errors_name_the_line_and_the_remedy() {
        assert_eq!(decode(b"a\nb\nK\xe4se").unwrap_err().to_string(), "line 3 is not UTF-8: save the file as UTF-8");
        assert_eq!(decode(b"\xff\xfea\0\n\0b"), Err(TextError { line: 2 }));
    }

    #[test]
    fn utf_16_needs_a_mark() {
        assert_eq!(decode(b"\xff\xfea\0b\0").unwrap(), "ab");
        assert_eq!(decode(b"a\0b\0"), Err(TextError { line: 1 }));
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
