//! How long `waifuctl apply` takes for large files. These tests only print times:
//!
//! ```text
//! tests/lab/only.sh tests --test daemons apply_speed:: -- --include-ignored --nocapture --test-threads 1
//! ```

use super::{
    lines::ctl,
    support::{text, with_template},
};
use anyhow::{Result, ensure};
use std::{fs, time::Instant};
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS},
    lab::Lab,
};

/// The subnets of four nodes have addresses for 1,012 VMs.
async fn four() -> Result<Cluster> {
    let settings = format!("disk = \"1T\"\n{WITHOUT_GUESTS}");
    with_template(Cluster::start(Lab::plain(4)?.with_much_memory()?, &settings).await?).await
}

/// Plans and applies the documents, and then does both again.
#[expect(clippy::print_stdout, reason = "the times are its result")]
fn measure(cluster: &Cluster, what: &str, documents: &[String]) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("all.yaml");
    fs::write(&file, documents.join("\n---\n"))?;
    for state in ["all new", "all exist"] {
        for verb in ["apply --dry-run", "apply"] {
            let began = Instant::now();
            let output = ctl(cluster, &format!("{verb} -f {}", text(&file)))?;
            println!("{what}, {state}: {verb} takes {:.1} s", began.elapsed().as_secs_f64());
            let is_unchanged = output.contains(&format!("{} unchanged", documents.len()));
            ensure!(is_unchanged == (state == "all exist"), "{output}");
        }
    }
    Ok(())
}

/// Each VM has a forward and a rule. Half of the forwards name networks, and the others have a rule that admits everyone.
async fn of_each_kind(count: usize) -> Result<()> {
    let documents = (0..count).flat_map(|n| {
        let (clients, rule) = match n % 2 {
            0 => ("", "ports: 80".to_owned()),
            _ => (", from: [192.0.2.0/24]", format!("ports: 5432, from: {{app: a{}}}", n - 1)),
        };
        [
            format!("{{kind: vm, name: vm-{n}, template: disk, memory: 64M, disk: 16M, running: false, labels: {{app: a{n}}}}}"),
            format!("{{kind: forward, vm: vm-{n}, ports: \"{}:80\"{clients}}}", 10_000 + n),
            format!("{{kind: rule, to: {{app: a{n}}}, {rule}}}"),
        ]
    });
    measure(&four().await?, &format!("{count} of each kind"), &Vec::from_iter(documents))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn hundred_of_each_kind() -> Result<()> {
    of_each_kind(100).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn thousand_of_each_kind() -> Result<()> {
    of_each_kind(1000).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn forwards_to_one_vm() -> Result<()> {
    let cluster = four().await?;
    ctl(&cluster, "create -t disk -n web -m 64M -d 16M --no-start")?;
    let documents = (10_000..10_500).map(|port| format!("{{kind: forward, vm: web, ports: \"{port}:80\"}}"));
    measure(&cluster, "500 forwards", &Vec::from_iter(documents))
}
