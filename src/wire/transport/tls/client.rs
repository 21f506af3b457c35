//! [`TlsClient`]: a [`Network`] that connects with TLS as a client. It is used to call Kagero's API with a user's
//! credentials, and to call other servers.

use std::io;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use kagero_http_client::{TrustedOrSigned, with_tls_limit};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

use super::provider;
use super::verifiers::FixedTime;
use crate::network::{BoxStream, Listener, Network};

/// The certificate authorities that the machine trusts. They are read only once, because reading takes milliseconds.
static SYSTEM_ROOTS: LazyLock<RootCertStore> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    let system_store = rustls_native_certs::load_native_certs();
    roots.add_parsable_certificates(system_store.certs);
    roots
});

/// Opens TLS connections to one server, optionally with a client certificate. It cannot listen.
pub struct TlsClient {
    network: Rc<dyn Network>,
    config: Arc<ClientConfig>,
    server_name: ServerName<'static>,
}

impl TlsClient {
    /// Creates the client from PEM data. `authorities` are the certificate authorities to trust; if it is empty, the
    /// machine's authorities are trusted. The server's certificate must be valid for `server_name`.
    pub fn new(
        network: Rc<dyn Network>,
        authorities: &[u8],
        certificate_and_key: Option<(&[u8], &[u8])>,
        server_name: &str,
    ) -> io::Result<Self> {
        let error_in = |what: &str, error: &dyn std::fmt::Display| {
            io::Error::other(format!("{what}: {error}"))
        };
        let parse_certificates = |pem: &[u8], what: &str| {
            let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
            certificates.map_err(|error| error_in(what, &error))
        };
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?;
        let config = if authorities.is_empty() {
            config.with_root_certificates(RootCertStore::clone(&SYSTEM_ROOTS))
        } else {
            let verifier = TrustedOrSigned::new(parse_certificates(
                authorities,
                "the certificate authority",
            )?);
            let verifier =
                verifier.map_err(|error| error_in("the certificate authority", &error))?;
            config
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(verifier))
        };
        let config = match certificate_and_key {
            None => config.with_no_client_auth(),
            Some((certificate, key)) => {
                let chain = parse_certificates(certificate, "the client certificate")?;
                let key = PrivateKeyDer::from_pem_slice(key);
                let key = key.map_err(|error| error_in("the client key", &error))?;
                let config = config.with_client_auth_cert(chain, key);
                config.map_err(|error| error_in("the client certificate", &error))?
            }
        };
        let server_name = ServerName::try_from(server_name.to_owned());
        Ok(Self {
            network,
            config: Arc::new(config),
            server_name: server_name.map_err(|error| error_in("the server's name", &error))?,
        })
    }

    /// Checks the server's certificate as if it were 1 January 2026. For simulations, which begin on that day.
    #[must_use]
    pub fn in_simulated_time(mut self) -> Self {
        Arc::make_mut(&mut self.config).time_provider = Arc::new(FixedTime);
        self
    }

    /// Runs the TLS handshake over an open connection.
    pub async fn handshake(&self, stream: BoxStream) -> io::Result<BoxStream> {
        let connector = TlsConnector::from(self.config.clone());
        let connected = connector.connect(self.server_name.clone(), stream).await;
        Ok(Box::new(connected.map_err(with_tls_limit)?))
    }
}

#[async_trait(?Send)]
impl Network for TlsClient {
    async fn listen(&self, _address: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        self.handshake(self.network.connect(address).await?).await
    }
}
