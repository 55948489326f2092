//! The temporary file that the user edits. Only its owner can read it, and it is only deleted once the text is saved or unchanged.

use super::notes;
use crate::exit::Failure;
use std::{
    fs,
    io::{self, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};
use tempfile::NamedTempFile;
use waifud_common::text::decode;

#[derive(Debug)]
pub(super) struct Draft {
    file: NamedTempFile,
    /// The original text, which need not be kept.
    given: String,
    /// Whether our notes are above the text.
    noted: bool,
}

impl Draft {
    /// Creates a draft with this text. `stem` becomes part of the file name; `given` is the text before any edit.
    pub(super) fn new(stem: &str, text: &str, given: &str) -> Result<Self, Failure> {
        // Mode 0600 is `tempfile`'s own: user-data holds passwords.
        let file = tempfile::Builder::new().prefix(&format!("waifuctl-{stem}-")).suffix(".yaml").tempfile();
        let mut file = file.map_err(|source| Failure::Io { what: "a temporary file", source })?;
        let fault = |source| Failure::File { path: file.path().display().to_string(), source };
        file.as_file().write_all(text.as_bytes()).map_err(fault)?;
        file.flush().map_err(|source| Failure::Io { what: "a temporary file", source })?;
        Ok(Self { file, given: given.to_owned(), noted: false })
    }

    pub(super) fn path(&self) -> &Path {
        self.file.path()
    }

    fn fault(&self, source: io::Error) -> Failure {
        Failure::File { path: self.path().display().to_string(), source }
    }

    /// The current text, without our notes.
    pub(super) fn text(&self) -> Result<String, Failure> {
        // Reads by path, because many editors replace the file.
        let bytes = fs::read(self.path()).map_err(|source| self.fault(source))?;
        // Some editors save UTF-16, or UTF-8 with a byte order mark.
        let text = decode(&bytes).map_err(|bad| self.fault(io::Error::new(io::ErrorKind::InvalidData, bad)))?;
        Ok(if self.noted { notes::without(&text).to_owned() } else { text.into_owned() })
    }

    /// Replaces the text, with notes above it if there are any.
    pub(super) fn put(&mut self, words: &[String], text: &str) -> Result<(), Failure> {
        let content = if words.is_empty() { text.to_owned() } else { notes::with(words, text) };
        fs::write(self.path(), content).map_err(|source| self.fault(source))?;
        self.noted = !words.is_empty();
        Ok(())
    }

    /// Keeps the file and adds its path to the error. An unchanged or empty text is not kept.
    pub(super) fn keep(mut self, cause: Failure, again: impl FnOnce(&Path) -> String) -> Failure {
        match self.text() {
            Ok(text) if text == self.given || text.trim().is_empty() => return cause,
            // Without our notes, the file can be used with --file.
            Ok(text) => {
                if let Err(unwritten) = self.put(&[], &text) {
                    crate::terminal::stderr(&format!("warning: {unwritten}\n"));
                }
            }
            // A file that is not valid text is kept unchanged.
            Err(_) => {}
        }
        let path = self.path().to_owned();
        // An editor may have replaced the file with other permissions.
        let private = fs::set_permissions(&path, fs::Permissions::from_mode(0o600));
        match private.and_then(|()| self.file.keep().map_err(|lost| lost.error)) {
            Ok((_, path)) => Failure::Kept { again: again(&path), path, cause: Box::new(cause) },
            Err(source) => {
                crate::terminal::stderr(&format!("warning: {}: {source}\n", path.display()));
                cause
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure() -> Failure {
        Failure::Usage("no".to_owned())
    }

    #[test]
    fn edited_text_is_kept_in_a_private_file() {
        let mut draft = Draft::new("web-1", "a: 1\n", "a: 1\n").unwrap();
        let path = draft.path().to_owned();
        assert!(path.to_str().unwrap().ends_with(".yaml"));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        draft.put(&["line 1: it is odd".to_owned()], "a: 2\n").unwrap();
        assert_eq!(draft.text().unwrap(), "a: 2\n");
        let Failure::Kept { path: kept, again, .. } = draft.keep(failure(), |path| format!("edit {}", path.display()))
        else {
            panic!("it is kept")
        };
        assert_eq!((kept.clone(), again), (path.clone(), format!("edit {}", path.display())));
        assert_eq!(fs::read_to_string(&kept).unwrap(), "a: 2\n", "without our notes");
        fs::remove_file(kept).unwrap();
    }

    #[test]
    fn text_is_read_in_the_editor_s_encoding() {
        let mut draft = Draft::new("web-1", "a: 1\n", "a: 1\n").unwrap();
        draft.put(&["line 1: it is odd".to_owned()], "a: Käse\n").unwrap();
        let text = fs::read_to_string(draft.path()).unwrap();
        fs::write(draft.path(), format!("\u{feff}{text}")).unwrap();
        assert_eq!(draft.text().unwrap(), "a: Käse\n", "without our notes");
        fs::write(draft.path(), b"a: K\xe4se\n").unwrap();
        assert!(draft.text().unwrap_err().to_string().ends_with("line 1 is not UTF-8: save the file as UTF-8"));
    }

    #[test]
    fn unchanged_text_is_not_kept() {
        let draft = Draft::new("web-1", "a: 1\n", "a: 1\n").unwrap();
        let path = draft.path().to_owned();
        assert!(matches!(draft.keep(failure(), |_| String::new()), Failure::Usage(_)));
        assert!(!path.exists());
    }
}
