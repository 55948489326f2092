//! One person looks after their VM over HTTPS: with the right to use its backups, or with the role `user`.

use super::{add_target, check_content, newest, with_vm};
use crate::{
    lines::ctl,
    support::{https_ca, text},
};
use anyhow::{Result, ensure};
use std::fs;
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::{BackupTargets, Lab, program},
};

/// The holder of a token, who has logged in at n1. The VM is on n2.
struct Person<'a> {
    cluster: &'a Cluster,
    home: tempfile::TempDir,
}

impl<'a> Person<'a> {
    async fn with(cluster: &'a Cluster, rights: &str) -> Result<Self> {
        let person = Self { cluster, home: tempfile::tempdir()? };
        let [token, ca] = ["token", "ca.pem"].map(|name| person.home.path().join(name));
        let line = format!("token create --scope owner=family {rights}");
        fs::write(&token, cluster.waifuctl(1, &Vec::from_iter(line.split(' ')))?.stdout)?;
        fs::write(&ca, https_ca(cluster).await?)?;
        let url = format!("https://{}:7443", cluster.host(1).address());
        person.does(&format!("login {url} --name home --token-file {} --ca-file {}", text(&token), text(&ca)))?;
        Ok(person)
    }

    fn attempt(&self, line: &str) -> Result<(bool, String)> {
        let mut waifuctl = self.cluster.host(1).command(program("waifuctl")?);
        waifuctl.env("XDG_CONFIG_HOME", self.home.path()).args(line.split(' '));
        let output = waifuctl.args(["--context", "home"].iter().filter(|_| !line.starts_with("login"))).output()?;
        Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
    }

    fn does(&self, line: &str) -> Result<String> {
        let (succeeded, output) = self.attempt(line)?;
        ensure!(succeeded, "{line}: {output}");
        Ok(output)
    }

    fn cannot(&self, line: &str, words: &str) -> Result<()> {
        let (succeeded, output) = self.attempt(line)?;
        ensure!(!succeeded && output.contains(words), "{line} should fail with {words:?}: {output}");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_of_a_scope_backs_up_browses_restores_and_undeletes() -> Result<()> {
    let targets = BackupTargets::new()?;
    let cluster = with_vm(Cluster::start(Lab::plain(3)?, WITHOUT_GUESTS).await?, &targets).await?;
    add_target(&cluster, &targets, "dir", &targets.text("dir"))?;
    ctl(&cluster, "backup create db")?;
    let earlier = newest(&cluster).await?.short_id();
    ctl(&cluster, "label db owner=family")?;
    let person = Person::with(&cluster, "--role operator --backups --max-vms 2").await?;
    person.cannot(&format!("backup files {earlier}:/ --disk data"), "did not have owner=family")?;

    person.does("backup create db")?;
    let own = newest(&cluster).await?.short_id();
    // A day may end between the backup and this.
    let get = |day| person.does(&format!("backup get db@{day}:/etc/fstab --disk data"));
    let got = get("today").or_else(|_| get("yesterday"))?;
    assert!(got.contains("/dev/vdb /srv ext4") && got.contains(&format!("using the backup db@{own} of ")), "{got}");
    person.does("backup restore db --yes")?;
    check_content(&cluster, &targets, 2, "db").await?;
    person.cannot("backup restore db --as third", "2 VMs (2 in use)")?;
    person.does("backup restore --undo db --yes")?;
    person.does("delete db-old db --yes")?;
    assert!(person.does("list --deleted")?.contains("db-old"));
    person.does("backup restore db --yes -N n2")?;
    check_content(&cluster, &targets, 2, "db").await?;
    person.does("undelete db-old")?;

    // The target's backups lack their labels in the list once it is added again, so the manifests decide.
    ctl(&cluster, "backup target remove dir --yes")?;
    ctl(&cluster, &format!("backup target add dir --sheet {}", targets.text("dir.sheet")))?;
    wait("the backups", async || person.does(&format!("backup files {own}:/ --disk data")).ok()).await?;
    person.cannot(&format!("backup files {earlier}:/ --disk data"), "did not have owner=family")?;

    let made = std::thread::scope(|scope| {
        let attempts = Vec::from_iter((0..10).map(|_| scope.spawn(|| person.does("backup create db").is_ok())));
        attempts.into_iter().filter_map(|attempt| attempt.join().ok()).filter(|is_made| *is_made).count()
    });
    assert_eq!(made, 8);
    person.cannot("backup create db", "10 manual backups")?;
    person.cannot(&format!("backup delete {own} --yes"), "deletes only")?;
    person.does("backup delete db@latest --yes")?;
    person.does("backup create db")?;

    let user = Person::with(&cluster, "--role user").await?;
    for line in ["list", "show db", "stop db", "start db --no-wait"] {
        user.does(line)?;
    }
    user.cannot("backup list", "the caller is user")
}
