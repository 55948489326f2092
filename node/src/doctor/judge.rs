//! Turns what was seen into findings: whether all is well, and if not, what that means for the VMs and how to fix it. Pure, so that
//! every message can be tested.

use crate::listeners::own_certificate;
use ipnet::Ipv4Net;
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};
use waifud_api::doctor::{Check, Finding};
use waifud_hypervisor::{Accel, Health};
use waifud_model::size::ByteSize;
use waifud_net::UsedNetwork;

/// A clock that is this far off is reported: the times in logs and events no longer show the order in which things happened.
const CLOCK_ODD_MS: u64 = 2_000;
/// A leader whose clock is this far off does not stamp commands (consensus, `CLOCK_TOLERANCE_MS`).
const CLOCK_WRONG_MS: u64 = 5 * 60 * 1000;
/// With less free space, the state itself may soon not be writable. Raft stops on a full disk.
const ROOM_LEAST: ByteSize = ByteSize::gib(1);
/// Below a tenth of the space, the growing copy-on-write disks of running guests may fill the rest faster than a person can react.
const ROOM_SMALL: u64 = 10;
/// A certificate that waifud does not renew is reported this long before it expires.
const CERTIFICATE_SOON: Duration = Duration::from_secs(14 * 24 * 60 * 60);
const DAY: u64 = 24 * 60 * 60;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileSystemSpace {
    pub(super) free: ByteSize,
    pub(super) all: ByteSize,
    pub(super) inodes_free: u64,
    /// Zero if the file system does not count inodes.
    pub(super) inodes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Certificate {
    pub(super) what: String,
    pub(super) ends: Result<SystemTime, String>,
    /// Whether waifud renews it automatically.
    pub(super) renewed: bool,
}

const SET_CLOCK: &str = "timedatectl set-ntp true; chronyc makestep";

/// `behind`: how far the clock is behind the last committed change, if that proves it wrong.
pub(super) fn clock(offset_ms: i64, others: usize, behind: Option<Duration>) -> Finding {
    let check = Check::Clock;
    if let Some(behind) = behind {
        let seen = format!("{} minutes behind the last change of the cluster", behind.as_secs() / 60);
        let means = "other nodes refuse this one's certificate, and times in events and logs are wrong";
        return Finding::wrong(check, seen, means, SET_CLOCK);
    }
    if others == 0 {
        return Finding::unknown(check, "no other node is heard whose clock could be compared");
    }
    let off = offset_ms.unsigned_abs();
    let seen = format!(
        "{}.{:03} s {} the cluster's",
        off / 1000,
        off % 1000,
        if offset_ms < 0 { "behind" } else { "ahead of" }
    );
    if off >= CLOCK_WRONG_MS {
        Finding::wrong(
            check,
            seen,
            "if this node leads, it takes no changes; tokens and certificates may look expired",
            SET_CLOCK,
        )
    } else if off >= CLOCK_ODD_MS {
        Finding::warning(check, seen, "times in this node's events and logs do not match other nodes'", SET_CLOCK)
    } else {
        Finding::well(check, seen)
    }
}

pub(super) fn disk(dir: &Path, room: FileSystemSpace) -> Finding {
    let seen = format!("{} of {} free in {}", room.free, room.all, dir.display());
    let remedy =
        "free space or move the data directory: waifuctl template list and waifuctl list -o wide show what is large";
    if room.inodes > 0 && room.inodes_free == 0 {
        return Finding::wrong(Check::Disk, format!("{seen}, but no inode is"), "no file can be created", remedy);
    }
    if room.free < ROOM_LEAST {
        let means =
            "guests are paused when their disks cannot grow, and this node stops taking part when its log cannot";
        return Finding::wrong(Check::Disk, seen, means, remedy);
    }
    if room.free.as_bytes() < room.all.as_bytes() / ROOM_SMALL {
        return Finding::warning(Check::Disk, seen, "disks of guests grow as they are written to", remedy);
    }
    Finding::well(Check::Disk, seen)
}

pub(super) fn disk_unreadable(dir: &Path, why: &str) -> Finding {
    let seen = format!("{} cannot be examined: {why}", dir.display());
    Finding::wrong(Check::Disk, seen, "what is on it cannot be used either", "mount it, and restart waifud")
}

pub(super) fn libvirt(health: &Health, listed: Result<usize, String>) -> Finding {
    let check = Check::Libvirt;
    let means = "running VMs keep running; none can be started, stopped or changed here";
    match (listed, health) {
        (Ok(domains), _) => {
            let s = if domains == 1 { "" } else { "s" };
            Finding::well(check, format!("answers; {domains} domain{s} of this cluster"))
        }
        (Err(why), Health::Hung { what }) => {
            Finding::wrong(check, format!("hangs ({what}): {why}"), means, "systemctl restart libvirtd")
        }
        (Err(why), _) => {
            let remedy =
                "systemctl status libvirtd; apt install libvirt-daemon-system qemu-system; systemctl start libvirtd";
            Finding::wrong(check, why, means, remedy)
        }
    }
}

pub(super) fn kvm(accel: Accel) -> Finding {
    match accel {
        Accel::Kvm => Finding::well(Check::Kvm, "guests run on the CPU itself"),
        Accel::Tcg => Finding::warning(
            Check::Kvm,
            "guests are emulated (TCG)",
            "they run many times slower",
            "turn virtualisation on in the firmware (VT-x, AMD-V; nested on a virtual machine), modprobe kvm_intel or kvm_amd, \
             and check [node] accel",
        ),
    }
}

pub(super) fn read_only_rules(directory: &str) -> Finding {
    Finding::warning(
        Check::Apparmor,
        format!("{directory} is read-only for waifud"),
        "the deleted snapshots of running VMs cannot be merged, so their backups will fail in the end",
        format!("systemctl edit waifud, add ReadWritePaths=-{directory} below [Service], and systemctl restart waifud"),
    )
}

pub(super) fn inactive_unit(unit: &str) -> Finding {
    Finding::warning(
        Check::Systemd,
        format!("{unit} is not active"),
        "waifud needs it to move or shut down its guests before the host goes down",
        format!("systemctl start {unit}. If that is not found, first: waifud unit {unit} > /etc/systemd/system/{unit}"),
    )
}

pub(super) fn missing_panel() -> Finding {
    Finding::warning(
        Check::Panel,
        "this waifud was built without the web panel, because npm was missing or failed",
        "browsers get only a notice from this node; the API and waifuctl work",
        "install Node.js 26, repeat your cargo install with --force, and systemctl restart waifud",
    )
}

pub(super) fn routes(cluster: Ipv4Net, missing: &[&str], conflicts: &[UsedNetwork]) -> Finding {
    let check = Check::Routes;
    if !missing.is_empty() {
        let seen = format!("there is no interface {}", missing.join(", nor "));
        let means = "guests here cannot reach guests on other nodes, or have no network at all";
        return Finding::wrong(
            check,
            seen,
            means,
            "journalctl -u waifud shows why it could not be created; waifud keeps trying",
        );
    }
    if !conflicts.is_empty() {
        let used: Vec<_> = conflicts.iter().map(ToString::to_string).collect();
        let seen = format!("{cluster} belongs to the cluster, but this host routes {} elsewhere", used.join(", "));
        let remedy = "change the other network's addresses, or remove its route: ip route";
        return Finding::warning(check, seen, "one of the two cannot be reached from here", remedy);
    }
    Finding::well(check, format!("{cluster} is routed to the guests only"))
}

pub(super) fn names(server: SocketAddr, asked: Result<(), String>) -> Finding {
    match asked {
        Ok(()) => Finding::well(Check::Dns, format!("names of VMs are answered at {server}")),
        Err(why) => Finding::wrong(
            Check::Dns,
            format!("{server}: {why}"),
            "guests here cannot resolve each other's names",
            format!(
                "ss -lnup 'sport = :{}' shows which program uses the port; set another one with [network] names_listen",
                server.port()
            ),
        ),
    }
}

/// When the first certificate in a PEM file expires.
pub(super) fn end_of(files: &[PathBuf; 2]) -> Result<SystemTime, String> {
    let read = own_certificate::read(files).map(|key| own_certificate::end_of(&key));
    read.map_err(|error| format!("{error}; the last usable certificate stays in use, or else the cluster's"))
}

pub(super) fn certificates(all: &[Certificate], now: SystemTime) -> Finding {
    let check = Check::Certificates;
    let mut seen = Vec::new();
    let mut worst = None;
    for Certificate { what, ends, renewed } in all {
        let remedy = if *renewed {
            "journalctl -u waifud shows why it is not renewed".to_owned()
        } else {
            format!("renew {what} ([api] tls_cert)")
        };
        match ends.as_ref().map(|end| end.duration_since(now)) {
            Err(why) => {
                seen.push(format!("{what}: {why}"));
                worst = worst.max(Some((2, remedy)));
            }
            Ok(Err(_)) => {
                seen.push(format!("{what} has expired"));
                worst = worst.max(Some((2, remedy)));
            }
            Ok(Ok(left)) => {
                seen.push(format!("{what} is valid for {} days", left.as_secs() / DAY));
                // waifud renews its own certificates when a third of their life is left, so these never get this close to the end.
                if left < CERTIFICATE_SOON {
                    worst = worst.max(Some((1, remedy)));
                }
            }
        }
    }
    let seen = seen.join("; ");
    match worst {
        None => Finding::well(check, seen),
        Some((1, remedy)) => Finding::warning(check, seen, "when it expires, this node is no longer trusted", remedy),
        Some((_, remedy)) => Finding::wrong(check, seen, "this node is not trusted", remedy),
    }
}

pub(super) fn cache(asked: Option<Result<(), String>>) -> Finding {
    match asked {
        None => Finding::well(Check::Redis, "none is configured, and none is needed"),
        Some(Ok(())) => Finding::well(Check::Redis, "answers"),
        Some(Err(why)) => Finding::warning(
            Check::Redis,
            why,
            "guests are not affected: it is only a cache. A node whose replica is far behind has no second source",
            "redis-cli -u URL ping; [cache] redis_url shows which server is used",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_api::doctor::Verdict;
    use waifud_hypervisor::Cause;

    #[test]
    fn clock_offset_decides_the_verdict() {
        for (offset, others, verdict) in [
            (0, 2, Verdict::Well),
            (-1_900, 2, Verdict::Well),
            (-2_500, 2, Verdict::Warning),
            (300_000, 2, Verdict::Wrong),
            (300_000, 0, Verdict::Unknown),
        ] {
            assert_eq!(clock(offset, others, None).verdict, verdict, "{offset}");
        }
        assert_eq!(clock(-2_500, 1, None).seen, "2.500 s behind the cluster's");
        let since_1970 = Some(Duration::from_secs(56 * 365 * 24 * 3600));
        assert_eq!(clock(0, 0, since_1970).verdict, Verdict::Wrong);
    }

    #[test]
    fn free_space_and_inodes_decide_the_verdict() {
        let room = |free, inodes_free| FileSystemSpace {
            free: ByteSize::gib(free),
            all: ByteSize::gib(100),
            inodes_free,
            inodes: 1000,
        };
        for (room, verdict) in [
            (room(50, 10), Verdict::Well),
            (room(9, 10), Verdict::Warning),
            (room(0, 10), Verdict::Wrong),
            (room(50, 0), Verdict::Wrong),
            // btrfs counts no inodes.
            (FileSystemSpace { inodes: 0, ..room(50, 0) }, Verdict::Well),
        ] {
            let found = disk(Path::new("/var/lib/waifud"), room);
            assert_eq!(found.verdict, verdict, "{found:?}");
            assert_eq!(found.remedy.is_some(), verdict != Verdict::Well);
        }
    }

    #[test]
    fn hung_and_missing_libvirt_get_different_remedies() {
        assert_eq!(libvirt(&Health::Down(Cause::new("x")), Ok(1)).seen, "answers; 1 domain of this cluster");
        let hung = libvirt(&Health::Hung { what: "list" }, Err("no answer in 2 s".to_owned()));
        assert!(hung.remedy.unwrap().contains("restart"), "a daemon that hangs needs a restart, no installation");
        let absent = libvirt(&Health::Unknown, Err("no such socket".to_owned()));
        assert_eq!((absent.verdict, absent.seen.as_str()), (Verdict::Wrong, "no such socket"));
    }

    #[test]
    fn conflicting_routes_and_missing_interfaces_are_reported() {
        let cluster: Ipv4Net = "10.77.0.0/16".parse().unwrap();
        let vpn = UsedNetwork { network: "10.77.3.0/24".parse().unwrap(), interface: "tun0".to_owned() };
        assert_eq!(routes(cluster, &[], &[]).verdict, Verdict::Well);
        let cut = routes(cluster, &[], &[vpn]);
        assert_eq!((cut.verdict, cut.seen.contains("10.77.3.0/24 on tun0")), (Verdict::Warning, true));
        assert_eq!(routes(cluster, &["waifu0"], &[]).seen, "there is no interface waifu0");
    }

    #[test]
    fn expiring_and_expired_certificates_are_reported() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000 * DAY);
        let of = |days: u64, renewed| Certificate {
            what: "x".to_owned(),
            ends: Ok(SystemTime::UNIX_EPOCH + Duration::from_secs(days * DAY)),
            renewed,
        };
        for (all, verdict) in [
            (vec![of(1_090, true)], Verdict::Well),
            (vec![of(1_090, true), of(1_005, false)], Verdict::Warning),
            (vec![of(999, true), of(1_005, false)], Verdict::Wrong),
            (vec![Certificate { ends: Err("no".to_owned()), ..of(0, false) }], Verdict::Wrong),
        ] {
            assert_eq!(certificates(&all, now).verdict, verdict, "{all:?}");
        }
        assert!(end_of(&["/nonexistent/cert", "/nonexistent/key"].map(PathBuf::from)).is_err());
    }

    #[test]
    fn cache_kvm_and_dns_findings() {
        assert_eq!(cache(None).verdict, Verdict::Well);
        assert_eq!(cache(Some(Err("refused".to_owned()))).verdict, Verdict::Warning, "it is a cache");
        assert_eq!(kvm(Accel::Tcg).verdict, Verdict::Warning);
        let silent = names("127.0.0.1:7453".parse().unwrap(), Err("no answer".to_owned()));
        assert!(silent.remedy.unwrap().contains(":7453"));
    }
}
