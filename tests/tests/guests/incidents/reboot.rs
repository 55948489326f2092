//! Hosts reboot. As on real machines, libvirtd starts its networks before waifud runs.

use crate::support::{one_with_tiny, tiny, until};
use anyhow::Result;
use waifud_model::observed::VmState;
use waifud_tests::lab::Lab;

#[tokio::test(flavor = "multi_thread")]
async fn guest_has_network_after_its_host_reboots() -> Result<()> {
    let mut cluster = one_with_tiny(Lab::new(1)?).await?;
    let guest = tiny(&cluster, "web-1", "n1", &[]).await?;
    cluster.reboot(1)?;
    until(&cluster.client(1), &guest.name, VmState::Running).await?;
    guest.serves(&cluster).await?;
    assert_eq!(guest.boots(&cluster), 2);
    Ok(())
}
