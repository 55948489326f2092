//! Words for the commands that messages show.

/// Makes a text one word for a shell.
pub fn quote(word: &str) -> String {
    // Its only error is about NUL, which a message may contain.
    shlex::Quoter::new().allow_nul(true).quote(word).unwrap_or_default().into_owned()
}
