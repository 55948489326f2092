//! Alerts, as a real ntfy and a real SMTP server get them. The servers run on n1, and outlive its daemon.

use crate::{
    lines::ctl,
    support::{label, with_template},
};
use anyhow::{Context as _, Result};
use std::{
    cell::RefCell,
    time::{Duration, Instant},
};
use waifud_tests::{
    cluster::{Cluster, SOON, WITHOUT_GUESTS, wait},
    lab::{Lab, Process, ShiftedClock},
};

/// An hour passes in this time, while a message is awaited.
const HOUR: Duration = Duration::from_secs(5);

struct Reader {
    /// Prints what arrives at ntfy.
    subscriber: Process,
    clock: RefCell<(ShiftedClock, Instant)>,
}

impl Reader {
    fn count(&self, title: &str) -> usize {
        self.subscriber.log().matches(&format!("\"title\":\"waifud: {title}\"")).count()
    }

    /// Lets hours pass until a message has this title, and returns its line.
    async fn gets(&self, title: &str) -> Result<String> {
        let arrived = wait(title, async || {
            let (clock, moved) = &mut *self.clock.borrow_mut();
            if moved.elapsed() > HOUR {
                clock.advance(1).ok()?;
                *moved = Instant::now();
            }
            self.subscriber.log().lines().rfind(|line| line.contains(&format!("waifud: {title}\""))).map(str::to_owned)
        });
        arrived.await.with_context(|| self.subscriber.log())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ntfy and aiosmtpd: tests/lab/contract.sh tools"]
async fn each_problem_is_told_once_and_its_end_too() -> Result<()> {
    let lab = Lab::plain(4)?;
    let clock = ShiftedClock::new(&lab)?;
    let mut cluster = with_template(Cluster::start_with_clock(lab, WITHOUT_GUESTS, &clock).await?).await?;
    let address = cluster.host(1).address();
    let url = format!("http://{address}:8090");
    let _ntfy =
        cluster.host(1).spawn("ntfy", ["serve", "--listen-http", ":8090", "--visitor-request-limit-burst", "9999"])?;
    let topics = format!("{url}/rack,beat/json?since=all");
    let subscriber = cluster.host(1).spawn("curl", ["-sN", "--retry", "20", "--retry-connrefused", &topics])?;
    let reader = Reader { subscriber, clock: RefCell::new((clock, Instant::now())) };
    ctl(&cluster, &format!("notify set --ntfy {url}/rack --heartbeat {url}/beat/trigger"))?;
    assert!(!ctl(&cluster, "notify show")?.contains("rack"));
    wait("the test message", async || ctl(&cluster, "notify test").ok()).await?;
    ctl(&cluster, &format!("notify set --mail-to me@example.org --mail-server smtp://{address}:8025"))?;
    ctl(&cluster, "create -t disk -n db -N n4 -m 64M -d 16M --no-start")?;

    // n3 is stopped on purpose, and n4 dies. The mail server is down at first.
    cluster.daemon(3).terminate(SOON)?;
    cluster.daemon(4).kill9()?;
    assert!(reader.gets("node n4 does not answer").await?.contains("VMs on n4: db."));
    let mail =
        cluster.host(1).spawn("env", ["PYTHONUNBUFFERED=1", "aiosmtpd", "--nosetuid", "--listen", "0.0.0.0:8025"])?;
    cluster.start_daemon(3)?;
    wait("the mail", async || mail.log().contains("Subject: waifud: node n4 does not answer").then_some(())).await?;

    // Another leader repeats nothing.
    let leader = cluster.leader(1).await?;
    cluster.daemon(leader).kill9()?;
    reader.gets(&format!("node n{leader} does not answer")).await?;
    for node in [leader, 4] {
        cluster.start_daemon(node)?;
    }
    reader.gets("over: node n4 does not answer").await?;
    reader.gets(&format!("over: node n{leader} does not answer")).await?;
    assert_eq!([reader.count("node n4 does not answer"), reader.count("over: node n4 does not answer")], [1, 1]);
    assert_eq!(reader.count("node n3 does not answer"), usize::from(leader == 3));

    // Without a quorum, only the node itself can remember what it has told.
    for node in 1..=3 {
        cluster.daemon(node).kill9()?;
    }
    reader.gets("n4 has no quorum").await?;
    cluster.daemon(4).kill9()?;
    cluster.start_daemon(4)?;
    let disk = "/var/lib/waifud/images";
    cluster.host(4).exec(
        "sh",
        ["-ec", &format!("mount -t tmpfs -o size=1m full {disk}; head -c 1000k /dev/zero > {disk}/fill")],
    )?;
    reader.gets(&format!("{disk} on n4 is almost full")).await?;
    for node in 1..=3 {
        cluster.start_daemon(node)?;
    }
    wait("a quorum", async || label(&cluster, 1, 1).ok()).await?;
    reader.gets("over: n4 has no quorum").await?;
    assert_eq!(reader.count("n4 has no quorum"), 1, "{}", reader.subscriber.log());
    // The first call was that of the test.
    wait("a heartbeat", async || (reader.subscriber.log().matches("triggered").count() > 1).then_some(())).await
}
