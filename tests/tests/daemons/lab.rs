//! Tests of the lab itself: hosts reach each other, faults work, and a guest boots with libvirt alone. If these tests pass,
//! a failure in waifud's own tests is not caused by the lab.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use waifud_tests::{
    cluster::SOON,
    lab::{Host, Lab, eventually, tiny_image},
};

/// Whether `to` answers a connection from `from` within a second.
fn reaches(from: &Host, to: &Host) -> bool {
    let url = format!("http://{}:8000/", to.address());
    from.exec("curl", ["--silent", "--fail", "--max-time", "1", &url]).is_ok()
}

fn start_server(host: &Host) -> Result<waifud_tests::lab::Process> {
    std::fs::write(host.path("/var/lib/waifud/index.html"), host.name())?;
    let server = host.spawn("busybox", ["httpd", "-f", "-p", "8000", "-h", "/var/lib/waifud"])?;
    eventually("the server", SOON, || reaches(host, host).then_some(()))?;
    Ok(server)
}

#[test]
fn network_can_be_partitioned_and_healed() -> Result<()> {
    let lab = Lab::plain(3)?;
    let (one, two, three) = (lab.host(1), lab.host(2), lab.host(3));
    let _servers = [start_server(one)?, start_server(two)?, start_server(three)?];
    ensure!(reaches(one, two) && reaches(two, one) && reaches(one, three));

    lab.wire().partition(&[one], &[two, three])?;
    ensure!(!reaches(one, two) && !reaches(two, one) && !reaches(three, one));
    ensure!(reaches(two, three), "a partition leaves each side whole");
    lab.wire().heal()?;
    ensure!(reaches(one, two) && reaches(three, one));

    lab.wire().cut_one_way(two, one)?;
    ensure!(!reaches(one, two), "the answers of n2 are dropped");
    ensure!(reaches(one, three));
    lab.wire().heal()?;

    // A connection needs four packets, which all arrive with a probability of one in a hundred million.
    lab.wire().lose(99)?;
    ensure!(!reaches(two, three));
    lab.wire().heal()?;

    one.link_down()?;
    ensure!(!reaches(two, one) && reaches(two, three));
    one.link_up()?;
    eventually("n1 to be reachable again", SOON, || reaches(two, one).then_some(()))?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn long_line_delays_packets() -> Result<()> {
    let lab = Lab::plain(2)?;
    let (near, far) = (lab.host(1), lab.host(2));
    let _server = start_server(far)?;
    let connecting = || -> Result<f64> {
        let url = format!("http://{}:8000/", far.address());
        Ok(near
            .exec("curl", ["--silent", "--fail", "--write-out", "%{time_connect}", "-o", "/dev/null", &url])?
            .parse()?)
    };
    let line = lab.wire().add_latency(far, Duration::from_millis(150)).await?;
    let took = connecting()?;
    ensure!(took >= 0.3, "the round trip took {took} s");
    drop(line);
    ensure!(!reaches(near, far), "the host is disconnected after the line is dropped");
    Ok(())
}

#[test]
fn process_can_be_frozen_killed_and_its_output_read() -> Result<()> {
    let lab = Lab::plain(1)?;
    let host = lab.host(1);
    ensure!(host.exec("hostname", [""; 0])?.trim() == "n1");
    let failure = host.exec("sh", ["-c", "echo out; echo complaint >&2; exit 3"]).unwrap_err().to_string();
    ensure!(failure.contains("complaint") && failure.contains("exit status: 3"), "{failure}");

    let mut program = host.spawn("sh", ["-c", "echo started; sleep 1000"])?;
    eventually("the program's output", SOON, || program.log().contains("started").then_some(()))?;
    program.signal(Signal::SIGSTOP)?;
    program.signal(Signal::SIGCONT)?;
    program.kill9()?;
    ensure!(!program.is_running());
    ensure!(program.kill9().is_err(), "the process has already ended");

    let gone = host.spawn("sh", ["-c", "echo cannot; exit 1"]).map(|mut program| program.wait(SOON));
    match gone {
        Err(error) => ensure!(error.to_string().contains("cannot"), "{error}"),
        Ok(status) => ensure!(status?.code() == Some(1)),
    }
    Ok(())
}

#[test]
fn dropping_a_lab_kills_its_processes() -> Result<()> {
    let lab = Lab::plain(1)?;
    let orphan = lab.host(1).spawn("sh", ["-c", "sleep 1000 & exec sleep 2000"])?;
    let pid = orphan.pid();
    let running = || std::path::Path::new("/proc").join(pid.to_string()).join("cwd").exists();
    ensure!(running());
    drop(lab);
    eventually("the end of the orphan", SOON, || (!running()).then_some(()))?;
    Ok(())
}

#[test]
fn power_loss_keeps_only_files() -> Result<()> {
    let lab = Lab::plain(2)?;
    let host = lab.host(1);
    let mut server = start_server(host)?;
    std::fs::write(host.path("/run/waifud/token"), "secret")?;
    host.exec("ip", ["link", "add", "extra0", "type", "bridge"])?;
    host.exec("nft", ["add table inet extra"])?;

    host.cut_power()?;
    ensure!(!server.is_running());
    ensure!(!host.path("/run/waifud/token").exists() && host.path("/var/lib/waifud/index.html").exists());
    ensure!(host.exec("ip", ["link", "show", "extra0"]).is_err());
    ensure!(host.exec("nft", ["list", "ruleset"])?.is_empty());

    host.boot()?;
    let _server = start_server(host)?;
    ensure!(reaches(lab.host(2), host));
    Ok(())
}

const NETWORK: &str = include_str!("../../lab/network.xml");
const DOMAIN: &str = include_str!("../../lab/domain.xml");

#[test]
fn guest_boots_and_survives_libvirtd_restart() -> Result<()> {
    let lab = Lab::new(1)?;
    let host = lab.host(1);
    let virsh = |args: &[&str]| host.exec("virsh", [&["--quiet"], args].concat());
    let serial = || std::fs::read_to_string(host.path("/var/log/libvirt/guest.log")).unwrap_or_default();
    let greeting = || host.exec("curl", ["--silent", "--max-time", "2", "http://10.77.1.10/"]).ok();
    let state = || virsh(&["domstate", "guest"]).map(|state| state.trim().to_owned());

    std::fs::copy(tiny_image()?, host.path("/var/lib/libvirt/guest.qcow2"))?;
    for (kind, xml) in [("network", NETWORK), ("domain", DOMAIN)] {
        std::fs::write(host.path(&format!("/var/lib/libvirt/{kind}.xml")), xml)?;
    }
    virsh(&["net-create", "/var/lib/libvirt/network.xml"])?;
    virsh(&["define", "/var/lib/libvirt/domain.xml"])?;
    virsh(&["start", "guest"])?;
    eventually("the guest", SOON, || serial().contains("READY").then_some(())).with_context(serial)?;
    ensure!(serial().contains("guest-1 10.77.1.10"), "name and address come from the reservation: {}", serial());
    ensure!(greeting().as_deref() == Some("Hello from guest-1 at 10.77.1.10\n"));

    host.libvirtd_kill()?;
    ensure!(greeting().is_some(), "guests do not notice that libvirtd is gone");
    host.libvirtd_start()?;
    ensure!(state()? == "running");
    host.libvirtd_restart()?;
    ensure!(state()? == "running" && greeting().is_some());

    virsh(&["shutdown", "guest"])?;
    eventually("the guest's shutdown", SOON, || (state().ok()? == "shut off").then_some(())).with_context(serial)?;
    ensure!(serial().contains("STOPPING"), "the power button reached the guest: {}", serial());
    Ok(())
}
