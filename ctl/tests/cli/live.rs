//! Tests of `--watch`, waiting and following, also when a node fails; of shell completion, `ssh` and `doctor`.

use crate::fake::{DEADLINE, Fake, Reply, created, ended, https, ok, refuse, vm, waifuctl};
use expect_test::expect;
use http_body_util::Full;
use serde_json::{Value, json};
use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};
use tokio::{
    io::{AsyncBufRead, AsyncBufReadExt as _, BufReader, Lines},
    process::{Child, ChildStdout},
};
use waifud_api::problem::ProblemCode;

fn stream(frames: &str) -> Reply {
    let mut reply = http::Response::new(Full::from(frames.to_owned()));
    reply.headers_mut().insert("content-type", "text/event-stream".parse().unwrap());
    reply
}

fn event(index: u64) -> Value {
    json!({
        "id": format!("{index}.0"), "at": "2026-03-01T12:00:00Z", "actor": { "kind": "node", "node": "n1" },
        "subject": { "kind": "cluster" }, "kind": "changed", "changes": []
    })
}

fn frame(index: u64) -> String {
    format!("id: {index}.0\nevent: event\ndata: {}\n\n", event(index))
}

async fn next_line<R: AsyncBufRead + Unpin>(lines: &mut Lines<R>) -> String {
    tokio::time::timeout(DEADLINE, lines.next_line()).await.expect("a line in time").unwrap().expect("a line")
}

fn lines(child: &mut Child) -> Lines<BufReader<ChildStdout>> {
    BufReader::new(child.stdout.take().unwrap()).lines()
}

fn interrupt(child: &Child) {
    let pid = child.id().unwrap().to_string();
    assert!(std::process::Command::new("kill").args(["-INT", &pid]).status().unwrap().success());
}

#[tokio::test]
async fn watch_in_a_pipe_prints_one_line_for_each_change() {
    let looks = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&looks);
    let fake = Fake::serve(move |line, _| match line {
        "GET /api/v1/vms" => {
            let look = count.fetch_add(1, Ordering::Relaxed);
            let mut first = vm("web-1", if look < 1 { "preparing" } else { "running" });
            first["id"] = json!("ec270707-0707-4707-8707-070707070701");
            // web-0 is deleted after the second request.
            if look < 2 { ok(json!([vm("web-0", "running"), first])) } else { ok(json!([first])) }
        }
        // There is no event stream, so the command polls.
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let mut child = fake.command(&["ls", "--watch", "-o", "json"]).spawn().unwrap();
    let mut shown = lines(&mut child);
    let mut output = Vec::new();
    for _ in 0..4 {
        let turn: Value = serde_json::from_str(&next_line(&mut shown).await).unwrap();
        output.push(format!("{} {} {}", turn["change"], turn["vm"]["name"], turn["vm"]["status"]["state"]));
    }
    expect![[r#"
        "there" "web-0" "running"
        "there" "web-1" "preparing"
        "changed" "web-1" "running"
        "gone" "web-0" "running""#]]
    .assert_eq(&output.join("\n"));
    interrupt(&child);
    let status = tokio::time::timeout(DEADLINE, child.wait()).await.unwrap().unwrap();
    assert_eq!(status.code(), Some(0), "Ctrl-C is the normal end");
}

#[tokio::test]
async fn watch_ends_when_the_vm_is_deleted() {
    let looks = AtomicUsize::new(0);
    let fake = Fake::serve(move |line, _| match line {
        "GET /api/v1/vms/web-1" if looks.fetch_add(1, Ordering::Relaxed) < 2 => ok(vm("web-1", "running")),
        "GET /api/v1/vms/web-1" => refuse(ProblemCode::NoSuchVm),
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let done = fake.run(&["show", "web-1", "--watch", "--columns", "name,status"]).await;
    assert_eq!((done.code, done.out.as_str()), (0, "web-1\trunning\nweb-1\tgone\n"), "{}", done.err);
    assert_eq!(done.err, "web-1 is deleted\n");
}

#[tokio::test]
async fn watch_on_a_terminal_redraws_in_place() {
    let looks = AtomicUsize::new(0);
    let fake = Fake::serve(move |line, _| match line {
        "GET /api/v1/vms/web-1" => match looks.fetch_add(1, Ordering::Relaxed) {
            0 | 1 => ok(vm("web-1", "preparing")),
            2 => ok(vm("web-1", "running")),
            _ => refuse(ProblemCode::NoSuchVm),
        },
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let dir = tempfile::tempdir().unwrap();
    let line = ["show", "web-1", "--watch", "--columns", "name,status", "-o", "table"];
    let done = fake.on_terminal(&line, "true", "", dir.path()).await;
    let lines: Vec<_> = done.out.lines().map(|line| line.replace('\u{1b}', "ESC")).collect();
    expect![[r#"
        NAME   STATUSESC[K
        web-1  preparingESC[K
        ESC[JESC[2A
        NAME   STATUSESC[K
        web-1  runningESC[K
        ESC[JESC[2A
        web-1 is deletedESC[K
        ESC[J"#]]
    .assert_eq(&lines.join("\n").replace("\r", "\n"));
}

/// The first node creates the VM and then fails; the second has the same state.
#[tokio::test]
async fn wait_continues_at_the_next_node() {
    let dead = Arc::new(AtomicBool::new(false));
    let first = Fake::serve(|line, _| match line {
        "POST /api/v1/vms" => ok(created("web-1")),
        "GET /api/v1/vms/web-1" => ok(vm("web-1", "preparing")),
        line if line.starts_with("GET /api/v1/events") => stream(&frame(41)),
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let first_is_dead = Arc::clone(&dead);
    let second = Fake::serve(move |line, _| match line {
        "GET /api/v1/vms/web-1" => {
            assert!(first_is_dead.load(Ordering::Relaxed), "the first node still answers");
            let mut vm = vm("web-1", "running");
            vm["status"]["met"] = json!(["lease"]);
            ok(vm)
        }
        line if line.starts_with("GET /api/v1/events") => stream(&frame(42)),
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let hosts = format!("{},{}", first.endpoint(), second.endpoint());
    let mut command = waifuctl(&["create", "-t", "tiny", "-n", "web-1", "-H", &hosts]);
    let child = command.spawn().unwrap();
    let waits = async {
        while first.asked().len() < 4 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(DEADLINE, waits).await.expect("it polls the first node");
    dead.store(true, Ordering::Relaxed);
    first.die();
    let done: crate::fake::Ended =
        tokio::time::timeout(DEADLINE, child.wait_with_output()).await.unwrap().unwrap().into();
    assert_eq!((done.code, done.out.as_str()), (0, "web-1\n"), "{}", done.err);
    let moved = format!("{} is unreachable; going on at {}\n", first.endpoint(), second.endpoint());
    assert_eq!(done.err.matches(&moved).count(), 1, "{}", done.err);
    assert!(!second.asked().contains(&"POST /api/v1/vms".to_owned()), "the VM is not created twice");
}

#[tokio::test]
async fn followed_events_survive_a_node_failure() {
    let dead = Arc::new(AtomicBool::new(false));
    let gone = Arc::clone(&dead);
    let first = Fake::serve(move |line, _| match line {
        "GET /api/v1/events?limit=10" => ok(json!([event(1)])),
        line if line.starts_with("GET /api/v1/events") => {
            gone.store(true, Ordering::Relaxed);
            stream(&(frame(2) + &frame(3)))
        }
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let second = Fake::serve_whole(|head, _| {
        let after = head.headers.get("last-event-id").map(|id| id.to_str().unwrap().to_owned());
        let frames: String = (1..=5)
            .filter(|index| after.as_ref().is_none_or(|after| format!("{index}.0") > *after))
            .map(frame)
            .collect();
        stream(&frames)
    });
    let hosts = format!("{},{}", first.endpoint(), second.endpoint());
    let mut child = waifuctl(&["events", "--follow", "-o", "name", "-H", &hosts]).spawn().unwrap();
    let mut shown = lines(&mut child);
    let mut output = Vec::new();
    for _ in 0..3 {
        output.push(next_line(&mut shown).await);
    }
    first.die();
    for _ in 0..2 {
        output.push(next_line(&mut shown).await);
    }
    assert_eq!(output, ["1.0", "2.0", "3.0", "4.0", "5.0"]);
    child.kill().await.unwrap();
}

/// The completions that the shell gets.
async fn completed(command: &mut tokio::process::Command) -> String {
    let done = tokio::time::timeout(DEADLINE, command.output()).await.unwrap().unwrap();
    assert!(done.stderr.is_empty(), "it prints no errors: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}

fn asking(words: &[&str]) -> tokio::process::Command {
    let words = [&["--", "waifuctl"][..], words].concat();
    let mut command = waifuctl(&words);
    // As in the completion script for bash.
    command.env("WAIFUCTL_COMPLETE", "bash").env("_CLAP_IFS", "\n").env("_CLAP_COMPLETE_SPACE", "false");
    command.env("_CLAP_COMPLETE_COMP_TYPE", "9").env("_CLAP_COMPLETE_INDEX", (words.len() - 2).to_string());
    command
}

#[tokio::test]
async fn object_names_are_completed() {
    let fake = Fake::serve(|line, _| match line {
        "GET /api/v1/vms" => ok(json!([vm("db-1", "running"), vm("web-1", "running"), vm("web-2", "stopped")])),
        "GET /api/v1/cluster/join-tokens" => ok(json!([{
            "id": "0000000000000001", "uses_left": 3, "expires_at": "2026-03-01T13:00:00Z",
            "created_at": "2026-03-01T12:00:00Z"
        }])),
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let output = completed(asking(&["cluster", "token", "revoke", "00"]).env("WAIFU_HOST", fake.endpoint())).await;
    assert_eq!(output, "0000000000000001");
    for verb in ["show", "ip", "ssh", "delete", "edit", "wait"] {
        let output = completed(asking(&[verb, "we"]).env("WAIFU_HOST", fake.endpoint())).await;
        assert_eq!(output, "web-1\nweb-2", "{verb}");
    }
    let output = completed(&mut asking(&["-H", &fake.endpoint(), "show", "d"])).await;
    assert_eq!(output, "db-1", "--host is used");
    let output = completed(&mut asking(&["node", "list", "--columns", "name,addr"])).await;
    assert_eq!(output, "name,address");
    let output = completed(&mut asking(&["node", "unc"])).await;
    assert_eq!(output, "uncordon");
    let output = completed(asking(&["show", ""]).env("WAIFU_HOST", fake.endpoint())).await;
    assert_eq!(output, "db-1\nweb-1\nweb-2", "options are not suggested in place of a name");
    let output = completed(&mut asking(&["show", "--wa"])).await;
    assert_eq!(output, "--watch");
    let output = completed(&mut asking(&["create", "-t", "tiny", ""])).await;
    assert!(output.contains("--memory"), "nothing else can follow: {output}");
    let output = completed(&mut asking(&["help", "ex"])).await;
    assert_eq!(output, "export\nexec\nexit-codes");
}

#[tokio::test]
async fn completion_does_not_wait_for_a_dead_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("api.sock");
    // It accepts connections but never answers.
    let silent = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let host = format!("unix:{}", socket.display());
    let output = completed(asking(&["show", "we"]).env("WAIFU_HOST", host)).await;
    assert_eq!(output, "");
    // After its own timeout, the client would have connected again.
    silent.set_nonblocking(true).unwrap();
    assert!(silent.incoming().take_while(Result::is_ok).count() <= 1);
    let output = completed(asking(&["show", "we"]).env("WAIFU_HOST", "nonsense")).await;
    assert_eq!(output, "");
}

#[tokio::test]
async fn ssh_gets_user_route_and_host_key() {
    let fake = Fake::serve(|line, _| match line {
        "GET /api/v1/vms/web-1" => ok(vm("web-1", "running")),
        "GET /api/v1/vms/off-1" => ok(vm("off-1", "stopped")),
        "GET /api/v1/vms/own-1" => {
            let mut vm = vm("own-1", "running");
            vm["user_data"] = json!({ "digest": "0".repeat(64), "size": 20 });
            ok(vm)
        }
        "GET /api/v1/vms/own-1/cloud-init" => {
            let mut reply = ok(json!({
                "user_data": "#cloud-config\nuser: ann\n", "ssh_keys": [], "datasource": "no_cloud", "imds": "any"
            }));
            reply.headers_mut().insert("etag", "\"1\"".parse().unwrap());
            reply
        }
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let home = tempfile::tempdir().unwrap();
    // A fake ssh that prints its arguments.
    let bin = home.path().join("bin");
    std::fs::create_dir(&bin).unwrap();
    std::fs::write(bin.join("ssh"), "#!/bin/sh\nprintf '%s\\n' \"$@\"\nexit 42\n").unwrap();
    let runnable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(bin.join("ssh"), runnable).unwrap();
    let run = async |args: &[&str]| {
        let mut command = fake.command(args);
        let path = format!("{}:/usr/bin:/bin", bin.display());
        command.env("HOME", home.path()).env("PATH", path);
        ended(command).await
    };
    let done = run(&["ssh", "web-1", "-l", "root", "--", "uptime", "-p"]).await;
    assert_eq!(done.code, 42, "it returns the exit code of ssh: {}", done.err);
    let known = home.path().join(".local/state/waifu");
    assert!(Path::new(&known).is_dir());
    let shown = done.out.replace(&home.path().display().to_string(), "HOME");
    expect![[r#"
        -o
        HostKeyAlias=waifu-ec270707-0707-4707-8707-070707070707
        -o
        UserKnownHostsFile="HOME/.local/state/waifu/known_hosts"
        -o
        StrictHostKeyChecking=accept-new
        -o
        CheckHostIP=no
        -l
        root
        10.77.2.14
        --
        uptime
        -p
    "#]]
    .assert_eq(&shown);
    let output = run(&["ssh", "own-1", "--print", "-J", "root@n1"]).await;
    assert!(output.out.ends_with("-J root@n1 -l ann 10.77.2.14\n"), "{} {}", output.out, output.err);
    let off = run(&["ssh", "off-1"]).await;
    assert_eq!((off.code, off.out.as_str()), (1, ""));
    expect![[r#"
        error: off-1 is not running: it is stopped
        try: waifuctl start off-1
    "#]]
    .assert_eq(&off.err);
}

/// A public key.
const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIObQF0q3CvKNguaAdeDzcJvwHosivEDPnI2txZSL0nsn me@laptop";

#[tokio::test]
async fn create_checks_cloud_init_through_a_jump_host() {
    let home = tempfile::tempdir().unwrap();
    let report = home.path().join("reported");
    let cluster = https::serve(move |head, _| match (head.method.as_str(), head.uri.path()) {
        ("POST", "/api/v1/vms") => ok(created("web-1")),
        ("GET", "/api/v1/vms/web-1") => {
            let mut vm = vm("web-1", "running");
            vm["status"]["met"] = json!(["lease", "metadata"]);
            // There is no direct route to this address (RFC 5737).
            vm["ip"] = json!("192.0.2.14");
            vm["status"]["cloud_init_done"] = json!(report.exists());
            ok(vm)
        }
        ("GET", "/api/v1/cluster") => ok(json!({
            "id": "01010101-0101-4101-8101-010101010101", "cidr": "10.77.0.0/16", "answered_by": "n1", "quorum": true,
            "leader": "n1", "term": 3, "vms": 0, "members": [], "feature_level": 4,
            "state": { "index": 812, "digest": "9".repeat(64) }, "advice": []
        })),
        _ => refuse(ProblemCode::NoSuchEndpoint),
    })
    .await;
    let at = |name: &str| home.path().join(name).display().to_string();
    // A fake ssh: an SSH server answers through the node, and `cloud-init status` exits with the code in the file `status`. With 255,
    // which means that the login failed, the guest reports to its node soon after.
    let script = "#!/bin/sh\necho \"$*\" >> $HOME/calls\n\
                  case \"$*\" in *' -W '*) echo SSH-2.0-fake;; *) status=$(cat $HOME/status);; esac\n\
                  [ \"$status\" != 255 ] || : > $HOME/reported\nexit $status\n";
    for (name, text) in [("ssh", script), ("me", "private"), ("me.pub", KEY), ("token", "t\n")] {
        std::fs::write(at(name), text).unwrap();
    }
    std::fs::set_permissions(at("ssh"), std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let run = async |args: &[&str]| {
        let mut command = waifuctl(args);
        command.env("HOME", home.path()).env("PATH", format!("{}:/usr/bin:/bin", home.path().display()));
        ended(command).await
    };
    let login = ["login", &cluster.url, "--token-file", &at("token"), "--fingerprint", &cluster.fingerprint];
    assert_eq!(run(&login).await.code, 0);
    let create = ["create", "-t", "tiny", "--ssh-key", &at("me.pub"), "--wait", "cloud-init"];
    std::fs::write(at("status"), "0").unwrap();
    let done = run(&create).await;
    assert_eq!((done.code, done.out.as_str()), (0, "web-1\n"), "{}", done.err);
    assert!(done.err.contains("\ncloud-init done (") && done.err.ends_with("waifuctl ssh web-1\n"), "{}", done.err);
    let calls = std::fs::read_to_string(at("calls")).unwrap();
    let asked = calls.lines().last().unwrap();
    assert!(asked.contains(&at("me")) && asked.ends_with("192.0.2.14 -- cloud-init status --wait"), "{calls}");
    std::fs::write(at("status"), "1").unwrap();
    let failed = run(&create).await;
    assert_eq!((failed.code, failed.out.as_str()), (1, "web-1\n"), "the VM is created anyway");
    assert!(failed.err.contains("error: cloud-init of web-1 failed"), "{}", failed.err);
    std::fs::write(at("status"), "255").unwrap();
    let done = run(&create).await;
    assert!(done.code == 1 && done.err.contains("but its result is unknown"), "{}", done.err);
    assert!(done.err.contains("over SSH: ; waiting for the guest to report\n"), "{}", done.err);
    // The guest has reported by now. The result comes over SSH, also without an ssh option.
    std::fs::write(at("status"), "1").unwrap();
    let wait = ["wait", "web-1", "--for", "cloud-init", "-i", &at("me")];
    assert_eq!((run(&wait[..4]).await.code, run(&wait).await.code), (1, 1));
    std::fs::write(at("status"), "0").unwrap();
    assert_eq!(run(&wait[..4]).await.code, 0);
    assert_eq!(run(&["create", "-t", "tiny", "--wait", "ip", "--no-wait"]).await.code, 2);
}

#[tokio::test]
async fn doctor_reports_problems() {
    let node = |name: &str, alive: bool, version: &str| json!({ "name": name, "role": "voter", "alive": alive, "since": null, "applied": 1, "version": version });
    let fake = Fake::serve(move |line, _| match line {
        "GET /api/v1/cluster" => ok(json!({
            "id": "01010101-0101-4101-8101-010101010101", "cidr": "10.77.0.0/16", "answered_by": "n1", "quorum": true,
            "leader": "n1", "term": 3, "vms": 0, "feature_level": 4,
            "members": [node("n1", true, "0.1.0"), node("n2", true, "0.2.0"), node("n3", false, "0.1.0"), node("n4", true, "0.1.0")],
            "state": { "index": 812, "digest": "9".repeat(64) },
            "advice": [{ "code": "node_silent", "message": "n3 is silent", "remedy": "start it" }]
        })),
        "GET /api/v1/nodes/n1/doctor" => ok(json!({
            "node": "n1", "at": "2026-03-01T12:00:00Z", "version": "0.1.0",
            "findings": [
                { "check": "disk", "verdict": "wrong", "seen": "0 B of 100 GiB free", "means": "guests are paused",
                  "remedy": "make room" },
                { "check": "libvirt", "verdict": "well", "seen": "answers; 2 domains of this cluster" }
            ]
        })),
        "GET /api/v1/nodes/n2/doctor" => refuse(ProblemCode::NodeUnreachable),
        "GET /api/v1/nodes/n4/doctor" => refuse(ProblemCode::NoSuchNode),
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let all = fake.run(&["doctor", "--columns", "subject,check,verdict,seen"]).await;
    assert_eq!(all.code, 1, "{}", all.err);
    let shown = all.out.replace('\t', "|").replace(&fake.endpoint(), "SOCKET");
    let shown: Vec<_> = shown.lines().map(|line| line.split(" s off ").next().unwrap()).collect();
    assert!(shown[4].starts_with("this machine|clock|warning|"), "{shown:?}");
    expect![[r#"
        SOCKET|api|well|n1 answers
        cluster|quorum|well|n1 is the leader
        cluster|versions|warning|nodes run different versions: 0.1.0, 0.2.0
        cluster|node_silent|wrong|n3 is silent
        n1|disk|wrong|0 B of 100 GiB free
        n1|libvirt|well|answers; 2 domains of this cluster
        n2|node|wrong|because
        n4|node|unknown|it does not find itself in the cluster's state"#]]
    .assert_eq(&[&shown[..4], &shown[5..]].concat().join("\n"));
    assert!(
        all.err.contains("n1 disk: try: make room\n") && all.err.ends_with("\n3 problems found, 2 warnings\n"),
        "{}",
        all.err
    );
    let one = fake.run(&["doctor", "--node", "n1", "verdict=well", "-o", "json"]).await;
    assert_eq!(one.code, 1, "filtered problems still count");
    assert_eq!(one.err.lines().last(), Some("no problems found; without the filter: 1 problem found"));
    assert_eq!(serde_json::from_str::<Value>(&one.out).unwrap()[0]["check"], "libvirt");
    let nowhere = ended({
        let mut command = waifuctl(&["doctor"]);
        command.env("WAIFU_HOST", "unix:/nonexistent/api.sock");
        command
    });
    let nowhere = nowhere.await;
    assert_eq!((nowhere.code, nowhere.err.lines().last()), (1, Some("1 problem found")));
    assert!(nowhere.out.contains("there is no such socket"), "{}", nowhere.out);
}
