//! `login`: creates a context for a cluster. The user confirms the fingerprint of the cluster's CA, which is then pinned, and
//! enters a token. The context is only saved after a request with both has succeeded.
//!
//! ```text
//!   system trusts the certificate? ──yes──> nothing is pinned ─────┐
//!     └─no─> show its CA ──> user confirms ──> pinned ─────────────┴──> token ──> test request ──> context saved
//! ```
//!
//! The token is never sent before the server's certificate has been verified.

use crate::{
    ca_file, confirm,
    context::Ui,
    endpoint::{read_pem, read_secret},
    exit::Failure,
    saved_context::{has_local_node, how_to_use, in_use, put},
    secret,
    settings::{self, ContextName, Host, SavedContext, Settings},
};
use sha2::{Digest as _, Sha256};
use std::path::PathBuf;
use waifud_api::{
    client::{Client, ClientError, Config, Endpoint, presented},
    cluster::CaFingerprint,
    exit::Exit,
};

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl login https://n1:7443
  waifuctl login https://n1,https://n2,https://n3 --name home
  waifuctl login https://n1 --fingerprint 9f3c21… --token-file - < token

On a node, `waifuctl cluster status` shows the fingerprint to compare, and `waifuctl token create` makes the token.")]
pub(crate) struct Args {
    /// API endpoints of its nodes; if one is unreachable, the next is used
    #[arg(value_name = "URL[,URL…]")]
    at: String,
    /// Name of the context [default: the name of the first host]
    #[arg(long)]
    name: Option<ContextName>,
    /// Expected SHA-256 fingerprint of the cluster's CA [default: ask]
    #[arg(long, value_name = "HEX")]
    fingerprint: Option<String>,
    /// Jump host for ssh, used if there is no direct route to the guests
    #[arg(long, value_name = "[USER@]HOST[:PORT]")]
    jump: Option<String>,
}

/// The default name of the context, from its first host.
fn default_name(endpoint: &Endpoint) -> Result<ContextName, Failure> {
    let Endpoint::Https { host, .. } = endpoint else {
        return Err(Failure::Usage("login is only needed for https endpoints, not for a local socket".to_owned()));
    };
    let word: String = host.chars().map(|c| if c.is_ascii_alphanumeric() || c == '.' { c } else { '-' }).collect();
    word.trim_matches(['-', '.']).parse().map_err(|why| Failure::Usage(format!("{why}; give --name")))
}

pub(crate) async fn run(
    ui: &Ui,
    args: Args,
    token_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
) -> Result<(), Failure> {
    let endpoints = Endpoint::parse_list(&args.at).map_err(|e| Failure::Usage(e.to_string()))?;
    let first = endpoints.first().ok_or_else(|| Failure::Usage("no endpoint is given".to_owned()))?;
    let name = args.name.clone().map_or_else(|| default_name(first), Ok)?;
    if let Some(one) = endpoints.iter().find(|one| matches!(one, Endpoint::Unix(_))) {
        return Err(Failure::Usage(format!("login is only needed for https endpoints, not for {one}")));
    }
    let ca = match &ca_file {
        Some(file) => Some(read_pem(file)?),
        None => confirm_ca(ui, &endpoints, args.fingerprint.as_deref()).await?,
    };
    let token = token(ui, token_file).await?;
    let config = |endpoints| Config { token: Some(token.clone()), ca_pem: ca.clone(), ..Config::new(endpoints) };
    // Tests every endpoint now. Otherwise a wrong one would only be noticed at the first failover.
    for endpoint in &endpoints {
        let client = Client::new(config(vec![endpoint.clone()]))?;
        match client.cluster().await {
            Ok(answer) => ui.progress.done(&format!("{endpoint} answers"), answer.value.answered_by.as_str()),
            // An unreachable endpoint may come back later; another one has to accept the token and the CA.
            Err(error @ ClientError::Unreachable(_)) if endpoints.len() > 1 => ui.hint(&format!("warning: {error}")),
            Err(error) => return Err(error.into()),
        }
    }
    Client::new(config(endpoints.clone()))?.cluster().await?;
    let mut settings = ui.settings.clone();
    // A new login replaces the previous one.
    settings.contexts.remove(&name);
    let place = SavedContext {
        hosts: endpoints.into_iter().map(Host).collect(),
        token_file: Some(settings::write_private(&format!("{name}.token"), format!("{token}\n").as_bytes())?),
        ca_file: ca.map(|pem| settings::write_private(&format!("{name}.ca.pem"), &pem)).transpose()?,
        jump: args.jump,
    };
    let has_local_node = has_local_node();
    if becomes_default(&settings, has_local_node) {
        settings.current = Some(name.clone());
    }
    put(&mut settings, &name, place, has_local_node)?;
    ui.progress.done(&format!("logged in to {name}"), &in_use(&settings));
    if let Some(how) = how_to_use(&settings, &name) {
        ui.hint(&how);
    }
    Ok(())
}

/// A new login replaces the default context, but not the local socket of a node on this machine: with the token,
/// commands there could suddenly do and see less.
const fn becomes_default(settings: &Settings, has_local_node: bool) -> bool {
    settings.current.is_some() || !has_local_node
}

/// The confirmed CA to pin; none if the system already trusts the endpoint's certificate.
async fn confirm_ca(ui: &Ui, endpoints: &[Endpoint], wanted: Option<&str>) -> Result<Option<Vec<u8>>, Failure> {
    let mut refusals = Vec::new();
    for endpoint in endpoints {
        let chain = match presented(endpoint).await {
            Ok(chain) => chain,
            Err(ClientError::Unreachable(why)) => {
                refusals.extend(why);
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        if wanted.is_none() && trusted(endpoint).await? {
            return Ok(None);
        }
        // A node sends its own certificate first, then the CA's.
        let Some(ca) = chain.last() else { continue };
        let shown = fingerprint(ca);
        match wanted {
            Some(wanted) if hex(wanted) == hex(&shown) => {}
            Some(_) => {
                let message = format!("the CA of {endpoint} has a different fingerprint: {shown}");
                return Err(Failure::ended(Exit::NotAllowed, message, "waifuctl cluster status, on a node"));
            }
            None => {
                ui.hint(&format!("{endpoint} uses a CA that this machine does not trust yet. Its fingerprint is"));
                ui.hint(&format!("  {shown}"));
                confirm::agree(ui, "Does `waifuctl cluster status` on a node show the same fingerprint?").await?;
            }
        }
        return Ok(Some(ca_file::pem(ca).into_bytes()));
    }
    Err(ClientError::Unreachable(refusals).into())
}

/// Whether the system's trust store accepts the endpoint. Sends a public request without a token.
async fn trusted(endpoint: &Endpoint) -> Result<bool, Failure> {
    match Client::new(Config::new(vec![endpoint.clone()]))?.cluster().await {
        // Any HTTP response, even a refusal, shows that TLS succeeded.
        Ok(_) | Err(ClientError::Problem(_) | ClientError::Protocol { .. }) => Ok(true),
        Err(_) => Ok(false),
    }
}

async fn token(ui: &Ui, file: Option<PathBuf>) -> Result<String, Failure> {
    let given = match file {
        Some(file) if crate::documents::is_stdin(&file) => secret::from_stdin()?,
        Some(file) => read_secret(&file)?,
        None => match std::env::var("WAIFU_TOKEN") {
            Ok(token) if !token.trim().is_empty() => token.trim().to_owned(),
            _ if ui.terminal.can_ask() => secret::ask(ui, "Token: ").await?.unwrap_or_default(),
            _ => {
                return Err(Failure::Usage("there is no terminal to ask for a token: use --token-file".to_owned()));
            }
        },
    };
    if given.is_empty() {
        return Err(Failure::Usage(
            "the token is empty; to create one, run waifuctl token create on a node".to_owned(),
        ));
    }
    Ok(given)
}

/// In the same format as in `waifuctl cluster status`.
fn fingerprint(certificate: &[u8]) -> String {
    CaFingerprint::of(Sha256::digest(certificate).into()).0
}

/// Only the hexadecimal digits, without separators and the name of the hash that openssl puts before them.
fn hex(text: &str) -> String {
    let digits = text.rsplit_once('=').map_or(text, |(_, digits)| digits);
    let digits = digits.strip_prefix("SHA256:").unwrap_or(digits);
    digits.chars().filter(char::is_ascii_hexdigit).map(|c| c.to_ascii_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprints_compare_by_digits() {
        let shown = fingerprint(b"abc");
        assert!(shown.starts_with("BA:78:16:BF"), "{shown}");
        assert_eq!(hex(&format!("sha256 Fingerprint={shown}")), hex(&shown));
        assert_eq!(hex(&shown), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
    }

    #[test]
    fn login_keeps_the_local_socket_as_default() {
        let home = Settings { current: Some("home".parse().unwrap()), ..Settings::default() };
        assert!(!becomes_default(&Settings::default(), true));
        assert!(becomes_default(&Settings::default(), false) && becomes_default(&home, true));
        let name = "home".parse().unwrap();
        assert_eq!(how_to_use(&home, &name), None);
        assert!(how_to_use(&Settings::default(), &name).unwrap().ends_with("waifuctl context use home"));
    }

    #[test]
    fn context_name_comes_from_the_host() {
        let name = |url: &str| default_name(&url.parse().unwrap()).map(|name| name.to_string());
        assert_eq!(name("https://n1.lan:7443").unwrap(), "n1.lan");
        assert_eq!(name("https://[fd00::1]").unwrap(), "fd00--1");
        assert!(name("unix:/run/waifud/api.sock").is_err());
    }
}
