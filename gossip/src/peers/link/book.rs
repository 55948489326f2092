//! An address book of members, in addition to the addresses in the node table.
//!
//! It stores the addresses at which members proved their key, and hints from others, and returns the addresses to
//! dial, most likely ones first. No address is trusted: the peer must always prove the member's key. The book is kept
//! on disk, because a cluster whose nodes all moved while they were off has no other way to find them.

use crate::table::{Peer, PeerTable};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    fmt::Write as _,
    io,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};
use waifud_common::files;
use waifud_model::{ids::NodeId, side_files};

/// Most addresses for one member: two networks with two address families each.
const MAX_ADDRESSES: usize = 4;

#[derive(Default)]
pub(in crate::peers) struct AddressBook(Mutex<Book>);

#[derive(Default)]
struct Book {
    /// The last proven address is first.
    addresses: BTreeMap<NodeId, Vec<SocketAddr>>,
    file: Option<PathBuf>,
    unsaved: bool,
}

impl AddressBook {
    fn lock(&self) -> MutexGuard<'_, Book> {
        self.0.lock()
    }

    /// Loads the book from `file` and saves it there from now on. Lines that cannot be parsed are skipped, because
    /// they are only hints.
    pub(in crate::peers) fn keep_in(&self, file: PathBuf) -> io::Result<()> {
        let text: String = side_files::ADDRESSES.read_text(&file)?.unwrap_or_default();
        let mut book = self.lock();
        for line in text.lines() {
            let mut words = line.split_whitespace();
            let Some(node) = words.next().and_then(|word| word.parse().ok()) else { continue };
            book.addresses.insert(node, words.filter_map(|word| word.parse().ok()).take(MAX_ADDRESSES).collect());
        }
        book.file = Some(file);
        Ok(())
    }

    /// Records that `node` proved its key at `addr`. If that is the `recorded` address and no other is known, no
    /// entry is needed.
    pub(in crate::peers) fn record_seen(&self, node: NodeId, addr: SocketAddr, recorded: SocketAddr) {
        let mut book = self.lock();
        if addr == recorded && !book.addresses.contains_key(&node) {
            return;
        }
        let addresses = book.addresses.entry(node).or_default();
        if addresses.first() == Some(&addr) {
            return;
        }
        addresses.retain(|known| *known != addr);
        addresses.insert(0, addr);
        addresses.truncate(MAX_ADDRESSES);
        book.unsaved = true;
    }

    /// Records that `node` may be at `addr`. Returns true if that is new.
    pub(in crate::peers) fn hint(&self, node: NodeId, addr: SocketAddr) -> bool {
        let mut book = self.lock();
        let addresses = book.addresses.entry(node).or_default();
        if addresses.contains(&addr) {
            return false;
        }
        // After the proven address and before older hints.
        addresses.insert(addresses.len().min(1), addr);
        addresses.truncate(MAX_ADDRESSES);
        book.unsaved = true;
        true
    }

    /// The addresses to try for `node`, most likely ones first.
    pub(in crate::peers) fn candidates(&self, node: NodeId, peer: &Peer) -> Vec<SocketAddr> {
        let mut candidates = self.lock().addresses.get(&node).cloned().unwrap_or_default();
        if !candidates.contains(&peer.addr) {
            candidates.insert(candidates.len().min(1), peer.addr);
        }
        candidates
    }

    pub(in crate::peers) fn keep_members(&self, table: &PeerTable) {
        let mut book = self.lock();
        let before = book.addresses.len();
        book.addresses.retain(|node, _| table.contains_key(node));
        book.unsaved |= book.addresses.len() != before;
    }

    pub(super) fn is_saved(&self) -> bool {
        !self.lock().unsaved
    }

    /// The file and its new content, if anything has changed since the last call.
    fn unsaved(&self) -> Option<(PathBuf, String)> {
        let mut book = self.lock();
        let file = book.file.clone()?;
        if !std::mem::take(&mut book.unsaved) {
            return None;
        }
        let mut text = String::new();
        for (node, addresses) in book.addresses.iter().filter(|(_, addresses)| !addresses.is_empty()) {
            let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{node} {}", addresses.join(" "));
        }
        Some((file, text))
    }

    /// Saves changes. Blocks while it writes a few lines.
    pub(in crate::peers) fn save(&self) {
        if let Some((file, text)) = self.unsaved()
            && let Err(error) = files::replace(&file, text.as_bytes())
        {
            warn_unsaved(&file, &error);
            self.lock().unsaved = true;
        }
    }
}

fn warn_unsaved(file: &Path, error: &io::Error) {
    tracing::warn!(%error, file = %file.display(), "addresses of moved nodes could not be saved; a restart forgets them");
}

/// The usual form of `addr`: an IPv4 address stays one even if the socket handles both versions.
pub(in crate::peers) fn canonical(addr: SocketAddr) -> SocketAddr {
    match addr.ip().to_canonical() {
        ip @ IpAddr::V4(_) => SocketAddr::new(ip, addr.port()),
        IpAddr::V6(_) => addr,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_model::digest::Fingerprint;

    fn at(host: u8) -> SocketAddr {
        ([10, 0, 0, host], 7443).into()
    }

    fn peer() -> Peer {
        Peer { name: "n1".parse().unwrap(), addr: at(1), fingerprint: Fingerprint([1; 32]) }
    }

    #[test]
    fn proven_address_is_tried_first() {
        let (book, node, peer) = (AddressBook::default(), NodeId::from_random(1), peer());
        book.record_seen(node, at(1), at(1));
        assert_eq!(book.candidates(node, &peer), [at(1)]);
        assert!(book.hint(node, at(3)));
        assert!(!book.hint(node, at(3)), "known already");
        assert_eq!(book.candidates(node, &peer), [at(3), at(1)]);
        book.record_seen(node, at(2), at(1));
        assert_eq!(book.candidates(node, &peer), [at(2), at(1), at(3)]);
        for host in 10..30 {
            book.hint(node, at(host));
        }
        assert_eq!(book.candidates(node, &peer)[0], at(2), "hints never displace what was proven");
        assert!(book.candidates(node, &peer).len() <= MAX_ADDRESSES + 1);
    }

    #[test]
    fn address_book_survives_restart_and_damage() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("addresses");
        let (node, peer) = (NodeId::from_random(1), peer());
        let book = AddressBook::default();
        book.keep_in(file.clone()).unwrap();
        book.record_seen(node, at(2), at(1));
        book.save();
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, format!("nonsense 1 2\n{text}\n{node:?}")).unwrap();
        let again = AddressBook::default();
        again.keep_in(file).unwrap();
        assert_eq!(again.candidates(node, &peer), [at(2), at(1)]);
        again.keep_members(&PeerTable::new());
        assert_eq!(again.candidates(node, &peer), [at(1)]);
    }

    #[test]
    fn ipv4_mapped_addresses_become_ipv4() {
        assert_eq!(canonical("[::ffff:10.0.0.1]:7443".parse().unwrap()), at(1));
    }
}
