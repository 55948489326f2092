//! The logins and CAs that Docker on this computer has for registries. An app gets only those for its images.

use super::upload::fault;
use crate::exit::Failure;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::Deserialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};
use waifud_api::{app::Registry, exit::Exit};

const HUB: &str = "docker.io";

#[derive(Debug, Clone, Default)]
pub(crate) struct Logins {
    /// Docker's `config.json`.
    pub(super) config: Option<PathBuf>,
    /// Has a directory with CAs for each host.
    pub(super) certs: Option<PathBuf>,
    pub(super) insecure: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Config {
    /// Also has the hosts whose logins are in `creds_store`.
    auths: BTreeMap<String, Auth>,
    creds_store: Option<String>,
    cred_helpers: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Auth {
    auth: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Credentials {
    username: String,
    secret: String,
}

/// The registry of an image, by the rule of Docker.
pub(super) fn host_of_image(image: &str) -> &str {
    match image.split_once('/') {
        Some((first, _)) if first.contains(['.', ':']) || first == "localhost" => host_of_key(first),
        _ => HUB,
    }
}

/// Keys of `config.json` may be URLs; that of Docker Hub is `https://index.docker.io/v1/`.
fn host_of_key(key: &str) -> &str {
    let rest = key.split_once("://").map_or(key, |(_, rest)| rest);
    let host = rest.split_once('/').map_or(rest, |(host, _)| host);
    if host == "index.docker.io" { HUB } else { host }
}

impl Logins {
    /// Those that Docker would use with these variables.
    pub(crate) fn new(environment: &BTreeMap<String, String>, insecure: Vec<String>) -> Self {
        let at_home = || environment.get("HOME").map(|home| Path::new(home).join(".docker"));
        let config = environment.get("DOCKER_CONFIG").map(PathBuf::from).or_else(at_home);
        Self { config: config.map(|dir| dir.join("config.json")), certs: Some("/etc/docker/certs.d".into()), insecure }
    }

    /// Whether the result of [`Self::for_images`] is the same for all images.
    pub(super) fn are_none(&self) -> bool {
        self.config().is_ok_and(|config| config.auths.is_empty() && config.cred_helpers.is_empty())
            && !self.certs.as_ref().is_some_and(|dir| dir.exists())
    }

    pub(crate) fn for_images(&self, images: &[String]) -> Result<BTreeMap<String, Registry>, Failure> {
        let config = self.config()?;
        let mut registries = BTreeMap::new();
        for host in images.iter().map(|image| host_of_image(image)).collect::<BTreeSet<_>>() {
            let registry = Registry { auth: config.login(host)?, ca: self.ca(host)?, insecure: false };
            if registry != Registry::default() {
                registries.insert(host.to_owned(), registry);
            }
        }
        for host in &self.insecure {
            registries.entry(host_of_key(host).to_owned()).or_default().insecure = true;
        }
        Ok(registries)
    }

    fn config(&self) -> Result<Config, Failure> {
        let Some(path) = self.config.as_ref().filter(|path| path.exists()) else { return Ok(Config::default()) };
        let text = fs::read_to_string(path).map_err(fault(path))?;
        if text.trim().is_empty() {
            return Ok(Config::default());
        }
        // The parser's message could quote a password.
        serde_json::from_str(&text)
            .map_err(|error| fault(path)(io::Error::other(format!("line {} is invalid", error.line()))))
    }

    fn ca(&self, host: &str) -> Result<Option<String>, Failure> {
        let Some(dir) = self.certs.as_ref().map(|all| all.join(host)).filter(|dir| dir.is_dir()) else {
            return Ok(None);
        };
        let files =
            fs::read_dir(&dir).and_then(|all| all.map(|file| Ok(file?.path())).collect::<io::Result<BTreeSet<_>>>());
        let mut pem = String::new();
        for file in files.map_err(fault(&dir))?.iter().filter(|file| file.extension().is_some_and(|end| end == "crt")) {
            pem += fs::read_to_string(file).map_err(fault(file))?.trim_end();
            pem.push('\n');
        }
        Ok((!pem.is_empty()).then_some(pem))
    }
}

impl Config {
    fn login(&self, host: &str) -> Result<Option<String>, Failure> {
        if let Some((key, helper)) = self.cred_helpers.iter().find(|(key, _)| host_of_key(key) == host) {
            return from_helper(helper, key);
        }
        let Some((key, Auth { auth })) = self.auths.iter().find(|(key, _)| host_of_key(key) == host) else {
            return Ok(None);
        };
        match (auth.as_ref().filter(|auth| !auth.is_empty()), &self.creds_store) {
            (None, Some(helper)) => from_helper(helper, key),
            (auth, _) => Ok(auth.cloned()),
        }
    }
}

/// The protocol is that of github.com/docker/docker-credential-helpers.
fn from_helper(helper: &str, key: &str) -> Result<Option<String>, Failure> {
    let program = format!("docker-credential-{helper}");
    let failed = |why: String| {
        let message = format!("{program} has not given the login for {key}: {why}");
        Failure::ended(
            Exit::Failed,
            message,
            "docker login again; or, to send no logins, set DOCKER_CONFIG=/nonexistent",
        )
    };
    let ask = || {
        let mut child = Command::new(&program).arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        child.stdin.take().map(|mut stdin| stdin.write_all(key.as_bytes())).transpose()?;
        child.wait_with_output()
    };
    let answer = ask().map_err(|error| failed(error.to_string()))?;
    if !answer.status.success() {
        let why = String::from_utf8_lossy(&answer.stdout).trim().to_owned();
        // The protocol has no other sign for this.
        return if why == "credentials not found in native keychain" { Ok(None) } else { Err(failed(why)) };
    }
    let Credentials { username, secret } =
        serde_json::from_slice(&answer.stdout).map_err(|_| failed("its answer could not be parsed".to_owned()))?;
    Ok((!secret.is_empty()).then(|| STANDARD.encode(format!("{username}:{secret}"))))
}
