//! Detects whether stdin, stdout and stderr are terminals, and whether to use colours. Writes messages to stderr.
//!
//! Colours: never with `NO_COLOR`, always with `CLICOLOR_FORCE`, else on a terminal (no-color.org, bixense.com/clicolors).

mod echo;

pub(crate) use echo::Echo;

use std::{
    env,
    io::{self, IsTerminal as _, Write as _},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Terminal {
    pub(crate) input: bool,
    pub(crate) out: bool,
    pub(crate) err: bool,
    pub(crate) colour_out: bool,
    pub(crate) colour_err: bool,
}

impl Terminal {
    pub(crate) fn detect() -> Self {
        let (out, err) = (io::stdout().is_terminal(), io::stderr().is_terminal());
        let set = |name: &str| env::var_os(name).is_some_and(|value| !value.is_empty());
        let forced = env::var_os("CLICOLOR_FORCE").is_some_and(|value| !value.is_empty() && value != "0");
        let dumb = env::var_os("TERM").is_some_and(|value| value == "dumb");
        let colour = |terminal: bool| !set("NO_COLOR") && (forced || (terminal && !dumb));
        Self { input: io::stdin().is_terminal(), out, err, colour_out: colour(out), colour_err: colour(err) }
    }

    pub(crate) const fn can_ask(self) -> bool {
        self.input && self.err
    }
}

/// The meaning of a word, which determines its colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Tone {
    #[default]
    Plain,
    Good,
    /// In progress or unknown: yellow.
    Warn,
    Bad,
}

impl Tone {
    pub(crate) fn paint(self, text: &str, colour: bool) -> String {
        let code = match self {
            Self::Good => 32,
            Self::Warn => 33,
            Self::Bad => 31,
            Self::Plain => return text.to_owned(),
        };
        if colour { format!("\u{1b}[{code}m{text}\u{1b}[0m") } else { text.to_owned() }
    }
}

/// Writes a message to stderr. Errors are ignored, because they cannot be reported.
pub(crate) fn stderr(text: &str) {
    let _ = io::stderr().lock().write_all(text.as_bytes());
}

/// Replaces control characters, because text such as labels and error messages could otherwise control the terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}
