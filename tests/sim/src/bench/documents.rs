//! Clients that fetch one document over HTTP/1.1 from the addresses of many guests.
//!
//! Each client sends [`ASKS`] requests over one connection, then continues from the next address. This respects the metadata
//! service's rate limit for each guest: 400 requests at once and 100 a second. The reference servers get the same requests.

use super::load::Writer;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use std::{
    net::{Ipv4Addr, SocketAddrV4},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
};

/// The requests from one address in a row: half of the allowed burst, so that the address can soon be used again.
const ASKS: u32 = 200;
/// The maximum size of a response's headers.
const HEAD: usize = 4096;

/// The document, its server and the source addresses.
#[derive(Debug)]
pub(super) struct Document {
    server: SocketAddrV4,
    path: &'static str,
    body: Bytes,
    sources: Vec<Ipv4Addr>,
    next: AtomicUsize,
}

impl Document {
    /// The document `path` on port 80 of `server`, with `body` as the expected content.
    pub(super) fn new(server: Ipv4Addr, path: &'static str, body: Bytes, sources: &[Ipv4Addr]) -> Arc<Self> {
        let server = SocketAddrV4::new(server, 80);
        Arc::new(Self { server, path, body, sources: sources.to_vec(), next: AtomicUsize::new(0) })
    }

    /// Sends one request from each source, so that data that is generated on the first request exists.
    pub(super) async fn once_from_each(&self) -> Result<()> {
        for source in &self.sources {
            Connection::open(*source, self.server).await?.get(self).await?;
        }
        Ok(())
    }

    pub(super) async fn once(&self) -> Result<()> {
        Connection::open(self.next_source(), self.server).await?.get(self).await
    }

    fn next_source(&self) -> Ipv4Addr {
        self.sources[self.next.fetch_add(1, Relaxed) % self.sources.len()]
    }
}

/// A client with one connection at a time.
#[derive(Debug)]
pub(super) struct Gets {
    document: Arc<Document>,
    connection: Option<Connection>,
    left: u32,
}

impl Gets {
    pub(super) fn new(document: Arc<Document>) -> Self {
        Self { document, connection: None, left: 0 }
    }
}

impl Writer for Gets {
    async fn write(&mut self) -> Result<()> {
        let connection = match &mut self.connection {
            Some(connection) if self.left > 0 => connection,
            connection => {
                self.left = ASKS;
                connection.insert(Connection::open(self.document.next_source(), self.document.server).await?)
            }
        };
        self.left -= 1;
        connection.get(&self.document).await
    }
}

#[derive(Debug)]
struct Connection {
    stream: TcpStream,
    source: Ipv4Addr,
    /// The part of the response that was read.
    read: Vec<u8>,
}

impl Connection {
    async fn open(source: Ipv4Addr, server: SocketAddrV4) -> Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddrV4::new(source, 0).into())?;
        socket.set_nodelay(true)?;
        let stream = socket.connect(server.into()).await.with_context(|| format!("from {source} to {server}"))?;
        Ok(Self { stream, source, read: Vec::with_capacity(HEAD) })
    }

    async fn get(&mut self, document: &Document) -> Result<()> {
        let Document { server, path, body, .. } = document;
        let request = format!("GET {path} HTTP/1.1\r\nHost: {}\r\n\r\n", server.ip());
        self.stream.write_all(request.as_bytes()).await?;
        self.read.clear();
        let (mut searched, mut whole) = (0, None);
        while whole.is_none_or(|whole| self.read.len() < whole) {
            ensure!(self.stream.read_buf(&mut self.read).await? > 0, "the connection from {} was closed", self.source);
            if whole.is_none() {
                whole = length(&self.read, searched)?;
                // The end of the headers may be split between two reads.
                searched = self.read.len().saturating_sub(3);
            }
        }
        let succeeded = self.read.starts_with(b"HTTP/1.1 200 ") && self.read.ends_with(body);
        ensure!(succeeded, "unexpected response to {}: {}", self.source, String::from_utf8_lossy(&self.read));
        Ok(())
    }
}

/// The length of the whole response, once its headers are complete. The headers do not end before `searched`.
fn length(read: &[u8], searched: usize) -> Result<Option<usize>> {
    const END: &[u8] = b"\r\n\r\n";
    let Some(end) = read[searched..].windows(END.len()).position(|window| window == END) else {
        ensure!(read.len() < HEAD, "the response's headers are too long");
        return Ok(None);
    };
    let head = searched + end;
    let text = std::str::from_utf8(&read[..head]).context("the response's headers are not UTF-8")?;
    let lengths = text.lines().filter_map(|line| line.split_once(':'));
    let mut lengths = lengths.filter(|(name, _)| name.eq_ignore_ascii_case("content-length"));
    let (_, length) = lengths.next().with_context(|| format!("the response has no Content-Length: {text}"))?;
    Ok(Some(head + END.len() + length.trim().parse::<usize>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_length_comes_from_content_length() {
        let answer = b"HTTP/1.1 200 OK\r\nserver: x\r\nContent-Length: 5\r\n\r\nhel";
        assert_eq!(length(answer, 0).unwrap(), Some(answer.len() + 2));
        let torn = answer.len() - 6;
        assert_eq!(length(&answer[..torn + 2], 0).unwrap(), None);
        assert_eq!(length(answer, torn - 1).unwrap(), Some(answer.len() + 2));
        assert!(length(b"HTTP/1.1 200 OK\r\n\r\n", 0).is_err());
        assert!(length(&[b'x'; HEAD], 0).is_err());
    }
}
