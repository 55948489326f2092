//! A web server on a host of the lab, from which nodes download images. `web_server.py` lists its faults.

use super::{Host, Process, eventually};
use anyhow::Result;
use std::{fs, net::Ipv4Addr, path::PathBuf, time::Duration};

const ROOT: &str = "/run/waifud/www";

/// The server, which ends when it is dropped.
#[derive(Debug)]
pub struct WebServer {
    /// The directory that it serves.
    pub root: PathBuf,
    address: Ipv4Addr,
    process: Process,
}

impl WebServer {
    /// Starts it with an empty directory.
    pub fn start(host: &Host) -> Result<Self> {
        let root = host.path(ROOT);
        fs::create_dir_all(&root)?;
        let process = host.spawn("python3", ["-c", include_str!("web_server.py"), ROOT])?;
        let server = Self { root, address: host.address(), process };
        eventually("the web server", Duration::from_mins(2), || {
            host.exec("curl", ["-s", "--noproxy", "*", &server.url("")]).ok()
        })?;
        Ok(server)
    }

    /// The URL of one of its files.
    pub fn url(&self, path: &str) -> String {
        format!("http://{}:8099/{path}", self.address)
    }

    /// Runs a shell script in the served directory, and returns its output.
    pub fn publish(&self, script: &str) -> Result<String> {
        let output = std::process::Command::new("sh").args(["-ec", script]).current_dir(&self.root).output()?;
        anyhow::ensure!(output.status.success(), "{script}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// The status of each answer for a file so far, with the range if one was asked for: `206 bytes=9-`.
    pub fn answers(&self, path: &str) -> Vec<String> {
        let prefix = format!("GET /{path} ");
        self.process.log().lines().filter_map(|line| Some(line.split_once(&prefix)?.1.trim().to_owned())).collect()
    }
}
