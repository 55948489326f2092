//! waifud is restarted, as by an upgrade or after a crash, while guests use the network and the metadata service. The interruption
//! ends, and no guest ever gets another guest's data. Also: session tokens cannot be forwarded beyond the guest.

use super::{
    guest::Guest,
    shell::Shell,
    support::{print_measurement, three_of, tiny},
};
use anyhow::{Context, Result};
use std::time::Instant;
use waifud_tests::{
    cluster::{Cluster, SOON},
    lab::{Lab, eventually},
};

/// Requests user-data in a loop. Each line of the log has the uptime at which an answer arrived, and the answer.
const ASKING: &str = "{ while :; do \
    a=$(timeout 1 wget -q -O - http://169.254.169.254/latest/user-data) && \
    echo \"$(cut -d' ' -f1 /proc/uptime) ${a##*# }\"; usleep 50000; done >> /asked 2> /dev/null & }";
/// The two ends of one TCP connection that constantly carries data.
const TALKING: &str = "{ nc -ll -p 9000 -e sh -c 'while echo of peer; do usleep 50000; done' < /dev/null & }";
const LISTENING: &str = "{ nc PEER 9000 < /dev/null | while read -r a; do \
    echo \"$(cut -d' ' -f1 /proc/uptime) $a\"; done >> /heard & }";
/// Ten pings a second, and how many of them were lost in a row.
const PINGING: &str = "{ ping -i 0.1 PEER >> /echoes & }";
const LOST: &str = "grep seq= /echoes | awk '{ sub(/.*seq=/, \"\"); \
    if (NR > 1 && $1 - last - 1 > lost) lost = $1 - last - 1; last = $1 } END { print NR, lost + 0 }'";
/// The number of answers, the longest time without one, the time of the last, and the number of wrong ones.
const SUMMARY: &str = "awk -v right='RIGHT' '\
    { if (last && $1 - last > gap) gap = $1 - last; last = $1; if (substr($0, length($1) + 2) != right) wrong++ } \
    END { print NR, gap + 0, last + 0, wrong + 0 }' FILE";

/// The summary of a log in the guest.
#[derive(Debug)]
struct Log {
    answers: u64,
    /// The longest time without an answer, in seconds.
    gap: f64,
    /// When the last answer arrived, in seconds of the guest's uptime.
    last: f64,
    wrong: u64,
}

fn log(shell: &mut Shell, file: &str, right: &str) -> Result<Log> {
    let result = shell.run(&SUMMARY.replace("RIGHT", right).replace("FILE", file))?;
    let mut words = result.output.split_whitespace();
    let mut next = || words.next().with_context(|| format!("{result:?}"));
    Ok(Log { answers: next()?.parse()?, gap: next()?.parse()?, last: next()?.parse()?, wrong: next()?.parse()? })
}

fn uptime(shell: &mut Shell) -> Result<f64> {
    let result = shell.run("cut -d' ' -f1 /proc/uptime")?;
    result.output.parse().with_context(|| format!("{result:?}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn waifud_restart_is_brief_and_keeps_guest_metadata_separate() -> Result<()> {
    let mut cluster = three_of(Lab::new(3)?, "").await?;
    let files = tempfile::tempdir()?;
    let own = |name: &str| -> Result<String> {
        let file = files.path().join(name);
        std::fs::write(&file, format!("#!/bin/sh\n# of {name}\n"))?;
        file.into_os_string().into_string().ok().context("the path is not UTF-8")
    };
    let (first, second) = (own("asker")?, own("other")?);
    let (first, second) = (["-u", &first], ["-u", &second]);
    // The second guest is on the same node and sends requests too, so that the two could be mixed up.
    let (asker, other, peer) = tokio::try_join!(
        tiny(&cluster, "asker", "n2", &first),
        tiny(&cluster, "other", "n2", &second),
        tiny(&cluster, "peer", "n3", &[]),
    )?;
    let mut shells = [Shell::open(&cluster, &asker)?, Shell::open(&cluster, &other)?];
    session_tokens_have_a_hop_limit_of_one(&cluster, &asker, &mut shells[0])?;

    let guests = [&asker, &other, &peer];
    let processes = guests.map(|guest| guest.process(&cluster));
    assert!(Shell::open(&cluster, &peer)?.run(TALKING)?.succeeded());
    for shell in &mut shells {
        assert!(shell.run(ASKING)?.succeeded());
    }
    for command in [LISTENING, PINGING] {
        assert!(shells[0].run(&command.replace("PEER", &peer.ip))?.succeeded());
    }
    for how in ["terminated", "killed"] {
        all_continue(&mut shells)?;
        let since = Instant::now();
        match how {
            "killed" => cluster.daemon(2).kill9()?,
            _ => drop(cluster.daemon(2).terminate(SOON)?),
        }
        let ended = since.elapsed();
        cluster.start_daemon(2)?;
        let answered = since.elapsed();
        let Gaps { metadata, connection, echoes } = all_continue(&mut shells)?;
        print_measurement(&format!(
            "waifud {how}: ended after {ended:.1?}, its API answered again after {answered:.1?}; of ten pings a second \
             between guests on two nodes, {echoes} in a row were lost; a TCP connection between them stalled for \
             {connection:.1} s, and a guest that polled its metadata got none for {metadata:.1} s"
        ));
        // The next measurement must cover the next restart only.
        shells[0].run(": > /asked; : > /heard; : > /echoes")?;
    }
    assert_eq!(guests.map(|guest| guest.process(&cluster)), processes, "the guests keep running");
    assert!(guests.iter().all(|guest| guest.boots(&cluster) == 1), "no guest was restarted");
    Ok(())
}

/// The longest times without an answer, in seconds, and the most pings lost in a row.
struct Gaps {
    metadata: f64,
    connection: f64,
    echoes: u64,
}

/// Waits for new answers, and checks all answers so far.
fn all_continue(shells: &mut [Shell; 2]) -> Result<Gaps> {
    let [asker, other] = shells;
    let (before, _) = echoes(asker)?;
    let connection = continues(asker, "/heard", "of peer")?.gap;
    continues(other, "/asked", "of other")?;
    let metadata = continues(asker, "/asked", "of asker")?.gap;
    let echoes = eventually("pings", SOON, || echoes(asker).ok().filter(|(count, _)| *count > before))?.1;
    Ok(Gaps { metadata, connection, echoes })
}

fn echoes(shell: &mut Shell) -> Result<(u64, u64)> {
    let result = shell.run(LOST)?;
    let (count, lost) = result.output.split_once(' ').with_context(|| format!("{result:?}"))?;
    Ok((count.parse()?, lost.parse()?))
}

fn continues(shell: &mut Shell, file: &str, right: &str) -> Result<Log> {
    let now = uptime(shell)?;
    let found = eventually(&format!("new lines in {file}"), SOON, || {
        log(shell, file, right).ok().filter(|log| log.answers > 0 && log.last > now)
    })?;
    assert_eq!(found.wrong, 0, "{file} has answers that are not {right:?}: {found:?}");
    Ok(found)
}

/// Counts the packets from the metadata service to the guest, and those of them with a TTL of 1.
const COUNTERS: &str = "
add table bridge far
add counter bridge far answers
add counter bridge far ones
add chain bridge far out { type filter hook postrouting priority 0; }
add rule bridge far out ip saddr 169.254.169.254 ip daddr GUEST counter name answers
add rule bridge far out ip saddr 169.254.169.254 ip daddr GUEST ip ttl 1 counter name ones
";

/// A guest may forward packets, for its containers or because an attacker made it do so. It cannot forward a session token, because
/// the answer to `PUT` arrives with a hop limit of 1.
fn session_tokens_have_a_hop_limit_of_one(cluster: &Cluster, guest: &Guest, shell: &mut Shell) -> Result<()> {
    let host = guest.host(cluster);
    host.exec("nft", [COUNTERS.replace("GUEST", &guest.ip)])?;
    let request = "PUT /latest/api/token HTTP/1.1\\r\\nHost: 169.254.169.254\\r\\n\
                   X-aws-ec2-metadata-token-ttl-seconds: 60\\r\\nConnection: close\\r\\n\\r\\n";
    let result = shell.run(&format!("printf '{request}' | timeout 10 nc 169.254.169.254 80"))?;
    assert!(result.output.contains(" 200 "), "{result:?}");
    let count = |name: &str| -> Result<u64> {
        let counter = host.exec("nft", ["list", "counter", "bridge", "far", name])?;
        let packets = counter.split_once("packets ").and_then(|(_, rest)| rest.split_whitespace().next());
        Ok(packets.context("no packet count from nft")?.parse()?)
    };
    let all = count("answers")?;
    assert!(all >= 2, "a connection and an answer are at least two packets, not {all}");
    assert!((1..all).contains(&count("ones")?), "only the answer to PUT has a hop limit of 1");
    host.exec("nft", ["delete table bridge far"]).map(drop)
}
