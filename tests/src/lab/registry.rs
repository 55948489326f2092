//! Debian's `docker-registry` on a host, with the container images of `tests/lab/app-images.sh`.

use super::{Host, Process, eventually, image::built};
use anyhow::{Context as _, Result};
use std::{fs, path::PathBuf, time::Duration};

const APP_IMAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/lab/app-images.sh");

/// The directory in which Debian's `docker-registry`, `pebble` and `nfs-ganesha` are unpacked.
pub fn app_servers() -> Result<PathBuf> {
    built("app-images.sh", &[])
}

/// An apt repository with Docker and the guest agent for Debian 13.
pub fn docker_packages() -> Result<PathBuf> {
    built("app-images.sh", &["mirror"])
}

/// The part of Debian 13's archive from which a guest builds the template `apps`.
pub fn debian_mirror() -> Result<PathBuf> {
    built("apps-mirror.sh", &[])
}

/// A registry on port 5000, without TLS. It ends when this is dropped, and the next one on that host has the same images.
#[derive(Debug)]
pub struct Registry(Process);

impl Registry {
    pub fn start(host: &Host) -> Result<Self> {
        let settings = "/var/lib/waifud/registry.yml";
        let storage = "{filesystem: {rootdirectory: /var/lib/waifud/registry}}";
        fs::write(
            host.path(settings),
            format!("version: 0.1\nlog: {{level: error}}\nstorage: {storage}\nhttp: {{addr: ':5000'}}"),
        )?;
        let registry = Self(host.spawn(app_servers()?.join("usr/bin/docker-registry"), ["serve", settings])?);
        let answers = || host.exec("curl", ["--silent", "--fail", "http://127.0.0.1:5000/v2/"]).ok();
        eventually("the registry", Duration::from_mins(2), answers).with_context(|| registry.0.log())?;
        Ok(registry)
    }

    /// Gives the tag `latest` of an image in this host's registry a new variable `VERSION`.
    pub fn push(host: &Host, image: &str, version: &str) -> Result<()> {
        host.exec(APP_IMAGES, ["push", "127.0.0.1:5000", &format!("{image}:latest"), version]).map(drop)
    }
}
