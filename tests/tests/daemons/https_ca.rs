//! The CA for HTTPS is replaced while clients keep working. Afterwards the old CA's key is useless to a thief.

use super::support::{https_ca, node_ca, text, three};
use anyhow::{Context, Result, ensure};
use std::{fs, path::Path, process::Output, time::Duration};
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::program,
};

/// How long a daemon may take to stop.
pub(crate) const STOP: Duration = Duration::from_secs(20);
/// What `waifuctl` reports if it does not trust a certificate.
const UNTRUSTED: &str = "unknown CA";

/// Runs `waifuctl` on the first host, as a user with this home directory.
fn user(cluster: &Cluster, home: &Path, arguments: &[&str]) -> Result<Output> {
    let mut waifuctl = cluster.host(1).command(program("waifuctl")?);
    waifuctl.env("HOME", home).env("XDG_CONFIG_HOME", home).env_remove("WAIFU_HOST").args(arguments);
    Ok(waifuctl.output()?)
}

pub(crate) fn admin(cluster: &Cluster, arguments: &[&str]) -> Result<String> {
    let output = cluster.waifuctl(1, arguments)?;
    ensure!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn https_ca_is_replaced_while_clients_keep_working() -> Result<()> {
    let mut cluster = three().await?;
    let home = tempfile::tempdir()?;
    let (token, old) = (home.path().join("token"), home.path().join("old.pem"));
    fs::write(&token, admin(&cluster, &["token", "create", "--role", "viewer"])?)?;
    fs::write(&old, https_ca(&cluster).await?)?;
    assert_ne!(fs::read_to_string(&old)?, node_ca(&cluster, 1)?, "a new cluster has two CAs");
    let url = |node: usize| format!("https://{}:7443", cluster.host(node).address());
    let (first, second) = (url(1), url(2));
    let fingerprint = cluster.status(1).await?.ca.to_string();
    let login = ["login", &first, "--name", "home", "--fingerprint", &fingerprint, "--token-file", text(&token)];
    let login = user(&cluster, home.path(), &login)?;
    ensure!(login.status.success(), "{}", errors(&login));

    let trusted = home.path().join("waifu/home.ca.pem");
    // Returns how many CAs the context trusts after a successful command.
    let use_context = |cluster: &Cluster| -> Result<usize> {
        let used = user(cluster, home.path(), &["--context", "home", "cluster", "status"])?;
        ensure!(used.status.success(), "{}", errors(&used));
        Ok(fs::read_to_string(&trusted)?.matches("BEGIN CERTIFICATE").count())
    };
    // A released client, or any other program, knows only the CA's file.
    let with_ca = |cluster: &Cluster, url: &str, ca: &Path| {
        let files = ["--token-file", text(&token), "--ca-file", text(ca)];
        user(cluster, home.path(), &[&["-H", url][..], &files, &["cluster", "status"]].concat())
    };
    assert_eq!(use_context(&cluster)?, 1);
    admin(&cluster, &["cluster", "ca", "replace", "--https"])?;
    wait("the context to learn the new CA", async || (use_context(&cluster).ok()? == 2).then_some(())).await?;
    let output = with_ca(&cluster, &first, &old)?;
    ensure!(output.status.success(), "{}", errors(&output));

    admin(&cluster, &["cluster", "ca", "retire", "--yes"])?;
    wait("the old CA to be refused", async || {
        let output = with_ca(&cluster, &first, &old).ok()?;
        (errors(&output).contains(UNTRUSTED) && errors(&output).contains("waifuctl login")).then_some(())
    })
    .await?;
    wait("the context to forget the old CA", async || (use_context(&cluster).ok()? == 1).then_some(())).await?;

    // n2 now serves a certificate of the nodes' CA, which is the old CA for HTTPS in a cluster of the first release.
    let stolen = "/var/lib/waifud/cluster/identity/identity.pem";
    fs::write(&old, node_ca(&cluster, 1)?)?;
    cluster.daemon(2).terminate(STOP)?;
    cluster.configure(2, &format!("{WITHOUT_GUESTS}[api]\ntls_cert = \"{stolen}\"\ntls_key = \"{stolen}\"\n"))?;
    cluster.start_daemon(2)?;
    wait("the false server", async || {
        // The old CA is accepted. The certificate is not for this address, which does not matter here.
        let output = with_ca(&cluster, &second, &old).ok()?;
        errors(&output).contains("not valid for name").then_some(())
    })
    .await
    .context("the certificate of the old CA is not served")?;
    let output = with_ca(&cluster, &second, &trusted)?;
    assert!(!output.status.success() && errors(&output).contains(UNTRUSTED), "{}", errors(&output));
    Ok(())
}
