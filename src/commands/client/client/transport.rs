//! [`Transport`]: how a kubeconfig's server is reached and verified.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use anyhow::Context;
use async_trait::async_trait;
use kagero_transport::network::{BoxStream, Listener, Network};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::TlsConnector;

use super::proxy::Proxy;
use crate::credentials::Credentials;
use crate::kubeconfig::profile::Profile;
use crate::ssh::Server;
use crate::ssh::ways::Ways;

/// A [`Network`] with a kubeconfig's proxy or ssh, and its TLS settings.
#[derive(Clone)]
pub(crate) struct Transport {
    proxy: Rc<Proxy>,
    /// Empty unless the context goes through ssh.
    ways: Rc<Ways>,
    /// `None` for plain HTTP.
    credentials: Option<Credentials>,
    skips_verification: bool,
    /// Whether the credentials are a kubeconfig's. Otherwise the caller knows what a wrong certificate means.
    is_of_kubeconfig: bool,
}

impl Transport {
    pub(crate) fn of(profile: &Profile, proxy: Proxy) -> anyhow::Result<Self> {
        // The `proxy-url` of a context with ssh is for programs that do not know that way.
        let (proxy, ways) = match profile.cluster.ticket()? {
            Some(ticket) => (Proxy::none(), Ways::new(&ticket.servers)?),
            None => (proxy, Ways::default()),
        };
        let mut transport = Self {
            proxy: Rc::new(proxy),
            ways: Rc::new(ways),
            credentials: profile.credentials()?,
            skips_verification: profile.cluster.fields["insecure-skip-tls-verify"] == true,
            is_of_kubeconfig: true,
        };
        transport.skips_verification &= transport.authority().is_none();
        Ok(transport)
    }

    pub(crate) fn through(ways: Ways, credentials: &Credentials) -> Self {
        Self {
            proxy: Rc::new(Proxy::none()),
            ways: Rc::new(ways),
            credentials: Some(credentials.clone()),
            skips_verification: false,
            is_of_kubeconfig: false,
        }
    }

    /// The servers of a context with ssh; otherwise none.
    pub(super) fn servers(&self) -> impl Iterator<Item = &Server> {
        self.ways.servers()
    }

    /// Makes sure that one of [`Self::servers`] answers. `ssh` may ask the user.
    pub(crate) async fn reach_any(&self) -> anyhow::Result<()> {
        let greet = async |address: &str| self.connect(address).await.map(drop);
        Box::pin(self.ways.reach(greet)).await
    }

    /// Lets `ssh` log in before the time of a request runs. A node that is down is left to the request, which may wait for it.
    pub(super) async fn prepare(&self) -> anyhow::Result<()> {
        if self.servers().next().is_some()
            && let Err(error) = self.reach_any().await
            && !self.ways.is_any_open().await
        {
            return Err(error);
        }
        Ok(())
    }

    /// The kubeconfig's own certificate authority, in PEM.
    pub(crate) fn authority(&self) -> Option<&str> {
        Some(self.credentials.as_ref()?.authorities.as_str()).filter(|pem| !pem.is_empty())
    }

    /// A network that shows this certificate and key, or else the kubeconfig's. Fails if they cannot be used.
    pub(crate) fn network(
        &self,
        certificate: Option<(String, String)>,
    ) -> anyhow::Result<Rc<dyn Network>> {
        let mut transport = self.clone();
        if let Some(credentials) = &mut transport.credentials {
            credentials.user = certificate.or(credentials.user.take());
            credentials.tls_client("localhost").context(
                "certificates and keys must be in PEM, without a password, and of RSA (2048 to 4096 bits), P-256, P-384 or Ed25519",
            )?;
        }
        Ok(Rc::new(transport))
    }
}

#[async_trait(?Send)]
impl Network for Transport {
    async fn listen(&self, _address: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        let stream = if self.ways.has_ssh(address) {
            self.ways.connect(address).await?
        } else {
            self.proxy.connect(address).await?
        };
        let Some(credentials) = &self.credentials else {
            return Ok(stream);
        };
        if !self.skips_verification {
            let stream = credentials.tls_client(address)?.handshake(stream).await;
            return stream.map_err(|error| match error.kind() {
                io::ErrorKind::InvalidData if self.is_of_kubeconfig => io::Error::other(format!(
                    "{error}; check the kubeconfig's certificate-authority and tls-server-name"
                )),
                _ => self.ways.explain(address, error),
            });
        }
        let name = ServerName::try_from(credentials.name_of(address).to_owned());
        let connector = unverifying_connector(credentials).map_err(io::Error::other)?;
        Ok(Box::new(
            connector
                .connect(name.map_err(io::Error::other)?, stream)
                .await?,
        ))
    }
}

fn unverifying_connector(credentials: &Credentials) -> anyhow::Result<TlsConnector> {
    let identity = match &credentials.user {
        None => None,
        Some((chain, key)) => Some((
            CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<_, _>>()?,
            PrivateKeyDer::from_pem_slice(key.as_bytes())?,
        )),
    };
    Ok(Arc::new(kagero_http_client::unverified_tls_config(identity)?).into())
}
