//! Tests of `waifuctl run`.

use crate::fake::{DEADLINE, Ended, Fake, Reply, created, ok, refuse, vm};
use http_body_util::Full;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{
    os::unix::fs::PermissionsExt as _,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use waifud_api::problem::ProblemCode;

const CREATE: &str = "POST /api/v1/vms";
const EXEC: &str = "POST /api/v1/vms/job/exec";
const DELETE: &str = "DELETE /api/v1/vms/ec270707-0707-4707-8707-070707070707?now=true";

/// A cluster whose guest prints its input and ends with 3. `special` may answer in its place.
fn cluster(special: impl Fn(&str, &Value) -> Option<Reply> + Send + Sync + 'static) -> Fake {
    let is_deleted = AtomicBool::new(false);
    Fake::serve(move |line, body| {
        let body = serde_json::from_slice(body).unwrap_or(Value::Null);
        special(line, &body).unwrap_or_else(|| match line {
            "GET /api/v1/session" => {
                ok(json!({ "name": "ci", "role": "operator", "scope": { "job": "ci" }, "cookie": false }))
            }
            "GET /api/v1/cluster" => crate::contexts::status(0),
            CREATE => {
                let mut created = created("job");
                created["vm"]["expires_at"] = json!("2099-03-01T14:00:00Z");
                ok(created)
            }
            EXEC => {
                let out = json!({ "type": "stdout", "data": body["stdin"].as_str().unwrap_or_default() });
                Reply::new(Full::from(format!("{out}\n{}\n", json!({ "type": "exited", "code": 3 }))))
            }
            DELETE => {
                is_deleted.store(true, Ordering::Relaxed);
                ok(vm("job", "deleting"))
            }
            _ if is_deleted.load(Ordering::Relaxed) => refuse(ProblemCode::NoSuchVm),
            "GET /api/v1/vms/job" => ok(vm("job", "running")),
            _ if line.contains("/file?") => Reply::new(Full::from("result")),
            _ => refuse(ProblemCode::NoSuchEndpoint),
        })
    })
}

async fn run(fake: &Fake, options: &str) -> Ended {
    fake.run(&Vec::from_iter(format!("run -t tiny {options} -- job").split_whitespace())).await
}

fn has_deleted(fake: &Fake) -> bool {
    fake.asked().iter().any(|line| line == DELETE)
}

#[tokio::test]
async fn input_output_files_and_exit_code_pass_through() {
    let has_asked = AtomicBool::new(false);
    let fake = cluster(move |line, _| {
        (line == EXEC && !has_asked.swap(true, Ordering::Relaxed)).then(|| refuse(ProblemCode::NotRunning))
    });
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("src"), "x").unwrap();
    let mut command =
        fake.command(&["run", "-t", "tiny", "--copy-in", "src:/root/", "--copy-out", "/root/out:.", "--", "cat"]);
    let mut child = command.current_dir(dir.path()).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"hello").await.unwrap();
    let ended = Ended::from(tokio::time::timeout(DEADLINE, child.wait_with_output()).await.unwrap().unwrap());
    assert_eq!((ended.code, &*ended.out), (3, "hello"), "{}", ended.err);
    assert_eq!(std::fs::read_to_string(dir.path().join("out")).unwrap(), "result");
    assert_eq!(dir.path().join("out").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let asked = fake.asked();
    let writes = asked.iter().filter(|line| !line.starts_with("GET")).map(|line| line.split("&mode").next().unwrap());
    let push = "PUT /api/v1/vms/job/file?path=%2Froot%2Fsrc";
    assert_eq!(Vec::from_iter(writes), [CREATE, EXEC, EXEC, push, EXEC, DELETE]);
}

#[tokio::test]
async fn defaults_yield_to_the_limits_of_the_token() {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&requests);
    let fake = cluster(move |line, body| {
        if line == CREATE {
            seen.lock().push(format!("{} {} {}", body["labels"], body["outside"], body["expires"]));
            return Some(refuse(ProblemCode::NotAllowed));
        }
        let session = json!({ "name": "ci", "role": "operator", "scope": { "job": "ci" }, "cookie": false,
            "outside": "internet", "max_life": "1h" });
        (line == "GET /api/v1/session").then(|| ok(session))
    });
    for options in ["--timeout 30m", "", "--outside all --expires 1d"] {
        assert_eq!(run(&fake, options).await.code, 9);
    }
    let expected = [r#"{"job":"ci"} "internet" "45m""#, r#"{"job":"ci"} "internet" "1h""#, r#"{"job":"ci"} null "1d""#];
    assert_eq!(*requests.lock(), expected);
}

#[tokio::test]
async fn vm_is_deleted_after_every_failure() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().display();
    for (failing, options, code, advice) in [
        (EXEC, "--boot-timeout 1s".to_owned(), 1, "waifuctl template add tiny-agent --from-vm base"),
        ("PUT", format!("--copy-in {path}:/a"), 7, "because"),
        (DELETE, String::new(), 3, "job may still exist; it expires at 2099-03-0"),
    ] {
        let fake = cluster(move |line, _| line.starts_with(failing).then(|| refuse(ProblemCode::NotRunning)));
        let ended = run(&fake, &options).await;
        assert!(ended.code == code && ended.err.contains(advice) && has_deleted(&fake), "{failing}: {ended:?}");
    }
}

#[tokio::test]
async fn vm_is_deleted_after_a_signal_at_any_moment() {
    for (moment, signal, code) in
        [(CREATE, "-INT", 130), ("GET /api/v1/vms/job", "-INT", 130), (EXEC, "-TERM", 143), (DELETE, "-INT", 3)]
    {
        let pid = Arc::new(AtomicU32::new(0));
        let target = Arc::clone(&pid);
        let fake = cluster(move |line, _| {
            if line == moment
                && let pid @ 1.. = target.swap(0, Ordering::Relaxed)
            {
                assert!(
                    std::process::Command::new("kill").args([signal, &pid.to_string()]).status().unwrap().success()
                );
            }
            None
        });
        let child = fake.command(&["run", "-t", "tiny", "--", "job"]).spawn().unwrap();
        pid.store(child.id().unwrap(), Ordering::Relaxed);
        let ended = Ended::from(tokio::time::timeout(DEADLINE, child.wait_with_output()).await.unwrap().unwrap());
        assert!(ended.code == code && has_deleted(&fake), "{moment}: {ended:?}");
    }
}

#[tokio::test]
async fn mistakes_are_found_before_any_request() {
    let fake = cluster(|_, _| None);
    for options in [
        "--protect",
        "--count 2",
        "--copy-in /nonexistent:/a",
        "--copy-in /:/a",
        "--copy-out /a:-",
        "--copy-out /a:/nonexistent/b",
    ] {
        assert_eq!(run(&fake, options).await.code, 2, "{options}");
    }
    assert_eq!(fake.run(&["run", "-t", "tiny", "ls"]).await.code, 2);
    assert_eq!(fake.asked(), Vec::<String>::new());
}

#[tokio::test]
async fn closed_pipe_is_no_success_of_a_command() {
    let lines = "{\"type\":\"stdout\",\"data\":\"UEFTUwo=\"}\n{\"type\":\"exited\",\"code\":0}\n";
    let fake = cluster(move |line, _| (line == EXEC).then(|| Reply::new(Full::from(lines))));
    for line in ["file pull job:/a -", "exec job -- job", "run -t tiny -- job"] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let child = fake.command(&Vec::from_iter(line.split(' '))).stdout(writer).spawn().unwrap();
        let ended = Ended::from(tokio::time::timeout(DEADLINE, child.wait_with_output()).await.unwrap().unwrap());
        assert_eq!(ended.code, 141, "{line}: {}", ended.err);
    }
    assert!(has_deleted(&fake));
}

#[tokio::test]
async fn vm_is_kept_after_a_failed_copy() {
    let fake = cluster(|line, _| line.contains("/file?").then(|| refuse(ProblemCode::NotRunning)));
    let file = tempfile::NamedTempFile::new().unwrap();
    let ended = run(&fake, &format!("--copy-out /a:{}", file.path().display())).await;
    assert!(ended.code == 3 && ended.err.contains("job is kept") && !has_deleted(&fake), "{ended:?}");
}

#[tokio::test]
async fn part_of_a_file_replaces_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (socket, local) = (dir.path().join("api.sock"), dir.path().join("app.deb"));
    std::fs::write(&local, "old").unwrap();
    let listener = tokio::net::UnixListener::bind(&socket).unwrap();
    let server = tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\npart").await.unwrap();
        }
    });
    let mut pull = crate::fake::waifuctl(&["file", "pull", "job:/a", local.to_str().unwrap()]);
    pull.env("WAIFU_HOST", format!("unix:{}", socket.display()));
    let ended = crate::fake::ended(pull).await;
    server.abort();
    assert!(ended.code != 0 && ended.err.contains("app.deb is unchanged"), "{ended:?}");
    assert_eq!((std::fs::read(&local).unwrap(), std::fs::read_dir(&dir).unwrap().count()), (b"old".to_vec(), 2));
}

#[tokio::test]
async fn expiry_is_extended_while_the_job_runs() {
    const BY_ID: &str = "/api/v1/vms/ec270707-0707-4707-8707-070707070707";
    let extension = Arc::new(Mutex::new(None));
    let seen = Arc::clone(&extension);
    let fake = cluster(move |line, body| {
        let mut seen = seen.lock();
        if line == format!("PATCH {BY_ID}") {
            *seen = Some(body["expires"].clone());
        }
        let mut job = vm("job", "running");
        job["expires_at"] = json!(if seen.is_some() { "2099-03-01T14:00:00Z" } else { "2001-03-01T14:00:00Z" });
        match line {
            CREATE => {
                let mut created = created("job");
                created["vm"] = job;
                Some(ok(created))
            }
            // The job goes on only after the extension.
            EXEC if seen.is_none() => Some(refuse(ProblemCode::NotRunning)),
            _ if line.ends_with(BY_ID) && (line.starts_with("PATCH") || seen.is_none()) => Some(ok(job)),
            _ => None,
        }
    });
    let ended = run(&fake, "").await;
    assert!(ended.code == 3 && has_deleted(&fake) && !ended.err.contains("has expired"), "{ended:?}");
    assert_eq!(*extension.lock(), Some(json!("75m")));
}

#[tokio::test]
async fn screen_is_not_offered_to_other_machines_unasked() {
    let ended = cluster(|_, _| None).run(&["vnc", "job", "--listen", "0.0.0.0:0"]).await;
    assert!(ended.code == 2 && ended.err.contains("--anyone"), "{ended:?}");
}
