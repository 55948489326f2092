//! Tests with a fake agent that runs the scripts for guests in this machine's shell.

use super::{Agent, AgentError, PIECE, exec, read_file};
use crate::fake::FakeHypervisor;
use bytes::Bytes;
use futures::stream;
use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, sync::Arc, time::Duration};
use tokio::{sync::mpsc, time::timeout};
use waifud_api::agent::{Base64, ExecOutput, ExecRequest};
use waifud_model::ids::VmId;

const SOON: Duration = Duration::from_secs(60);

/// A running guest with an agent that blocks these commands.
fn guest(blocks: &[&str]) -> (Arc<FakeHypervisor>, VmId) {
    let hypervisor = FakeHypervisor::default();
    let vm = VmId::from_random([7; 16]);
    hypervisor.add_running(vm);
    hypervisor.start_agent(vm, blocks);
    (Arc::new(hypervisor), vm)
}

/// Distinguishes the tests that run at the same time on this machine.
fn unique(name: &str) -> String {
    format!("test-{}-{name}", std::process::id())
}

async fn start(
    name: &str,
    command: &[&str],
    stdin: Option<Vec<u8>>,
    blocks: &[&str],
) -> Result<mpsc::Receiver<ExecOutput>, AgentError> {
    let (hypervisor, vm) = guest(blocks);
    let command = command.iter().map(ToString::to_string).collect();
    exec(hypervisor, vm, &unique(name), ExecRequest { command, stdin: stdin.map(Base64) }).await
}

/// Runs a command to its end: its standard output, its standard error, and how it ended.
async fn run(name: &str, command: &[&str], stdin: Option<Vec<u8>>) -> (Vec<u8>, String, ExecOutput) {
    let mut output = start(name, command, stdin, &[]).await.unwrap();
    let mut out = Vec::new();
    let mut err = Vec::new();
    loop {
        match timeout(SOON, output.recv()).await.expect("output in time").expect("an end") {
            ExecOutput::Stdout { data } => out.extend(data.0),
            ExecOutput::Stderr { data } => err.extend(data.0),
            end => {
                assert_eq!(output.recv().await, None);
                return (out, String::from_utf8(err).unwrap(), end);
            }
        }
    }
}

/// Waits until a file or a process no longer exists.
async fn gone(path: &str) {
    let gone = async {
        while Path::new(path).exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(SOON, gone).await.unwrap_or_else(|_| panic!("{path} is still there"));
}

#[tokio::test]
async fn command_gets_its_arguments_and_input_unchanged() {
    let script = r#"printf '<%s>' "$@"; cat; echo oops >/dev/stderr; echo again >&2; exit 7"#;
    let odd = ["a b", "", "*", "it's \"$HOME\" `id`", "-n", "two\nlines"];
    let command = [&["sh", "-c", script, "sh"][..], &odd].concat();
    let (out, err, end) = run("odd", &command, Some(b"input".to_vec())).await;
    let expected: String = odd.iter().map(|word| format!("<{word}>")).collect();
    assert_eq!(String::from_utf8(out).unwrap(), expected + "input");
    assert_eq!((err.as_str(), end), ("oops\nagain\n", ExecOutput::Exited { code: 7 }));
}

#[tokio::test]
async fn large_input_and_output_arrive_whole() {
    let data: Vec<u8> = (0..3 * PIECE + 17).map(|n| u8::try_from(n % 251).unwrap()).collect();
    let (out, err, end) = run("large", &["cat"], Some(data.clone())).await;
    assert!(out == data, "{} of {} bytes", out.len(), data.len());
    assert_eq!((err.as_str(), end), ("", ExecOutput::Exited { code: 0 }));
    for left in ["large", "large.in"] {
        gone(&format!("/tmp/waifud-{}", unique(left))).await;
    }
}

#[tokio::test]
async fn end_of_a_command_is_reported_as_shells_do() {
    let (_, err, end) = run("missing", &["/no/such/program"], None).await;
    assert_eq!(end, ExecOutput::Exited { code: 127 }, "{err}");
    assert!(err.contains("/no/such/program"), "{err}");
    let (.., end) = run("signal", &["sh", "-c", "kill -s TERM $$"], None).await;
    assert_eq!(end, ExecOutput::Exited { code: 143 });
}

#[tokio::test]
async fn command_ends_when_its_client_leaves() {
    let mut output = start("left", &["sh", "-c", "echo $$; sleep 1000 & wait"], None, &[]).await.unwrap();
    let first = timeout(SOON, output.recv()).await.unwrap().unwrap();
    let ExecOutput::Stdout { data } = first else { panic!("{first:?}") };
    let process = format!("/proc/{}", String::from_utf8(data.0).unwrap().trim());
    assert!(Path::new(&process).exists());
    drop(output);
    gone(&process).await;
}

#[tokio::test]
async fn guest_decides_what_its_agent_does() {
    let refused = start("blocked", &["true"], None, &["guest-exec"]).await;
    assert!(matches!(refused, Err(AgentError::Blocked(command)) if command == "guest-exec"));
    let (hypervisor, vm) = guest(&["guest-exec"]);
    let info = Agent::new(&*hypervisor, vm).info().await.unwrap();
    assert_eq!((info.version.as_str(), info.blocks), ("7.2.0", vec!["guest-exec".to_owned()]));
    // Without commands, files can still be read.
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    fs::write(&path, "text").unwrap();
    let mut contents = read_file(hypervisor.clone(), vm, path.to_str().unwrap()).await.unwrap();
    assert_eq!(contents.recv().await.unwrap().unwrap(), "text");

    hypervisor.crash(vm);
    assert!(matches!(Agent::new(&*hypervisor, vm).info().await, Err(AgentError::Off)));
    let other = VmId::from_random([8; 16]);
    hypervisor.add_running(other);
    assert!(matches!(Agent::new(&*hypervisor, other).info().await, Err(AgentError::Absent)));
}

#[tokio::test]
async fn files_are_written_and_read() {
    let (hypervisor, vm) = guest(&[]);
    let agent = Agent::new(&*hypervisor, vm);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a 'b'");
    let path = file.to_str().unwrap();
    let write = async |mode, text: &'static str| {
        agent.replace_file(path, "new", mode, stream::iter([Ok(Bytes::from_static(text.as_bytes()))])).await
    };
    let mode = || fs::metadata(&file).unwrap().permissions().mode() & 0o7777;
    write(None, "secret").await.unwrap();
    assert_eq!((fs::read_to_string(&file).unwrap().as_str(), mode()), ("secret", 0o600));
    fs::remove_file(&file).unwrap();
    write(Some(0o640), "first and longer").await.unwrap();
    write(Some(0o777), "second").await.unwrap();
    assert_eq!((fs::read_to_string(&file).unwrap().as_str(), mode()), ("second", 0o640), "it keeps its permissions");

    let large = vec![7_u8; PIECE + 1];
    fs::write(&file, &large).unwrap();
    let mut contents = read_file(hypervisor.clone(), vm, path).await.unwrap();
    let mut read = Vec::new();
    while let Some(piece) = contents.recv().await {
        read.extend(piece.unwrap());
    }
    assert!(read == large, "{} bytes", read.len());

    let refusal = |error: AgentError| error.to_string();
    let dir = dir.path().to_str().unwrap();
    assert!(refusal(read_file(hypervisor.clone(), vm, dir).await.unwrap_err()).ends_with("is a directory"));
    let missing = format!("{dir}/missing/file");
    assert!(read_file(hypervisor.clone(), vm, &missing).await.is_err());
    let refused = agent.replace_file(&missing, "new", None, stream::empty()).await;
    assert!(matches!(refused, Err(AgentError::Refused(why)) if why.contains("missing/file")));
    // Reading a terminal or a pipe would block the agent.
    let terminal = refusal(read_file(hypervisor.clone(), vm, "/dev/tty").await.unwrap_err());
    assert!(terminal.ends_with("is not a plain file"), "{terminal}");
}

#[tokio::test]
async fn broken_transfer_keeps_the_old_file() {
    let (hypervisor, vm) = guest(&[]);
    let agent = Agent::new(&*hypervisor, vm);
    let dir = tempfile::tempdir().unwrap();
    let [file, near, far] = ["file", "link", "links/link"].map(|name| dir.path().join(name));
    fs::write(&file, "old").unwrap();
    let part = [Ok(Bytes::from(vec![7; PIECE * 2])), Err(std::io::ErrorKind::ConnectionReset.into())];
    let broken = agent.replace_file(file.to_str().unwrap(), "new", None, stream::iter(part)).await;
    assert!(matches!(broken, Err(AgentError::Contents(_))), "{broken:?}");
    assert_eq!((fs::read(&file).unwrap(), fs::read_dir(&dir).unwrap().count()), (b"old".to_vec(), 1));

    fs::create_dir(dir.path().join("links")).unwrap();
    for (link, text) in [(near, "near"), (far, "far")] {
        std::os::unix::fs::symlink(&file, &link).unwrap();
        agent.replace_file(link.to_str().unwrap(), "new", None, stream::iter([Ok(Bytes::from(text))])).await.unwrap();
        assert_eq!((fs::read_to_string(&file).unwrap().as_str(), link.is_symlink()), (text, true));
    }
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 3);
}

#[tokio::test]
async fn new_cpus_are_brought_online() {
    let (hypervisor, vm) = guest(&[]);
    let agent = Agent::new(&*hypervisor, vm);
    hypervisor.register_cpus(vm, 3);
    assert_eq!(agent.use_cpus(3).await.unwrap(), None);
    assert_eq!(agent.online_cpus().await.unwrap(), 3, "no more than wanted");

    let (hypervisor, vm) = guest(&["guest-set-vcpus"]);
    hypervisor.register_cpus(vm, 1);
    let idle = Agent::new(&*hypervisor, vm).use_cpus(2).await.unwrap().unwrap();
    assert_eq!((idle.online, idle.why.as_str()), (1, "the guest does not allow guest-set-vcpus"));
}
