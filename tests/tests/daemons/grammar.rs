//! The spellings that users guess, against a real cluster.

use crate::{
    lines::{ctl, refused, shows},
    support::three_with_template,
};
use anyhow::Result;

#[tokio::test(flavor = "multi_thread")]
async fn guessed_spellings_do_what_they_say() -> Result<()> {
    let cluster = three_with_template().await?;
    let lines = |line: &str| ctl(&cluster, &format!("{line} --quiet")).map(|text| text.trim().replace('\n', " "));
    for name in ["web-1 -l app=shop", "--as web-2 -l app=shop", "-n db"] {
        ctl(&cluster, &format!("create {name} -t disk -m 64M -d 16M --no-start"))?;
    }
    ctl(&cluster, "resize web-* -m 128M")?;
    ctl(&cluster, "disk add * data 8M -l app=shop")?;
    ctl(&cluster, "disk grow db root +16M")?;
    assert_eq!(lines("ls --columns memory,disk")?, "67108864\t33554432 134217728\t16777216 134217728\t16777216");
    assert_eq!(lines("show -l app=shop -o name")?, "web-1 web-2");
    refused(&cluster, "set web-1 mail --description a", "no VM \"mail\"")?;
    refused(&cluster, "reinit mail-*", "there is no VM mail-*")?;
    refused(&cluster, "disk rm db root --yes", "cannot be without its root disk")?;

    assert_eq!(lines("disk ls web-2 --columns vm")?, "web-2 web-2");
    ctl(&cluster, "disk delete web-2 data --yes")?;
    let file = lines("disk detach web-1 data")?;
    shows(&cluster, "disk list --unclaimed", &file).await?;
    ctl(&cluster, &format!("disk remove {file} --yes"))?;
    // A data disk keeps this name.
    ctl(&cluster, "disk add db root 8M")?;
    ctl(&cluster, "disk grow db root 12M")?;
    assert_eq!(lines("list db --columns disk")?, "33554432");

    ctl(&cluster, "snapshot add web-* one")?;
    assert_eq!(lines("snapshot ls --columns vm")?, "web-1 web-2");
    ctl(&cluster, "snapshot remove web-* one --yes")?;
    ctl(&cluster, "clone db --as db-2 --no-start")?;
    ctl(&cluster, "rename db-2 --as db-3")?;
    ctl(&cluster, "remove db-3 --yes")?;
    assert_eq!(lines("backup ls")? + &lines("backup list web-* -l app=shop")?, "");
    assert_eq!(lines("pool list --columns node")?, "n1 n2 n3");
    assert_eq!(ctl(&cluster, "export web-*")?.matches("kind: vm").count(), 2);
    Ok(())
}
