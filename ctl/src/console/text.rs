//! Converts a guest's output to plain text for files and pipes: removes escape sequences for cursor and colours.
//!
//! The input may be split at any byte. A carriage return without a line feed overwrites a line on a screen; here it starts a new
//! line.

use vte::{Parser, Perform};

#[derive(Default)]
pub(super) struct Plain {
    parser: Parser,
    text: Text,
}

impl std::fmt::Debug for Plain {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Plain").finish_non_exhaustive()
    }
}

impl Plain {
    pub(super) fn filter(&mut self, bytes: &[u8]) -> String {
        self.parser.advance(&mut self.text, bytes);
        std::mem::take(&mut self.text.ready)
    }
}

#[derive(Debug, Default)]
struct Text {
    ready: String,
    /// The last character was a carriage return.
    returned: bool,
    begun: bool,
}

impl Perform for Text {
    fn print(&mut self, c: char) {
        if std::mem::take(&mut self.returned) && std::mem::take(&mut self.begun) {
            self.ready.push('\n');
        }
        self.ready.push(c);
        self.begun = true;
    }

    fn execute(&mut self, byte: u8) {
        match byte {
            b'\n' => {
                self.ready.push('\n');
                (self.returned, self.begun) = (false, false);
            }
            b'\r' => self.returned = true,
            b'\t' => self.print('\t'),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escape_sequences_are_removed() {
        let mut plain = Plain::default();
        assert_eq!(plain.filter(b"\x1b[1;32mroot\x1b[0m:~# ls\r\n\x1b]0;title\x07a\tb\r\n\x07"), "root:~# ls\na\tb\n");
        assert_eq!(plain.filter(b"10%\r20%\r\r\n"), "10%\n20%\n");
        assert_eq!(plain.filter(b"\x1b[6"), "");
        assert_eq!(plain.filter("n\u{e4}".as_bytes()), "\u{e4}", "a split sequence is still recognised");
        assert_eq!(plain.filter(b"\r\xff\r\n"), "\n\u{fffd}\n");
    }
}
