//! `login`: creates a context for a cluster. The user confirms the fingerprint of the cluster's CA, which is then pinned, and
//! enters a token or approves a code in the panel. The context is only saved after a request with both has succeeded.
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
    endpoint::{Environment, Target, answering_node, read_pem, read_secret},
    exit::Failure,
    options::Global,
    output::{self, printable},
    saved_context::{has_local_node, how_to_use, in_use, put},
    secret,
    settings::{self, ContextName, Host, SavedContext, Settings},
    time::clock,
};
use sha2::{Digest as _, Sha256};
use std::{path::PathBuf, time::Duration};
use waifud_api::{
    client::{Client, ClientError, Config, Endpoint, UNTRUSTED, presented},
    cluster::CaFingerprint,
    exit::Exit,
    sso::LoginRequest,
};

const POLL_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl login https://n1:7443
  waifuctl login https://n1,https://n2,https://n3 --name home
  waifuctl login https://n1 --fingerprint 9f3c21… --token-file - < token
  waifuctl login https://vms.example.org --sso
  waifuctl login --sso                          # again, after the session has ended

On a node, `waifuctl cluster status` shows the fingerprint to compare, and `waifuctl token create` makes the token.")]
pub(crate) struct Args {
    /// API endpoints of its nodes; if one is unreachable, the next is used
    #[arg(value_name = "URL[,URL…]", required_unless_present = "sso")]
    at: Option<String>,
    /// Instead of entering a token, approve a code in the panel; without a URL, for the present context
    #[arg(long, conflicts_with = "token_file")]
    sso: bool,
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

pub(crate) async fn run(ui: &Ui, args: Args, global: &Global) -> Result<(), Failure> {
    let Some(at) = args.at.as_ref().or(global.host.as_ref()) else { return renew(ui, args.name, global).await };
    let endpoints = Endpoint::parse_list(at).map_err(|e| Failure::Usage(e.to_string()))?;
    let first = endpoints.first().ok_or_else(|| Failure::Usage("no endpoint is given".to_owned()))?;
    let name = args.name.clone().map_or_else(|| default_name(first), Ok)?;
    if let Some(one) = endpoints.iter().find(|one| matches!(one, Endpoint::Unix(_))) {
        return Err(Failure::Usage(format!("login is only needed for https endpoints, not for {one}")));
    }
    let ca = match &global.ca_file {
        Some(file) => Some(read_pem(file)?),
        None => confirm_ca(ui, &endpoints, args.fingerprint.as_deref()).await?,
    };
    let token = if args.sso {
        approved_token(ui, Config { ca_pem: ca.clone(), ..Config::new(endpoints.clone()) }).await?
    } else {
        token(ui, global.token_file.clone()).await?
    };
    let config = |endpoints| Config { token: Some(token.clone()), ca_pem: ca.clone(), ..Config::new(endpoints) };
    // Tests every endpoint now. Otherwise a wrong one would only be noticed at the first failover.
    for endpoint in &endpoints {
        let client = Client::new(config(vec![endpoint.clone()]))?;
        match answering_node(&client).await {
            Ok(node) => ui.progress.done(&format!("{endpoint} answers"), &node),
            // An unreachable endpoint may come back later; another one has to accept the token and the CA.
            Err(error @ ClientError::Unreachable(_)) if endpoints.len() > 1 => ui.hint(&format!("warning: {error}")),
            Err(error) => return Err(error.into()),
        }
    }
    answering_node(&Client::new(config(endpoints.clone()))?).await?;
    let mut settings = ui.settings.clone();
    // A new login replaces the previous one.
    settings.contexts.remove(&name);
    let place = SavedContext {
        hosts: endpoints.into_iter().map(Host).collect(),
        token_file: Some(store(&name, &token)?),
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

fn store(name: &ContextName, token: &str) -> Result<PathBuf, Failure> {
    settings::write_private(&format!("{name}.token"), format!("{token}\n").as_bytes())
}

/// Gives a context a new session. Its endpoints and its CA stay.
async fn renew(ui: &Ui, name: Option<ContextName>, global: &Global) -> Result<(), Failure> {
    let name = name.map_or_else(
        || Target::of(global, &Environment::read(), &ui.settings).map(|at| at.context),
        |name| Ok(Some(name)),
    )?;
    let name =
        name.ok_or_else(|| Failure::Usage("name the cluster: waifuctl login https://NODE:7443 --sso".to_owned()))?;
    let mut place = ui.settings.place(&name)?.clone();
    let ca_pem = place.ca_file.as_deref().map(read_pem).transpose()?;
    let endpoints = place.hosts.iter().map(|host| host.0.clone()).collect();
    place.token_file = Some(store(&name, &approved_token(ui, Config { ca_pem, ..Config::new(endpoints) }).await?)?);
    let mut settings = ui.settings.clone();
    settings.contexts.insert(name.clone(), place);
    settings.save()?;
    ui.progress.done(&format!("logged in to {name}"), "");
    Ok(())
}

/// Shows a code, and waits until a person has approved it.
async fn approved_token(ui: &Ui, config: Config) -> Result<String, Failure> {
    let user = ["USER", "USERNAME"].into_iter().find_map(|name| std::env::var(name).ok());
    let host = gethostname::gethostname().to_string_lossy().into_owned();
    let client = format!("waifuctl on {host}{}", user.map(|user| format!(", run by {user}")).unwrap_or_default());
    let request = LoginRequest { client: printable(&client).chars().take(100).collect() };
    let any = Client::new(config.clone())?;
    if any.sign_in_ways().await?.value.provider.is_none() {
        let hint = "log in with a token, without --sso; an admin turns it on with waifuctl cluster sso set";
        return Err(Failure::ended(Exit::Failed, "single sign-on is off in this cluster", hint));
    }
    let code = any.login_code(&request).await?.value;
    // Only that node knows the code.
    let config = Config { endpoints: vec![any.endpoint().clone()], ..config };
    let client = Client::new(config.clone())?;
    let (url, word) = (printable(&code.url), printable(&code.code));
    output::stderr(&format!("Open {url}\nSign in there, and approve the code {word}\n"));
    let waiting = ui.progress.phase("waiting for your approval");
    let token = loop {
        let answer = client.poll_login(&code).await.map_err(|error| match error {
            ClientError::Unreachable(_) | ClientError::Unanswered(_) => {
                Failure::ended(Exit::Unreachable, "the node that knows the code no longer answers", "repeat the login")
            }
            other => other.into(),
        });
        match answer?.value.token {
            Some(token) => break token,
            None => tokio::time::sleep(POLL_EVERY).await,
        }
    };
    let session = Client::new(Config { token: Some(token.clone()), ..config })?.session().await?.value;
    let until = session.expires_at.map(|end| format!(", until {}", clock(end))).unwrap_or_default();
    waiting.done(&format!("approved by {}", printable(&session.name)), &format!("{}{until}", session.role));
    Ok(token)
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
        let pem = ca_file::pem(ca).into_bytes();
        if is_unknown_ca(Config { ca_pem: Some(pem.clone()), ..Config::new(vec![endpoint.clone()]) }).await {
            let message = format!("{endpoint} has a certificate of its own (tls_cert), and does not send its CA");
            return Err(Failure::ended(Exit::NotAllowed, message, "repeat the login with --ca-file FILE"));
        }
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
        return Ok(Some(pem));
    }
    Err(ClientError::Unreachable(refusals).into())
}

async fn is_unknown_ca(config: Config) -> bool {
    let Ok(client) = Client::new(config) else { return true };
    matches!(client.cluster().await, Err(ClientError::Unreachable(why)) if why.iter().any(|one| one.reason == UNTRUSTED))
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
    let digits = digits.trim_prefix("SHA256:");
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
