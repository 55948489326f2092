//! A failover on Ceph brings the guest's TPM and UEFI variables along.

use super::{ceph, on, with_ceph};
use crate::{
    guest::Guest,
    windows::{sealed, secret},
};
use anyhow::Result;
use waifud_tests::cluster::wait;

#[tokio::test(flavor = "multi_thread")]
async fn secret_opens_after_its_node_has_died() -> Result<()> {
    let mut cluster = with_ceph(3).await?;
    let first = sealed(&cluster, &[], "-c 1 --pool ceph").await?;
    let win = Guest::named(&cluster, "win")?;
    let state = cluster.host(2).path(&format!("/var/lib/libvirt/swtpm/{}/tpm2/tpm2-00.permall", win.id));
    let note = format!(
        "rados -p vms getomapval waifud-{} 'note 0 variables' /dev/stdout | od -An -v -tx1 | tr -d ' \\n'",
        win.id
    );
    let is_shared = || {
        let state: String = std::fs::read(&state).ok()?.iter().map(|byte| format!("{byte:02x}")).collect();
        ceph(&cluster).run(&note).ok()?.contains(&state).then_some(())
    };
    wait("the TPM's state to be on Ceph", async || is_shared()).await?;
    cluster.daemon(2).kill9()?;
    win.kill(&cluster)?;
    super::shows(&cluster, 1, "show win -o json", "silent").await?;
    on(&cluster, "failover win --to n3 --yes --force --timeout 10m")?;
    assert_eq!(secret(&cluster, "win").await?, first);
    Ok(())
}
