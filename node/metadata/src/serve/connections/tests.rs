//! Tests of how far answers travel, seen in the packets that the service sends.

use super::*;
use crate::{
    serve::{GUEST_RATE, Service, Tokens, router, tests::FakeGuests},
    stack::{
        Limits, Stack,
        tests::guest::{Guest, Wire},
    },
};
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddrV4},
    sync::Arc,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::mpsc,
};

const SERVICE: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(169, 254, 169, 254), 80);
const GUEST: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 2);

/// The IPv4 hop limit of a packet with data; none for other packets.
fn hop_limit_of_data(packet: &[u8]) -> Option<u8> {
    let headers = 20 + 4 * usize::from(packet[32] >> 4);
    (packet.len() > headers).then(|| packet[8])
}

#[tokio::test(start_paused = true)]
async fn only_answers_to_put_stay_in_the_guest() {
    let (to_stack, rx) = mpsc::channel(256);
    let (tx, mut from_stack) = mpsc::channel::<Vec<u8>>(256);
    let (to_wire, forwarded) = mpsc::channel(256);
    let hops = Arc::new(Mutex::new(BTreeSet::<u8>::new()));
    let seen = hops.clone();
    tokio::spawn(async move {
        while let Some(packet) = from_stack.recv().await {
            seen.lock().extend(hop_limit_of_data(&packet));
            to_wire.send(packet).await.unwrap();
        }
    });
    let guest = Guest::new(GUEST, &Wire::new(forwarded), to_stack);
    let service = router(Service::new(FakeGuests::new(1), Tokens::new(b"secret"), GUEST_RATE));
    tokio::spawn(run(Stack::start(rx, tx, SERVICE, Limits::default()), service, CancellationToken::new()));

    let document = "GET /user-data HTTP/1.0\r\n\r\n";
    let token = "PUT /latest/api/token HTTP/1.1\r\nHost: a\r\nX-aws-ec2-metadata-token-ttl-seconds: 60\r\n\r\n";
    // A document after a token stays too, because TCP may send both again in one packet.
    for (port, request, expected) in [(1, document.to_owned(), 64), (2, format!("{token}{document}"), 2)] {
        let mut flow = guest.connect(port, SERVICE).await.unwrap();
        flow.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        flow.read_to_string(&mut answer).await.unwrap();
        assert!(answer.contains(" 200 OK\r\n") && answer.ends_with("# of 2\n"), "{answer}");
        assert_eq!(std::mem::take(&mut *hops.lock()), BTreeSet::from([expected]), "{request}");
    }
}
