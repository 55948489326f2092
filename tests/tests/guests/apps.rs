//! Apps with real Docker, as a user at a machine in the hosts' LAN sees them. That machine also has the registry.

mod database;
mod https;
mod life;
mod speed;
mod template;

use super::{
    guest::Guest,
    support::{ctl, print_measurement},
};
use anyhow::{Context as _, Result, ensure};
use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    time::{Duration, Instant},
};
use tempfile::TempDir;
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS},
    lab::{Host, Lab, Process, Registry, apps_image, eventually, program},
};

/// The limit for what an emulated guest does on a busy machine.
const SLOWLY: Duration = Duration::from_mins(15);

/// A cluster with the template `apps`, and the user's machine.
struct Site {
    registry: Option<Registry>,
    cluster: Cluster,
    home: TempDir,
    began: Instant,
}

impl Site {
    /// The lab's last host is the user's machine.
    async fn start(nodes: usize, hosts: usize, images: &[&str]) -> Result<Self> {
        let template = apps_image()?;
        let site = Self::without_template(nodes, hosts, images).await?;
        site.run(&format!("waifuctl template add apps --file {}", template.display()))?;
        Ok(site)
    }

    async fn without_template(nodes: usize, hosts: usize, images: &[&str]) -> Result<Self> {
        let cluster = Cluster::start_on(Lab::new(hosts)?, nodes, WITH_GUESTS).await?;
        let registry = Some(Registry::start(cluster.host(hosts))?);
        let site = Self { registry, cluster, home: tempfile::tempdir()?, began: Instant::now() };
        for image in images {
            Registry::push(site.machine(), image, "1")?;
        }
        Ok(site)
    }

    fn machine(&self) -> &Host {
        self.cluster.host(self.cluster.lab().hosts().len())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Writes a file of the user, in which `REGISTRY` stands for the registry. Scripts become executable.
    fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.path(name);
        fs::create_dir_all(path.parent().context("a file without a directory")?)?;
        fs::write(&path, self.filled(text))?;
        let mode = if text.starts_with("#!") { 0o755 } else { 0o644 };
        Ok(fs::set_permissions(path, fs::Permissions::from_mode(mode))?)
    }

    fn filled(&self, text: &str) -> String {
        text.replace("REGISTRY", &format!("{}:5000", self.machine().address()))
    }

    /// The arguments of `env` that run a script in the user's home, with `waifuctl` for n1.
    fn shell(&self, script: &str) -> Result<Vec<String>> {
        let programs = program("waifuctl")?.with_file_name("");
        Ok(vec![
            "--ignore-environment".to_owned(),
            format!("--chdir={}", self.home.path().display()),
            format!("HOME={}", self.home.path().display()),
            format!("PATH={}:/usr/bin", programs.display()),
            format!("WAIFU_HOST={}", self.cluster.endpoint(1)),
            "sh".to_owned(),
            "-ec".to_owned(),
            self.filled(script),
        ])
    }

    fn quietly(&self, script: &str) -> Result<String> {
        Ok(self.machine().exec("env", self.shell(script)?)?.trim().to_owned())
    }

    /// Runs a script of the user, which must succeed, and returns its stdout.
    fn run(&self, script: &str) -> Result<String> {
        print_measurement(&format!("{:4} s: {script}", self.began.elapsed().as_secs()));
        self.quietly(script)
    }

    fn spawn(&self, script: &str) -> Result<Process> {
        self.machine().spawn("env", self.shell(script)?)
    }

    /// Runs a script that must fail with all these words, and returns what it has printed.
    fn fails(&self, script: &str, words: &[&str]) -> Result<String> {
        let said = self.run(&format!("if ({script}) 2>&1; then exit 1; fi")).context("it should have failed")?;
        ensure!(words.iter().all(|word| said.contains(word)), "{script} should fail with {words:?}: {said}");
        Ok(said)
    }

    /// Repeats a script until it prints these words.
    fn prints(&self, script: &str, words: &str) -> Result<String> {
        let printed = || self.quietly(script).ok().filter(|printed| printed.contains(words));
        eventually(&format!("{words:?} from {script}"), SLOWLY, printed)
            .with_context(|| format!("{:?}", self.quietly(script)))
    }

    fn page(&self, url: &str) -> Result<String> {
        self.quietly(&fetch(url))
    }
}

fn fetch(url: &str) -> String {
    format!("curl --silent --show-error --fail --max-time 60 '{url}'")
}

impl Drop for Site {
    /// Shows the guests of a test that has failed. One that passes deletes its VMs.
    fn drop(&mut self) {
        for name in ctl(&self.cluster, 1, &["list", "-o", "name"]).unwrap_or_default().lines() {
            let serial = Guest::named(&self.cluster, name).map(|guest| guest.serial(&self.cluster)).unwrap_or_default();
            let script = format!("exec 2>&1; waifuctl show {name}; timeout 60 waifuctl compose logs -n {name}");
            print_measurement(&format!("--- {name} ---\n{serial}\n{:?}", self.quietly(&script)));
        }
    }
}
