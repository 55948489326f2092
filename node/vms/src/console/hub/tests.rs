//! Tests of consoles with the in-memory hypervisor.

use super::*;
use crate::console::Consoles;
use std::{fs::OpenOptions, io::Write as _, net::Ipv4Addr, path::PathBuf};
use tokio::{io::DuplexStream, time::timeout};
use waifud_api::console::{Replay, Size};
use waifud_control::ports::ToViewer;
use waifud_hypervisor::{
    Accel, Boot, Cpus, Disk, DiskCache, DomainSpec, Drive, Machine, Memory, Nic, Smbios, StartMode,
    fake::{FakeHypervisor, HypervisorOp},
};
use waifud_model::{
    hardware::{CpuModel, Firmware},
    ids::Generation,
    node::Arch,
    size::ByteSize,
    template::ImageFormat,
    vm::Mac,
};

const SOON: Duration = Duration::from_secs(20);

struct TestNode {
    fake: FakeHypervisor,
    consoles: Consoles,
    logs: SerialLogs,
    vm: VmId,
    stop: CancellationToken,
    _dir: tempfile::TempDir,
}

impl TestNode {
    /// A node with a running guest.
    async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let fake = FakeHypervisor::default();
        let stop = CancellationToken::new();
        let logs = SerialLogs::new(dir.path().to_owned());
        let name = "n1".parse().unwrap();
        let consoles = Consoles::start(name, Arc::new(fake.clone()), logs.clone(), stop.clone());
        let spec = spec();
        fake.define(&spec).await.unwrap();
        fake.start(spec.vm, Generation(1), StartMode::Run).await.unwrap();
        Self { fake, consoles, logs, vm: spec.vm, stop, _dir: dir }
    }

    async fn attach(&self, who: &str, change: impl FnOnce(&mut Who)) -> Result<Ends, ConsoleError> {
        let mut viewer = Who {
            vm: "web-1".parse().unwrap(),
            who: who.to_owned(),
            take: false,
            read_only: false,
            replay: Replay::Text,
        };
        change(&mut viewer);
        timeout(SOON, self.consoles.attach(self.vm, viewer)).await.unwrap().map(Ends)
    }

    async fn join(&self, who: &str) -> Ends {
        self.attach(who, |_| ()).await.unwrap()
    }

    fn guest(&self) -> DuplexStream {
        self.fake.take_console(self.vm).unwrap()
    }

    /// Writes to the log, as QEMU does in addition to the port.
    fn log(&self, text: &str) {
        let log = OpenOptions::new().create(true).append(true).open(self.logs.path(self.vm));
        log.unwrap().write_all(text.as_bytes()).unwrap();
    }

    async fn hubs(&self, count: usize) {
        timeout(SOON * 10, async {
            while self.consoles.hubs.lock().len() != count {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        })
        .await
        .unwrap();
    }
}

fn spec() -> DomainSpec {
    let ip = Ipv4Addr::new(10, 77, 2, 14);
    DomainSpec {
        vm: VmId::from_random([2; 16]),
        generation: Generation(1),
        title: "web-1".parse().unwrap(),
        cpus: Cpus { current: 1, most: 1 },
        memory: Memory { current: ByteSize::mib(64), most: ByteSize::mib(64) },
        disk: Disk { path: PathBuf::from("/a"), format: ImageFormat::Raw, cache: DiskCache::None, remote: None },
        nic: Nic { mac: Mac::of(ip), ip, network: String::new(), filter: String::new(), mtu: 1420 },
        serial_log: PathBuf::from("/b"),
        accel: Accel::Tcg,
        arch: Arch::X86_64,
        machine: Machine::Q35,
        agent: false,
        system_uuid: None,
        smbios: Smbios { manufacturer: String::new(), product: String::new(), serial: String::new() },
        seed: None,
        firmware: Firmware::Bios,
        cpu_model: CpuModel::default(),
        disk_bus: Default::default(),
        card_model: Default::default(),
        boot_order: Default::default(),
        boots_from_cd: false,
        inherited: Default::default(),
        disks: Vec::new(),
        cd: None,
        drive: Drive::Plain,
        cards: Vec::new(),
        boot: Boot::default(),
        extras: Default::default(),
    }
}

/// A viewer's ends of the channels.
struct Ends(Attached);

impl Ends {
    async fn next_message(&mut self) -> Option<ToViewer> {
        timeout(SOON, self.0.output.recv()).await.expect("something is said in time")
    }

    async fn notice(&mut self) -> FromConsole {
        match self.next_message().await {
            Some(ToViewer::Control(message)) => message,
            other => panic!("not a word but {other:?}"),
        }
    }

    async fn greeted(&mut self) -> Seat {
        match self.notice().await {
            FromConsole::Hello { vm, node, seat } => {
                assert_eq!((vm.as_str(), node.as_str()), ("web-1", "n1"));
                seat
            }
            other => panic!("no greeting but {other:?}"),
        }
    }

    async fn seat(&mut self) -> Seat {
        match self.notice().await {
            FromConsole::Seat { seat } => seat,
            other => panic!("not about the seat but {other:?}"),
        }
    }

    /// Collects output until it ends with `end`.
    async fn sees(&mut self, end: &str) -> String {
        let mut seen = String::new();
        while !seen.ends_with(end) {
            match self.next_message().await {
                Some(ToViewer::Bytes(bytes)) => seen += &String::from_utf8_lossy(&bytes),
                other => panic!("{other:?} after {seen:?}"),
            }
        }
        seen
    }

    async fn types(&self, text: &str) {
        self.0.input.send(FromViewer::Bytes(Bytes::copy_from_slice(text.as_bytes()))).await.unwrap();
    }

    async fn says(&self, message: ToConsole) {
        self.0.input.send(FromViewer::Control(message)).await.unwrap();
    }
}

fn taken(by: &str) -> Seat {
    Seat::Taken { by: by.to_owned() }
}

async fn receives(guest: &mut DuplexStream, text: &str) {
    let mut heard = vec![0; text.len()];
    timeout(SOON, guest.read_exact(&mut heard)).await.expect("it is typed in time").unwrap();
    assert_eq!(String::from_utf8(heard).unwrap(), text);
}

#[tokio::test]
async fn several_viewers_read_and_one_writes() {
    let node = TestNode::new().await;
    let mut first = node.join("anna").await;
    assert_eq!(first.greeted().await, Seat::Yours);
    let mut guest = node.guest();
    guest.write_all(b"login: ").await.unwrap();
    assert_eq!(first.sees("login: ").await, "login: ");

    let mut second = node.join("bert").await;
    assert_eq!(second.greeted().await, taken("anna"));
    assert_eq!(second.sees("login:\n").await, "login:\n", "the screen as it is");
    first.types("root\r").await;
    receives(&mut guest, "root\r").await;
    guest.write_all(b"root\r\n# ").await.unwrap();
    assert_eq!(first.sees("# ").await, second.sees("# ").await);

    // There is one notice, not one for every key.
    second.types("rm").await;
    second.types(" -rf").await;
    assert_eq!(second.seat().await, taken("anna"));
    second.says(ToConsole::Take).await;
    assert_eq!(second.seat().await, Seat::Yours);
    assert_eq!(first.seat().await, taken("bert"));
    second.types("ls\r").await;
    receives(&mut guest, "ls\r").await;

    // When nobody can type, the first who does becomes the writer.
    drop(second);
    assert_eq!(first.seat().await, Seat::Free);
    first.types("w\r").await;
    assert_eq!(first.seat().await, Seat::Yours);
    receives(&mut guest, "w\r").await;

    let mut third = node.attach("carl", |who| who.take = true).await.unwrap();
    assert_eq!(third.greeted().await, Seat::Yours);
    assert_eq!(first.seat().await, taken("carl"));
}

#[tokio::test]
async fn read_only_viewer_never_writes() {
    let node = TestNode::new().await;
    let mut reader = node.attach("anna", |who| (who.read_only, who.take) = (true, true)).await.unwrap();
    assert_eq!(reader.greeted().await, Seat::Free);
    reader.types("x").await;
    assert_eq!(reader.seat().await, Seat::Free);
    reader.says(ToConsole::Take).await;
    let mut writer = node.join("bert").await;
    assert_eq!(writer.greeted().await, Seat::Yours);
    assert_eq!(reader.seat().await, taken("bert"));
    let mut guest = node.guest();
    writer.types("y").await;
    receives(&mut guest, "y").await;
}

#[tokio::test]
async fn slow_viewer_is_told_how_much_was_lost() {
    let node = TestNode::new().await;
    let mut slow = node.attach("slow", |who| who.replay = Replay::Screen).await.unwrap();
    let mut quick = node.join("quick").await;
    slow.greeted().await;
    quick.greeted().await;
    let mut guest = node.guest();
    let mut sent = 0;
    let mut seen = 0;
    // This is far more than the queue of one viewer holds; the other viewer gets all of it.
    for n in 0..2000 {
        let line = format!("line {n:04} {}\r\n", "x".repeat(990));
        guest.write_all(line.as_bytes()).await.unwrap();
        sent += line.len();
        while seen < sent {
            match quick.next_message().await.unwrap() {
                ToViewer::Bytes(bytes) => seen += bytes.len(),
                ToViewer::Control(control) => panic!("{control:?}"),
            }
        }
    }
    let mut heard = 0;
    let mut lost = None;
    let mut after = Vec::new();
    while lost.is_none() || !String::from_utf8_lossy(&after).contains("line 1999") {
        match slow.next_message().await.unwrap() {
            ToViewer::Bytes(bytes) if lost.is_none() => heard += bytes.len(),
            ToViewer::Bytes(bytes) => after.extend_from_slice(&bytes),
            ToViewer::Control(FromConsole::Lost { bytes }) => lost = Some(bytes),
            ToViewer::Control(FromConsole::Seat { .. } | FromConsole::Power { on: true }) => {}
            ToViewer::Control(other) => panic!("{other:?}"),
        }
    }
    // A greeting with the screen also counts as output.
    assert!(heard as u64 + lost.unwrap() >= sent as u64, "{heard} and {lost:?} of {sent}");
    assert!(lost.unwrap() > 0);
    guest.write_all(b"on it goes").await.unwrap();
    slow.sees("on it goes").await;
}

#[tokio::test]
async fn guest_that_does_not_read_blocks_no_viewer() {
    let node = TestNode::new().await;
    let mut first = node.join("anna").await;
    first.greeted().await;
    let mut guest = node.guest();
    // This is more than the port accepts; the rest of the input then waits in the viewer's queue.
    let input = first.0.input.clone();
    let flood = tokio::spawn(async move {
        for _ in 0..64 {
            if input.send(FromViewer::Bytes(Bytes::from(vec![b'x'; 4096]))).await.is_err() {
                return;
            }
        }
    });
    let mut second = node.join("bert").await;
    assert_eq!(second.greeted().await, taken("anna"));
    guest.write_all(b"busy").await.unwrap();
    first.sees("busy").await;
    second.sees("busy").await;
    second.says(ToConsole::Take).await;
    assert_eq!(second.seat().await, Seat::Yours);
    second.types("\x03").await;
    // The input of the first viewer that the port has already accepted comes first.
    timeout(SOON, async { while guest.read_u8().await.unwrap() != 3 {} }).await.unwrap();
    flood.abort();
}

#[tokio::test]
async fn disconnected_writer_with_pending_input_is_replaced() {
    let node = TestNode::new().await;
    let mut first = node.join("anna").await;
    first.greeted().await;
    let _guest = node.guest();
    for _ in 0..4 {
        first.types(&"x".repeat(4096)).await;
    }
    let mut second = node.join("bert").await;
    second.greeted().await;
    drop(first);
    assert_eq!(second.seat().await, Seat::Free);
}

#[tokio::test]
async fn console_survives_a_restart_of_the_guest() {
    let node = TestNode::new().await;
    node.log("boot 1\r\n");
    let mut viewer = node.join("anna").await;
    viewer.greeted().await;
    assert_eq!(viewer.sees("boot 1\n").await, "boot 1\n", "output before the first viewer");
    let mut guest = node.guest();
    node.log("# ");
    guest.write_all(b"# ").await.unwrap();
    viewer.sees("# ").await;

    node.fake.power_off_inside(node.vm);
    drop(guest);
    assert_eq!(viewer.notice().await, FromConsole::Power { on: false });
    assert!(matches!(node.attach("bert", |_| ()).await, Err(ConsoleError::Off)));
    viewer.types("is anybody there?").await;

    // Output before the port is open again is only in the log.
    node.logs.begin(node.vm).unwrap();
    node.log("boot 2\r\n");
    node.fake.start(node.vm, Generation(2), StartMode::Run).await.unwrap();
    assert_eq!(viewer.notice().await, FromConsole::Power { on: true });
    assert_eq!(viewer.sees("boot 2\r\n").await, "boot 2\r\n");
    let mut guest = node.guest();
    viewer.types("root\r").await;
    receives(&mut guest, "root\r").await;
}

#[tokio::test]
async fn restart_is_found_without_an_event() {
    let node = TestNode::new().await;
    let mut viewer = node.join("anna").await;
    viewer.greeted().await;
    node.fake.lose_events(true);
    node.fake.crash(node.vm);
    assert_eq!(viewer.notice().await, FromConsole::Power { on: false });
    node.fake.start(node.vm, Generation(2), StartMode::Run).await.unwrap();
    assert_eq!(viewer.notice().await, FromConsole::Power { on: true });
}

#[tokio::test]
async fn hanging_hypervisor_does_not_block_open_consoles() {
    let node = TestNode::new().await;
    let mut viewer = node.join("anna").await;
    viewer.greeted().await;
    let mut guest = node.guest();
    node.fake.faults.hang(HypervisorOp::Console);
    // An open console does not need the hypervisor, and the hub alone admits another viewer.
    guest.write_all(b"hello").await.unwrap();
    viewer.sees("hello").await;
    node.join("bert").await.greeted().await;
    node.fake.crash(node.vm);
    drop(guest);
    assert_eq!(viewer.notice().await, FromConsole::Power { on: false });
    node.fake.start(node.vm, Generation(2), StartMode::Run).await.unwrap();
    let carl = node.consoles.attach(node.vm, viewer_of("carl"));
    assert!(timeout(Duration::from_millis(200), carl).await.is_err());
    viewer.says(ToConsole::Take).await;
    node.fake.faults.release(HypervisorOp::Console);
    loop {
        if viewer.notice().await == (FromConsole::Power { on: true }) {
            break;
        }
    }
}

fn viewer_of(who: &str) -> Who {
    Who { vm: "web-1".parse().unwrap(), who: who.to_owned(), take: false, read_only: false, replay: Replay::None }
}

#[tokio::test]
async fn unreachable_hypervisor_is_not_reported_as_guest_off() {
    let node = TestNode::new().await;
    node.fake.set_down(true);
    assert!(matches!(node.attach("anna", |_| ()).await, Err(ConsoleError::Silent)));
    node.fake.set_down(false);
    node.fake.faults.fail(HypervisorOp::Console, 1);
    assert!(matches!(node.attach("anna", |_| ()).await, Err(ConsoleError::Failed(_))));
    node.join("anna").await.greeted().await;
}

#[tokio::test(start_paused = true)]
async fn port_closes_after_a_while_without_viewers() {
    let node = TestNode::new().await;
    let mut viewer = node.join("anna").await;
    viewer.greeted().await;
    let mut guest = node.guest();
    guest.write_all(b"before").await.unwrap();
    viewer.sees("before").await;
    drop(viewer);
    tokio::time::sleep(LINGER / 2).await;
    guest.write_all(b" and after").await.unwrap();
    // The paused clock advances only when all tasks are idle, so the port has been read by then.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let mut back = node.join("anna").await;
    assert_eq!(back.greeted().await, Seat::Yours);
    assert_eq!(back.sees("after\n").await, "before and after\n");
    drop(back);
    let end = timeout(LINGER * 2, guest.read(&mut [0; 8])).await;
    assert_eq!(end.expect("it is closed").unwrap(), 0);
    node.hubs(0).await;
    node.join("bert").await.greeted().await;
}

#[tokio::test]
async fn viewers_are_limited_and_end_with_the_node() {
    let node = TestNode::new().await;
    let mut all = Vec::new();
    for n in 0..VIEWERS {
        all.push(node.join(&n.to_string()).await);
    }
    assert!(matches!(node.attach("one more", |_| ()).await, Err(ConsoleError::Full(VIEWERS))));
    node.stop.cancel();
    for mut viewer in all {
        while viewer.next_message().await.is_some() {}
    }
    node.hubs(0).await;
}

#[tokio::test]
async fn screen_has_the_size_of_the_writers_terminal() {
    let node = TestNode::new().await;
    let mut writer = node.join("anna").await;
    writer.greeted().await;
    writer.says(ToConsole::Resize(Size { rows: 24, cols: 20 })).await;
    let reader = node.join("bert").await;
    reader.says(ToConsole::Resize(Size { rows: 24, cols: 10 })).await;
    let mut guest = node.guest();
    let line = "0123456789abcdefghij";
    guest.write_all(format!("{line}\r\n$").as_bytes()).await.unwrap();
    writer.sees("$").await;
    let mut late = node.join("carl").await;
    late.greeted().await;
    assert_eq!(late.sees("$\n").await, format!("{line}\n$\n"), "not wrapped");
}
