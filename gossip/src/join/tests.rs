//! Tests with a former member as an impostor. It has the CA's key and a certificate and answers joins, but knows no
//! token.

use super::{
    proof::PROOF_LEN,
    wire::{Answer, REQUEST_MAX, Welcome},
    *,
};
use crate::{
    identity::{Ca, Identity, NodeKey, NodePublicKey},
    peers::JOIN_ALPN,
    table::{Peer, PeerTable},
};
use quinn::crypto::rustls::QuicServerConfig;
use std::{net::Ipv4Addr, sync::Arc, time::SystemTime};
use waifud_common::tls::provider;
use waifud_model::{
    ids::{ClusterId, NodeId, TokenId},
    node::{Arch, Capacity},
};

fn impostor(identity: &Identity) -> quinn::Endpoint {
    let mut tls = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(identity.chain(), identity.key().secret_der())
        .unwrap();
    tls.alpn_protocols = vec![JOIN_ALPN.to_vec()];
    let config = quinn::ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls).unwrap()));
    quinn::Endpoint::server(config, (Ipv4Addr::LOCALHOST, 0).into()).unwrap()
}

/// Accepts any request, with a correct answer except for the proof.
async fn say_yes(endpoint: quinn::Endpoint, ca: Ca) {
    let connection = endpoint.accept().await.unwrap().await.unwrap();
    let (mut send, mut recv) = connection.accept_bi().await.unwrap();
    let request: wire::Request = postcard::from_bytes(&recv.read_to_end(REQUEST_MAX).await.unwrap()).unwrap();
    let facts: wire::Facts = postcard::from_bytes(&request.facts).unwrap();
    let public = NodePublicKey::from_signing_request(&facts.signing_request).unwrap();
    let node = NodeId::from_random(2);
    let peer = Peer { name: facts.name, addr: facts.advertise, fingerprint: public.fingerprint() };
    let welcome = Welcome {
        node,
        certificate: ca.sign(&public, node, SystemTime::now()).unwrap(),
        ca: ca.certificate().to_vec(),
        peers: PeerTable::from([(node, peer)]),
        extra: Vec::new(),
    };
    // Sends the joining machine's own proof back, which must not be accepted as an answer.
    let proof: [u8; PROOF_LEN] = request.proof;
    let answer = Answer::Admitted { proof, welcome: postcard::to_vec(&welcome).unwrap() };
    send.write_all(&postcard::to_vec(&answer).unwrap()).await.unwrap();
    send.finish().unwrap();
    connection.closed().await;
}

#[tokio::test]
async fn impostor_without_token_is_detected() {
    let ca = Ca::generate(ClusterId::from_random([1; 16])).unwrap();
    let identity =
        Identity::issue(&ca, NodeId::from_random(1), NodeKey::generate().unwrap(), SystemTime::now()).unwrap();
    let endpoint = impostor(&identity);
    let addr = endpoint.local_addr().unwrap();
    let token = JoinToken::new(ca.cluster(), ca.pin(), TokenId::from_random(1), [3; SECRET_LEN], vec![addr]).unwrap();
    let size = "1GiB".parse().unwrap();
    let joining_node = JoiningNode {
        name: "newcomer".parse().unwrap(),
        advertise: (Ipv4Addr::LOCALHOST, 1).into(),
        capacity: Capacity {
            cpus: 1,
            threads: 1,
            memory: size,
            disk: size,
            arch: Arch::X86_64,
            kvm: false,
            bridges: Vec::new(),
        },
    };
    let served = tokio::spawn(say_yes(endpoint, ca));
    let error = redeem(&token, &joining_node, &NodeKey::generate().unwrap()).await.unwrap_err();
    served.await.unwrap();
    let JoinError::Nobody(attempts) = error else { panic!("{error}") };
    assert!(matches!(attempts.as_slice(), [(_, AttemptError::Unproven)]), "{attempts:?}");
}
