//! [`Issuer`]: reads the keys of a login service (OpenID Connect) over HTTPS, and checks tokens with them.
//!
//! The keys are fetched when a token first needs them. They are fetched again after an hour, or for an unknown key id,
//! but at most once every ten seconds, so that attackers cannot cause more requests. While the issuer is unavailable,
//! its last keys are used.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use kagero_trust::{IssuerKeys, VerifyError};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client};
use serde::Deserialize;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use super::clock::Clock;

/// After this time the keys are fetched again, because the issuer may have revoked one.
const FRESH: Duration = Duration::from_secs(3_600);
/// The least time between two attempts to read them.
const PAUSE: Duration = Duration::from_secs(10);
/// How long the issuer may take for an answer. The client waits meanwhile.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest answer that is read. Large issuers have some 20 KiB of keys.
const BYTES_MAX: usize = 1 << 20;

/// An issuer's discovery document (OpenID Connect Discovery 1.0, 4).
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

/// The client for one issuer, with its cached keys.
pub struct Issuer {
    server: Server,
    clock: Rc<dyn Clock>,
    known: RefCell<KeyCache>,
    /// One request starts the fetch, and other requests that need the keys wait for it.
    reading: Mutex<Option<Reading>>,
}

/// The task that fetches the keys. It keeps running if the client disconnects, so a client cannot restart it
/// repeatedly.
type Reading = JoinHandle<Result<IssuerKeys, String>>;

/// The server from which the keys are fetched.
#[derive(Clone)]
struct Server {
    url: String,
    client: Client,
}

#[derive(Default)]
struct KeyCache {
    keys: IssuerKeys,
    /// The time of the last successful fetch.
    read: Option<Duration>,
    /// The time of the last attempt.
    tried: Option<Duration>,
    /// The error of the last attempt, if it failed.
    problem: Option<String>,
}

impl Issuer {
    /// Creates the client. `authorities` are the trusted certificate authorities in PEM; if empty, the machine's are
    /// used.
    ///
    /// # Errors
    /// If the authorities cannot be read.
    pub fn new(url: &str, authorities: &[u8], clock: Rc<dyn Clock>) -> Result<Self, String> {
        // An error means that the same provider was already installed.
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

    /// Returns a token's claims, if the issuer has signed it.
    ///
    /// # Errors
    /// Returns the reason why the token could not be verified, as a sentence without a full stop.
    pub async fn claims(&self, token: &str) -> Result<Vec<u8>, String> {
        let known = self.known.borrow().keys.claims(token);
        match known {
            Ok(claims) if self.is_fresh() => return Ok(claims),
            Err(wrong) if !matches!(wrong, VerifyError::UnknownKey(_)) => {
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

    /// Waits for a fetch in progress, and caches its result.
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
        let document: Discovery =
            serde_json::from_slice(&self.get(&url).await?).map_err(|error| error.to_string())?;
        if document.issuer != self.url {
            return Err(format!("it calls itself {:?}", document.issuer));
        }
        let keys = self.get(&document.jwks_uri).await?;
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
