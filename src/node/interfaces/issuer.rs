//! [`Issuer`]: the client for an OpenID Connect issuer (a login service). It fetches the issuer's public keys over
//! HTTPS, and verifies tokens with these keys.
//!
//! The keys are fetched when a token first needs them. They are fetched again after an hour, or when a token has an
//! unknown key id. There is at most one fetch every ten seconds, so attackers cannot use forged tokens to flood the
//! issuer. While the issuer is unavailable, the cached keys are used.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use kagero_http_client::{Client, ProxyRule, client_builder};
use kagero_resource::limits::shorten_message;
use kagero_trust::{IssuerKeys, VerifyError};
use reqwest::Certificate;
use serde::Deserialize;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use super::clock::Clock;
use super::worker_threads::catch_panic_async;

/// After this time the keys are fetched again, because the issuer may have revoked a key.
const KEYS_TTL: Duration = Duration::from_secs(3_600);
/// The minimum time between two attempts to fetch the keys.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// The timeout for one request to the issuer. The API client that sent the token waits during this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a response. The keys of a large issuer take about 20 KiB.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// An issuer's discovery document (OpenID Connect Discovery 1.0, section 4).
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

/// The client for one issuer, with its cached keys.
pub struct Issuer {
    server: Server,
    clock: Rc<dyn Clock>,
    cache: RefCell<KeyCache>,
    /// The fetch in progress. The first API request that needs the keys starts the fetch, and other requests wait for
    /// it.
    fetch_task: Mutex<Option<FetchTask>>,
}

/// The task that fetches the keys. The task keeps running if the API client disconnects, so a client cannot cancel and
/// restart the fetch again and again.
type FetchTask = JoinHandle<Result<IssuerKeys, String>>;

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
    fetched_at: Option<Duration>,
    /// The time of the last attempt.
    attempted_at: Option<Duration>,
    /// The error of the last attempt, if it failed.
    last_error: Option<String>,
}

impl Issuer {
    /// Creates the client. `authorities` are the trusted certificate authorities in PEM. If `authorities` is empty, the
    /// machine's trust store is used.
    ///
    /// # Errors
    /// Fails if the authorities cannot be parsed.
    pub fn new(url: &str, authorities: &[u8], clock: Rc<dyn Clock>) -> Result<Self, String> {
        let mut client = client_builder(ProxyRule::from_env())
            .https_only(true)
            .http1_only()
            // Fetches are rare.
            .pool_max_idle_per_host(0)
            .timeout(RESPONSE_TIMEOUT);
        if !authorities.is_empty() {
            let certificates = Certificate::from_pem_bundle(authorities);
            client = client.tls_certs_only(certificates.map_err(|error| error.to_string())?);
        }
        let server = Server {
            url: url.to_owned(),
            client: Client::build(client).map_err(|error| error.to_string())?,
        };
        Ok(Self::of(server, clock))
    }

    fn of(server: Server, clock: Rc<dyn Clock>) -> Self {
        Self {
            server,
            clock,
            cache: RefCell::default(),
            fetch_task: Mutex::new(None),
        }
    }

    /// Makes a client of the same issuer on another lane, from that lane's clock.
    pub fn portable(&self) -> impl FnOnce(Rc<dyn Clock>) -> Self + Send + use<> {
        let server = self.server.clone();
        |clock| Self::of(server, clock)
    }

    /// Verifies that the issuer has signed a token, and returns the token's JWT claims.
    ///
    /// # Errors
    /// Returns the reason why the token could not be verified, as a sentence without a full stop.
    pub async fn claims(&self, token: &str) -> Result<Vec<u8>, String> {
        let result_with_cached_keys = self.cache.borrow().keys.claims(token);
        match result_with_cached_keys {
            Ok(claims) if self.are_keys_fresh() => return Ok(claims),
            Err(error)
                if !matches!(
                    error,
                    VerifyError::UnknownKey(_) | VerifyError::AmbiguousKey
                ) =>
            {
                return Err(error.to_string());
            }
            _ => {}
        }
        let mut fetch_task = self.fetch_task.lock().await;
        self.finish_fetch(&mut fetch_task).await;
        let now = self.clock.now();
        let attempted_at = self.cache.borrow().attempted_at;
        if attempted_at
            .is_none_or(|attempted_at| now.saturating_sub(attempted_at) >= FETCH_INTERVAL_MIN)
        {
            self.cache.borrow_mut().attempted_at = Some(now);
            let server = self.server.clone();
            let fetch = catch_panic_async(server.fetch_keys());
            *fetch_task = Some(tokio::spawn(async {
                fetch.await.map_err(|error| error.to_string())?
            }));
            self.finish_fetch(&mut fetch_task).await;
        }
        let cache = self.cache.borrow();
        cache
            .keys
            .claims(token)
            .map_err(|error| match &cache.last_error {
                Some(last_error) => {
                    format!(
                        "the keys of {} cannot be read: {last_error}",
                        self.server.url
                    )
                }
                None => error.to_string(),
            })
    }

    /// Waits for a fetch in progress, and caches its result.
    async fn finish_fetch(&self, fetch_task: &mut Option<FetchTask>) {
        let Some(task) = fetch_task.as_mut() else {
            return;
        };
        let fetched = task.await.unwrap_or_else(|error| Err(error.to_string()));
        *fetch_task = None;
        let mut cache = self.cache.borrow_mut();
        let attempted_at = cache.attempted_at;
        match fetched.map_err(shorten_message) {
            Ok(keys) => {
                (cache.keys, cache.fetched_at, cache.last_error) = (keys, attempted_at, None);
            }
            Err(last_error) => {
                tracing::warn!(
                    issuer = self.server.url,
                    problem = last_error,
                    "cannot read the keys for logins"
                );
                cache.last_error = Some(last_error);
            }
        }
    }

    fn are_keys_fresh(&self) -> bool {
        let fetched_at = self.cache.borrow().fetched_at;
        fetched_at.is_some_and(|fetched_at| self.clock.now().saturating_sub(fetched_at) < KEYS_TTL)
    }
}

impl Server {
    async fn fetch_keys(self) -> Result<IssuerKeys, String> {
        let url = self.url.trim_end_matches('/');
        let url = format!("{url}/.well-known/openid-configuration");
        let document: Discovery =
            serde_json::from_slice(&self.get(&url).await?).map_err(|error| error.to_string())?;
        if document.issuer != self.url {
            return Err(format!(
                "the discovery document names another issuer: {:?}",
                document.issuer
            ));
        }
        let keys = self.get(&document.jwks_uri).await?;
        IssuerKeys::parse(&keys).map_err(|error| error.to_string())
    }

    async fn get(&self, url: &str) -> Result<Vec<u8>, String> {
        let describe_error = |error: reqwest::Error| {
            // The error's source has a more specific message than the error itself.
            let cause = std::error::Error::source(&error).map(ToString::to_string);
            cause.unwrap_or_else(|| error.to_string())
        };
        let response = self.client.get(url).send().await.map_err(describe_error)?;
        let mut response = response.error_for_status().map_err(describe_error)?;
        if !response.status().is_success() {
            return Err(format!("{url} answers {}", response.status()));
        }
        let mut body = Vec::new();
        while let Some(piece) = response.chunk().await.map_err(describe_error)? {
            body.extend_from_slice(&piece);
            if body.len() > RESPONSE_BYTES_MAX {
                return Err(format!(
                    "{url} has more than {} KiB",
                    RESPONSE_BYTES_MAX >> 10
                ));
            }
        }
        Ok(body)
    }
}
