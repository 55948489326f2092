//! `panel`: opens the web panel in a browser on this machine, signed in, or prints a link for another device, as it does over SSH.

use crate::{
    context::Context,
    exit::Failure,
    output::{self, qr},
    panel::{self, Access},
    wait,
};
use std::{
    env,
    io::Write as _,
    process::{Command, Stdio},
};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;
use waifud_api::client::{Endpoint, reqwest::Url};

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl panel
  waifuctl panel --no-open
  waifuctl panel --qr")]
pub(crate) struct Args {
    /// Print the address, but do not open a browser
    #[arg(long)]
    no_open: bool,
    /// Print a one-time link to a node and its QR code, for a phone or another machine
    #[arg(long, conflicts_with = "no_open")]
    qr: bool,
}

async fn link_for_another_device(context: &Context) -> Result<(), Failure> {
    let link = context.value(wait::accepted(context.client.create_sign_in_link()).await?);
    for url in link.urls.iter().take(1) {
        let url = by_name(url, context.client.endpoint());
        output::stderr(&qr::code(&url, context.terminal.colour_err).unwrap_or_default());
        output::stdout(&format!("{url}\n"))?;
    }
    context.hint("The link works once, within ten minutes, and gives the browser your rights. waifuctl token list shows its session.");
    Ok(())
}

/// A certificate that browsers trust rarely covers a node's IP address. A name without a domain is unknown on a phone.
fn by_name(link: &str, endpoint: &Endpoint) -> String {
    let domain = |text: &str| Url::parse(text).ok()?.domain().map(str::to_owned);
    let is_full_name = domain(&endpoint.to_string()).is_some_and(|name| name.contains('.'));
    match link.split_once("/sign-in#") {
        Some((origin, secret)) if is_full_name && domain(origin).is_none() => format!("{endpoint}/sign-in#{secret}"),
        _ => link.to_owned(),
    }
}

pub(crate) async fn run(context: &Context, args: &Args) -> Result<(), Failure> {
    if args.qr {
        return link_for_another_device(context).await;
    }
    // The browser is on the machine that the user comes from. sudo hides the variable of SSH.
    let is_remote = ["SSH_CONNECTION", "SUDO_USER"].iter().any(|name| env::var_os(name).is_some())
        && env::var_os("DISPLAY").is_none();
    if is_remote && !args.no_open {
        let Err(failure) = link_for_another_device(context).await else { return Ok(()) };
        context.hint(&format!("no link for another machine: {failure}"));
    }
    // Fails early if no node can be reached.
    crate::endpoint::answering_node(&context.client).await?;
    let fault = |source| Failure::Io { what: "a local port", source };
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.map_err(fault)?;
    let access = Access::new(listener.local_addr().map_err(fault)?);
    let link = access.link();
    if is_remote {
        let port = listener.local_addr().map_err(fault)?.port();
        let connection = env::var("SSH_CONNECTION").unwrap_or_default();
        let host = connection.split(' ').nth(2).unwrap_or("HOST");
        context.hint(&format!("For your own machine, first run there:  ssh -N -L {port}:127.0.0.1:{port} {host}"));
    }
    output::stdout(&format!("{link}\n"))?;
    context.hint("The link works once, on this machine, while this command runs. Press Ctrl-C to stop.");
    let page = if args.no_open { None } else { open(&link) };
    tokio::select! {
        end = panel::serve(listener, access, context.client.clone()) => end.map_err(fault)?,
        _ = tokio::signal::ctrl_c() => {}
    }
    drop(page);
    Ok(())
}

/// Opens a browser if there is a desktop. Passes the link in a file that only its owner can read, because every user of the
/// machine can read the arguments of processes. The file exists until the command ends.
fn open(link: &str) -> Option<NamedTempFile> {
    env::var_os("DISPLAY").or_else(|| env::var_os("WAYLAND_DISPLAY"))?;
    let mut page = tempfile::Builder::new().prefix("waifuctl-").suffix(".html").tempfile().ok()?;
    write!(page, "<!doctype html><meta http-equiv=\"refresh\" content=\"0;url={link}\"><title>waifu</title>").ok()?;
    let mut browser = Command::new("xdg-open");
    browser.arg(page.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // If this fails, the user can still open the printed link.
    browser.spawn().ok()?;
    Some(page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_name_of_the_endpoint_replaces_an_ip_address() {
        for (origin, endpoint, wanted) in [
            ("192.0.2.1:7443", "https://vms.example.org:7443", "vms.example.org:7443"),
            ("192.0.2.1:7443", "https://localhost:7443", "192.0.2.1:7443"),
            ("192.0.2.1:7443", "https://127.0.0.1:7443", "192.0.2.1:7443"),
            ("192.0.2.1:7443", "unix:/run/api.sock", "192.0.2.1:7443"),
            ("panel.example.org", "https://vms.example.org:7443", "panel.example.org"),
        ] {
            let link = by_name(&format!("https://{origin}/sign-in#s"), &endpoint.parse().unwrap());
            assert_eq!(link, format!("https://{wanted}/sign-in#s"));
        }
    }
}
