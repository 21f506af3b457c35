//! The rustls verifiers that decide which certificates are accepted in a handshake.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kagero_trust::{Realm, WorkerCertificate, issuer_fingerprint, issuer_realm};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::time_provider::TimeProvider;
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use super::crypto::provider;
use crate::network::PeerRole;

/// The maximum number of intermediate certificates. A node sends one intermediate while the cluster secret is being
/// replaced. The limit is needed because rustls tries the intermediates in every order, which takes seconds for 200
/// certificates.
const INTERMEDIATES_MAX: usize = 2;
/// The maximum total size of a peer's certificates. A typical certificate has 500 bytes. The certificates are parsed
/// before the peer is authenticated, and stay in memory while the connection is open.
const CHAIN_BYTES_MAX: usize = 16 << 10;

fn check_size(
    end_entity: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
) -> Result<(), Error> {
    let bytes = end_entity.len() + intermediates.iter().map(|cert| cert.len()).sum::<usize>();
    if bytes > CHAIN_BYTES_MAX {
        let reason = format!("its certificates have more than {CHAIN_BYTES_MAX} bytes");
        return Err(Error::General(reason));
    }
    Ok(())
}

/// A fixed time at which the certificates of all members (nodes that have the cluster secret) are valid, independent of
/// this machine's clock.
#[derive(Debug)]
pub(super) struct FixedTime;

impl TimeProvider for FixedTime {
    fn current_time(&self) -> Option<UnixTime> {
        /// 1 January 2026.
        const SINCE_UNIX_EPOCH: Duration = Duration::from_secs(1_767_225_600);
        Some(UnixTime::since_unix_epoch(SINCE_UNIX_EPOCH))
    }
}

/// Verifies the certificates of members. If this node is a member, it also verifies the certificates of workers (nodes
/// without the secret). If a certificate comes from another cluster secret, the error says so.
#[derive(Debug)]
pub(super) struct NodeVerifier {
    members: Arc<dyn ClientCertVerifier>,
    /// `None` on a worker, which only accepts members.
    workers: Option<Arc<dyn ClientCertVerifier>>,
    /// The fingerprint of this node's secret.
    fingerprint: String,
    /// What the operator should do if the secrets differ.
    remedy: &'static str,
}

impl NodeVerifier {
    pub(super) fn new(
        members: &Arc<RootCertStore>,
        workers: Option<&Arc<RootCertStore>>,
        (fingerprint, remedy): (String, &'static str),
    ) -> io::Result<Arc<Self>> {
        let provider = provider();
        let verifier = |roots: &Arc<RootCertStore>| {
            WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
                .build()
                .map_err(io::Error::other)
        };
        Ok(Arc::new(Self {
            members: verifier(members)?,
            workers: workers.map(verifier).transpose()?,
            fingerprint,
            remedy,
        }))
    }

    /// Verifies a member's or a worker's certificate. A worker's certificate is verified as of the start of its
    /// validity, so an expired one is accepted here. [`identify_peer`] checks the expiry.
    pub(super) fn verify_chain(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        check_size(end_entity, intermediates)?;
        if intermediates.len() > INTERMEDIATES_MAX {
            let reason = "it shows more certificates than any node has";
            return Err(Error::General(reason.to_owned()));
        }
        let fixed_time = FixedTime
            .current_time()
            .expect("the fixed time is always known");
        let member_result = self
            .members
            .verify_client_cert(end_entity, intermediates, fixed_time);
        let Err(error) = member_result else {
            return Ok(());
        };
        if let Some(workers) = &self.workers
            && let Some(worker) = WorkerCertificate::parse(end_entity)
            && let Ok(start) = worker.valid_from.duration_since(SystemTime::UNIX_EPOCH)
            && workers
                .verify_client_cert(end_entity, intermediates, UnixTime::since_unix_epoch(start))
                .is_ok()
        {
            return Ok(());
        }
        Err(match issuer_fingerprint(end_entity) {
            Some(peer_fingerprint) if peer_fingerprint != self.fingerprint => {
                Error::General(format!(
                    "it has another cluster secret ({peer_fingerprint}, ours is {}): {}",
                    self.fingerprint, self.remedy
                ))
            }
            _ => error,
        })
    }
}

/// The role of the peer that presented these certificates. [`NodeVerifier`] must have verified them, so the issuer's
/// name can be trusted to distinguish members from workers. A worker with an expired certificate counts as
/// unauthenticated, and may request a new certificate.
pub(super) fn identify_peer(chain: Option<&[CertificateDer<'_>]>, now: SystemTime) -> PeerRole {
    let end_entity = chain.and_then(<[_]>::first);
    match end_entity.and_then(|end_entity| Some((issuer_realm(end_entity)?, end_entity))) {
        Some((Realm::Members, _)) => PeerRole::Member,
        Some((Realm::Workers, end_entity)) => {
            let worker = WorkerCertificate::parse(end_entity).filter(|worker| worker.is_valid(now));
            worker.map_or(PeerRole::Unauthenticated, |worker| {
                PeerRole::Worker(Rc::new(worker))
            })
        }
        Some((Realm::Api, _)) | None => PeerRole::Unauthenticated,
    }
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_chain(end_entity, intermediates)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.members.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.members.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.members.supported_verify_schemes()
    }
}

impl ClientCertVerifier for NodeVerifier {
    /// Members accept a node without a certificate, so that the node can exchange its join token for a certificate.
    /// Workers require a certificate.
    fn client_auth_mandatory(&self) -> bool {
        self.workers.is_none()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_chain(end_entity, intermediates)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.members.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.members.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.members.supported_verify_schemes()
    }
}

/// Accepts every client that has the private key of its certificate, unless the certificates are too large. Also
/// accepts clients without a certificate.
#[derive(Debug)]
pub(super) struct AnyClientVerifier(pub(super) Arc<CryptoProvider>);

impl ClientCertVerifier for AnyClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// Does not tell the client which authorities are accepted. Otherwise a client with another cluster's certificate
    /// would not present that certificate, and the API could not explain why it refuses the client.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        check_size(end_entity, intermediates)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(
            message,
            cert,
            dss,
            &self.0.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(
            message,
            cert,
            dss,
            &self.0.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use kagero_trust::{Authorities, CertificateUsage, ClusterSecret, LeafSpec};

    use super::*;

    #[test]
    fn long_chains_and_large_certificates_are_refused_before_parsing() {
        let secret = ClusterSecret::parse(&"0123456789abcdef".repeat(2)).unwrap();
        let members = Authorities::new(&secret, Realm::Members);
        let leaf = LeafSpec {
            user: "member",
            groups: &[],
            names: &[],
            addresses: &[],
            usage: CertificateUsage::Both,
            validity_period: None,
        };
        let end_entity =
            CertificateDer::from(members.issue(&leaf, [1; 32]).unwrap().chain.remove(0));
        let root = CertificateDer::from(members.roots().next().unwrap().to_vec());
        let mut roots = RootCertStore::empty();
        roots.add(root.clone()).unwrap();
        let node_verifier =
            NodeVerifier::new(&Arc::new(roots), None, (secret.fingerprint(), "")).unwrap();
        let intermediates = vec![root; INTERMEDIATES_MAX + 1];
        assert!(
            node_verifier
                .verify_chain(&end_entity, &intermediates[1..])
                .is_ok()
        );
        assert!(
            node_verifier
                .verify_chain(&end_entity, &intermediates)
                .is_err()
        );

        let large = [CertificateDer::from(vec![0; CHAIN_BYTES_MAX])];
        assert!(node_verifier.verify_chain(&end_entity, &large).is_err());
        let (any_client_verifier, now) = (
            AnyClientVerifier(provider()),
            FixedTime.current_time().unwrap(),
        );
        assert!(
            any_client_verifier
                .verify_client_cert(&end_entity, &intermediates, now)
                .is_ok()
        );
        assert!(
            any_client_verifier
                .verify_client_cert(&end_entity, &large, now)
                .is_err()
        );
    }
}
