//! Shows text as a QR code on a terminal, with two modules in each character.

use fast_qr::{ECL, QRBuilder, QRCode};

/// The quiet zone around the code, in modules (ISO/IEC 18004).
const FRAME: usize = 4;
/// Black on white, independent of the terminal's colours, because some readers do not accept inverted codes.
const BLACK_ON_WHITE: &str = "\u{1b}[38;5;16;48;5;231m";
const PLAIN: &str = "\u{1b}[0m";

/// The code as lines; none if the text is too long. Without colours, assumes a dark background.
pub(crate) fn code(text: &str, colour: bool) -> Option<String> {
    // The lowest error correction: on a screen, larger modules are more useful.
    let code = QRBuilder::new(text).ecl(ECL::L).build().ok()?;
    let side = code.size + 2 * FRAME;
    let line = |row: usize| {
        let half = |column| character(dark(&code, row, column) == colour, dark(&code, row + 1, column) == colour);
        let line: String = (0..side).map(half).collect();
        if colour { format!("{BLACK_ON_WHITE}{line}{PLAIN}\n") } else { line + "\n" }
    };
    Some((0..side).step_by(2).map(line).collect())
}

/// Whether the module is dark. Modules outside of the code are light.
fn dark(code: &QRCode, row: usize, column: usize) -> bool {
    let inside = |n: usize| n.checked_sub(FRAME).filter(|n| *n < code.size);
    inside(row).zip(inside(column)).is_some_and(|(row, column)| code[row][column].value())
}

/// The character for two modules, one above the other.
const fn character(upper: bool, lower: bool) -> char {
    match (upper, lower) {
        (true, true) => '█',
        (true, false) => '▀',
        (false, true) => '▄',
        (false, false) => ' ',
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn qr_code_of_a_short_text() {
        expect![[r#"
            █████████████████████████████
            █████████████████████████████
            ████ ▄▄▄▄▄ ██ ▀ ▄█ ▄▄▄▄▄ ████
            ████ █   █ █▄ █ ▄█ █   █ ████
            ████ █▄▄▄█ ███▄█ █ █▄▄▄█ ████
            ████▄▄▄▄▄▄▄█ ▀▄▀ █▄▄▄▄▄▄▄████
            ████▄▄▄▀▄ ▄    ▄█▄ ██▀▄▀▀████
            █████▄▀  █▄ ██ █▄█▀█▄▄▄▄ ████
            ██████▄█▄▄▄█  ▄▀▄▀▄▀▄▀▀▄ ████
            ████ ▄▄▄▄▄ █  ▄ ▀ ▄ ▀▄▄▄▄████
            ████ █   █ █▄█▀▄█▄  ███ ▄████
            ████ █▄▄▄█ █ █▀█▄█▀█▄██▀▄████
            ████▄▄▄▄▄▄▄█▄█▄█▄█▄▄▄▄█▄▄████
            █████████████████████████████
            █████████████████████████████
        "#]]
        .assert_eq(&code("waifu", false).unwrap());
        let coloured = code("waifu", true).unwrap();
        assert!(coloured.lines().all(|line| line.starts_with(BLACK_ON_WHITE) && line.ends_with(PLAIN)));
    }

    #[test]
    fn long_text_has_no_qr_code() {
        assert_eq!(code(&"x".repeat(3_000), false), None);
    }
}
