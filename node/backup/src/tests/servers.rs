//! Servers on loopback: the real `rclone` and `moto`, and a small one of our own that injects faults.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    process::Child,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use super::*;

/// A process that is killed when this is dropped.
pub(super) struct Process(pub(super) Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// Starts a server that chooses its port, and returns the URL that it logs.
fn serve(mut command: Command) -> (Process, String) {
    let log = tempfile::NamedTempFile::new().unwrap();
    let output = log.reopen().unwrap();
    let mut server = Process(command.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap());
    let url = wait_for("the server's address", || {
        let printed = fs::read_to_string(log.path()).unwrap();
        assert!(server.0.try_wait().unwrap().is_none(), "{printed}");
        let (before, rest) = printed.split_once("://127.0.0.1:")?;
        let port = &rest[..rest.find(|c: char| !c.is_ascii_digit())?];
        Some(format!("{}://127.0.0.1:{port}", if before.ends_with('s') { "https" } else { "http" }))
    });
    (server, url)
}

pub(super) fn rclone(dir: &Path, options: &[&str]) -> (Process, Access) {
    let mut command = Command::new("rclone");
    command.args(["serve", "restic", "--config=/dev/null", "--cache-objects=false", "--addr=127.0.0.1:0"]);
    command.args(options).arg(dir);
    let (server, url) = serve(command);
    (server, access(format!("rest:{url}/")))
}

/// Its lists have only three keys a page, so that most of them need several.
pub(super) fn moto() -> (Process, Access) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/lab/moto.sh");
    let program = String::from_utf8(succeeded(Command::new(script).output().unwrap())).unwrap();
    let mut command = Command::new(program.trim());
    command.args(["-H", "127.0.0.1", "-p", "0"]).env("MOTO_S3_DEFAULT_MAX_KEYS", "3");
    let (server, url) = serve(command);
    let access = access(format!("s3:{url}/backups/site-a/vms"));
    (server, Access { user: Some("key".to_owned()), secret: Some("secret".to_owned()), ..access })
}

pub(super) struct Request {
    pub(super) method: String,
    pub(super) path: String,
    /// The request line and the headers.
    pub(super) head: Vec<String>,
    pub(super) body: Vec<u8>,
}

pub(super) enum Reply {
    Status(u16, Vec<u8>),
    /// Answers 429 with a `Retry-After` of so many seconds.
    Busy(u64),
    /// Closes the connection.
    Hangup,
    /// Waits until the client gives up.
    Silence,
    /// Sends an endless body, a byte at a time.
    Trickle,
}

/// An HTTP server that takes one request on each connection.
pub(super) struct Fake {
    pub(super) address: std::net::SocketAddr,
    stop: Arc<AtomicBool>,
}

impl Fake {
    pub(super) fn new(answer: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let fake = Self { address: listener.local_addr().unwrap(), stop: Arc::default() };
        let stop = fake.stop.clone();
        let answer = Arc::new(answer);
        thread::spawn(move || {
            for stream in listener.incoming().flatten().take_while(|_| !stop.load(SeqCst)) {
                let answer = answer.clone();
                thread::spawn(move || converse(stream, &*answer));
            }
        });
        fake
    }

    pub(super) fn access(&self) -> Access {
        access(format!("rest:http://{}/", self.address))
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        self.stop.store(true, SeqCst);
        TcpStream::connect(self.address).unwrap();
    }
}

fn converse(mut stream: TcpStream, answer: &dyn Fn(&Request) -> Reply) -> io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let head: Vec<String> =
        reader.by_ref().lines().map_while(io::Result::ok).take_while(|line| !line.is_empty()).collect();
    let Some([method, path, _]) =
        head.first().and_then(|line| <[&str; 3]>::try_from(Vec::from_iter(line.split(' '))).ok())
    else {
        return Ok(());
    };
    let length = head
        .iter()
        .find_map(|line| line.strip_prefix("content-length: ").or(line.strip_prefix("Content-Length: ")))
        .map_or(0, |n| n.parse().unwrap());
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    match answer(&Request { method: method.to_owned(), path: path.to_owned(), head: head.clone(), body }) {
        Reply::Status(status, body) => {
            let length = body.len();
            write!(
                stream,
                "HTTP/1.1 {status} X\r\nconnection: close\r\nlocation: /moved\r\ncontent-length: {length}\r\n\r\n"
            )?;
            stream.write_all(if method == "HEAD" { &[] } else { &body })
        }
        Reply::Busy(seconds) => write!(stream, "HTTP/1.1 429 X\r\nconnection: close\r\nretry-after: {seconds}\r\n\r\n"),
        Reply::Hangup => Ok(()),
        Reply::Silence => io::copy(&mut reader, &mut io::sink()).map(drop),
        Reply::Trickle => {
            stream.write_all(b"HTTP/1.1 200 X\r\ncontent-length: 1000000\r\n\r\n")?;
            loop {
                stream.write_all(b" ")?;
                thread::sleep(Duration::from_millis(20));
            }
        }
    }
}

/// Answers as the simplest REST server would: with lists of version 1, without ranges, and without overwriting.
pub(super) fn plain_rest(dir: &Path, request: &Request) -> Reply {
    let storage = Storage::new(&access(dir), quick()).unwrap();
    let control = Control::default();
    let (directory, name) = request.path[1..].split_once('/').unwrap_or(("config", "config"));
    let kinds = [Kind::Config, Kind::Key, Kind::Lock, Kind::Snapshot, Kind::Index, Kind::Pack];
    let kind = kinds.into_iter().find(|kind| kind.directory() == directory).unwrap();
    if name.is_empty() {
        let names: Vec<String> = storage.list(kind, &control).unwrap().into_iter().map(|(name, _)| name).collect();
        return Reply::Status(200, serde_json::to_vec(&names).unwrap());
    }
    match (request.method.as_str(), storage.read(kind, name, None, &control).unwrap()) {
        ("POST", None) => storage.write(kind, name, request.body.clone().into(), &control).unwrap(),
        ("POST", Some(_)) => return Reply::Status(403, Vec::new()),
        (_, None) => return Reply::Status(404, Vec::new()),
        ("DELETE", Some(_)) => storage.remove(kind, name, &control).unwrap(),
        (_, Some(content)) => return Reply::Status(200, content.into()),
    }
    Reply::Status(200, Vec::new())
}
