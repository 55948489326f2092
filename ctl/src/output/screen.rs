//! Redraws text in place on a terminal. Cuts long lines, and counts the lines that do not fit.

use super::stdout;
use crate::exit::Failure;
use console::{Term, truncate_str};

/// The size to assume if the terminal's size is unknown: that of a VT100.
const USUAL: (usize, usize) = (24, 80);

#[derive(Debug, Default)]
pub(crate) struct Screen {
    lines: usize,
    picture: Vec<String>,
}

impl Screen {
    /// Draws `text` in place of the previous text. Writes nothing if it is unchanged.
    pub(crate) fn draw(&mut self, text: &str) -> Result<(), Failure> {
        let size = Term::stdout().size_checked();
        let (height, width) = size.map_or(USUAL, |(height, width)| (height.into(), width.into()));
        let picture = fit(text, height, width);
        if picture == self.picture && self.lines > 0 {
            return Ok(());
        }
        stdout(&frame(self.lines, &picture))?;
        self.lines = picture.len();
        self.picture = picture;
        Ok(())
    }
}

/// The control sequences and text that replace the previous text.
fn frame(before: usize, picture: &[String]) -> String {
    let up = if before > 0 { format!("\u{1b}[{before}A\r") } else { String::new() };
    let lines: String = picture.iter().map(|line| format!("{line}\u{1b}[K\n")).collect();
    format!("{up}{lines}\u{1b}[J")
}

/// The lines that fit. The last row is left for the cursor.
fn fit(text: &str, height: usize, width: usize) -> Vec<String> {
    let lines: Vec<_> = text.lines().map(|line| truncate_str(line, width, "…").into_owned()).collect();
    let room = height.saturating_sub(1).max(2);
    if lines.len() <= room {
        return lines;
    }
    let left_out = lines.len() - (room - 1);
    let more = format!("… {left_out} more lines; use a filter to see less");
    let mut shown: Vec<_> = lines.into_iter().take(room - 1).collect();
    shown.push(truncate_str(&more, width, "…").into_owned());
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_cut_to_the_terminal_size() {
        assert_eq!(fit("a\nbb\nccc", 24, 2), ["a", "bb", "c…"]);
        let tall: String = (0..30).map(|n| format!("line {n}\n")).collect();
        let shown = fit(&tall, 10, 80);
        assert_eq!((shown.len(), shown[7].as_str()), (9, "line 7"));
        assert_eq!(shown[8], "… 22 more lines; use a filter to see less");
        // Colour codes do not count as width.
        assert_eq!(fit("\u{1b}[32mok\u{1b}[0m", 24, 2), ["\u{1b}[32mok\u{1b}[0m"]);
    }

    #[test]
    fn text_is_redrawn_in_place() {
        assert_eq!(frame(0, &["a".to_owned()]), "a\u{1b}[K\n\u{1b}[J");
        assert_eq!(frame(3, &["b".to_owned()]), "\u{1b}[3A\rb\u{1b}[K\n\u{1b}[J");
    }
}
