//! A pseudo terminal as an async stream. QEMU holds one end for a guest's serial port; this is the other end.
//!
//! It uses tokio's reactor, without a thread. Reads return the end of the stream when QEMU exits. The terminal must
//! not become the daemon's controlling terminal, and must pass bytes unchanged.

#![allow(unsafe_code, reason = "tokio requires a guarantee that the descriptor stays valid")]

use nix::{
    errno::Errno,
    fcntl::OFlag,
    sys::termios::{SetArg, cfmakeraw, tcgetattr, tcsetattr},
};
use std::{
    fs::File,
    io::{self, Read as _, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::Path,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, unix::AsyncFd};

/// The major device numbers of pseudo terminals (`Documentation/admin-guide/devices.txt`: 136 to 143).
const MAJORS: std::ops::RangeInclusive<u64> = 136..=143;

#[derive(Debug)]
pub(super) struct Pty(AsyncFd<File>);

impl Pty {
    /// Opens the terminal. Needs a tokio runtime. Fails if the file is not a pseudo terminal.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::options()
            .read(true)
            .write(true)
            .custom_flags((OFlag::O_NONBLOCK | OFlag::O_NOCTTY | OFlag::O_CLOEXEC).bits())
            .open(path)?;
        if !MAJORS.contains(&nix::sys::stat::major(file.metadata()?.rdev())) {
            return Err(io::Error::other(format!("{} is not a pseudo terminal", path.display())));
        }
        // QEMU sets raw mode too, but a program that had the terminal open since may have changed it.
        let mut settings = tcgetattr(&file)?;
        cfmakeraw(&mut settings);
        tcsetattr(&file, SetArg::TCSANOW, &settings)?;
        // SAFETY: the file is open, is owned by the `AsyncFd` from here on, and nothing closes or replaces its descriptor.
        Ok(Self(unsafe { AsyncFd::register(file) }?))
    }
}

/// True if the other end is closed because QEMU has exited. For a reader that is the end of the stream.
fn is_end(error: &io::Error) -> bool {
    error.raw_os_error() == Some(Errno::EIO as i32)
}

impl AsyncRead for Pty {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            let mut ready = ready!(self.0.poll_read_ready(cx))?;
            match ready.try_io(|fd| fd.get_ref().read(buf.initialize_unfilled())) {
                Ok(Ok(count)) => {
                    buf.advance(count);
                    return Poll::Ready(Ok(()));
                }
                Ok(Err(error)) if is_end(&error) => return Poll::Ready(Ok(())),
                Ok(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(Err(error)) => return Poll::Ready(Err(error)),
                Err(_would_block) => {}
            }
        }
    }
}

impl AsyncWrite for Pty {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            let mut ready = ready!(self.0.poll_write_ready(cx))?;
            match ready.try_io(|fd| fd.get_ref().write(bytes)) {
                Ok(Err(error)) if is_end(&error) => return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
                Ok(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(done) => return Poll::Ready(done),
                Err(_would_block) => {}
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::pty::openpty;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test]
    async fn bytes_pass_unchanged_until_other_end_closes() {
        let pair = openpty(None, None).unwrap();
        let path = nix::unistd::ttyname(&pair.slave).unwrap();
        let mut pty = Pty::open(&path).unwrap();
        drop(pair.slave);
        let mut guest = File::from(pair.master);
        guest.write_all(b"login:\r\n\x04\x03").unwrap();
        let mut heard = [0; 10];
        pty.read_exact(&mut heard).await.unwrap();
        assert_eq!(&heard, b"login:\r\n\x04\x03");
        pty.write_all(b"root\r\x03\x04\n").await.unwrap();
        let mut typed = [0; 8];
        guest.read_exact(&mut typed).unwrap();
        assert_eq!(&typed, b"root\r\x03\x04\n");
        drop(guest);
        assert_eq!(pty.read(&mut heard).await.unwrap(), 0);
        assert!(pty.write_all(b"x").await.is_err());
    }

    #[tokio::test]
    async fn other_files_are_not_opened() {
        assert!(Pty::open(Path::new("/dev/null")).is_err());
        assert!(Pty::open(Path::new("/dev/pts/does-not-exist")).is_err());
    }
}
