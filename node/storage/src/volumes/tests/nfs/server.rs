//! The fence on the kernel's NFS server, with `qemu-io` as a guest that writes numbered blocks. `tests/lab/nfs-fence` mounts the share
//! for two hosts, and has the commands that cut the first one off.

use super::{failed_over, node, ownership};
use crate::volumes::{
    ImageOwnership, VolumeError, Volumes as _,
    tests::fixture::{Node, run, tested},
    work::unique,
};
use std::{
    io::{BufRead as _, BufReader, Write as _},
    path::Path,
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};
use waifud_model::{size::ByteSize, vm::Vm};

const BLOCK: u64 = 4096;
/// What the new guest writes. No number of a block is like it.
const LATER: u64 = 0xff;

struct Guest {
    process: Child,
    acknowledged: Arc<AtomicU64>,
    /// Ends at the first write that fails.
    writer: JoinHandle<()>,
}

const fn pattern(block: u64) -> u64 {
    block % 250 + 1
}

fn server(command: &str) {
    run("./run", &[command]);
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let end = Instant::now() + Duration::from_mins(5);
    while !holds().await {
        assert!(Instant::now() < end, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

impl Guest {
    async fn start(disk: &Path) -> Self {
        let mut command = Command::new("qemu-io");
        command.args(["-f", "qcow2", "-t", "directsync"]).arg(disk).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let (mut input, output) = (process.stdin.take().unwrap(), BufReader::new(process.stdout.take().unwrap()));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&acknowledged);
        let writer = std::thread::spawn(move || {
            let mut answers = output.lines().map_while(Result::ok).filter(|line| !line.contains("ops/sec"));
            for block in 0.. {
                std::thread::sleep(Duration::from_millis(50));
                // In one piece, and one line: `qemu-io` reads one whenever more has arrived.
                let sent =
                    input.write_all(format!("write -P {} {} {BLOCK}\n", pattern(block), block * BLOCK).as_bytes());
                if sent.is_err() || !answers.next().is_some_and(|answer| answer.contains("wrote")) {
                    return;
                }
                count.store(block + 1, Ordering::SeqCst);
            }
        });
        let guest = Self { process, acknowledged, writer };
        guest.goes_on().await;
        guest
    }

    fn blocks(&self) -> u64 {
        self.acknowledged.load(Ordering::SeqCst)
    }

    async fn goes_on(&self) {
        let before = self.blocks();
        until("writes", async || self.blocks() > before + 20).await;
    }

    fn signal(&self, name: &str) {
        run("sh", &["-c", &format!("kill -{name} {}", self.process.id())]);
    }
}

/// Runs `read` or `write` of `qemu-io` on these blocks. A read fails if it finds another pattern.
fn each(disk: &Path, verb: &str, blocks: impl Iterator<Item = (u64, u64)>) {
    let commands =
        Vec::from_iter(blocks.map(|(block, byte)| format!("-c{verb} -q -P {byte} {} {BLOCK}", block * BLOCK)));
    let options = ["-f", "qcow2", "-t", "none", disk.to_str().unwrap()];
    run("qemu-io", &Vec::from_iter(commands.iter().map(String::as_str).chain(options)));
}

/// Two hosts, and a VM of the first with a snapshot and a guest.
async fn hosts() -> ([Node; 2], Vm, Guest) {
    let pool = unique();
    let hosts = [(1, "/mnt/a"), (2, "/mnt/b")].map(|(number, mount)| node(number, &Path::new(mount).join(&pool)));
    let mut vm = hosts[0].vm().await;
    vm.spec.disk = ByteSize::mib(64);
    hosts[0].ensure(&vm).await.unwrap();
    hosts[0].snapshot(&vm, 1).await.unwrap();
    hosts[0].pools.share_state(&vm).await.unwrap();
    assert!(!hosts[1].pools.status(&tested()).await.unwrap().is_unproven);
    let guest = Guest::start(&hosts[0].volumes(&vm).await[0].path).await;
    assert!(hosts[1].pools.fence_status(&vm, true).await.unwrap().is_locked);
    (hosts, vm, guest)
}

/// Loses the first host with this signal for its guest, and wakes it after the failover.
#[expect(clippy::print_stderr, reason = "the manual has these times")]
async fn fails_over(how: &str, signal: &str) {
    let ([old, new], vm, mut guest) = hosts().await;
    server("cut");
    guest.signal(signal);
    let (began, next) = (Instant::now(), failed_over(&vm));
    let failover = async {
        until("the locks", async || !new.pools.fence_status(&vm, true).await.unwrap().is_locked).await;
        assert_eq!(ownership(&new, &next).await, ImageOwnership::Takeable);
        new.pools.take_from_others(&next).await.unwrap();
        new.pools.fence(&next).await.unwrap();
        eprintln!("{how}: the new host has the disk after {:.0?}", began.elapsed());
        let (disk, blocks) = (new.volumes(&next).await.remove(0).path, guest.blocks());
        each(&disk, "write", (blocks..blocks + 5).map(|block| (block, LATER)));
        server("heal");
        (disk, blocks)
    };
    // The old daemon deletes the VM meanwhile, which reaches the server late.
    let (_whatever_it_gets, (disk, blocks)) = tokio::join!(old.pools.remove(vm.id), failover);
    guest.signal("CONT");
    until("the old guest to fail", async || guest.writer.is_finished()).await;
    assert_eq!(guest.blocks(), blocks, "a late write was acknowledged");
    guest.process.kill().and_then(|()| guest.process.wait()).unwrap();
    assert_eq!(ownership(&old, &vm).await, ImageOwnership::Lost);
    assert!(old.ensure(&vm).await.is_err());
    let expected = |block| (block, if block < blocks { pattern(block) } else { LATER });
    each(&disk, "read", (0..blocks + 5).map(expected));
    run("qemu-img", &["check", disk.to_str().unwrap()]);
    assert_eq!(new.pools.snapshots(vm.id).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs tests/lab/nfs-fence"]
async fn no_block_is_lost_and_no_late_write_lands() {
    for (how, signal) in [("powered off", "KILL"), ("cut off", "0"), ("frozen and woken", "STOP")] {
        fails_over(how, signal).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs tests/lab/nfs-fence"]
async fn guest_keeps_its_locks_when_the_server_reboots() {
    let ([old, new], vm, mut guest) = hosts().await;
    server("reboot");
    let next = failed_over(&vm);
    assert!(new.pools.fence_status(&vm, true).await.unwrap().is_locked);
    guest.goes_on().await;
    ownership(&new, &next).await;
    assert!(matches!(new.pools.take_from_others(&next).await, Err(VolumeError::StillLocked)));
    guest.goes_on().await;
    guest.process.kill().and_then(|()| guest.process.wait()).unwrap();
    assert_eq!(ownership(&old, &vm).await, ImageOwnership::Lost);
    until("the failover", async || new.pools.take_from_others(&next).await.is_ok()).await;
    each(&new.volumes(&next).await[0].path, "read", (0..guest.blocks()).map(|block| (block, pattern(block))));
}
