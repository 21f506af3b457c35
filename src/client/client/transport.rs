//! [`Transport`]: how a kubeconfig's server is reached and verified.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use anyhow::Context;
use async_trait::async_trait;
use kagero_io::network::{BoxStream, Listener, Network};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::TlsConnector;

use super::proxy::Proxy;
use crate::credentials::Credentials;
use crate::kubeconfig::profile::Profile;

/// A [`Network`] with a kubeconfig's proxy and TLS settings.
#[derive(Clone)]
pub(crate) struct Transport {
    proxy: Rc<Proxy>,
    /// `None` for plain HTTP.
    credentials: Option<Credentials>,
    skips_verification: bool,
}

impl Transport {
    pub(crate) fn of(profile: &Profile, proxy: Proxy) -> anyhow::Result<Self> {
        let mut transport = Self {
            proxy: Rc::new(proxy),
            credentials: profile.credentials()?,
            skips_verification: profile.cluster.fields["insecure-skip-tls-verify"] == true,
        };
        transport.skips_verification &= transport.authority().is_none();
        Ok(transport)
    }

    /// The kubeconfig's own certificate authority, in PEM.
    pub(crate) fn authority(&self) -> Option<&str> {
        Some(self.credentials.as_ref()?.authorities.as_str()).filter(|pem| !pem.is_empty())
    }

    /// A network that shows this certificate and key, or else the kubeconfig's. Fails if they cannot be used.
    pub(super) fn network(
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
        let stream = self.proxy.connect(address).await?;
        let Some(credentials) = &self.credentials else {
            return Ok(stream);
        };
        if !self.skips_verification {
            let stream = credentials.tls_client(address)?.handshake(stream).await;
            return stream.map_err(|error| match error.kind() {
                io::ErrorKind::InvalidData => io::Error::other(format!(
                    "{error}; check the kubeconfig's certificate-authority and tls-server-name"
                )),
                _ => error,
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
    Ok(Arc::new(kagero_outbound::unverified_tls_config(identity)?).into())
}
