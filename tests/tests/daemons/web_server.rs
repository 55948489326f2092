//! A web server on n1, from which that node downloads images and checksums.

use anyhow::Result;
use std::{fs, path::PathBuf};
use waifud_tests::{
    cluster::{Cluster, SOON},
    lab::{Process, eventually},
};

const ROOT: &str = "/run/waifud/www";

/// The server, which ends when it is dropped.
pub(crate) struct WebServer {
    /// The directory that it serves.
    pub(crate) root: PathBuf,
    _process: Process,
}

impl WebServer {
    pub(crate) fn start(cluster: &Cluster) -> Result<Self> {
        let host = cluster.host(1);
        let root = host.path(ROOT);
        fs::create_dir_all(&root)?;
        let process =
            host.spawn("python3", ["-m", "http.server", "8099", "--bind", "127.0.0.1", "--directory", ROOT])?;
        eventually("the web server", SOON, || host.exec("curl", ["-s", &url("")]).ok())?;
        Ok(Self { root, _process: process })
    }

    /// Runs a shell script in the served directory, and returns its output.
    pub(crate) fn publish(&self, script: &str) -> Result<String> {
        let output = std::process::Command::new("sh").args(["-ec", script]).current_dir(&self.root).output()?;
        anyhow::ensure!(output.status.success(), "{script}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }
}

/// The URL of a file of the server.
pub(crate) fn url(path: &str) -> String {
    format!("http://127.0.0.1:8099/{path}")
}
