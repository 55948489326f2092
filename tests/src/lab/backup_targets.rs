//! Places for backups: a directory that all hosts share, and S3 and REST servers on one host.

use super::{Host, Process, checked, eventually};
use anyhow::{Context as _, Result};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};
use tempfile::TempDir;

const MOTO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/lab/moto.sh");
const STARTS_WITHIN: Duration = Duration::from_mins(2);

/// Prints the body of each POST.
pub const WEBHOOK: &str = "from http.server import *
class Hook(BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.rfile.read(int(self.headers['Content-Length'])).decode(), flush=True)
        self.do_GET()
    def do_GET(self):
        self.send_response(204)
        self.end_headers()
HTTPServer(('', 8099), Hook).serve_forever()";

/// The servers end and the files go when this is dropped.
#[derive(Debug)]
pub struct BackupTargets {
    servers: Vec<Process>,
    dir: TempDir,
}

impl BackupTargets {
    /// Starts no server yet.
    pub fn new() -> Result<Self> {
        Ok(Self { servers: Vec::new(), dir: tempfile::tempdir()? })
    }

    /// A path that is the same on all hosts and outside.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The same as text.
    pub fn text(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }

    /// Starts `rclone serve restic`, and returns the arguments of `backup target add` after the name.
    pub fn rest(&mut self, host: &Host, append_only: bool) -> Result<String> {
        let address = format!("{}:8000", host.address());
        fs::create_dir(self.path("rest"))?;
        let mode = format!("--append-only={append_only}");
        let arguments = ["serve", "restic", "--addr", &address, &mode, &self.text("rest")];
        self.serve(host, Path::new("rclone"), &arguments, &format!("http://{address}/"))?;
        Ok(format!("rest:http://{address}/vms"))
    }

    /// The same for `moto`, with a bucket.
    pub fn s3(&mut self, host: &Host) -> Result<String> {
        let program = PathBuf::from(checked(&mut Command::new(MOTO))?.trim());
        let bucket = format!("http://{}:9000/bucket", host.address());
        self.serve(host, &program, &["-H", &host.address().to_string(), "-p", "9000"], &bucket)?;
        host.exec("curl", ["-sf", "--noproxy", "*", "-X", "PUT", &bucket])?;
        fs::write(self.path("secret"), "s3-secret-key\r\n")?;
        Ok(format!("s3:{bucket}/vms --user key-id --secret-file {}", self.text("secret")))
    }

    fn serve(&mut self, host: &Host, program: &Path, arguments: &[&str], url: &str) -> Result<()> {
        let server = host.spawn(program, arguments)?;
        let answers =
            eventually("a backup server", STARTS_WITHIN, || host.exec("curl", ["-s", "--noproxy", "*", url]).ok());
        answers.with_context(|| server.log())?;
        self.servers.push(server);
        Ok(())
    }

    /// Runs a shell script on a host, in this directory and with the variables of the recovery sheet `NAME.sheet`.
    pub fn with_sheet(&self, host: &Host, name: &str, script: &str) -> Result<String> {
        let start = format!("cd {}; . ./{name}.sheet; export RESTIC_CACHE_DIR=$PWD/cache no_proxy='*'", self.text(""));
        host.exec("sh", ["-ec", &format!("{start}\n{script}")])
    }
}
