//! What Ceph refuses although it answers: writes above a quota, a fence without the right, and a key of a newer type.

use super::{ON_CEPH, ceph, on, shows, with_ceph};
use crate::{
    cells::{expect, write},
    support::{refused, tiny},
};
use anyhow::Result;
use waifud_tests::cluster::wait;

/// The type 2, a time, the length 32, and zeros.
const NEW_KEY: &str = "AgAAAAAAAAAAACAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";

#[tokio::test(flavor = "multi_thread")]
async fn quota_and_keys_are_found_out_beforehand() -> Result<()> {
    let cluster = &with_ceph(3).await?;
    let web = tiny(cluster, "web", "n1", &ON_CEPH).await?;
    write(cluster, &web, 0, 'a')?;
    for name in ["kept", "spare"] {
        on(cluster, &format!("create -t tiny -n {name} -m 256M -d 256M --pool ceph -N n1 --no-start"))?;
        on(cluster, &format!("snapshot create {name} one"))?;
    }
    on(cluster, "delete kept --yes")?;
    let spare = cluster.client(1).vm(&"spare".parse()?).await?.value.id.to_string();

    let quota = |size| ceph(cluster).run(&format!("ceph osd pool set-quota vms max_bytes {size}"));
    quota("4M")?;
    shows(cluster, 1, "doctor -o json", "pool ceph reads, but does not write").await?;
    shows(cluster, 1, "node show n1", "ceph (rbd): low").await?;
    refused(cluster, 1, &["create", "-t", "tiny", "-d", "10G", "--pool", "ceph", "-N", "n1"], "pool ceph")?;
    on(cluster, "delete spare --now --yes")?;
    assert!(!ceph(cluster).run("rbd ls vms")?.contains(&spare));
    assert_eq!(web.virsh(cluster, &["domstate", &web.id])?.trim(), "running");
    quota("0")?;
    wait("the kept VM", async || on(cluster, "undelete kept").ok()).await?;
    write(cluster, &web, 1, 'b')?;

    let allow =
        |rights| ceph(cluster).run(&format!("ceph auth caps client.waifud mon '{rights}' osd 'profile rbd pool=vms'"));
    let denied = "may not change Ceph's blocklist";
    allow("profile rbd")?;
    shows(cluster, 1, "doctor -o json", denied).await?;
    wait("the refusal", async || {
        refused(cluster, 1, &["set", "web", "--failover", "automatic", "--dry-run"], denied).ok()
    })
    .await?;
    allow("allow r")?;
    wait("the refusal", async || refused(cluster, 1, &["failover", "web", "--force", "--dry-run"], denied).ok())
        .await?;
    expect(cluster, &web, "ab").await?;
    assert_eq!(web.boots(cluster), 1);

    ceph(cluster).run(&format!("sed -i 's/key = .*/key = {NEW_KEY}/' ceph.client.waifud.keyring"))?;
    shows(cluster, 1, "doctor -o json", "a key of the type aes256k").await
}
