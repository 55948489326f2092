//! Answers DHCPv6 (RFC 8415). Pure, and without leases: a card has one address, whatever its client calls itself.

use crate::router::MAC;
use std::net::Ipv6Addr;

const SOLICIT: u8 = 1;
const ADVERTISE: u8 = 2;
const REQUEST: u8 = 3;
const CONFIRM: u8 = 4;
const RENEW: u8 = 5;
const REBIND: u8 = 6;
const REPLY: u8 = 7;
const RELEASE: u8 = 8;
const DECLINE: u8 = 9;
const INFORMATION_REQUEST: u8 = 11;

const CLIENT_ID: u16 = 1;
const SERVER_ID: u16 = 2;
/// Its id, when to renew, when to rebind, and then options.
const ASSOCIATION: u16 = 3;
/// The address, for how long it is preferred, and for how long it is valid.
const ADDRESS: u16 = 5;
const PREFERENCE: u16 = 7;
const STATUS: u16 = 13;
const RAPID_COMMIT: u16 = 14;

const SUCCESS: u16 = 0;
const NOT_ON_LINK: u16 = 4;

const DAY: u32 = 24 * 60 * 60;
/// Addresses outlast a long time without waifud.
const LIFETIME: u32 = 30 * DAY;

/// None for a message that needs no answer.
pub(super) fn answer(message: &[u8], own: Ipv6Addr) -> Option<Vec<u8>> {
    let (&[kind, a, b, c], rest) = message.split_first_chunk()?;
    let find = |code| options(rest, code).next();
    // All nodes have the same id, so a guest can renew anywhere.
    let server = [&[0, 3, 0, 1][..], &MAC.0].concat();
    if find(SERVER_ID).is_some_and(|other| other != server) {
        return None;
    }
    let is_offer = kind == SOLICIT && find(RAPID_COMMIT).is_none();
    let mut reply = vec![if is_offer { ADVERTISE } else { REPLY }, a, b, c];
    reply.extend(find(CLIENT_ID).into_iter().flat_map(|client| option(CLIENT_ID, client)));
    reply.extend(option(SERVER_ID, &server));
    let association = find(ASSOCIATION).and_then(|all| Some((all.get(..4)?, all.get(12..)?)));
    let named = association.iter().flat_map(|(_, inner)| options(inner, ADDRESS));
    // A copy of a VM remembers the address of its original.
    let stale = named.filter_map(<[u8]>::first_chunk).map(|ip: &[u8; 16]| Ipv6Addr::from(*ip)).find(|ip| *ip != own);
    match kind {
        // With the highest preference, the client does not wait for other servers.
        SOLICIT if is_offer => reply.extend(option(PREFERENCE, &[u8::MAX])),
        SOLICIT => reply.extend(option(RAPID_COMMIT, &[])),
        CONFIRM if stale.is_some() => reply.extend(option(STATUS, &NOT_ON_LINK.to_be_bytes())),
        CONFIRM | RELEASE | DECLINE => reply.extend(option(STATUS, &SUCCESS.to_be_bytes())),
        REQUEST | RENEW | REBIND | INFORMATION_REQUEST => {}
        _ => return None,
    }
    if let Some((id, _)) = association.filter(|_| matches!(kind, SOLICIT | REQUEST | RENEW | REBIND)) {
        let address = |ip: Ipv6Addr, lifetime: u32| {
            option(ADDRESS, &[&ip.octets()[..], &lifetime.to_be_bytes(), &lifetime.to_be_bytes()].concat())
        };
        let ended = stale.filter(|_| matches!(kind, RENEW | REBIND)).map(|ip| address(ip, 0)).unwrap_or_default();
        let all = [id, &DAY.to_be_bytes(), &(2 * DAY).to_be_bytes(), &address(own, LIFETIME), &ended].concat();
        reply.extend(option(ASSOCIATION, &all));
    }
    Some(reply)
}

/// The values of the options with this code.
fn options(mut rest: &[u8], code: u16) -> impl Iterator<Item = &[u8]> {
    let all = std::iter::from_fn(move || {
        let (&[a, b, c, d], after) = rest.split_first_chunk()?;
        let value;
        (value, rest) = after.split_at_checked(u16::from_be_bytes([c, d]).into())?;
        Some((u16::from_be_bytes([a, b]), value))
    });
    all.filter_map(move |(found, value)| (found == code).then_some(value))
}

fn option(code: u16, value: &[u8]) -> Vec<u8> {
    [&code.to_be_bytes(), &(value.len() as u16).to_be_bytes(), value].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const OWN: Ipv6Addr = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0xa4d, 0x102);
    const OTHER: Ipv6Addr = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0xa4d, 0x103);

    fn naming(kind: u8, address: Ipv6Addr) -> Vec<u8> {
        let address = option(ADDRESS, &[&address.octets()[..], &[0; 8]].concat());
        [vec![kind, 1, 2, 3], option(CLIENT_ID, b"any"), option(ASSOCIATION, &[vec![9; 12], address].concat())].concat()
    }

    #[test]
    fn copy_of_a_vm_gives_up_the_address_of_its_original() {
        let status =
            |address| options(&answer(&naming(CONFIRM, address), OWN).unwrap()[4..], STATUS).next().unwrap()[1];
        assert_eq!([status(OWN), status(OTHER)], [0, 4]);
        let reply = answer(&naming(REBIND, OTHER), OWN).unwrap();
        let given = Vec::from_iter(options(&options(&reply[4..], ASSOCIATION).next().unwrap()[12..], ADDRESS));
        assert!(given[0].starts_with(&OWN.octets()) && given[0].ends_with(&LIFETIME.to_be_bytes()));
        assert_eq!(given[1], [&OTHER.octets()[..], &[0; 8]].concat());
    }

    #[test]
    fn request_for_another_server_has_no_answer() {
        assert_eq!(answer(&[naming(REQUEST, OWN), option(SERVER_ID, b"other")].concat(), OWN), None);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(0_u8..20, 0..80)) {
            answer(&bytes, OWN);
        }
    }
}
