//! [`Issuer`]: reads the keys of a login service (OpenID Connect) over HTTPS, and checks tokens with them.
//!
//! Keys are read when a token needs them, and again after an hour or for a key that is not known yet; then once every ten seconds at
//! most, whatever strangers send. While the issuer does not answer, its last keys count.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use kagero_trust::{IssuerKeys, Unproven};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client};
use serde::Deserialize;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use super::clock::Clock;

/// After this time the keys are read again, because the issuer may have taken one back.
const FRESH: Duration = Duration::from_secs(3_600);
/// The least time between two attempts to read them.
const PAUSE: Duration = Duration::from_secs(10);
/// How long the issuer may take for an answer. The client waits meanwhile.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest answer that is read. Large issuers have some 20 KiB of keys.
const BYTES_MAX: usize = 1 << 20;

/// What an issuer tells of itself (OpenID Connect Discovery 1.0, 4).
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

/// An issuer.
pub struct Issuer {
    server: Server,
    clock: Rc<dyn Clock>,
    known: RefCell<Known>,
    /// One request has the keys read, and the others that need them wait for it.
    reading: Mutex<Option<Reading>>,
}

/// The task that reads the keys. It goes on when the client leaves, who could otherwise start it again and again.
type Reading = JoinHandle<Result<IssuerKeys, String>>;

/// Where the keys are read.
#[derive(Clone)]
struct Server {
    url: String,
    client: Client,
}

#[derive(Default)]
struct Known {
    keys: IssuerKeys,
    /// When they were read.
    read: Option<Duration>,
    /// When that was last tried.
    tried: Option<Duration>,
    /// Why it failed then.
    problem: Option<String>,
}

impl Issuer {
    /// `authorities`: those that may vouch for it, in PEM; without any, those that the machine trusts.
    ///
    /// # Errors
    /// If the authorities cannot be read.
    pub fn new(url: &str, authorities: &[u8], clock: Rc<dyn Clock>) -> Result<Self, String> {
        // Whoever was first chose the same one.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let mut client = Client::builder()
            .https_only(true)
            .http1_only()
            .timeout(ANSWER_TIMEOUT)
            .redirect(Policy::none());
        if !authorities.is_empty() {
            let trusted = Certificate::from_pem_bundle(authorities);
            client = client.tls_certs_only(trusted.map_err(|error| error.to_string())?);
        }
        Ok(Self {
            server: Server {
                url: url.to_owned(),
                client: client.build().map_err(|error| error.to_string())?,
            },
            clock,
            known: RefCell::default(),
            reading: Mutex::new(None),
        })
    }

    /// What a token says, if the issuer has signed it.
    ///
    /// # Errors
    /// Why that is not known, as a sentence without a full stop.
    pub async fn claims(&self, token: &str) -> Result<Vec<u8>, String> {
        let known = self.known.borrow().keys.claims(token);
        match known {
            Ok(claims) if self.is_fresh() => return Ok(claims),
            Err(wrong) if !matches!(wrong, Unproven::UnknownKey(_)) => {
                return Err(wrong.to_string());
            }
            _ => {}
        }
        let mut reading = self.reading.lock().await;
        self.finish(&mut reading).await;
        let now = self.clock.now();
        let tried = self.known.borrow().tried;
        if tried.is_none_or(|tried| now.saturating_sub(tried) >= PAUSE) {
            self.known.borrow_mut().tried = Some(now);
            let server = self.server.clone();
            *reading = Some(tokio::spawn(async move { server.read().await }));
            self.finish(&mut reading).await;
        }
        let last = self.known.borrow();
        last.keys
            .claims(token)
            .map_err(|wrong| match &last.problem {
                Some(problem) => {
                    format!("the keys of {} cannot be read: {problem}", self.server.url)
                }
                None => wrong.to_string(),
            })
    }

    /// Waits for the keys if they are being read, and keeps them.
    async fn finish(&self, reading: &mut Option<Reading>) {
        let Some(task) = reading.as_mut() else { return };
        let read = task.await.unwrap_or_else(|error| Err(error.to_string()));
        *reading = None;
        let mut last = self.known.borrow_mut();
        let tried = last.tried;
        match read {
            Ok(keys) => (last.keys, last.read, last.problem) = (keys, tried, None),
            Err(problem) => {
                tracing::warn!(
                    issuer = self.server.url,
                    problem,
                    "cannot read the keys for logins"
                );
                last.problem = Some(problem);
            }
        }
    }

    fn is_fresh(&self) -> bool {
        let read = self.known.borrow().read;
        read.is_some_and(|read| self.clock.now().saturating_sub(read) < FRESH)
    }
}

impl Server {
    async fn read(&self) -> Result<IssuerKeys, String> {
        let url = self.url.trim_end_matches('/');
        let url = format!("{url}/.well-known/openid-configuration");
        let told: Discovery =
            serde_json::from_slice(&self.get(&url).await?).map_err(|error| error.to_string())?;
        if told.issuer != self.url {
            return Err(format!("it calls itself {:?}", told.issuer));
        }
        let keys = self.get(&told.jwks_uri).await?;
        IssuerKeys::parse(&keys).map_err(|error| error.to_string())
    }

    async fn get(&self, url: &str) -> Result<Vec<u8>, String> {
        let failed = |error: reqwest::Error| {
            // The cause says more than the error itself.
            let cause = std::error::Error::source(&error).map(ToString::to_string);
            cause.unwrap_or_else(|| error.to_string())
        };
        let answer = self.client.get(url).send().await.map_err(failed)?;
        let mut answer = answer.error_for_status().map_err(failed)?;
        if !answer.status().is_success() {
            return Err(format!("{url} answers {}", answer.status()));
        }
        let mut body = Vec::new();
        while let Some(piece) = answer.chunk().await.map_err(failed)? {
            body.extend_from_slice(&piece);
            if body.len() > BYTES_MAX {
                return Err(format!("{url} has more than {} KiB", BYTES_MAX >> 10));
            }
        }
        Ok(body)
    }
}
