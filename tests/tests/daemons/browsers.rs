//! What browsers get over HTTPS: Tailscale's certificate, a cookie for a one-time link, and no more rights than that.

use super::support::{https_ca, key, small, three_with_template};
use anyhow::{Context as _, Result};
use waifud_tests::{
    cluster::{SOON, wait},
    lab::Tailscaled,
};

#[tokio::test(flavor = "multi_thread")]
async fn link_leads_to_the_name_with_tailscales_certificate() -> Result<()> {
    let mut cluster = three_with_template().await?;
    let mut vm = small("web");
    vm.node = Some("n2".parse()?);
    cluster.client(1).create_vm(&vm, &key("web")).await?;
    let _tailscaled = [Tailscaled::start(cluster.host(1))?, Tailscaled::start(cluster.host(3))?];
    // n3 could get a certificate, but no person has asked for one.
    std::fs::remove_file(cluster.host(3).path(Tailscaled::CERTIFICATE))?;
    for index in [3, 1] {
        cluster.daemon(index).terminate(SOON)?;
        cluster.start_daemon(index)?;
    }
    let origin = format!("https://{}:7443", Tailscaled::NAME);
    let token = cluster.waifuctl(2, &["token", "create", "--role", "viewer"])?.stdout;
    wait("the name on another node", async || {
        let node = cluster.client(2).node(&"n1".parse().ok()?).await.ok()?.value;
        (node.panel? == origin).then_some(())
    })
    .await?;
    assert_ne!(cluster.client(3).node(&"n3".parse()?).await?.value.panel.as_ref(), Some(&origin));
    let owner = "n2".parse()?;
    wait("n1 to hear of n2 again", async || cluster.client(1).node(&owner).await.ok()?.value.alive.then_some(()))
        .await?;
    // Clients that have pinned the cluster's CA use other names.
    assert_ne!(https_ca(&cluster).await?, cluster.host(1).exec("cat", [Tailscaled::CERTIFICATE])?);

    let curl = |path: &str, more: &[&str]| {
        let fixed = format!(
            "--silent --output /dev/null --write-out %{{http_code}} --max-time 60 --cacert {} --resolve {}:7443:127.0.0.1 \
             --cookie /run/jar --cookie-jar /run/jar --header Origin:{origin} {origin}/api/v1{path}",
            Tailscaled::CERTIFICATE,
            Tailscaled::NAME
        );
        cluster.host(1).exec("curl", fixed.split(' ').chain(more.iter().copied()))
    };
    let sign_in = |token: &str| curl("/session", &["--json", &format!(r#"{{"token":"{}"}}"#, token.trim())]);
    let printed = String::from_utf8(cluster.waifuctl(1, &["panel", "--qr"])?.stdout)?;
    let link = printed.strip_prefix(&format!("{origin}/sign-in#")).context(printed.clone())?;
    assert_eq!([sign_in(link)?, curl("/tokens", &[])?, sign_in(link)?], ["200", "200", "401"]);

    let page = cluster.host(1).exec("curl", ["--fail", "--unix-socket", "/run/waifud/api.sock", "http://node/"])?;
    assert!(page.contains("/assets/main-"), "the program has no panel: {page}");

    // n1 forwards these to the owner, which believes the header of a node.
    assert_eq!(sign_in(&String::from_utf8(token)?)?, "200");
    let admin = format!("Waifu-Caller: admin uid:0@{}", cluster.client(1).node(&"n1".parse()?).await?.value.id);
    assert_eq!(curl("/vms/web/usage", &[])?, "200");
    for hops in ["Waifu-Hops:", "Waifu-Hops: 1"] {
        assert_eq!(curl("/vms/web/snapshots", &["-X", "POST", "-H", &admin, "-H", hops])?, "403");
    }
    Ok(())
}
