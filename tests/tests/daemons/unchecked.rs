//! User-data that waifud does not recognise is refused, unless the user insists.

use super::support::{text, three_with_template};
use anyhow::Result;
use std::fs;

#[tokio::test(flavor = "multi_thread")]
async fn unknown_user_data_is_stored_on_request() -> Result<()> {
    let cluster = three_with_template().await?;
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("user-data.toml");
    let check = |arguments: &[&str], succeeds: bool, message: &str| -> Result<()> {
        let output = cluster.waifuctl(2, arguments)?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() == succeeds && stderr.contains(message), "{arguments:?}: {stderr}");
        Ok(())
    };
    fs::write(&file, "[settings]\nmotd = \"first\"\n")?;
    let create = ["create", "-t", "disk", "-n", "other", "--no-start", "--no-wait", "-u", text(&file)];
    check(&create, false, "--unchecked")?;
    check(&[&create[..], &["--unchecked", "--dry-run"]].concat(), true, "warning")?;
    check(&[&create[..], &["--unchecked"]].concat(), true, "warning")?;
    check(&["edit", "other", "--datasource", "ec2", "--keep"], true, "warning")?;

    fs::write(&file, "[settings]\nmotd = \"second\"\n")?;
    let edit = ["edit", "other", "--keep", "--file", text(&file)];
    check(&edit, false, "--unchecked")?;
    check(&[&edit[..], &["--unchecked"]].concat(), true, "warning")?;
    let (stored, _) = cluster.client(2).cloud_init(&"other".parse()?).await?.value;
    assert_eq!(stored.user_data.map(|data| data.0.as_bytes().to_vec()), Some(fs::read(&file)?));
    Ok(())
}
