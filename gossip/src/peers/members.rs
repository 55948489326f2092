//! The members that this node admits, and the verification of their certificates in TLS.
//!
//! TLS accepts a certificate that the cluster's CA signed. It also accepts a member's certificate by its key, whichever
//! CA signed it: after the cluster has replaced its CA, nodes that were off still use the old one. In both cases,
//! [`admission`](super::admission) then decides whether the peer is a member.

use super::introduced::Introduced;
use crate::{
    identity::Certificate,
    peers::ServerCheck,
    table::{PeerTable, PeerTableWatch},
};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use std::{fmt, sync::Arc};
use tokio::{sync::Notify, time::Instant};

/// The table of the replicated state, and members that are not in it yet.
pub(super) struct Members {
    table: PeerTableWatch,
    introduced: Introduced,
    /// Notified when a certificate is refused because neither its CA nor its key is known.
    pub(super) unknown_ca: Notify,
}

impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Members").finish_non_exhaustive()
    }
}

impl Members {
    pub(super) fn new(table: PeerTableWatch) -> Self {
        Self { table, introduced: Introduced::default(), unknown_ca: Notify::new() }
    }

    /// The table of the replicated state.
    pub(super) fn replicated(&self) -> PeerTableWatch {
        self.table.clone()
    }

    /// Temporarily adds those of `members` that are not in the replicated table.
    pub(super) fn introduce(&self, members: PeerTable) {
        self.introduced.set(members, Instant::now());
    }

    /// The table with the introduced members.
    pub(super) fn table(&self) -> Arc<PeerTable> {
        let table = self.table.borrow().clone();
        self.introduced.complete(table, Instant::now())
    }

    /// Accepts a certificate that was refused with `error` if that is only about its CA, and it has the key of a member.
    /// Its dates have been checked before its CA, and admission checks the name.
    fn vouch_for(&self, certificate: &CertificateDer<'_>, error: Error) -> Result<(), Error> {
        let is_of_other_ca = matches!(
            error,
            Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)
        );
        let is_known = || {
            let shown = Certificate::parse(certificate).ok()?;
            Some(self.table().get(&shown.subject.node)?.fingerprint == shown.fingerprint)
        };
        if is_of_other_ca {
            if is_known() == Some(true) {
                return Ok(());
            }
            self.unknown_ca.notify_one();
        }
        Err(error)
    }
}

/// Verifies the certificates of nodes that this one connects to.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) ca: Arc<WebPkiServerVerifier>,
    pub(super) members: Arc<Members>,
}

impl ServerCheck for ServerVerifier {
    fn check(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verdict = self.ca.verify_server_cert(end_entity, intermediates, server_name, &[], now);
        verdict.or_else(|error| {
            self.members.vouch_for(end_entity, error)?;
            Ok(ServerCertVerified::assertion())
        })
    }
}

/// Verifies the certificates of nodes that connect to this one.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) ca: Arc<dyn ClientCertVerifier>,
    pub(super) members: Arc<Members>,
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        self.ca.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.ca.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.ca.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.ca.verify_client_cert(end_entity, intermediates, now).or_else(|error| {
            self.members.vouch_for(end_entity, error)?;
            Ok(ClientCertVerified::assertion())
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.ca.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.ca.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.ca.supported_verify_schemes()
    }
}
