//! A stand-in for the part of tailscaled's local API that gives out the machine's certificate.

use super::Host;
use anyhow::{Context as _, Result};
use std::fs;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{UnixListener, UnixStream},
    task::JoinHandle,
};

/// See the module. It ends when it is dropped.
#[derive(Debug)]
pub struct Tailscaled(JoinHandle<()>);

impl Tailscaled {
    /// The name that it offers a certificate for.
    pub const NAME: &str = "node.example.ts.net";
    /// The file on the host with that certificate, which has signed itself.
    pub const CERTIFICATE: &str = "/var/lib/tailscale/certs/node.example.ts.net.crt";

    /// Starts it on a host. A daemon that is started afterwards asks it at once.
    pub fn start(host: &Host) -> Result<Self> {
        fs::create_dir_all(host.path("/var/lib/tailscale/certs"))?;
        let make = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN={name} \
             -addext subjectAltName=DNS:{name} -keyout /dev/stdout -out {}",
            Self::CERTIFICATE,
            name = Self::NAME
        );
        let pair = host.exec("openssl", make.split(' '))? + &fs::read_to_string(host.path(Self::CERTIFICATE))?;
        let listener = UnixListener::bind(host.path("/run/tailscale/tailscaled.sock"))?;
        Ok(Self(tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // The daemon logs a request that fails, and asks again.
                answer(stream, &pair).await.ok();
            }
        })))
    }
}

impl Drop for Tailscaled {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn answer(mut stream: UnixStream, pair: &str) -> Result<()> {
    let mut lines = BufReader::new(&mut stream).lines();
    let request = lines.next_line().await?.unwrap_or_default();
    while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    let body = match request.split(' ').nth(1).context("no path")?.trim_start_matches("/localapi/v0/") {
        "status?peers=false" => format!(r#"{{"CertDomains":["{}"]}}"#, Tailscaled::NAME),
        path if path == format!("cert/{}?type=pair", Tailscaled::NAME) => pair.to_owned(),
        _ => "{}".to_owned(),
    };
    Ok(stream.write_all(format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes()).await?)
}
