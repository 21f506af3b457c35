//! Tests pod certificates (`podCertificate`). A [`Renewal`] is the part of a node that creates a pod's key and
//! certificate request. The test forwards that request to the API, and acts as the signer.
//! `src/node/assembly/tests/pod_certificates.rs` tests pod certificates with complete nodes.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kagero::actors::worker::renewal::Renewal;
use kagero::agent::TOKENS;
use kagero::agent::render::ConfigError;
use kagero::env::entropy::Entropy;
use kagero::env::runtime::LogQuery;
use kagero::resource::pod_certificate::{Verdict, carrier};
use kagero_test_support::client::{Api, get, patch, post, start};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, PublicKeyData,
    SanType, SignatureAlgorithm,
};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::fixtures::cluster::{Cluster, PODS, assert_created, merge};
use crate::fixtures::pods::{log, wait_for_exit};
use crate::with_cluster;

const CERTIFICATE_REQUESTS: &str =
    "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests";
const TRUST_BUNDLES: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";
const SIGNER: &str = "example.com/pods";
/// The annotation in which a pod tells the signer which path the pod's SPIFFE URI should have.
const PATH_ANNOTATION: &str = "example.com/spiffe-path";
/// A script that prints the files of the pod's volume, each followed by a separator line.
const PRINT_FILES: &str = "cd /v; for file in bundle key chain roots; do cat $file; echo @; done";

/// The public key in a PKCS #10 request.
struct RequestKey {
    der: Vec<u8>,
    algorithm: &'static SignatureAlgorithm,
}

impl RequestKey {
    /// Extracts the key, which is the first DER bit string in the request. The key's length tells its algorithm.
    fn of(pkcs10_request: &[u8]) -> Self {
        let found = pkcs10_request
            .windows(3)
            .enumerate()
            .find_map(|(offset, header)| {
                let algorithm = match header {
                    // The header of a bit string: the tag 3, the length, and the number of unused bits.
                    [3, 33, 0] => &rcgen::PKCS_ED25519,
                    [3, 66, 0] => &rcgen::PKCS_ECDSA_P256_SHA256,
                    [3, 98, 0] => &rcgen::PKCS_ECDSA_P384_SHA384,
                    _ => return None,
                };
                let key = &pkcs10_request[offset + 3..][..usize::from(header[1]) - 1];
                Some(Self {
                    der: key.to_vec(),
                    algorithm,
                })
            });
        found.unwrap()
    }
}

impl PublicKeyData for RequestKey {
    fn der_bytes(&self) -> &[u8] {
        &self.der
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

/// Issues certificates with the pod's name and a SPIFFE URI, for the longest lifetime that the request allows.
struct Signer {
    authority: CertifiedIssuer<'static, KeyPair>,
    /// The time at which the issued certificates become valid, in seconds since 1970.
    not_before: u64,
}

impl Signer {
    /// Creates a certificate authority, and publishes it as a ClusterTrustBundle.
    async fn new(api: &impl Api) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, SIGNER);
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let spec = json!({"signerName": SIGNER, "trustBundle": authority.pem()});
        let bundle = json!({"metadata": {"name": "example.com:pods:a"}, "spec": spec});
        assert_created(&post(api, TRUST_BUNDLES, &bundle).await);
        let not_before = UnixTime::now().as_secs() - 60;
        Self {
            authority,
            not_before,
        }
    }

    /// Issues the certificate for a PodCertificateRequest. Returns the request with its new status.
    async fn sign(&self, api: &impl Api, request: &Value) -> Value {
        let spec = &request["spec"];
        let pkcs10_request: ByteString =
            serde_json::from_value(spec["stubPKCS10Request"].clone()).unwrap();
        let pod = spec["podName"].as_str().unwrap();
        let path = spec["unverifiedUserAnnotations"][PATH_ANNOTATION]
            .as_str()
            .unwrap_or(pod);
        let uri = format!("spiffe://example.com/{path}").try_into().unwrap();
        let not_after = self.not_before + spec["maxExpirationSeconds"].as_u64().unwrap();
        let mut leaf = CertificateParams::new([pod.to_owned()]).unwrap();
        leaf.subject_alt_names.push(SanType::URI(uri));
        let date = |seconds| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
        (leaf.not_before, leaf.not_after) = (date(self.not_before), date(not_after));
        let leaf = leaf
            .signed_by(&RequestKey::of(&pkcs10_request.0), &self.authority)
            .unwrap();
        let time = |seconds: u64| Timestamp::from_second(seconds as i64).unwrap();
        let status = json!({"status": {
            "certificateChain": leaf.pem(),
            "notBefore": time(self.not_before), "beginRefreshAt": time(not_after - 1_200), "notAfter": time(not_after),
            "conditions": [{"type": "Issued", "status": "True", "reason": "Signed", "message": "signed",
                "lastTransitionTime": time(self.not_before)}],
        }});
        let uri = format!(
            "{CERTIFICATE_REQUESTS}/{}/status",
            request["metadata"]["name"].as_str().unwrap()
        );
        let answer = patch(api, &uri, "application/merge-patch+json", &status).await;
        assert_eq!(answer.code, 200, "{}", answer.text());
        answer.json()
    }
}

/// The files that a pod has read from its volume.
struct VolumeFiles {
    key: PrivateKeyDer<'static>,
    chain: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
}

impl VolumeFiles {
    /// Parses the output of [`PRINT_FILES`].
    fn parse(printed: &str) -> Self {
        let [bundle, key, chain, trust_bundle, _] = printed.split("@\n").collect::<Vec<_>>()[..]
        else {
            panic!("{printed}");
        };
        assert_eq!(bundle, format!("{key}{chain}"));
        let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(certificate(trust_bundle)).unwrap();
        Self {
            key: PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap(),
            chain: vec![certificate(chain)],
            roots: Arc::new(roots),
        }
    }

    fn verifier(&self) -> Arc<dyn ClientCertVerifier> {
        let builder =
            WebPkiClientVerifier::builder_with_provider(self.roots.clone(), crypto_provider());
        builder.build().unwrap()
    }

    /// Asserts that the certificate is valid for exactly `seconds`, starting at `not_before`.
    fn assert_lifetime(&self, not_before: u64, seconds: u64) {
        let is_valid = |seconds| {
            let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            let verified = self
                .verifier()
                .verify_client_cert(&self.chain[0], &[], time);
            verified.is_ok()
        };
        let times = [
            not_before - 1,
            not_before,
            not_before + seconds,
            not_before + seconds + 1,
        ];
        assert_eq!(times.map(is_valid), [false, true, true, false]);
    }
}

fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(kagero_http_client::tls_provider())
}

/// The SPIFFE URI in a certificate. The byte before the URI holds the URI's length.
fn spiffe_uri(certificate: &[u8]) -> &str {
    let offset = certificate
        .windows(9)
        .position(|part| part == b"spiffe://")
        .unwrap();
    std::str::from_utf8(&certificate[offset..][..usize::from(certificate[offset - 1])]).unwrap()
}

/// A projected volume with a pod certificate and the signer's trust bundle. `overrides` is merged into the
/// `podCertificate` source.
fn volume(overrides: &Value) -> Value {
    let mut source = json!({"signerName": SIGNER, "keyType": "ECDSAP256",
        "credentialBundlePath": "bundle", "keyPath": "key", "certificateChainPath": "chain"});
    merge(&mut source, overrides);
    let trust_bundle = json!({"signerName": SIGNER, "labelSelector": {}, "path": "roots"});
    json!({"projected": {"sources": [{"podCertificate": source}, {"clusterTrustBundle": trust_bundle}]}})
}

/// Runs a pod with a `podCertificate` volume and returns the volume's files. `overrides` is passed to [`volume`].
async fn run_pod_and_read_files<A: Api>(
    cluster: &Cluster<'_, A>,
    signer: &Signer,
    name: &str,
    overrides: Value,
) -> VolumeFiles {
    let pod = cluster
        .create_pod(name, volume(&overrides), PRINT_FILES, json!({}))
        .await;
    assert!(matches!(
        cluster.volume_error(&pod).await,
        ConfigError::Certificate { .. }
    ));
    let mut renewal = Renewal::new(carrier::sources(&pod).next().unwrap());
    let now = 0;
    let pkcs10_request = renewal.begin_request(now, &Entropy::from_system()).unwrap();
    let stored = get(&cluster.api, &format!("{PODS}/{name}")).await.json();
    let object_named = |name: &str| json!({"metadata": {"name": name, "uid": "1"}});
    let request = renewal.source().request(
        &stored,
        &object_named("default"),
        &object_named("n1"),
        &pkcs10_request,
    );
    let created = post(&cluster.api, CERTIFICATE_REQUESTS, &request).await;
    assert_created(&created);
    let signed_request = signer.sign(&cluster.api, &created.json()).await;
    assert!(renewal.on_answered(
        Some(Verdict::of(&signed_request)),
        now,
        Timestamp::UNIX_EPOCH
    ));

    // An assignment is a pod with the data that its node needs. The agent expects the key and the certificate in the
    // assignment's Secret `TOKENS`, which also has the pod's tokens. That Secret does not exist in the API.
    let mut assignment = cluster.assignment(&pod).await;
    let token_data = assignment.secrets[TOKENS].pairs();
    let token_data = token_data.map(|pair| (pair.key.to_owned(), ByteString(pair.value.to_vec())));
    let secret = Secret {
        data: Some(token_data.chain(renewal.data()).collect()),
        ..Secret::default()
    };
    assignment
        .secrets
        .insert(TOKENS.to_owned(), Arc::new(secret.into()));
    let ids = cluster.start(&assignment).await.unwrap();
    assert_eq!(wait_for_exit(cluster.runtime, &ids[0]).await.code, 0);
    VolumeFiles::parse(&log(cluster.runtime, &ids[0], LogQuery::default()).await)
}

/// Connects a client to a server with mutual TLS, and returns the server's greeting, which names the client.
async fn mutual_tls_greeting(server: &VolumeFiles, client: &VolumeFiles) -> String {
    let server_config = ServerConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions();
    let server_config = server_config
        .unwrap()
        .with_client_cert_verifier(server.verifier());
    let server_config =
        server_config.with_single_cert(server.chain.clone(), server.key.clone_key());
    let client_config = ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions();
    let client_config = client_config
        .unwrap()
        .with_root_certificates(client.roots.clone());
    let client_config =
        client_config.with_client_auth_cert(client.chain.clone(), client.key.clone_key());
    let (client_stream, server_stream) = tokio::io::duplex(1 << 16);
    let server_side = TlsAcceptor::from(Arc::new(server_config.unwrap())).accept(server_stream);
    let connector = TlsConnector::from(Arc::new(client_config.unwrap()));
    let client_side = connector.connect("server".try_into().unwrap(), client_stream);
    let (mut server_side, mut client_side) = tokio::try_join!(server_side, client_side).unwrap();
    let peer = &server_side.get_ref().1.peer_certificates().unwrap()[0];
    let hello = format!("hello, {}", spiffe_uri(peer));
    server_side.write_all(hello.as_bytes()).await.unwrap();
    server_side.shutdown().await.unwrap();
    let mut received = String::new();
    client_side.read_to_string(&mut received).await.unwrap();
    received
}

/// Two pods can use their certificates for mutual TLS, with different key types.
///
/// Conformance: `podcertificate-mtls`.
#[actix::test]
async fn two_pods_use_their_certificates_for_mutual_tls() {
    with_cluster!(cluster => {
        let signer = Signer::new(&cluster.api).await;
        let server = run_pod_and_read_files(&cluster, &signer, "server", json!({})).await;
        for (name, key) in [("client-a", "ED25519"), ("client-b", "ECDSAP384")] {
            let client = run_pod_and_read_files(&cluster, &signer, name, json!({"keyType": key})).await;
            assert_eq!(mutual_tls_greeting(&server, &client).await, format!("hello, spiffe://example.com/{name}"));
        }
    });
}

/// Conformance: `podcertificate-annotations`.
#[actix::test]
async fn the_signer_receives_the_user_annotations_of_the_volume() {
    with_cluster!(cluster => {
        let signer = Signer::new(&cluster.api).await;
        let files = run_pod_and_read_files(&cluster, &signer, "p", json!({"userAnnotations": {PATH_ANNOTATION: "shop/cart"}})).await;
        assert_eq!(spiffe_uri(&files.chain[0]), "spiffe://example.com/shop/cart");
    });
}

/// The default of `maxExpirationSeconds` is 24 hours.
///
/// Conformance: `podcertificate-default-life`.
#[actix::test]
async fn the_default_lifetime_is_24_hours() {
    with_cluster!(cluster => {
        let signer = Signer::new(&cluster.api).await;
        run_pod_and_read_files(&cluster, &signer, "p", json!({})).await.assert_lifetime(signer.not_before, 86_400);
    });
}

/// The signer receives the `maxExpirationSeconds` of the volume.
///
/// Conformance: `podcertificate-set-life`.
#[actix::test]
async fn the_signer_receives_the_requested_lifetime() {
    with_cluster!(cluster => {
        let signer = Signer::new(&cluster.api).await;
        let files = run_pod_and_read_files(&cluster, &signer, "p", json!({"maxExpirationSeconds": 3_600})).await;
        files.assert_lifetime(signer.not_before, 3_600);
    });
}

/// Asserts that the API accepts `limit` as `maxExpirationSeconds`, and refuses `beyond_limit`. The error message must
/// contain `comparison`.
async fn assert_lifetime_limit(limit: u64, beyond_limit: u64, comparison: &str) {
    let (_backend, api) = start().await;
    let pod = |seconds: u64| {
        let mut volume = volume(&json!({"maxExpirationSeconds": seconds}));
        volume["name"] = json!("v");
        json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}], "volumes": [volume]}})
    };
    let refused = post(&api, PODS, &pod(beyond_limit))
        .await
        .assert_fails(422, "Invalid");
    let expected = format!(
        "spec.volumes[0].projected.sources[0].podCertificate.maxExpirationSeconds: Invalid value: {beyond_limit}: \
         if provided, maxExpirationSeconds must be {comparison} {limit}"
    );
    assert!(
        refused["message"].as_str().unwrap().contains(&expected),
        "{refused}"
    );
    assert_created(&post(&api, PODS, &pod(limit)).await);
}

/// Conformance: `podcertificate-life-too-long`.
#[actix::test]
async fn a_lifetime_above_91_days_is_refused() {
    assert_lifetime_limit(7_862_400, 7_862_401, "<=").await;
}

/// Conformance: `podcertificate-life-too-short`.
#[actix::test]
async fn a_lifetime_below_one_hour_is_refused() {
    assert_lifetime_limit(3_600, 3_599, ">=").await;
}
