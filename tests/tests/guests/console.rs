//! Serial consoles, VNC screens and logs of real guests, opened through nodes that do not own the VM, and `waifuctl console` in a
//! real terminal.

use super::{
    guest::Guest,
    support::{ctl, three_with_tiny, tiny, until},
};
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    process::{Command, Stdio},
};
use tokio::{sync::mpsc, time::timeout};
use tokio_util::task::AbortOnDropHandle;
use waifud_api::{
    client::{Client, ConsoleEnd, ConsoleWriter, Frame},
    console::{ConsoleQuery, FromConsole, Replay, Seat, ToConsole},
    problem::ProblemCode,
};
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, SOON},
    lab::{Tmux, eventually, program},
};

#[tokio::test(flavor = "multi_thread")]
async fn any_node_opens_console_vnc_and_logs() -> Result<()> {
    let mut cluster = three_with_tiny().await?;
    let guest = tiny(&cluster, "web-1", "n2", &[]).await?;
    several_viewers_share_a_console_and_one_types(&cluster).await?;
    vnc_shows_the_screen(&cluster)?;
    console_in_a_terminal(&cluster)?;
    console_in_a_pipe(&cluster)?;
    opened_consoles_are_in_the_audit_trail(&cluster)?;
    console_survives_libvirtd_and_guest_restarts(&cluster, &guest).await?;
    logs_are_kept_per_boot(&cluster, &guest)?;
    logs_are_bounded(&cluster, &guest)?;
    console_of_a_dead_node_is_refused(&mut cluster, &guest).await?;
    ctl(&cluster, 1, &["delete", "web-1", "--yes"])?;
    let left = || fs::read_dir(cluster.host(2).path("/var/lib/waifud/serial")).ok().map(Iterator::count);
    eventually("the log to be deleted with its VM", SOON, || left().filter(|left| *left == 0)).map(drop)
}

struct Viewer {
    /// A task reads them at once and so answers pings, also while the test waits for a command.
    frames: mpsc::UnboundedReceiver<Result<Frame, ConsoleEnd>>,
    _reader: AbortOnDropHandle<()>,
    writer: ConsoleWriter,
    seen: String,
}

impl Viewer {
    async fn open(client: &Client, query: ConsoleQuery) -> Result<(Self, Seat)> {
        let (_, mut reader, writer) = client.console(&"web-1".parse()?, query).await?;
        let (sender, frames) = mpsc::unbounded_channel();
        let read = tokio::spawn(async move {
            loop {
                let frame = reader.next().await;
                let is_last = frame.is_err();
                if sender.send(frame).is_err() || is_last {
                    return;
                }
            }
        });
        let mut viewer = Self { frames, _reader: AbortOnDropHandle::new(read), writer, seen: String::new() };
        match viewer.frame().await? {
            Frame::Told(FromConsole::Hello { node, seat, .. }) => {
                assert_eq!(node.as_str(), "n2");
                Ok((viewer, seat))
            }
            other => bail!("expected a greeting, got {other:?}"),
        }
    }

    async fn frame(&mut self) -> Result<Frame> {
        let frame = timeout(SOON, self.frames.recv()).await.with_context(|| format!("after {:?}", self.seen))?;
        Ok(frame.context("the console has ended")??)
    }

    /// Reads until the console has written this text, and drops everything up to its end.
    async fn sees(&mut self, text: &str) -> Result<()> {
        loop {
            if let Some((_, rest)) = self.seen.split_once(text) {
                self.seen = rest.to_owned();
                return Ok(());
            }
            if let Frame::Bytes(bytes) = self.frame().await? {
                self.seen += &String::from_utf8_lossy(&bytes);
            }
        }
    }

    /// Reads until this control message arrives.
    async fn receives(&mut self, wanted: FromConsole) -> Result<()> {
        while self.frame().await? != Frame::Told(wanted.clone()) {}
        Ok(())
    }

    async fn types(&mut self, text: &str) -> Result<()> {
        Ok(self.writer.send(Bytes::copy_from_slice(text.as_bytes())).await?)
    }
}

async fn several_viewers_share_a_console_and_one_types(cluster: &Cluster) -> Result<()> {
    let (mut first, seat) = Viewer::open(&cluster.client(1), ConsoleQuery::default()).await?;
    assert_eq!(seat, Seat::Yours);
    first.sees("READY").await?;
    // The first line wakes the shell. Words are typed in two halves, so that their echo is not mistaken for output.
    first.types("\r").await?;
    first.sees("# ").await?;
    first.types("echo AB''CD $((6 * 7))\r").await?;
    first.sees("ABCD 42").await?;

    // Through another node, with a replay of the current screen.
    let query = ConsoleQuery { replay: Replay::Text, ..ConsoleQuery::default() };
    let (mut second, seat) = Viewer::open(&cluster.client(3), query).await?;
    assert!(matches!(seat, Seat::Taken { .. }), "{seat:?}");
    second.sees("ABCD 42").await?;
    second.types("echo no''body\r").await?;
    second.receives(FromConsole::Seat { seat }).await?;
    first.types("echo EF''GH\r").await?;
    first.sees("EFGH").await?;
    second.sees("EFGH").await?;
    assert!(!second.seen.contains("nobody"), "{}", second.seen);

    second.writer.say(ToConsole::Take).await?;
    second.receives(FromConsole::Seat { seat: Seat::Yours }).await?;
    second.types("echo IJ''KL\r").await?;
    second.sees("IJKL").await?;
    first.sees("IJKL").await
}

fn vnc_shows_the_screen(cluster: &Cluster) -> Result<()> {
    let mut vnc = Command::new(program("waifuctl")?)
        .env_clear()
        .env("WAIFU_HOST", cluster.endpoint(3).to_string())
        .args(["vnc", "web-1"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut address = String::new();
    let mut out = vnc.stdout.take().context("no output")?;
    while !address.ends_with('\n') {
        let mut byte = [0];
        out.read_exact(&mut byte).with_context(|| format!("waifuctl vnc ended after {address:?}"))?;
        address.push(char::from(byte[0]));
    }
    let address = address.trim().strip_prefix("vnc://").context("no address")?.to_owned();
    assert!(address.starts_with("127.0.0.1:"), "{address}");
    // Another viewer can connect after the first.
    for _ in 0..2 {
        let (width, height) = vnc_handshake(&address)?;
        assert!(width >= 320 && height >= 200, "{width} x {height}");
    }
    vnc.kill()?;
    vnc.wait()?;
    let sockets = cluster.host(2).exec("sh", ["-c", "ss -ltn | grep -c :59 || true"])?;
    assert_eq!(sockets.trim(), "0", "the guest's host listens on no VNC port");
    Ok(())
}

/// Performs a VNC handshake (RFC 6143, 7.1 to 7.6) and returns the screen's size once the first update has arrived.
fn vnc_handshake(address: &str) -> Result<(u16, u16)> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(SOON))?;
    let take = |count: usize| -> Result<Vec<u8>> {
        let mut bytes = vec![0; count];
        (&stream).read_exact(&mut bytes)?;
        Ok(bytes)
    };
    assert_eq!(take(12)?, b"RFB 003.008\n");
    (&stream).write_all(b"RFB 003.008\n")?;
    let kinds = usize::from(take(1)?[0]);
    assert!(take(kinds)?.contains(&1), "no password is needed");
    (&stream).write_all(&[1])?;
    assert_eq!(take(4)?, [0; 4], "authentication succeeds");
    (&stream).write_all(&[1])?;
    let init = take(24)?;
    let number = |at: usize| u16::from_be_bytes([init[at], init[at + 1]]);
    take(usize::from(number(22)))?;
    // A full update of the upper left corner, in raw encoding.
    (&stream).write_all(&[3, 0, 0, 0, 0, 0, 0, 16, 0, 16])?;
    assert_eq!(take(1)?, [0], "a framebuffer update");
    Ok((number(0), number(2)))
}

/// Attaches in a real terminal, types, resizes and leaves, and then keeps using the same terminal.
fn console_in_a_terminal(cluster: &Cluster) -> Result<()> {
    let waifuctl = program("waifuctl")?;
    // The first address does not exist.
    let hosts = format!("unix:/nowhere,{},{}", cluster.endpoint(3), cluster.endpoint(1));
    let terminal = Tmux::start(&[("WAIFU_HOST", &hosts)])?;
    let before = terminal.settings()?;
    let as_before = || {
        eventually("the restored terminal", SOON, || terminal.settings().ok().filter(|now| *now == before)).map(drop)
    };

    terminal.line(&format!("{} console web-1", waifuctl.display()))?;
    terminal.shows("[This is the console of web-1, on n2. Leave it with Ctrl-].]")?;
    let screen = terminal.shows("IJKL")?;
    assert!(screen.contains("console of web-1"), "the greeting is above the guest's screen: {screen}");
    // Ctrl-C goes to the guest, which then discards input that is typed right after it. A shell can miss the signal between two
    // commands, so one program both writes and waits.
    terminal.line(r#"awk 'BEGIN { print "ru" "ns"; fflush(); getline }'"#)?;
    terminal.shows("\nruns")?;
    terminal.key("C-c")?;
    terminal.shows("^C\n/ #")?;
    terminal.line("echo MN''OP $(hostname)")?;
    terminal.shows("MNOP web-1")?;

    terminal.resize(100, 30)?;
    terminal.line("echo QR''ST")?;
    terminal.shows("QRST")?;
    // Leave while a program uses the alternate screen and hides the cursor.
    terminal.line(r"printf '\033[?1049h\033[?25l\033[?1006hIN''SIDE\n'")?;
    terminal.shows("INSIDE")?;
    assert_eq!(terminal.says("#{alternate_on} #{cursor_flag}")?, "1 0");

    terminal.key("C-]")?;
    as_before()?;
    terminal.line("echo back $?")?;
    let screen = terminal.shows("back 0")?;
    assert!(screen.contains("QRST"), "the main screen is restored: {screen}");
    assert_eq!(terminal.says("#{alternate_on} #{cursor_flag} #{mouse_any_flag}")?, "0 1 0");

    // A signal restores the terminal too.
    terminal.line(&format!("{} console web-1 --escape ^A", waifuctl.display()))?;
    terminal.shows("Leave it with Ctrl-A")?;
    terminal.key("C-]")?;
    terminal.line("echo UV''WX $(hostname)")?;
    terminal.shows("UVWX web-1")?;
    let pid = terminal.child()?;
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGTERM)?;
    as_before()?;
    terminal.line("echo again $?")?;
    terminal.shows("again 0").map(drop)
}

/// Pipes a script into `waifuctl console` and returns its stdout and stderr. The pipe stays open until the guest has
/// written `last`, because on a busy machine it may be silent for longer than the command lingers.
fn scripted(cluster: &Cluster, script: &str, last: &str) -> Result<(String, String)> {
    let child = Command::new(program("waifuctl")?)
        .env_clear()
        .env("WAIFU_HOST", cluster.endpoint(1).to_string())
        .args(["console", "web-1", "--force", "--linger", "3s"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    child.stdin.as_ref().context("no input")?.write_all(script.as_bytes())?;
    let log = || ctl(cluster, 3, &["logs", "web-1", "-n", "9"]).ok();
    eventually(last, SOON, || log().filter(|log| log.contains(last)))?;
    let output = child.wait_with_output()?;
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    assert!(output.status.success(), "{:?} {}", output.status, text(&output.stderr));
    Ok((text(&output.stdout), text(&output.stderr)))
}

fn console_in_a_pipe(cluster: &Cluster) -> Result<()> {
    // At each prompt the guest's shell queries the cursor's position. Such escape sequences must not reach a pipe.
    let (out, err) = scripted(cluster, "\necho one''two\necho three''four\n", "threefour")?;
    assert!(out.contains("\nonetwo\n") && out.contains("\nthreefour\n"), "{out:?}");
    assert!(!out.contains('\x1b') && !out.contains('\r'), "{out:?}");
    assert!(err.contains("This is the console of web-1"), "{err:?}");
    Ok(())
}

/// Reads the audit trail on another node than the one that opened the consoles.
fn opened_consoles_are_in_the_audit_trail(cluster: &Cluster) -> Result<()> {
    for console in ["serial", "screen"] {
        let opening = format!("\tuid 0 on n3\tadmin\topen_console\tvm/web-1\topened console={console}\n");
        let audit = || ctl(cluster, 1, &["audit", "--to", "vm/web-1"]).ok();
        eventually(&format!("the {console} audit entry"), SOON, || audit().filter(|trail| trail.contains(&opening)))?;
    }
    Ok(())
}

async fn console_survives_libvirtd_and_guest_restarts(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let query = ConsoleQuery { take: true, ..ConsoleQuery::default() };
    let (mut viewer, seat) = Viewer::open(&cluster.client(3), query).await?;
    assert_eq!(seat, Seat::Yours);
    cluster.host(2).libvirtd_restart()?;
    viewer.types("echo still''here\r").await?;
    viewer.sees("stillhere").await?;

    ctl(cluster, 1, &["stop", "web-1"])?;
    viewer.receives(FromConsole::Power { on: false }).await?;
    let refused = cluster.client(1).console(&"web-1".parse()?, query).await.err().context("it was opened")?;
    assert_eq!(refused.problem().map(|problem| problem.code), Some(ProblemCode::NotRunning));
    ctl(cluster, 3, &["start", "web-1"])?;
    viewer.receives(FromConsole::Power { on: true }).await?;
    viewer.sees("READY").await?;
    until(&cluster.client(1), "web-1", VmState::Running).await?;
    guest.serves(cluster).await
}

fn logs_are_kept_per_boot(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let now = ctl(cluster, 1, &["logs", "web-1"])?;
    let before = ctl(cluster, 3, &["logs", "web-1", "--previous"])?;
    assert!(before.contains("ABCD 42") && before.contains("STOPPING"), "{before}");
    assert!(!now.contains("ABCD 42") && now.contains("READY"), "{now}");
    assert_eq!(format!("{before}{now}"), guest.serial(cluster), "nothing is lost between the two logs");
    let last = ctl(cluster, 2, &["logs", "web-1", "-n", "2"])?;
    assert!(now.ends_with(&last) && last.matches('\n').count() <= 2, "{last:?}");
    Ok(())
}

/// When a guest writes more than the limit, the newest lines are kept whole and the disk does not fill up.
fn logs_are_bounded(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let host = cluster.host(2);
    let log = format!("/var/lib/waifud/serial/{}.log", guest.id);
    // Appended as QEMU does it, but much faster than through an emulated serial port.
    host.exec("sh", ["-c", &format!("yes 'a line that a guest has written' | head -c 9000000 >> {log}")])?;
    let blocks = || host.exec("stat", ["--format", "%b", &log]).ok()?.trim().parse::<u64>().ok();
    eventually("the log to be truncated", SOON, || blocks().filter(|blocks| blocks * 512 <= 4 << 20))?;
    let kept = ctl(cluster, 1, &["logs", "web-1"])?;
    assert!((1_000_000..5_000_000).contains(&kept.len()), "{} bytes", kept.len());
    let (whole, last) = kept.rsplit_once('\n').context("no line")?;
    assert!(whole.lines().all(|line| line == "a line that a guest has written"), "all lines are whole");
    assert!("a line that a guest has written".starts_with(last), "{last:?}");
    // New output of the guest is appended after the kept lines.
    scripted(cluster, "\necho behind''it\n", "behindit").map(drop)
}

async fn console_of_a_dead_node_is_refused(cluster: &mut Cluster, guest: &Guest) -> Result<()> {
    let name = "web-1".parse()?;
    cluster.daemon(guest.owner).kill9()?;
    // Both before and after the other nodes notice that the owner is dead.
    for _ in 0..20 {
        let refused = cluster.client(1).console(&name, ConsoleQuery::default()).await.err().context("it was opened")?;
        assert_eq!(refused.problem().map(|problem| problem.code), Some(ProblemCode::NodeUnreachable), "{refused}");
    }
    cluster.start_daemon(guest.owner)?;
    until(&cluster.client(1), "web-1", VmState::Running).await?;
    let mut viewer = eventually("the console", SOON, || {
        tokio::task::block_in_place(|| {
            tokio::runtime::Handle::current().block_on(Viewer::open(&cluster.client(1), ConsoleQuery::default())).ok()
        })
    })?;
    viewer.0.types("\recho up''again\r").await?;
    viewer.0.sees("upagain").await
}
