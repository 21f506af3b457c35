//! [`Ticket`]: the private file with all that a kubeconfig's context needs to go through `ssh`.
//!
//! kubectl runs no login program for a user who has a certificate, so the certificate is here, and the program prints it.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kagero_transport::entropy::Entropy;
use ring::hmac;
use serde::{Deserialize, Serialize};

use super::Server;
use crate::credentials::Credentials;
use crate::kubeconfig::write_private;

/// The file's name in the cluster's folder.
pub(crate) const FILE_NAME: &str = "ssh.json";
/// Below the ports that Linux and macOS give to outgoing connections, and below the NodePorts.
const PORTS: Range<u16> = 20_000..30_000;
/// Random ports are nearly always free.
const PORT_TRIALS_MAX: usize = 20;
const PROXY_USER: &str = "kagero";

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Ticket {
    pub(crate) servers: Vec<Server>,
    pub(crate) proxy: LocalProxy,
    /// The file that has the contexts.
    pub(crate) kubeconfig: PathBuf,
    pub(crate) authorities: String,
    pub(crate) server_name: Option<String>,
    /// The certificate and its key.
    pub(crate) user: (String, String),
}

/// Where the relay listens. The password keeps this computer's other users out.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LocalProxy {
    port: u16,
    password: String,
}

impl Ticket {
    /// `None` if the file does not exist.
    pub(crate) fn find(path: &Path) -> anyhow::Result<Option<Self>> {
        let ticket = match std::fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        let remedy = || format!("{}: delete it, and run `kagero up`", path.display());
        ticket.map(Some).with_context(remedy)
    }

    pub(crate) fn load(path: &Path) -> anyhow::Result<Self> {
        let remedy = || format!("{} is missing: `kagero up` writes it", path.display());
        Self::find(path)?.with_context(remedy)
    }

    pub(crate) fn save(&self, path: &Path) -> anyhow::Result<()> {
        write_private(path, &serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("writing {}", path.display()))
    }

    pub(crate) fn credentials(&self) -> Credentials {
        Credentials {
            authorities: self.authorities.clone(),
            server_name: self.server_name.clone(),
            user: Some(self.user.clone()),
        }
    }
}

impl LocalProxy {
    /// A free port, and a new password.
    pub(crate) fn choose() -> anyhow::Result<Self> {
        let entropy = Entropy::from_system();
        for _ in 0..PORT_TRIALS_MAX {
            let proxy = Self {
                port: PORTS.start + u16::from_ne_bytes(entropy.bytes()) % (PORTS.end - PORTS.start),
                password: random_word(),
            };
            #[expect(clippy::disallowed_types, reason = "the caller cannot wait")]
            let is_free = std::net::TcpListener::bind(proxy.address()).is_ok();
            if is_free {
                return Ok(proxy);
            }
        }
        bail!("cannot listen on 127.0.0.1, which kubectl needs to go through ssh")
    }

    pub(super) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// `USER:PASSWORD`.
    pub(super) fn login(&self) -> String {
        format!("{PROXY_USER}:{}", self.password)
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}@{}", self.login(), self.address())
    }

    /// Shows that one has the password, without giving it away.
    pub(super) fn sign(&self, text: &str) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.password.as_bytes());
        URL_SAFE_NO_PAD.encode(hmac::sign(&key, text.as_bytes()))
    }
}

/// 128 bits that fit into a URL.
pub(super) fn random_word() -> String {
    format!(
        "{:032x}",
        u128::from_ne_bytes(Entropy::from_system().bytes())
    )
}
