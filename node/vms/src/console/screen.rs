//! Emulates a terminal that shows the guest's output, so that new viewers see the current screen.
//!
//! Keeping the last bytes instead would be simpler but wrong: they may begin inside an escape sequence or an editor's
//! screen, and contain queries to the terminal ("where is your cursor?") that every new viewer's terminal would
//! answer again, as input to the guest.
//!
//! The guest is not trusted: no output may break the console. A parser that panics is replaced.

use std::{
    num::NonZeroU16,
    panic::{AssertUnwindSafe, catch_unwind},
};
use waifud_api::console::Size;

/// The minimum number of rows and columns. No program draws on a smaller screen, and the parser has panicked on a
/// single line.
const LEAST: u16 = 2;
/// The maximum size, larger than any real terminal. It limits the memory of a screen to 5 MiB.
const MOST: Size = Size { rows: 200, cols: 500 };
/// The size that guests assume for a serial port, which cannot report one.
const USUAL: Size = Size { rows: 24, cols: 80 };

pub(super) struct Screen {
    parser: vt100::Parser,
    size: Size,
}

impl std::fmt::Debug for Screen {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Screen").field("size", &self.size).finish_non_exhaustive()
    }
}

impl Default for Screen {
    fn default() -> Self {
        Self { parser: parser(USUAL), size: USUAL }
    }
}

fn parser(size: Size) -> vt100::Parser {
    let (rows, cols) = numbers(size);
    vt100::Parser::new(rows, cols, 0)
}

fn numbers(size: Size) -> (NonZeroU16, NonZeroU16) {
    // Sizes are at least `LEAST` here, so never zero.
    let number = |n: u16| NonZeroU16::new(n).unwrap_or(NonZeroU16::MIN);
    (number(size.rows), number(size.cols))
}

impl Screen {
    /// Processes output of the guest.
    pub(super) fn write(&mut self, bytes: &[u8]) {
        self.guarded(|parser, _| parser.process(bytes));
    }

    /// Sets the size to that of the writer's terminal, within the limits.
    pub(super) fn resize(&mut self, Size { rows, cols }: Size) {
        self.size = Size { rows: rows.clamp(LEAST, MOST.rows), cols: cols.clamp(LEAST, MOST.cols) };
        self.guarded(|parser, size| {
            let (rows, cols) = numbers(size);
            parser.set_size(rows, cols);
        });
    }

    /// The bytes that draw the screen on a terminal in any state, including colours, cursor and keyboard modes.
    pub(super) fn drawn(&mut self) -> Vec<u8> {
        self.guarded(|parser, _| {
            let screen = parser.screen();
            // Switch to the alternate screen as the guest's program did, so that it can switch back later.
            let mut drawn = if screen.alternate_screen() { "\x1b[?1049h" } else { "" }.to_owned();
            drawn += &screen.state_formatted();
            drawn.into_bytes()
        })
        .unwrap_or_default()
    }

    /// Like [`Self::drawn`], but keeps what the terminal already shows above the output, if possible: that works
    /// while the guest writes line after line. A program that positions its text needs the whole screen.
    pub(super) fn appended(&mut self) -> Vec<u8> {
        self.guarded(|parser, _| appended(parser.screen())).flatten().unwrap_or_else(|| self.drawn())
    }

    /// The lines of the screen as text, without empty lines at the end.
    pub(super) fn text(&mut self) -> Vec<u8> {
        let text = self.guarded(|parser, _| parser.screen().contents()).unwrap_or_default();
        let text = text.trim_end_matches(['\n', ' ']);
        if text.is_empty() { Vec::new() } else { format!("{text}\n").into_bytes() }
    }

    fn guarded<T>(&mut self, f: impl FnOnce(&mut vt100::Parser, Size) -> T) -> Option<T> {
        let parser_in_use = &mut self.parser;
        let size = self.size;
        let done = catch_unwind(AssertUnwindSafe(|| f(parser_in_use, size)));
        done.map_err(|_| {
            // The panic hook has logged the location. The old parser's state may be inconsistent, so it is not
            // reused.
            tracing::warn!("a guest's output broke the terminal emulator; the screen was reset");
            self.parser = parser(size);
        })
        .ok()
    }
}

fn appended(screen: &vt100::Screen) -> Option<Vec<u8>> {
    let (row, col) = screen.cursor_position();
    let (_, cols) = screen.size();
    let mut below = screen.rows(0, cols.get()).skip(usize::from(row) + 1);
    if screen.alternate_screen() || below.any(|row| !row.trim_end().is_empty()) {
        return None;
    }
    // A wrapped line is sent as one line, because the new viewer's terminal may be wider.
    let lines = screen.contents_formatted_basic();
    let last = (0..row).filter(|row| !screen.row_wrapped(*row)).count();
    let lines: Vec<&str> = lines.split('\n').take(last + 1).collect();
    let mut drawn = format!("\x1b[m\r{}", lines.join("\r\n"));
    if row == 0 || !screen.row_wrapped(row - 1) {
        drawn += "\r";
        if col > 0 {
            drawn += &format!("\x1b[{col}C");
        }
    }
    drawn += &screen.attributes_formatted();
    drawn += &screen.input_mode_formatted();
    drawn += if screen.hide_cursor() { "\x1b[?25l" } else { "\x1b[?25h" };
    Some(drawn.into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// What a new viewer sees after these bytes.
    fn seen(bytes: &[u8]) -> String {
        let mut terminal = parser(USUAL);
        // Begin with a terminal that another program left in an unusual state.
        terminal.process(b"\x1b[31;1mgarbage\x1b[?25l\x1b[5;5H");
        terminal.process(bytes);
        terminal.screen().contents()
    }

    #[test]
    fn new_viewer_gets_screen_without_terminal_queries() {
        let mut screen = Screen::default();
        screen.write(b"login: root\r\n\x1b[32mroot@web-1\x1b[0m:~# \x1b[6n\x1b[c");
        let drawn = screen.drawn();
        assert_eq!(seen(&drawn).trim_end(), "login: root\nroot@web-1:~#");
        let text = String::from_utf8(drawn).unwrap();
        assert!(
            !text.contains("\x1b[6n") && !text.contains("\x1b[c"),
            "the new viewer's terminal would answer: {text:?}"
        );
        assert_eq!(screen.text(), b"login: root\nroot@web-1:~#\n");
    }

    #[test]
    fn lines_are_appended_to_existing_terminal_content() {
        let mut screen = Screen::default();
        screen.write(b"\x1b[2J\x1b[Hone\r\n\x1b[31mtwo\x1b[0m\r\nroot# ");
        let mut terminal = parser(USUAL);
        terminal.process(b"mine\r\n");
        terminal.process(&screen.appended());
        terminal.process(b"ls");
        assert_eq!(terminal.screen().contents(), "mine\none\ntwo\nroot# ls");
        assert_eq!(terminal.screen().cursor_position(), (3, 8));

        // A line that was wrapped twice is one line again on a wide terminal, and output continues at its end.
        screen.write(format!("\r\n{}", "x".repeat(200)).as_bytes());
        let mut wide = parser(Size { rows: 24, cols: 300 });
        wide.process(&screen.appended());
        wide.process(b"END");
        assert_eq!(wide.screen().contents(), format!("one\ntwo\nroot# \n{}END", "x".repeat(200)));
    }

    #[test]
    fn positioned_text_is_redrawn_in_place() {
        let mut screen = Screen::default();
        screen.write(b"\x1b[2J\x1b[10;10H[ Yes ]\x1b[12;1Hpress Enter\x1b[10;11H");
        assert_eq!(screen.appended(), screen.drawn());
    }

    #[test]
    fn split_escape_sequence_is_handled() {
        let mut screen = Screen::default();
        screen.write(b"one\r\n\x1b[3");
        assert_eq!(seen(&screen.drawn()).trim_end(), "one");
        screen.write(b"1mtwo");
        assert_eq!(seen(&screen.drawn()).trim_end(), "one\ntwo");
    }

    #[test]
    fn editor_is_drawn_on_alternate_screen() {
        let mut screen = Screen::default();
        screen.write(b"shell\r\n\x1b[?1049h\x1b[2J\x1b[Htext of a file\x1b[24;1H-- INSERT --");
        let drawn = screen.drawn();
        assert!(drawn.starts_with(b"\x1b[?1049h"));
        assert!(seen(&drawn).starts_with("text of a file\n"));
        screen.write(b"\x1b[?1049l");
        assert_eq!(seen(&screen.drawn()).trim_end(), "shell");
    }

    #[test]
    fn screen_size_is_limited() {
        let mut screen = Screen::default();
        for (rows, cols) in [(0, 0), (1, 1), (u16::MAX, u16::MAX), (24, 80)] {
            screen.resize(Size { rows, cols });
            screen.write("一二三 wide and wider\r\n".repeat(300).as_bytes());
            assert!(!screen.drawn().is_empty());
        }
        assert_eq!(screen.size, USUAL);
    }

    proptest! {
        #[test]
        fn arbitrary_output_never_breaks_the_screen(
            pieces in prop::collection::vec(
                prop_oneof![
                    prop::collection::vec(any::<u8>(), 0..40),
                    "\u{1b}\\[[0-9;?]{0,6}[A-Za-z@`]".prop_map(String::into_bytes),
                    "[a-z一-十]{0,30}".prop_map(String::into_bytes),
                ],
                0..40,
            ),
            sizes in prop::collection::vec((0u16..60, 0u16..200), 0..6),
        ) {
            let mut screen = Screen::default();
            let mut sizes = sizes.into_iter();
            for piece in pieces {
                screen.write(&piece);
                if let Some((rows, cols)) = sizes.next() {
                    screen.resize(Size { rows, cols });
                }
                let _ = (screen.drawn(), screen.appended(), screen.text());
            }
            screen.resize(USUAL);
            screen.write(b"\x1bc\x1b[2J\x1b[Hstill here");
            prop_assert!(screen.text().starts_with(b"still here"));
        }
    }
}
