//! Reads the fields of IP headers and WireGuard messages that determine where a packet goes.
//!
//! All lengths are checked before they are used.

use std::net::IpAddr;

/// WireGuard's message types (whitepaper, section 5.4), as the first byte on the wire.
pub(crate) const HANDSHAKE_INITIATION: u8 = 1;
pub(crate) const HANDSHAKE_RESPONSE: u8 = 2;
/// The reply under load: the sender has to prove its address before the handshake continues.
pub(crate) const COOKIE_REPLY: u8 = 3;
pub(crate) const TRANSPORT_DATA: u8 = 4;

/// How much encryption adds to a packet: 16 bytes of header, 16 of authentication.
pub(crate) const DATA_OVERHEAD: usize = 32;
/// The longest message that is not data. Message buffers are at least this large.
pub(crate) const LONGEST_HANDSHAKE: usize = 148;

pub(crate) fn source(packet: &[u8]) -> Option<IpAddr> {
    addresses(packet).map(|(source, _)| source)
}

pub(crate) fn destination(packet: &[u8]) -> Option<IpAddr> {
    addresses(packet).map(|(_, destination)| destination)
}

fn addresses(packet: &[u8]) -> Option<(IpAddr, IpAddr)> {
    fn pair<const N: usize>(bytes: &[u8]) -> Option<(IpAddr, IpAddr)>
    where
        IpAddr: From<[u8; N]>,
    {
        let (source, rest) = bytes.split_first_chunk::<N>()?;
        Some(((*source).into(), (*rest.first_chunk::<N>()?).into()))
    }
    match packet.first()? >> 4 {
        4 => pair::<4>(packet.get(12..)?),
        6 => pair::<16>(packet.get(8..)?),
        _ => None,
    }
}

/// The receiver's index in a response, a cookie reply or a data message; initiations have none.
pub(crate) fn receiver_index(message: &[u8]) -> Option<u32> {
    let at = match *message.first()? {
        HANDSHAKE_RESPONSE => 8,
        COOKIE_REPLY | TRANSPORT_DATA => 4,
        _ => return None,
    };
    let bytes: [u8; 4] = message.get(at..at + 4)?.try_into().ok()?;
    Some(u32::from_le_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn addresses_are_read_from_ip_headers() {
        let mut packet = [0u8; 20];
        packet[0] = 0x45;
        packet[12..16].copy_from_slice(&[10, 77, 1, 2]);
        packet[16..20].copy_from_slice(&[169, 254, 169, 254]);
        assert_eq!(source(&packet), Some([10, 77, 1, 2].into()));
        assert_eq!(destination(&packet), Some([169, 254, 169, 254].into()));
        assert_eq!(destination(&packet[..19]), None);
        packet[0] = 0x65;
        assert_eq!(source(&packet), None);
        let packet = [&[0x60; 8][..], &[1; 16], &[2; 16]].concat();
        assert_eq!((source(&packet), destination(&packet)), (Some([1_u8; 16].into()), Some([2_u8; 16].into())));
    }

    #[test]
    fn receiver_index_is_read_from_each_message_type() {
        let mut message = [0u8; 32];
        message[4..8].copy_from_slice(&0x0102_0304u32.to_le_bytes());
        message[8..12].copy_from_slice(&0x0506_0708u32.to_le_bytes());
        for (kind, index) in
            [(1, None), (2, Some(0x0506_0708)), (3, Some(0x0102_0304)), (4, Some(0x0102_0304)), (5, None)]
        {
            message[0] = kind;
            assert_eq!(receiver_index(&message), index, "type {kind}");
        }
        assert_eq!(receiver_index(&[]), None);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = (source(&bytes), destination(&bytes), receiver_index(&bytes));
        }
    }
}
