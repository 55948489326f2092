//! A real Debian with a database that writes all the time is backed up, and continues on another node as the same machine.

use super::{Bench, OBSERVER, PLAIN, finished};
use crate::{
    guest::Guest,
    support::{ctl, until},
};
use anyhow::Result;
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::wait,
    lab::{BackupTargets, debian_image},
};

/// Moves money between two SQLite files on two disks, each time in one transaction.
const BANK: &str = "import sqlite3, sys
db = sqlite3.connect('/home/tester/a.db', isolation_level=None)
db.execute('ATTACH ? AS b', ['/mnt/b.db'])
if sys.argv[1] == 'check':
    print(db.execute('PRAGMA integrity_check').fetchall(), db.execute('SELECT sum(n), count(*) > 0 FROM (SELECT n FROM t UNION ALL SELECT n FROM b.t)').fetchall())
    sys.exit()
db.executescript('CREATE TABLE t (n); CREATE TABLE b.t (n)')
while True:
    db.executescript('BEGIN; INSERT INTO main.t VALUES (-1); INSERT INTO b.t VALUES (1); COMMIT')
";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; tests/lab/test.sh incidents runs it"]
async fn database_and_identity_survive_the_loss_of_the_node() -> Result<()> {
    let mut targets = BackupTargets::new()?;
    let bench = Bench::start(&debian_image()?).await?;
    let cluster = &bench.cluster;
    let original = bench.check(&[PLAIN]).await?.remove(0);
    let on = |guest: &Guest, command: &str| bench.key.run(cluster.host(OBSERVER), "tester", &guest.ip, command);
    let identity =
        "cat /etc/hostname /etc/machine-id /etc/ssh/ssh_host_ed25519_key.pub /var/lib/cloud/data/instance-id";
    let before = on(&original, identity)?;
    ctl(cluster, 1, &["disk", "add", "web-1", "data", "256M"])?;
    wait("the data disk", async || on(&original, "sudo mkfs.ext4 -q /dev/vdb && sudo mount /dev/vdb /mnt").ok())
        .await?;
    on(
        &original,
        &format!("sudo rm /var/lib/ran; cat > bank.py << 'END'\n{BANK}END\nsudo systemd-run python3 $PWD/bank.py run"),
    )?;
    wait("the first transaction", async || on(&original, "[ -s /mnt/b.db ]").ok()).await?;

    let rest = targets.rest(cluster.host(OBSERVER), false)?;
    ctl(cluster, 1, &["backup", "target", "add", "nas", &rest, "--yes"])?;
    ctl(cluster, 1, &["backup", "create", "web-1"])?;
    ctl(cluster, 1, &["backup", "create", "web-1"])?;
    let backups = cluster.client(1).backups(&Default::default()).await?.value;
    assert!(
        backups[1].guest == "frozen" && backups[1].added.as_bytes() < backups[0].added.as_bytes() / 4,
        "{backups:?}"
    );
    assert_eq!(ctl(cluster, 1, &["backup", "get", "web-1:/home/tester/bank.py"])?, BANK);

    cluster.host(2).cut_power()?;
    wait("a leader", async || ctl(cluster, 1, &["backup", "restore", "web-1", "--dry-run"]).ok()).await?;
    ctl(cluster, 1, &["backup", "restore", "web-1", "-N", "n1", "--yes", "--timeout", "20m"])?;
    let restored = Guest::of(cluster, &until(&cluster.client(1), "web-1", VmState::Running).await?)?;
    finished(cluster, &restored, 1)?;
    assert_eq!(on(&restored, identity)?, before);
    let checked = on(&restored, "[ ! -e /var/lib/ran ] && sudo mount /dev/vdb /mnt && sudo python3 bank.py check")?;
    assert_eq!(checked, "[('ok',)] [(0, 1)]\n");
    ctl(cluster, 1, &["stop", "web-1", "--force"])?;
    ctl(cluster, 1, &["backup", "verify", "web-1", "--boot"]).map(drop)
}
