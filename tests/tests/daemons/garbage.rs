//! Invalid peers on the cluster's port: old TLS, random data, a node of another cluster, and joins with a bad token. All are rejected, and the
//! cluster keeps working.

use super::support::{key, small, three_with_template};
use anyhow::Result;
use std::process::Stdio;
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS},
    lab::Lab,
};

/// Sends 200 random datagrams to another host. Half of them start like a QUIC packet.
const NOISE: &str = r#"
import os, socket, sys
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
for i in range(200):
    head = b"\xc3\x00\x00\x00\x01" if i % 2 else b""
    s.sendto(head + os.urandom(1200 if i % 3 else 40), (sys.argv[1], 7443))
"#;

#[tokio::test(flavor = "multi_thread")]
async fn cluster_works_beside_invalid_peers() -> Result<()> {
    let cluster = three_with_template().await?;
    only_tls_1_3_is_spoken(&cluster)?;
    random_datagrams_are_ignored(&cluster).await?;
    node_of_another_cluster_cannot_connect(&cluster).await
}

fn only_tls_1_3_is_spoken(cluster: &Cluster) -> Result<()> {
    let address = format!("{}:7443", cluster.host(1).address());
    let greet = |version: &str| {
        let mut command = cluster.host(1).command("openssl");
        command.args(["s_client", "-connect", &address, "-brief", version]).stdin(Stdio::null()).output()
    };
    let accepted = greet("-tls1_3")?;
    let stderr = String::from_utf8_lossy(&accepted.stderr);
    assert!(stderr.contains("TLSv1.3"), "{stderr}");
    let refused = greet("-tls1_2")?;
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && stderr.contains("alert protocol version"), "{stderr}");
    Ok(())
}

async fn random_datagrams_are_ignored(cluster: &Cluster) -> Result<()> {
    let before = cluster.status(1).await?;
    cluster.host(2).exec("python3", ["-c", NOISE, &cluster.host(1).address().to_string()])?;
    cluster.client(1).create_vm(&small("still-here"), &key("k")).await?;
    let after = cluster.status(1).await?;
    assert_eq!((before.term, before.leader), (after.term, after.leader), "the leader is unchanged");
    assert!(after.members.iter().all(|m| m.alive));
    Ok(())
}

/// A node of another cluster has the same name and configuration as a member, but not its key.
async fn node_of_another_cluster_cannot_connect(cluster: &Cluster) -> Result<()> {
    let mut other = Cluster::start(Lab::plain(1)?, WITHOUT_GUESTS).await?;
    // Otherwise its temporary files vanish while they are copied.
    other.daemon(1).kill9()?;
    // Its whole state is copied to a host of the first cluster, and a second daemon is started there with it.
    let stolen = other.host(1).path("/var/lib/waifud/cluster");
    assert!(stolen.is_dir());
    let host = cluster.host(2);
    let target = host.path("/var/lib/waifud-stranger");
    std::fs::create_dir_all(&target)?;
    let copied = std::process::Command::new("cp").arg("-a").arg(&stolen).arg(target.join("cluster")).status()?;
    assert!(copied.success());
    let before = cluster.status(1).await?;
    let mut stranger = host.spawn(
        waifud_tests::lab::program("waifud")?,
        [
            "run",
            "--data-dir",
            target.to_str().expect("a path in UTF-8"),
            "--listen",
            "0.0.0.0:7555",
            "--api-listen",
            "0.0.0.0:7556",
            "--api-socket",
            "/run/waifud/stranger.sock",
            "--hypervisor-uri",
            "test:///default",
        ],
    )?;
    // When its API socket answers, it has already tried to connect to the members it knows.
    waifud_tests::lab::eventually("the foreign node", waifud_tests::cluster::SOON, || {
        std::os::unix::net::UnixStream::connect(host.path("/run/waifud/stranger.sock")).ok()
    })?;
    cluster.client(1).create_vm(&small("also-here"), &key("k2")).await?;
    let after = cluster.status(1).await?;
    assert_eq!(before.members.len(), after.members.len());
    assert!(stranger.is_running());
    stranger.terminate(std::time::Duration::from_secs(10))?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn join_with_an_invalid_or_used_token_fails() -> Result<()> {
    let cluster = Cluster::start(Lab::plain(2)?, WITHOUT_GUESTS).await?;
    let waifud = waifud_tests::lab::program("waifud")?;
    let token = String::from_utf8(cluster.waifuctl(1, &["cluster", "token", "create"])?.stdout)?;
    let try_join = |token: &str, name: &str, dir: &str| {
        let output = cluster
            .host(2)
            .command(&waifud)
            .args(["join", "--name", name, "--advertise", "192.0.2.2:7600", "--data-dir", dir, token.trim()])
            .output()?;
        Ok::<_, anyhow::Error>((output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned()))
    };
    let mut mistyped = token.trim().to_owned();
    let last = if mistyped.pop() == Some('A') { 'B' } else { 'A' };
    mistyped.push(last);
    let (joined, stderr) = try_join(&mistyped, "late", "/var/lib/waifud/a")?;
    assert!(!joined && stderr.contains("token"), "{stderr}");

    let (joined, stderr) = try_join(&token, "n1", "/var/lib/waifud/b")?;
    assert!(!joined && stderr.contains("n1"), "the error names the taken name: {stderr}");
    assert_eq!(cluster.status(1).await?.members.len(), 2, "a failed join leaves nothing behind");

    let (joined, stderr) = try_join(&token, "late", "/var/lib/waifud/b")?;
    assert!(joined, "the token is still valid for another try with a free name: {stderr}");
    let (joined, stderr) = try_join(&token, "later", "/var/lib/waifud/c")?;
    assert!(!joined && stderr.contains("used up"), "{stderr}");
    Ok(())
}
