//! What `waifuctl` does with an open console or log when the node it is connected to dies, or when its token is revoked.

use super::support::{ctl, three_with_tiny, tiny};
use anyhow::{Context, Result, ensure};
use std::{
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
    process::{Child, ChildStdin, Command, ExitStatus, Stdio},
};
use tempfile::TempDir;
use waifud_api::exit::Exit;
use waifud_tests::{
    cluster::{Cluster, SOON, wait},
    lab::{eventually, program},
};

#[tokio::test(flavor = "multi_thread")]
async fn open_console_survives_node_death_and_ends_with_revoked_token() -> Result<()> {
    let mut cluster = three_with_tiny().await?;
    tiny(&cluster, "web-1", "n2", &[]).await?;
    the_connected_node_dies(&mut cluster)?;
    the_token_is_revoked(&cluster).await
}

/// An interactive `waifuctl` process, killed on drop.
struct Session {
    child: Child,
    stdin: Option<ChildStdin>,
    out: PathBuf,
    err: PathBuf,
    _dir: TempDir,
}

impl Session {
    fn start(mut command: Command) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let (out, err) = (dir.path().join("out"), dir.path().join("err"));
        let mut child =
            command.stdin(Stdio::piped()).stdout(File::create(&out)?).stderr(File::create(&err)?).spawn()?;
        Ok(Self { stdin: child.stdin.take(), child, out, err, _dir: dir })
    }

    fn types(&mut self, line: &str) -> Result<()> {
        Ok(self.stdin.as_mut().context("no input")?.write_all(format!("{line}\n").as_bytes())?)
    }

    fn shows(&self, text: &str) -> Result<()> {
        self.file_has(&self.out, text)
    }

    fn shows_on_stderr(&self, text: &str) -> Result<()> {
        self.file_has(&self.err, text)
    }

    fn file_has(&self, file: &Path, text: &str) -> Result<()> {
        let read = |file: &Path| String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).into_owned();
        eventually(&format!("{text:?}"), SOON, || read(file).contains(text).then_some(()))
            .with_context(|| format!("stdout: {:?}, stderr: {:?}", read(&self.out), read(&self.err)))
    }

    fn ends(&mut self) -> Result<ExitStatus> {
        eventually("the end of waifuctl", SOON, || self.child.try_wait().transpose())?.context("no status")
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // Killing fails if it has already ended.
        let _ended = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// The owner is still up and can be reached through another node.
fn the_connected_node_dies(cluster: &mut Cluster) -> Result<()> {
    let mut command = Command::new(program("waifuctl")?);
    let hosts = format!("{},{}", cluster.endpoint(3), cluster.endpoint(1));
    command.env_clear().env("WAIFU_HOST", hosts).args(["console", "web-1", "--linger", "10m"]);
    let mut session = Session::start(command)?;
    session.types("")?;
    // Wait for the prompt: the new shell treats what was typed before as noise.
    session.shows("# ")?;
    session.types("echo AB''CD")?;
    session.shows("ABCD")?;
    cluster.daemon(3).kill9()?;
    session.shows_on_stderr("connecting again")?;
    session.shows_on_stderr(&format!("connected again, by {}", cluster.endpoint(1)))?;
    session.types("echo EF''GH")?;
    session.shows("EFGH")?;
    drop(session);
    cluster.start_daemon(3)
}

/// The user connects over HTTPS through a node that does not own the VM.
async fn the_token_is_revoked(cluster: &Cluster) -> Result<()> {
    // n3 has just restarted, and forwards only to nodes that it has heard from.
    let through = cluster.client(3);
    let heard = async || through.node(&"n2".parse().ok()?).await.ok()?.value.alive.then_some(());
    wait("n3 to hear from the owner", heard).await?;
    let files = tempfile::tempdir()?;
    let secret = files.path().join("token");
    fs::write(&secret, ctl(cluster, 1, &["token", "create", "--role", "operator"])?)?;
    let tokens = cluster.client(1).api_tokens().await?.value;
    let id = tokens.first().context("no token")?.id;
    let status = cluster.status(1).await?;
    let waifuctl = |arguments: &[&str]| -> Result<Command> {
        let mut command = cluster.host(1).command(program("waifuctl")?);
        command.env("HOME", files.path()).env("XDG_CONFIG_HOME", files.path()).env_remove("WAIFU_HOST").args(arguments);
        Ok(command)
    };
    let (url, fingerprint) = (format!("https://{}:7443", cluster.host(3).address()), status.ca.to_string());
    let secret = secret.to_str().context("the path is not UTF-8")?;
    let login = waifuctl(&["login", &url, "--fingerprint", &fingerprint, "--token-file", secret])?.output()?;
    ensure!(login.status.success(), "{}", String::from_utf8_lossy(&login.stderr));
    // The local socket stays the default until another context is chosen.
    let list = waifuctl(&["context", "list", "-o", "name"])?.output()?;
    let context = String::from_utf8(list.stdout)?;
    ensure!(waifuctl(&["context", "use", context.trim()])?.status()?.success(), "{context:?}");

    let mut console = Session::start(waifuctl(&["console", "web-1", "--force", "--linger", "10m"])?)?;
    console.types("")?;
    console.types("echo IJ''KL")?;
    console.shows("IJKL")?;
    let mut log = Session::start(waifuctl(&["logs", "web-1", "--follow"])?)?;
    log.shows("IJKL")?;

    ctl(cluster, 2, &["token", "revoke", &id.to_string()])?;
    console.shows_on_stderr("the token was revoked, has expired or is not for this VM any more")?;
    for session in [&mut console, &mut log] {
        assert_eq!(session.ends()?.code(), Some(i32::from(Exit::NotAllowed.code())));
    }
    Ok(())
}
