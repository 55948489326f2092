//! Runs other WireGuard programs in place of waifud's mesh between two nodes. Their interface has the same name, port, MTU and routes, so
//! the rest of the network works as with waifud.

use super::stand_in::{MTU, gateway, subnet};
use anyhow::{Context, Result};
use std::{net::Ipv4Addr, process::Command};
use waifud_tests::lab::{Host, Process};

/// Cloudflare's program, which is based on the same library as waifud's mesh.
pub(super) const BORINGTUN: &str = "boringtun-cli";
/// The known programs with their options to stay in the foreground as root.
const PROGRAMS: [(&str, &str); 2] =
    [("wireguard-go", "--foreground"), (BORINGTUN, "--foreground --disable-drop-privileges")];
/// waifud's defaults for the mesh.
const INTERFACE: &str = "waifu0";
const PORT: u16 = 7444;
const TABLE: u16 = 7744;

/// The script for one host. `wg` controls these programs through sockets with the interface's name, so each host needs its own directory
/// for them. The interface is configured in the background as soon as it exists, because the program must be the watched process.
const END: &str = r#"
mkdir -p /run/wireguard && mount -t tmpfs tmpfs /run/wireguard
ip link delete "$interface" || true
(
	until echo "$key" | wg set "$interface" private-key /dev/stdin listen-port "$port" \
		peer "$peer" endpoint "$endpoint" allowed-ips "$subnet"; do sleep 0.1; done
	for setting in forwarding=1 rp_filter=0; do
		echo "${setting#*=}" > "/proc/sys/net/ipv4/conf/$interface/${setting%=*}"
	done
	ip link set "$interface" mtu "$mtu" up
	ip route add "$subnet" dev "$interface" src "$gateway" table "$table"
) &
exec $program "$interface"
"#;

/// The programs that are installed on this machine.
pub(super) fn installed() -> Vec<&'static str> {
    let runs = |program: &&str| Command::new(program).arg("--version").output().is_ok_and(|out| out.status.success());
    PROGRAMS.iter().map(|(program, _)| *program).filter(runs).collect()
}

/// A program that runs on two hosts, killed when dropped.
#[derive(Debug)]
pub(super) struct Stock {
    ends: [Process; 2],
}

impl Stock {
    /// Starts a program on two hosts. Each is given with the address of a guest on its bridge.
    pub(super) fn start(program: &str, [one, other]: [(&Host, Ipv4Addr); 2]) -> Result<Self> {
        let options = PROGRAMS.iter().find(|(known, _)| *known == program).map_or("", |(_, options)| options);
        let (ours, theirs) = (Keys::make(one.0)?, Keys::make(other.0)?);
        let start = |(host, guest): (&Host, Ipv4Addr), keys: &Keys, (peer, behind): (&Host, Ipv4Addr), peers: &Keys| {
            host.spawn(
                "env",
                [
                    format!("program={program} {options}"),
                    format!("interface={INTERFACE}"),
                    format!("port={PORT}"),
                    format!("table={TABLE}"),
                    format!("mtu={MTU}"),
                    format!("key={}", keys.private),
                    format!("peer={}", peers.public),
                    format!("endpoint={}:{PORT}", peer.address()),
                    format!("subnet={}", subnet(behind)),
                    format!("gateway={}", gateway(guest)),
                    "unshare".to_owned(),
                    "--mount".to_owned(),
                    "sh".to_owned(),
                    "-euc".to_owned(),
                    END.to_owned(),
                ],
            )
        };
        let first = start(one, &ours, other, &theirs)?;
        let second = start(other, &theirs, one, &ours)?;
        Ok(Self { ends: [first, second] })
    }

    pub(super) fn pids(&self) -> [i32; 2] {
        self.ends.each_ref().map(Process::pid)
    }

    /// The output of both processes.
    pub(super) fn log(&self) -> String {
        self.ends.iter().map(Process::log).collect()
    }
}

/// A key pair in the format of `wg`.
#[derive(Debug)]
struct Keys {
    private: String,
    public: String,
}

impl Keys {
    fn make(host: &Host) -> Result<Self> {
        let printed = host.exec("sh", ["-euc", "key=$(wg genkey)\necho \"$key\"\necho \"$key\" | wg pubkey"])?;
        let (private, public) = printed.trim().split_once('\n').context("wg did not print two keys")?;
        Ok(Self { private: private.to_owned(), public: public.to_owned() })
    }
}
