//! The rules of single sign-on, and sign-ins in Chromium with a real provider. The steps of those are in `web/panel/test/browser/sso.mjs`.

use super::{
    backups::older_state::prepare,
    https_ca::admin,
    lines::{ctl, refused},
    support::with_template,
};
use anyhow::{Context, Result, ensure};
use waifud_tests::{
    cluster::{Cluster, SOON, WITHOUT_GUESTS},
    lab::{BackupTargets, Lab, eventually, program},
};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../web/panel/test/browser/sso.mjs");
const FLOATING: &str = "192.0.2.10";
/// The host of the browser, the provider and `waifuctl`.
const CLIENT: usize = 4;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the suite sso installs its provider"]
async fn people_sign_in_with_a_real_provider() -> Result<()> {
    let mut cluster = with_template(Cluster::start_on(Lab::plain(CLIENT)?, 3, WITHOUT_GUESTS).await?).await?;
    admin(&cluster, &["net", "forward", "add", "--cluster", "--at", FLOATING])?;
    let token = admin(&cluster, &["token", "create", "--role", "admin", "--for", "setup"])?;
    let nodes = [1, 2, 3].map(|node| cluster.host(node).address().to_string());
    let arguments = [
        format!("SSO_ADDRESSES={} {FLOATING}", nodes.join(" ")),
        format!("SSO_SELF={}", cluster.host(CLIENT).address()),
        format!("SSO_TOKEN={}", token.trim()),
        format!("SSO_FINGERPRINT={}", cluster.status(1).await?.ca),
        format!("SSO_WAIFUCTL={}", program("waifuctl")?.display()),
        "node".to_owned(),
        SCRIPT.to_owned(),
    ];
    let mut script = cluster.host(CLIENT).spawn("env", arguments)?;

    let asks_to_kill = eventually("the script's last step", 3 * SOON, || {
        let asks = script.log().contains("kill the holder");
        (asks || !script.is_running()).then_some(asks)
    });
    ensure!(matches!(asks_to_kill, Ok(true)), "{}", script.log());
    let holder = (1..=3).find(|node| cluster.host(*node).has_address(FLOATING)).context("no node has the address")?;
    cluster.daemon(holder).kill9()?;
    ensure!(script.wait(2 * SOON)?.success(), "{}", script.log());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_gain_no_rights_unnoticed() -> Result<()> {
    let (mut cluster, targets) = (Cluster::start(Lab::plain(1)?, WITHOUT_GUESTS).await?, BackupTargets::new()?);
    prepare(&cluster, &targets)?;
    ctl(&cluster, "cluster sso map admins --role admin")?;
    ctl(&cluster, "cluster sso map web --role operator --scope team=web --max-vms 3")?;
    refused(
        &cluster,
        "cluster sso map web --role operator --replace",
        "--scope without team=web, --outside, --max-vms",
    )?;
    refused(&cluster, "cluster sso map web --max-vms 4", "allowed more: --max-vms.")?;
    refused(&cluster, "cluster sso map web --scope team=db", "allowed more: --scope without team=web.")?;
    refused(&cluster, "cluster sso map others --role operator --max-vms 4", "scope")?;
    assert!(ctl(&cluster, "cluster sso map web --role viewer")?.contains("web\tviewer\tteam=web\tvms=3"));
    refused(&cluster, "cluster sso map web --role operator", "allowed more: --role.")?;
    ctl(&cluster, "cluster sso map web --role operator --yes")?;
    let moved = ctl(&cluster, "cluster sso map web --position 1")?;
    assert!(moved.contains("1\tweb\toperator\tteam=web\tvms=3"), "{moved}");
    ctl(&cluster, "cluster sso map web --role operator --scope team=web --scope site=a --max-vms 3")?;
    refused(&cluster, "cluster sso map web --role operator --scope team=web --max-vms 3", "without site=a.")?;

    ctl(&cluster, "backup create --cluster")?;
    ctl(&cluster, "cluster sso unmap admins")?;
    cluster.daemon(1).terminate(SOON)?;
    let restore = format!("{} restore {} 2>&1", program("waifud")?.display(), targets.text("nas.sheet"));
    let shown = cluster.host(1).exec("sh", ["-c", &restore])?;
    assert!(shown.contains("groups that have their earlier rights again: admins (admin)\n"), "{shown}");
    Ok(())
}
