//! Reads and sets the VLANs of the ports of the host's bridges, with iproute2's `bridge`. Everything here blocks briefly.

use serde::Deserialize;
use std::{
    fs, io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};
use waifud_model::hardware::{VlanSet, Vlans};

const INTERFACES: &str = "/sys/class/net";
/// The alias of a port whose VLANs waifud has set. It ends with the port.
const OURS: &str = "VLANs by waifud";

#[derive(Deserialize)]
struct Listed {
    #[serde(default)]
    vlans: Vec<Range>,
}

#[derive(Deserialize)]
struct Range {
    vlan: u16,
    #[serde(rename = "vlanEnd")]
    last: Option<u16>,
    #[serde(default)]
    flags: Vec<String>,
}

fn bridge(arguments: &[&str]) -> io::Result<Vec<u8>> {
    let output = Command::new("bridge").args(arguments).stdin(Stdio::null()).output()?;
    let complaint = || io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned());
    if output.status.success() { Ok(output.stdout) } else { Err(complaint()) }
}

fn filters(bridge: &Path) -> bool {
    fs::read_to_string(bridge.join("bridge/vlan_filtering")).is_ok_and(|is| is.trim() == "1")
}

/// The VLANs that can leave a bridge; none if it does not filter, and so ignores tags. One that connects only guests has all.
pub fn carried_by(name: &str) -> io::Result<Option<VlanSet>> {
    let path = Path::new(INTERFACES).join(name);
    if !filters(&path) {
        return Ok(None);
    }
    let ports = fs::read_dir(path.join("brif"))?.collect::<io::Result<Vec<_>>>()?;
    let ports = ports.iter().map(|port| Port::of(&port.file_name().to_string_lossy()));
    let uplinks: Vec<_> = ports.filter(|port| !port.path().join("tun_flags").exists()).collect();
    let carried = uplinks.iter().map(|port| Ok(port.listed()?.all())).collect::<io::Result<Vec<_>>>()?;
    Ok(Some(if uplinks.is_empty() { VlanSet::every() } else { carried.iter().flat_map(VlanSet::ranges).collect() }))
}

#[derive(Debug)]
pub struct Port(String);

impl Port {
    pub fn of(interface: &str) -> Self {
        Self(interface.to_owned())
    }

    fn path(&self) -> PathBuf {
        Path::new(INTERFACES).join(&self.0)
    }

    pub fn is_ours(&self) -> bool {
        fs::read_to_string(self.path().join("ifalias")).is_ok_and(|alias| alias.trim() == OURS)
    }

    fn listed(&self) -> io::Result<Vlans> {
        let listed: Vec<Listed> =
            serde_json::from_slice(&bridge(&["-json", "-compressvlans", "vlan", "show", "dev", &self.0])?)?;
        let ranges = || listed.iter().flat_map(|port| &port.vlans);
        let untagged = ranges().find(|range| range.flags.iter().any(|flag| flag == "PVID")).map(|range| range.vlan);
        Ok(Vlans::new(untagged, &ranges().map(|range| range.vlan..=range.last.unwrap_or(range.vlan)).collect()))
    }

    /// Fails if the bridge ignores them.
    pub fn vlans(&self) -> io::Result<Vlans> {
        if !filters(&self.path().join("master")) {
            return Err(io::Error::other("the bridge does not filter by VLAN; switch its vlan_filtering on"));
        }
        self.listed()
    }

    /// Without VLANs, the port gets what the bridge gives to new ones. Until that is done, it has fewer, never others.
    pub fn set(&self, wanted: Option<&Vlans>) -> io::Result<()> {
        let master = self.path().join("master");
        let wanted = match wanted {
            Some(wanted) => wanted.clone(),
            None if !filters(&master) => return Ok(()),
            None => {
                let default = fs::read_to_string(master.join("bridge/default_pvid"))?.trim().parse().ok();
                Vlans::new(default.filter(|id| *id != 0), &VlanSet::default())
            }
        };
        fs::write(self.path().join("ifalias"), OURS)?;
        let present = self.vlans()?;
        if present == wanted {
            return Ok(());
        }
        let change = |verb, ids: String, flags: &[&str]| {
            bridge(&[&["vlan", verb, "dev", &self.0, "vid", &ids], flags].concat()).map(drop)
        };
        let words = |set: &VlanSet| set.to_string().split_terminator('+').map(str::to_owned).collect::<Vec<_>>();
        words(&present.all()).into_iter().try_for_each(|ids| change("del", ids, &[]))?;
        words(&wanted.tagged).into_iter().try_for_each(|ids| change("add", ids, &[]))?;
        wanted.untagged.map_or(Ok(()), |id| change("add", id.to_string(), &["pvid", "untagged"]))
    }

    /// Leaves its VLANs to other tools again.
    pub fn release(&self) -> io::Result<()> {
        fs::write(self.path().join("ifalias"), "\n")
    }
}
