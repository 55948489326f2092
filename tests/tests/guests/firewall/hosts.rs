//! Real guests and the hosts' further addresses, and a server of the cluster's storage.

use super::{CLIENT, becomes};
use crate::{
    shell::Shell,
    support::{ctl, three_of, tiny, words},
};
use anyhow::Result;
use std::time::Duration;
use waifud_tests::lab::{Lab, eventually};

/// A node looks at its mounts twice a minute.
const FOUND: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
async fn hosts_and_storage_are_closed_as_the_check_says() -> Result<()> {
    let cluster = three_of(Lab::new(CLIENT)?, "").await?;
    let (early, late) =
        tokio::try_join!(tiny(&cluster, "early", "n2", &[]), tiny(&cluster, "late", "n2", &["--label", "app=media"]))?;
    let mut shells = [Shell::open(&cluster, &early)?, Shell::open(&cluster, &late)?];
    let echo = |host: usize, port| cluster.host(host).spawn("busybox", ["nc", "-ll", "-p", port, "-e", "cat"]);
    let _servers = [echo(3, "2222")?, echo(CLIENT, "2049")?, echo(CLIENT, "445")?];
    let run = |line: &str| ctl(&cluster, 1, &words(line));
    let expect = |shell: &mut Shell, name: &str, end: &str, passes: bool| {
        let knock = format!("echo hello | timeout 3 nc {end}");
        // The check comes first: until a new server is closed, a connection there would get an exception.
        becomes("the check", passes, || run(&format!("net check {name} {end}")).is_ok())?;
        becomes(&format!("{name} to {end}"), passes, || shell.run(&knock).is_ok_and(|done| done.output == "hello"))
    };

    cluster.host(3).exec("ip", words("address add 192.0.2.33/24 dev eth0"))?;
    becomes("the server", true, || cluster.host(CLIENT).exec("bash", ["-c", ": < /dev/tcp/192.0.2.33/2222"]).is_ok())?;
    expect(&mut shells[0], "early", "192.0.2.33 2222", false)?;
    assert!(shells[0].run("ping -c 1 -W 5 192.0.2.33")?.succeeded());

    expect(&mut shells[1], "late", "192.0.2.4 2049", true)?;
    shells[0].run("((echo open; sleep 9000) | nc 192.0.2.4 2049 > /heard &)")?;
    becomes("the connection", true, || shells[0].run("cat /heard").is_ok_and(|done| done.output == "open"))?;
    // In the lab's host only. Its pool then seems to be on that server.
    let fstab = "echo '192.0.2.4:/n1 / nfs defaults' > /run/fstab; mount --bind /run/fstab /etc/fstab";
    cluster.host(1).exec("sh", ["-ec", fstab])?;
    let is_listed = |list: &String| list.trim_end().ends_with("\tearly");
    eventually("the exception", FOUND, || run("net storage list").ok().filter(is_listed))?;
    expect(&mut shells[1], "late", "192.0.2.4 2049", false)?;
    expect(&mut shells[1], "late", "192.0.2.4 445", true)?;
    expect(&mut shells[0], "early", "192.0.2.4 2049", true)?;

    run("net storage open 192.0.2.4 app=media")?;
    run("net storage close 192.0.2.4 early")?;
    expect(&mut shells[1], "late", "192.0.2.4 2049", true)?;
    expect(&mut shells[0], "early", "192.0.2.4 2049", false)
}
