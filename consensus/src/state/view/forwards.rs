//! Reads forwards. Unpacking all of them is slow, so most questions are first narrowed by the rows' names, which are the
//! [openings](Forward::opening).

use super::{
    super::rows::{Cells, named},
    ReadError, View,
};
use std::net::IpAddr;
use waifud_model::forward::{Forward, PortRange, before_port};

impl View<'_> {
    /// All forwards, sorted by address and port.
    pub fn forwards(&self) -> Result<Vec<Forward>, ReadError> {
        named::all(*self).map(sorted)
    }

    /// The forwards at a floating address, in the same order.
    pub fn forwards_at(&self, at: IpAddr) -> Result<Vec<Forward>, ReadError> {
        self.forwards_near(Some(at), None)
    }

    /// The forwards that overlap this one, in the same order.
    pub fn forwards_overlapping(&self, forward: &Forward) -> Result<Vec<Forward>, ReadError> {
        let mut near = self.forwards_near(forward.at, forward.own_ports().map(|ports| ports.outer))?;
        near.retain(|other| other.overlaps(forward));
        Ok(near)
    }

    pub(in crate::state) fn count_forwards(&self) -> Result<usize, ReadError> {
        let count = self.one("SELECT count(*) FROM forwards", [], |row| Cells::of("forwards", row).plain::<u32>())?;
        Ok(count.unwrap_or_default() as usize)
    }

    /// At least the forwards that take one of these ports of an address. CAST reads the digits with which a text begins.
    fn forwards_near(&self, at: Option<IpAddr>, ports: Option<PortRange>) -> Result<Vec<Forward>, ReadError> {
        const SQL: &str = "SELECT record FROM forwards WHERE name = ?1 OR (
                name >= ?2 AND name < ?2 || ':'
                AND CAST(substr(name, ?3) AS INTEGER) <= ?5
                AND CAST(substr(name, max(?3, instr(name, '-') + 1)) AS INTEGER) >= ?4
            ) ORDER BY name";
        let address = at.map(before_port);
        let prefix = address.as_ref().map(|address| format!("{address}:")).unwrap_or_default();
        let ports_begin = u8::try_from(prefix.len() + 1).unwrap_or(u8::MAX);
        let PortRange { first, last } = ports.unwrap_or(PortRange { first: 0, last: u16::MAX });
        let values = (address, prefix, ports_begin, first, last);
        self.many(SQL, values, |row| Cells::of("forwards", row).packed()).map(sorted)
    }
}

fn sorted(mut forwards: Vec<Forward>) -> Vec<Forward> {
    forwards.sort_by_key(|forward| (forward.at, forward.ports));
    forwards
}
