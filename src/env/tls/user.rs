//! [`User`]: a [`Network`] that connects with TLS as a client. It is used to call Kagero's API with a user's
//! credentials, and to call other servers.

use std::io;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

use super::provider;
use super::verifiers::FixedTime;
use crate::env::network::{BoxStream, Listener, Network};

/// The authorities that the machine trusts. They are read once, because that takes some milliseconds.
static SYSTEM_ROOTS: LazyLock<RootCertStore> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    let found = rustls_native_certs::load_native_certs();
    roots.add_parsable_certificates(found.certs);
    roots
});

/// Connects to the API as one user. It does not listen.
pub struct User {
    network: Rc<dyn Network>,
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
}

impl User {
    /// Creates the client from PEM data: the authorities to trust (if empty, the machine's), and the user's certificate
    /// and key. `name` is the name that the server's certificate must have.
    pub fn new(
        network: Rc<dyn Network>,
        authorities: &[u8],
        user: Option<(&[u8], &[u8])>,
        name: &str,
    ) -> io::Result<Self> {
        let invalid = |what: &str, error: &dyn std::fmt::Display| {
            io::Error::other(format!("{what}: {error}"))
        };
        let certificates = |pem: &[u8], what: &str| {
            let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
            certificates.map_err(|error| invalid(what, &error))
        };
        let mut roots = if authorities.is_empty() {
            RootCertStore::clone(&SYSTEM_ROOTS)
        } else {
            RootCertStore::empty()
        };
        for root in certificates(authorities, "the certificate authority")? {
            let added = roots.add(root);
            added.map_err(|error| invalid("the certificate authority", &error))?;
        }
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(roots);
        let config = match user {
            None => config.with_no_client_auth(),
            Some((certificate, key)) => {
                let chain = certificates(certificate, "the client certificate")?;
                let key = PrivateKeyDer::from_pem_slice(key);
                let key = key.map_err(|error| invalid("the client key", &error))?;
                let config = config.with_client_auth_cert(chain, key);
                config.map_err(|error| invalid("the client certificate", &error))?
            }
        };
        let name = ServerName::try_from(name.to_owned());
        Ok(Self {
            network,
            config: Arc::new(config),
            name: name.map_err(|error| invalid("the server's name", &error))?,
        })
    }

    /// Checks the server's certificate as if it were 1 January 2026. For simulations, which begin on that day.
    #[must_use]
    pub fn in_simulated_time(mut self) -> Self {
        Arc::make_mut(&mut self.config).time_provider = Arc::new(FixedTime);
        self
    }

    /// Runs the TLS handshake over an open connection.
    pub async fn secure(&self, stream: BoxStream) -> io::Result<BoxStream> {
        let connector = TlsConnector::from(self.config.clone());
        let connected = connector.connect(self.name.clone(), stream).await?;
        Ok(Box::new(connected))
    }
}

#[async_trait(?Send)]
impl Network for User {
    async fn listen(&self, _address: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        self.secure(self.network.connect(address).await?).await
    }
}
