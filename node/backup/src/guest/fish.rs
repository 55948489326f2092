//! Talks to `guestfish`, whose input and output are a socket. It must not let a guest's bytes become a command.
//!
//! guestfish does not mark the end of an answer, so each command is followed by an `echo` of a random word. The appliance never
//! sees that word. Errors come on the same socket, and end guestfish unless the command begins with a dash.

use std::{
    fmt::Write as _,
    io::{self, BufRead as _, BufReader, Read, Write as _},
    os::unix::net::UnixStream,
    sync::{Arc, OnceLock},
    time::Duration,
};

use crate::{BackupError, Result};

/// The first start builds the appliance, and it may be emulated.
const ANSWER_WITHIN: Duration = Duration::from_mins(15);
/// Enough for the names of a million files.
const ANSWER_MAX: u64 = 64 << 20;
/// guestfish reads 8191 bytes at a time, and would take the rest of a longer line for a command.
const LINE_MAX: usize = 8000;
const ERROR: &str = "libguestfs: error: ";

#[derive(Debug)]
pub(super) struct Fish {
    stream: BufReader<UnixStream>,
    end: String,
    /// False from a command until the end of its answer. Otherwise, the next command would get the rest of it.
    pub(super) is_ready: bool,
    /// The error of the target, which the appliance sees only as a bad disk.
    pub(super) failure: Arc<OnceLock<BackupError>>,
}

impl Fish {
    pub(super) fn new(stream: UnixStream) -> io::Result<Self> {
        stream.set_read_timeout(Some(ANSWER_WITHIN))?;
        let end = format!("{:032x}\n", rand::random::<u128>());
        Ok(Self { stream: BufReader::with_capacity(256 << 10, stream), end, is_ready: true, failure: Arc::default() })
    }

    /// The output of a command. After an error, guestfish is gone.
    pub(super) fn run(&mut self, command: &str, arguments: &[&[u8]]) -> Result<Vec<u8>> {
        self.send(command, arguments)?;
        self.answer(Vec::new())
    }

    /// The output as lines of text.
    pub(super) fn lines(&mut self, command: &str, arguments: &[&[u8]]) -> Result<Vec<String>> {
        Ok(String::from_utf8_lossy(&self.run(command, arguments)?).lines().map(str::to_owned).collect())
    }

    /// For a command that may fail. Returns its output, or the message. A guest's text in the output can look like one.
    pub(super) fn attempt(&mut self, command: &str, arguments: &[&[u8]]) -> Result<Result<String, String>> {
        let output = String::from_utf8_lossy(&self.run(&format!("-{command}"), arguments)?).into_owned();
        Ok(match output.split_once(ERROR) {
            Some((_line, message)) => Err(plain(message)),
            None => Ok(output),
        })
    }

    /// The output of a command that writes exactly `size` bytes.
    pub(super) fn stream(&mut self, command: &str, arguments: &[&[u8]], size: u64) -> Result<impl Read + use<'_>> {
        self.send(command, arguments)?;
        Ok(Output { fish: self, left: size })
    }

    fn send(&mut self, command: &str, arguments: &[&[u8]]) -> Result<()> {
        let line = line(command, arguments)?;
        self.is_ready = false;
        let sent = self.stream.get_mut().write_all(format!("{line}\necho {}", self.end).as_bytes());
        // If guestfish has ended, its last words say why.
        sent.map_err(|error| self.answer(Vec::new()).err().unwrap_or_else(|| self.failed(&error.to_string())))
    }

    fn answer(&mut self, mut output: Vec<u8>) -> Result<Vec<u8>> {
        while !output.ends_with(self.end.as_bytes()) {
            let room = ANSWER_MAX.saturating_sub(output.len() as u64);
            match self.stream.by_ref().take(room).read_until(b'\n', &mut output) {
                Ok(1..) => {}
                Ok(0) if room == 0 => return Err(self.failed("its answer is too long")),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return Err(self.failed("it does not answer"));
                }
                _ => return Err(self.failed(&last_words(&output))),
            }
        }
        if let Some(failure) = self.failure.get() {
            return Err(failure.clone());
        }
        self.is_ready = true;
        output.truncate(output.len() - self.end.len());
        Ok(output)
    }

    fn failed(&self, why: &str) -> BackupError {
        self.failure.get().cloned().unwrap_or_else(|| BackupError::Other(format!("libguestfs failed: {why}")))
    }
}

struct Output<'a> {
    fish: &'a mut Fish,
    left: u64,
}

impl Read for Output<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fish.stream.by_ref().take(self.left).read(buffer)?;
        self.left -= count as u64;
        if self.left > 0 && count == 0 {
            return Err(io::Error::other(self.fish.failed("a file broke off; its file system may be damaged")));
        }
        // The last bytes may be the message of an error, so they are held back until the end has come.
        if self.left == 0 && !self.fish.is_ready && !self.fish.answer(Vec::new()).map_err(io::Error::other)?.is_empty()
        {
            return Err(io::Error::other(self.fish.failed("a file is longer than its size")));
        }
        Ok(count)
    }
}

fn line(command: &str, arguments: &[&[u8]]) -> Result<String> {
    let mut line = command.to_owned();
    for argument in arguments {
        line.push_str(" \"");
        for &byte in *argument {
            if byte.is_ascii_alphanumeric() || b"/.-_ :,=".contains(&byte) {
                line.push(byte.into());
            } else {
                let _ = write!(line, "\\x{byte:02x}");
            }
        }
        line.push('"');
    }
    let too_long = || BackupError::Unsupported("a path is too long for libguestfs".to_owned());
    Some(line).filter(|line| line.len() <= LINE_MAX).ok_or_else(too_long)
}

fn last_words(output: &[u8]) -> String {
    let output = String::from_utf8_lossy(&output[output.len().saturating_sub(8192)..]);
    let words = plain(output.rsplit(ERROR).next().unwrap_or_default());
    if words.is_empty() { "it has ended; see journalctl --unit='waifud-reader@*'".to_owned() } else { words }
}

/// Messages quote the guest's names, and go to terminals.
pub(super) fn plain(text: &str) -> String {
    text.trim().replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_becomes_a_command() {
        assert_eq!(line("ls0", &[b"/a\"\n!b|\\\xff"]).unwrap(), r#"ls0 "/a\x22\x0a\x21b\x7c\x5c\xff""#);
        assert!(line("ls0", &[&[b'!'; 2048]]).is_err());
    }

    #[test]
    fn error_is_never_taken_for_the_end_of_a_file() {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        let mut fish = Fish::new(ours).unwrap();
        let mut file = fish.stream("download", &[], 12).unwrap();
        theirs.write_all(b"beginlibguestfs: error: Input/output error\n").unwrap();
        drop(theirs);
        let mut read = Vec::new();
        assert!(file.read_to_end(&mut read).is_err() && read.len() < 12, "{read:?}");
        drop(file);
        assert!(!fish.is_ready);
    }
}
