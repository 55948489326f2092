//! Two hosts and a witness that can start no other program.

use super::{
    backups::{add_target, check_content, with_vm},
    support::{disk_image, label, text},
};
use anyhow::{Result, ensure};
use waifud_api::{device::DeviceChoice, node::NodeRole, problem::ProblemCode};
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::{BackupTargets, Lab},
};

const WITNESS: usize = 3;

/// Runs a command through the witness, and returns all that it prints.
fn ask(cluster: &Cluster, line: &str, succeeds: bool) -> Result<String> {
    let output = cluster.waifuctl(WITNESS, &Vec::from_iter(line.split(' ')))?;
    let said = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.success() == succeeds, "{line}: {said}");
    Ok(said)
}

async fn two_hosts_and_a_witness() -> Result<Cluster> {
    let mut cluster = Cluster::start_on(Lab::plain(3)?, 2, WITHOUT_GUESTS).await?;
    cluster.join_as_witness(WITNESS, 1)?;
    all_vote(&cluster).await.map(|()| cluster)
}

async fn all_vote(cluster: &Cluster) -> Result<()> {
    for asked in 1..=3 {
        let has_three = async || {
            let members = cluster.status(asked).await.ok().filter(|status| status.quorum)?.members;
            (members.iter().filter(|member| member.alive && member.role != NodeRole::Learner).count() == 3)
                .then_some(())
        };
        wait("all three to vote", has_three).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn either_host_may_be_off() -> Result<()> {
    let mut cluster = two_hosts_and_a_witness().await?;
    for (off, on) in [(1, 2), (2, 1), (1, 2), (WITNESS, 1)] {
        cluster.daemon(off).kill9()?;
        wait("a change", async || label(&cluster, on, off).ok()).await?;
        wait("a host to lead", async || cluster.leader(on).await.ok().filter(|node| ![off, WITNESS].contains(node)))
            .await?;
        cluster.start_daemon(off)?;
        wait("it to take part", async || label(&cluster, off, on).ok()).await?;
    }
    all_vote(&cluster).await?;
    ask(&cluster, "node remove n2 --yes", true)?;
    let is_alone = async || {
        (cluster.client(1).node(&"n3".parse().ok()?).await.ok()?.value.role == NodeRole::Learner).then_some(())
    };
    wait("the last host to vote alone", is_alone).await?;
    cluster.daemon(WITNESS).kill9()?;
    wait("a change without the witness", async || label(&cluster, 1, 0).ok()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn witness_accepts_every_request_and_keeps_nothing() -> Result<()> {
    let cluster = two_hosts_and_a_witness().await?;
    let targets = BackupTargets::new()?;
    let cluster = with_vm(cluster, &targets).await?;
    let node = cluster.client(1).node(&"n3".parse()?).await?.value;
    assert!(node.witness && node.cordoned, "{node:?}");
    for line in ["create -t disk -n web -N n3", "migrate db --to n3", "replicate db --to n3", "node uncordon n3"] {
        assert!(ask(&cluster, line, false)?.contains("is a witness"), "{line}");
    }
    let choice = DeviceChoice { kind: "dir".to_owned(), id: "/srv".to_owned(), replace: false };
    let refusal = cluster.client(1).add_device(&node.name, &"files".parse()?, choice).await.err();
    let problem = refusal.as_ref().and_then(|error| error.problem());
    let is_right =
        problem.is_some_and(|found| found.code == ProblemCode::Invalid && found.detail.contains("is a witness"));
    assert!(is_right, "{refusal:?}");
    ask(&cluster, "node evacuate n3 --yes", true)?;
    ask(&cluster, "node restore n3", true)?;
    assert!(ask(&cluster, "node list", true)?.contains("alive,witness"));
    assert!(cluster.client(1).node(&node.name).await?.value.cordoned);

    let directory = tempfile::tempdir()?;
    ask(&cluster, &format!("template add other --file {}", text(&disk_image(directory.path())?)), true)?;
    add_target(&cluster, &targets, "nas", &targets.text("nas"))?;
    ask(&cluster, "backup create db", true)?;
    ask(&cluster, "backup create --cluster", true)?;
    for host in [1, 2] {
        ask(&cluster, &format!("backup restore db --as db-{host} --node n{host} --no-start"), true)?;
        check_content(&cluster, &targets, host, &format!("db-{host}")).await?;
    }
    assert!(!ask(&cluster, "disk list --unclaimed", true)?.contains("n3"));
    let report = cluster.client(1).node_doctor(&node.name).await?.value;
    assert!(report.findings.iter().all(|finding| finding.remedy.is_none()), "{report:?}");
    assert_eq!(cluster.host(WITNESS).exec("find", ["/var/lib/waifud/images", "-type", "f", "-size", "+1"])?, "");
    Ok(())
}
