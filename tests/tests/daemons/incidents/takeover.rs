//! Two of three nodes are lost, or seem to be. `waifud recover` lets the third one continue alone. An old node that comes back is excluded
//! until it discards its own state. If no node is left, `waifud restore` does the same from a backup. The tests run the commands
//! that the messages print.

use crate::support::{key, label, refused, small, text, waifud, with_template};
use anyhow::{Context, Result, ensure};
use std::fs;
use waifud_tests::{
    cluster::{Cluster, SOON, WITHOUT_GUESTS, wait},
    lab::Lab,
};

const DATA: &str = "/var/lib/waifud";
/// A backup on n1, and its password.
const FILE: &str = "/run/waifud/cluster.age";
const SECRET: &str = "/run/waifud/password";

/// Three nodes with one VM each, named after its node.
async fn three_with_vms() -> Result<Cluster> {
    let cluster = with_template(Cluster::start(Lab::plain(3)?, WITHOUT_GUESTS).await?).await?;
    for node in ["n1", "n2", "n3"] {
        let mut request = small(&format!("on-{node}"));
        request.node = Some(node.parse()?);
        cluster.client(1).create_vm(&request, &key(node)).await?;
    }
    Ok(cluster)
}

/// Runs the commands that follow `after` in a message, up to the end of the sentence, and returns what they print.
fn obey(cluster: &mut Cluster, at: usize, message: &str, after: &str) -> Result<String> {
    let (_, rest) = message.split_once(after).with_context(|| format!("no {after:?} in: {message}"))?;
    let commands = rest.lines().next().and_then(|line| line.split(". ").next()).unwrap_or_default();
    let mut printed = String::new();
    for command in commands.split("; ") {
        match command.split_whitespace().collect::<Vec<_>>().as_slice() {
            ["systemctl", "stop", "waifud"] if cluster.daemon(at).is_running() => {
                cluster.daemon(at).terminate(SOON)?;
            }
            ["systemctl", "stop", "waifud"] => {}
            ["systemctl", "start", "waifud"] => cluster.start_daemon(at)?,
            ["waifud", "join", token] => printed += &waifud(cluster, at, &["join", token])?,
            ["waifud", arguments @ ..] => printed += &waifud(cluster, at, &[arguments, &["--yes"]].concat())?,
            _ => printed += &cluster.host(at).exec("sh", ["-c", command])?,
        }
    }
    Ok(printed)
}

async fn join_token(cluster: &Cluster, at: usize) -> Result<String> {
    let create =
        async || cluster.waifuctl(at, &["cluster", "token", "create"]).ok().filter(|made| made.status.success());
    Ok(String::from_utf8(wait("a join token", create).await?.stdout)?.trim().to_owned())
}

/// Waits for a node's advice with this code and word, and returns it.
async fn advice(cluster: &Cluster, at: usize, code: &str, word: &str) -> Result<String> {
    wait(&format!("advice {code} of n{at} with {word}"), async || {
        let advice = cluster.status(at).await.ok()?.advice.into_iter().filter(|advice| advice.code == code);
        let mut messages = advice.map(|advice| format!("{} {}", advice.message, advice.remedy.unwrap_or_default()));
        messages.find(|message| message.contains(word))
    })
    .await
}

/// Waits until a node takes part in a cluster with this number of members and VMs.
async fn works(cluster: &Cluster, at: usize, members: usize, vms: u32) -> Result<()> {
    wait(&format!("n{at} to have {members} members and {vms} VMs"), async || {
        let status = cluster.status(at).await.ok()?;
        (status.members.len() == members && status.vms == vms && status.quorum).then_some(())
    })
    .await?;
    wait("a change through the node", async || label(cluster, at, 7).ok()).await
}

async fn create(cluster: &Cluster, at: usize, name: &str) -> Result<()> {
    let mut request = small(name);
    request.node = Some(format!("n{at}").parse()?);
    wait(name, async || cluster.client(at).create_vm(&request, &key(name)).await.ok()).await.map(drop)
}

/// Writes a backup of the state on n1.
fn back_up(cluster: &Cluster) -> Result<()> {
    let outside = [FILE, SECRET].map(|path| cluster.host(1).path(path));
    fs::write(&outside[1], "correct horse")?;
    let saved = cluster.waifuctl(1, &["cluster", "backup", text(&outside[0]), "--password-file", text(&outside[1])])?;
    ensure!(saved.status.success(), "{saved:?}");
    ensure!(fs::read(&outside[0])?.starts_with(b"age-encryption.org/v1\n"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn last_of_three_nodes_recovers_the_cluster() -> Result<()> {
    let mut cluster = three_with_vms().await?;
    refused(&cluster, 3, &["recover", "--yes"], "must not run")?;
    refused(&cluster, 3, &["run"], "already running")?;
    cluster.daemon(3).terminate(SOON)?;
    refused(&cluster, 3, &["recover", "--yes"], "the cluster works")?;
    cluster.start_daemon(3)?;

    cluster.daemon(1).kill9()?;
    cluster.daemon(2).kill9()?;
    let no_quorum = advice(&cluster, 3, "no_quorum", "1 of 3").await?;
    let printed = obey(&mut cluster, 3, &no_quorum, "on one remaining node: ")?;
    ensure!(
        printed.contains("n3 has all changes up to number") && printed.contains("n1, n2 may have newer"),
        "{printed}"
    );
    works(&cluster, 3, 3, 3).await?;
    let lost = cluster.waifuctl(3, &["node", "remove", "n2", "--force", "--yes"])?;
    ensure!(lost.status.success(), "{lost:?}");

    // Both come back, and are a majority of the old voters. n1 is still a member.
    cluster.start_daemon(1)?;
    cluster.start_daemon(2)?;
    advice(&cluster, 2, "parted", "n3 counts, and n2 is left out").await?;
    let problems = String::from_utf8(cluster.waifuctl(2, &["doctor", "verdict=wrong"])?.stdout)?;
    ensure!(problems.contains("parted"), "{problems}");
    advice(&cluster, 3, "parted", "former nodes still run at 192.0.2.2").await?;
    advice(&cluster, 3, "parted", "changed through n3: on-n2").await?;
    let parted = advice(&cluster, 1, "parted", "changed through n3: on-n2").await?;
    ensure!(parted.contains("n3 counts, and n1 is left out"), "{parted}");
    ensure!(cluster.status(1).await?.members.len() == 3, "n1 keeps its own state");
    let change = ["token", "create", "--role", "viewer"];
    let made =
        wait("a change", async || cluster.waifuctl(1, &change).ok().filter(|made| made.status.success())).await?;
    ensure!(String::from_utf8_lossy(&made.stderr).contains("changes through this node are lost"), "{made:?}");
    let warnings = async |cluster: &Cluster| Some(cluster.client(3).api_tokens().await.ok()?.freshness.warnings);
    wait("n3 to warn", async || warnings(&cluster).await?.pop().filter(|text| text.contains("not rejoined"))).await?;

    cluster.daemon(2).terminate(SOON)?;
    refused(&cluster, 2, &["recover", "--yes"], "n3 goes on without n2")?;
    let removed = refused(&cluster, 2, &["rejoin", "--yes"], "can only join it as a new node")?;
    ensure!(obey(&mut cluster, 1, &parted, "on n1: ")?.contains("revoke them again"));
    works(&cluster, 1, 2, 2).await?;
    wait("the warning to end", async || warnings(&cluster).await.filter(Vec::is_empty)).await?;
    let token = join_token(&cluster, 3).await?;
    obey(&mut cluster, 2, &removed.replace("TOKEN", &token), "then here: ")?;
    works(&cluster, 2, 3, 2).await?;

    // A node that is removed while it runs.
    wait("the removal", async || {
        cluster.waifuctl(3, &["node", "remove", "n2", "--yes"]).ok()?.status.success().then_some(())
    })
    .await?;
    let status = async || waifud(&cluster, 2, &["status"]).unwrap_or_else(|error| error.to_string());
    wait("n2 to report its removal", async || status().await.contains("this node was removed").then_some(())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn living_nodes_rejoin_a_restored_one_in_any_order() -> Result<()> {
    let mut cluster = three_with_vms().await?;
    for _ in 0..2 {
        ensure!(cluster.waifuctl(1, &["token", "create", "--role", "viewer"])?.status.success());
    }
    let tokens = cluster.client(1).api_tokens().await?.value;
    ensure!(cluster.waifuctl(1, &["net", "peer", "add", "laptop"])?.status.success());
    join_token(&cluster, 1).await?;
    back_up(&cluster)?;
    cluster.client(1).revoke_api_token(tokens[0].id).await?;
    create(&cluster, 3, "younger").await?;
    works(&cluster, 1, 3, 4).await?;
    cluster.daemon(1).terminate(SOON)?;
    wait("a change without n1", async || label(&cluster, 2, 1).ok()).await?;
    cluster.client(2).revoke_api_token(tokens[1].id).await?;
    ensure!(cluster.waifuctl(2, &["net", "peer", "delete", "laptop", "--yes"])?.status.success());
    let restore = ["restore", FILE, "--password-file", SECRET, "--yes"];
    refused(&cluster, 1, &restore[..4], "use --yes")?;
    let printed = waifud(&cluster, 1, &restore)?;
    ensure!(printed.contains("laptops that stay deleted: laptop"), "{printed}");
    for words in ["last change is of 2", "newer VMs that it lacks: younger", "warning: the cluster works", "--drill"] {
        ensure!(printed.contains(words), "{words}: {printed}");
    }
    ensure!(printed.contains("It has 3 VMs, 2 tokens, and"), "{printed}");
    let revoked = printed.lines().find(|line| line.contains("tokens that stay revoked")).unwrap_or_default();
    ensure!(tokens.iter().all(|token| revoked.contains(&token.id.to_string())), "{printed}");
    obey(&mut cluster, 1, &printed, "start it: ")?;
    for at in [2, 3] {
        let rejoined = obey(&mut cluster, at, &printed, "that is left: ")?;
        ensure!(rejoined.contains("will follow n1") && rejoined.contains("restore number 1"), "{rejoined}");
    }
    for at in 1..=3 {
        works(&cluster, at, 3, 3).await?;
    }
    // The second time, all nodes have another history than the backup.
    for is_repeated in [false, true] {
        if is_repeated {
            cluster.daemon(1).terminate(SOON)?;
            let printed = waifud(&cluster, 1, &restore)?;
            obey(&mut cluster, 1, &printed, "start it: ")?;
            for at in [2, 3] {
                obey(&mut cluster, at, &printed, "that is left: ")?;
            }
            for at in 1..=3 {
                works(&cluster, at, 3, 3).await?;
            }
        }
        let client = cluster.client(2);
        ensure!(client.api_tokens().await?.value.is_empty() && client.join_tokens().await?.value.is_empty());
        ensure!(client.net_peers().await?.value.is_empty());
    }

    // A damaged replica, then a missing one.
    let raft = cluster.host(3).path(DATA).join("cluster/raft");
    for is_missing in [false, true] {
        cluster.daemon(3).terminate(SOON)?;
        if is_missing {
            fs::remove_dir_all(&raft)?
        } else {
            fs::write(raft.join("log.db"), [7; 4096])?
        }
        let message = refused(&cluster, 3, &["run"], "waifud rejoin")?;
        refused(&cluster, 3, &["recover", "--yes"], "cannot take over")?;
        obey(&mut cluster, 3, &message, "from the other nodes: ")?;
        works(&cluster, 3, 3, 3).await?;
    }

    for at in 1..=3 {
        cluster.daemon(at).terminate(SOON)?;
    }
    refused(&cluster, 1, &["rejoin", "--yes"], "nothing was changed")?;
    ensure!(waifud(&cluster, 1, &["recover", "--dry-run"])?.contains("n1 has all changes"));
    Ok(())
}

/// The image of n3 is the newest, and the others start first.
#[tokio::test(flavor = "multi_thread")]
async fn node_that_contradicts_the_majority_mends_itself() -> Result<()> {
    let mut cluster = three_with_vms().await?;
    for at in 1..=3 {
        cluster.daemon(at).kill9()?;
    }
    for at in 1..=3 {
        cluster.host(at).exec("sh", ["-c", &format!("cd {DATA} && rm -f cluster/ballast && cp -a cluster image")])?;
        cluster.start_daemon(at)?;
    }
    create(&cluster, 3, "between").await?;
    // The others may repeat this term with the same leader. Then only entries beyond theirs can contradict.
    for round in 0..15 {
        wait("a change", async || label(&cluster, 3, round).ok()).await?;
    }
    for at in 1..=3 {
        cluster.daemon(at).kill9()?;
    }
    for at in [1, 2] {
        cluster.host(at).exec("sh", ["-c", &format!("cd {DATA} && rm -r cluster && mv image cluster")])?;
        cluster.start_daemon(at)?;
    }
    // Elections raise the term above that of n3, which could otherwise become the leader.
    for _ in 0..2 {
        works(&cluster, 1, 3, 3).await?;
        cluster.daemon(1).kill9()?;
        cluster.daemon(2).kill9()?;
        cluster.start_daemon(1)?;
        cluster.start_daemon(2)?;
    }
    works(&cluster, 1, 3, 3).await?;
    if cluster.start_daemon(3).is_err() {
        ensure!(cluster.daemon(3).log().contains("was set aside"), "{}", cluster.daemon(3).log());
    }
    cluster.restart_ended_daemon(3)?;
    works(&cluster, 3, 3, 3).await?;
    ensure!(cluster.host(3).path(DATA).join("cluster/raft.before-1/state.db").exists());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_is_restored_on_a_machine_with_another_address() -> Result<()> {
    let mut cluster = three_with_vms().await?;
    // The backup needs no quorum, because every node has the whole state.
    cluster.daemon(2).kill9()?;
    cluster.daemon(3).kill9()?;
    back_up(&cluster)?;
    cluster.start_daemon(2)?;
    cluster.start_daemon(3)?;
    create(&cluster, 3, "younger").await?;

    let membership = cluster.host(1).path(DATA).join("cluster");
    for index in [1, 2] {
        cluster.daemon(index).kill9()?;
        fs::remove_dir_all(cluster.host(index).path(DATA).join("cluster"))?;
    }
    let host = cluster.host(1);
    host.exec("sh", ["-ec", "ip address del 192.0.2.1/24 dev eth0; ip address add 192.0.2.101/24 dev eth0"])?;
    host.exec("sed", ["-i", "/^advertise/d", "/etc/waifud/waifud.toml"])?;
    let wrong = "/run/waifud/wrong";
    fs::write(host.path(wrong), "wrong horse")?;
    refused(&cluster, 1, &["restore", FILE, "--password-file", wrong], "the password is wrong")?;
    let restore = ["restore", FILE, "--password-file", SECRET];
    let message = refused(&cluster, 1, &[&restore[..], &["--name", "n9"]].concat(), "the backup has no node n9")?;
    ensure!(message.contains("n1, n2, n3"), "{message}");
    let drill = waifud(&cluster, 1, &[&restore[..], &["--drill"]].concat())?;
    ensure!(drill.contains("read-only") && !drill.contains("rejoin") && membership.join("drill").exists(), "{drill}");
    fs::remove_dir_all(&membership)?;

    let printed = waifud(&cluster, 1, &restore)?;
    ensure!(printed.contains("waifud runs on n3") && !membership.join("drill").exists(), "{printed}");
    obey(&mut cluster, 1, &printed, "start it: ")?;
    works(&cluster, 1, 3, 3).await?;
    let token = join_token(&cluster, 1).await?;
    obey(&mut cluster, 3, &printed.replace("TOKEN", &token), "that is left: ")?;
    works(&cluster, 3, 3, 3).await
}
