//! A team with a scoped token can manage its own VMs through any node. To the team, other VMs do not exist.

use super::{
    lines::{ctl, shows},
    support::{https_ca, text, three_with_template},
};
use anyhow::{Context, Result};
use std::{fs, path::Path};
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::program,
};

/// The exit code and output of a command.
#[derive(Debug)]
struct CommandOutput {
    code: i32,
    out: String,
    err: String,
}

/// Runs `waifuctl` with the team's token over HTTPS against one node. `files` holds the token and the CA's certificate.
fn team(cluster: &Cluster, node: usize, files: &Path, arguments: &[&str]) -> Result<CommandOutput> {
    let host = cluster.host(node);
    let url = format!("https://{}:7443", host.address());
    let (token, ca) = (files.join("token"), files.join("ca.pem"));
    let mut waifuctl = host.command(program("waifuctl")?);
    waifuctl.args(["-H", &url, "--token-file", text(&token), "--ca-file", text(&ca)]).args(arguments);
    captured(waifuctl.output()?)
}

fn admin(cluster: &Cluster, arguments: &[&str]) -> Result<CommandOutput> {
    captured(cluster.waifuctl(1, arguments)?)
}

fn captured(output: std::process::Output) -> Result<CommandOutput> {
    let code = output.status.code().context("waifuctl was killed")?;
    Ok(CommandOutput { code, out: String::from_utf8(output.stdout)?, err: String::from_utf8(output.stderr)? })
}

/// The arguments that create a small VM.
fn create_arguments<'a>(name: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    let all = ["create", "-t", "disk", "-n", name, "-m", "64M", "-d", "16M", "--no-start"];
    all.iter().chain(more).copied().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn scoped_token_manages_its_vms_and_sees_no_others() -> Result<()> {
    let cluster = three_with_template().await?;
    let dir = tempfile::tempdir()?;
    let token =
        admin(&cluster, &["token", "create", "--role", "operator", "--scope", "team=web", "--for", "team web"])?;
    assert_eq!(token.code, 0, "{token:?}");
    fs::write(dir.path().join("token"), token.out.trim())?;
    fs::write(dir.path().join("ca.pem"), https_ca(&cluster).await?)?;
    let listed = admin(&cluster, &["token", "list", "--columns", "role,scope,for"])?;
    assert_eq!(listed.out, "operator\tteam=web\tteam web\n", "{listed:?}");
    let listed = admin(&cluster, &["token", "list", "-o", "json"])?;
    assert!(listed.out.replace([' ', '\n'], "").contains(r#""scope":{"team":"web"}"#), "{listed:?}");
    let refused = admin(&cluster, &["token", "create", "--role", "admin", "--scope", "team=web"])?;
    assert!(refused.code != 0 && refused.err.contains("scope"), "{refused:?}");

    // The request never goes to the node that owns the VM.
    let theirs = admin(&cluster, &create_arguments("db-1", &["--label", "team=db", "--node", "n2"]))?;
    assert_eq!(theirs.code, 0, "{theirs:?}");
    let team = |node, arguments: &[&str]| team(&cluster, node, dir.path(), arguments);
    wait("the token on every node", async || {
        (1..=3).all(|node| team(node, &["list"]).is_ok_and(|result| result.code == 0)).then_some(())
    })
    .await?;
    let refused = team(1, &create_arguments("web-1", &["--node", "n3"]))?;
    assert!(refused.code != 0 && refused.err.contains("team=web"), "{refused:?}");
    let created = team(1, &create_arguments("web-1", &["--node", "n3", "--label", "team=web"]))?;
    assert_eq!(created.code, 0, "{created:?}");

    for node in 1..=3 {
        let seen = || team(node, &["list", "-o", "name"]);
        wait("the team's VM", async || seen().is_ok_and(|result| result.out == "web-1\n").then_some(())).await?;
        let events = team(node, &["events", "--since", "1h", "--about", "vm", "-o", "json"])?;
        assert!(events.code == 0 && events.out.contains("web-1") && !events.out.contains("db-1"), "{events:?}");
        // The error is the same, word for word, as for a VM that does not exist.
        for verb in [&["show"][..], &["stop"], &["delete", "--yes"], &["logs"], &["label"], &["history"]] {
            let about = |name: &str| {
                let object = if verb == ["history"] { format!("vm/{name}") } else { name.to_owned() };
                let more: &[&str] = if verb == ["label"] { &["a=b"] } else { &[] };
                team(node, &[verb, &[object.as_str()], more].concat())
            };
            let (outside, nowhere) = (about("db-1")?, about("qq-1")?);
            assert_ne!(outside.code, 0, "{verb:?} {outside:?}");
            let expected = nowhere.err.replace("qq-1", "db-1");
            assert_eq!((outside.code, outside.err), (nowhere.code, expected), "{verb:?}");
        }
    }
    let refused = team(2, &["label", "web-1", "team=db"])?;
    assert!(refused.code != 0 && refused.err.contains("team=web"), "{refused:?}");
    for arguments in [
        &["label", "web-1", "tier=1"][..],
        &["rename", "web-1", "web-2"],
        &["template", "list"],
        &["node", "list"],
        &["cluster", "status"],
        &["delete", "web-2", "--yes", "--no-wait"],
    ] {
        let result = team(2, arguments)?;
        assert_eq!(result.code, 0, "{arguments:?} {result:?}");
    }
    for arguments in [&["template", "delete", "disk", "--yes"][..], &["node", "cordon", "n1"], &["token", "list"]] {
        let result = team(2, arguments)?;
        assert_ne!(result.code, 0, "{arguments:?} {result:?}");
    }
    let limits = ["token", "create", "--role", "operator", "--scope", "team=web", "--max-cpus", "1"];
    let limited = admin(&cluster, &limits)?;
    assert_eq!(limited.code, 0, "{limited:?}");
    fs::write(dir.path().join("token"), limited.out.trim())?;
    wait("the token on n2", async || team(2, &["list"]).is_ok_and(|result| result.code == 0).then_some(())).await?;
    let refused = team(2, &create_arguments("web-3", &["--label", "team=web", "-c", "2"]))?;
    assert!(refused.code != 0 && refused.err.contains("quota for VMs with team=web"), "{refused:?}");
    let left = admin(&cluster, &["show", "db-1", "-o", "json"])?;
    assert!(left.out.replace(' ', "").contains("\"generation\":1"), "{left:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn start_order_devices_and_replicas_stay_within_a_scope() -> Result<()> {
    let cluster = &three_with_template().await?;
    let dir = tempfile::tempdir()?;
    let token =
        admin(cluster, &["token", "create", "--role", "operator", "--scope", "team=web", "--max-memory", "130M"])?;
    fs::write(dir.path().join("token"), token.out.trim())?;
    fs::write(dir.path().join("ca.pem"), https_ca(cluster).await?)?;
    let team = |line: &str| team(cluster, 1, dir.path(), &Vec::from_iter(line.split(' ')));
    ctl(cluster, &create_arguments("secret", &["-N", "n1", "--start-after", "app"]).join(" "))?;

    let rest = "kind: vm, template: disk, memory: 64M, disk: 16M, running: false, labels: {team: web}";
    let file = dir.path().join("vms.yaml");
    fs::write(&file, format!("{{name: app, start_after: db, {rest}}}\n---\n{{name: db, {rest}}}"))?;
    let applied = team(&format!("apply -f {} --yes", text(&file)))?;
    assert_eq!(applied.code, 0, "{applied:?}");
    for more in ["", " --dry-run"] {
        let hidden = team(&format!("set app --start-after secret{more}"))?;
        let unknown = team(&format!("set app --start-after absent{more}"))?;
        assert!(hidden.code != 0 && hidden.err == unknown.err.replace("absent", "secret"), "{hidden:?} {unknown:?}");
    }
    assert!(team("replicate app")?.err.contains("quota"));
    assert!(ctl(cluster, "set secret --start-after later")?.contains("there is no VM later"));
    ctl(cluster, "set app --start-after db,secret")?;
    ctl(cluster, "rename secret secret-x")?;
    for line in ["show app", "list", "history app", "set app --start-after= --dry-run", "set app --start-after="] {
        let read = team(&format!("{line} -o json"))?;
        assert!(read.code == 0 && !read.out.contains("secret"), "{read:?}");
    }
    assert!(ctl(cluster, "show app -o json")?.contains(r#""secret-x""#));

    let shared = tempfile::tempdir_in("/var/tmp")?;
    assert_eq!(admin(cluster, &["device", "add", "files", "--node", "n1", "--dir", "/absent"])?.code, 2);
    cluster.host(1).exec("mount", ["--rbind", "-o", "nosuid,nodev", text(shared.path()), text(shared.path())])?;
    ctl(cluster, &format!("device add files --node n1 --dir {}", text(shared.path())))?;
    for line in ["device list", "node show n1 -o json", "events --since 1h -o json", "doctor -o json"] {
        assert!(!team(line)?.out.contains(text(shared.path())), "{line}");
    }

    // A replica counts only if the team has asked for it.
    ctl(cluster, "safety set -l team=web --replica 1m")?;
    shows(cluster, "show app", "by a rule: replica").await?;
    let grown = team("resize db --memory 66M")?;
    assert_eq!(grown.code, 0, "{grown:?}");
    assert!(team("replicate app --every 1h")?.err.contains("quota"));
    Ok(())
}
