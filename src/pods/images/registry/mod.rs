//! A client that pulls from a registry (<https://github.com/opencontainers/distribution-spec/blob/main/spec.md>).
//!
//! This module does not use the `oci-client` crate (0.18), because that crate loads manifests and tokens of any size
//! into memory, panics on a token that is not a valid header value, and drops the reason why a login failed. It also
//! supports neither identity tokens nor a timeout for slow responses. Without these parts, it would only build URLs and
//! headers.

mod access;
mod blob;
mod redirect;
mod retry;
mod source;
mod tls;

use std::collections::BTreeMap;
use std::time::Duration;

use access::AuthState;
pub(crate) use blob::pipe;
use kagero_image_format::digest::Digest;
use redirect::Redirects;
use reqwest::header::{ACCEPT, AUTHORIZATION, RANGE};
use reqwest::{Method, Response, StatusCode, Url};
use retry::{Failure, Retries};
use serde::Deserialize;
pub(crate) use source::Source;
use tokio::sync::Mutex;

use crate::ImageError;
use kagero_image_format::credentials::{Credentials, Login, logins};

/// The maximum size of a document: a manifest, an index or an image's configuration. Registries have the same limit for
/// manifests.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 4 << 20;
/// The maximum number of bytes read from an error response.
const ERROR_BODY_BYTES_MAX: usize = 16 << 10;
/// The maximum number of characters of a registry's error message that are shown.
const ERROR_MESSAGE_CHARS_MAX: usize = 300;
/// How often the request for a document is repeated when the connection breaks or the server fails.
const DOCUMENT_RETRIES_MAX: u32 = 2;
/// The maximum number of hosts at which one pull logs in. Each takes memory for its token.
const LOGIN_HOSTS_MAX: usize = 8;
const MANIFEST_MEDIA_TYPES: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
     application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json";

/// Timeouts for requests to a registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// The timeout for establishing a connection.
    pub connect: Duration,
    /// The timeout for receiving a whole manifest, configuration or token.
    pub response: Duration,
    /// The time within which the next 16 KiB of a layer must arrive. After this timeout the download resumes on a new
    /// connection, at most five times in a row.
    pub stall: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(10),
            response: Duration::from_secs(30),
            stall: Duration::from_secs(20),
        }
    }
}

/// A client for one repository of a registry or a mirror.
pub(crate) struct Registry {
    http: kagero_http_client::Client,
    source: Source,
    repository: String,
    /// For the registries that `source` redirects to.
    credentials: Credentials,
    /// By scheme, host and port, so that no host gets another's authorization.
    auth_states: Mutex<BTreeMap<String, AuthState>>,
    timeouts: Timeouts,
}

impl Registry {
    pub fn new(
        source: Source,
        repository: &str,
        logins: Vec<Login>,
        credentials: Credentials,
        timeouts: Timeouts,
    ) -> Result<Self, ImageError> {
        let repository = source.repository(repository);
        let origin = parse_url(&source.to_string())?
            .origin()
            .ascii_serialization();
        let auth_state = AuthState::new(logins, &repository);
        Ok(Self {
            http: source.client(timeouts.connect)?,
            source,
            repository,
            credentials,
            auth_states: Mutex::new(BTreeMap::from([(origin, auth_state)])),
            timeouts,
        })
    }

    /// The URL of the registry or mirror.
    pub fn url(&self) -> String {
        self.source.to_string()
    }

    /// Whether a host has asked this client to log in, and has got one of its logins.
    pub async fn has_sent_login(&self) -> bool {
        let auth_states = self.auth_states.lock().await;
        auth_states.values().any(|state| state.has_sent_login)
    }

    /// Whether the registry begins to send this path of the repository. Some servers and signed links refuse HEAD alone.
    pub async fn may_read(&self, path: &str) -> bool {
        for method in [Method::HEAD, Method::GET] {
            let request = self.send(method, path, Some(MANIFEST_MEDIA_TYPES), 0);
            match tokio::time::timeout(self.timeouts.response, request).await {
                Ok(Ok(_)) => return true,
                Ok(Err(Failure { error, .. })) => {
                    tracing::debug!(path, %error, "cannot read a part of an image without a login");
                    if matches!(error, ImageError::Unauthorized(_)) {
                        break;
                    }
                }
                Err(_) => break,
            }
        }
        false
    }

    /// Fetches the raw bytes of a manifest or index, by tag or digest.
    pub async fn manifest(&self, version: &str) -> Result<Vec<u8>, ImageError> {
        self.fetch_document(&format!("manifests/{version}"), Some(MANIFEST_MEDIA_TYPES))
            .await
    }

    /// Fetches a small blob, such as a configuration, into memory.
    pub async fn small_blob(&self, digest: &Digest) -> Result<Vec<u8>, ImageError> {
        self.fetch_document(&format!("blobs/{digest}"), None).await
    }

    async fn fetch_document(
        &self,
        path: &str,
        accept: Option<&str>,
    ) -> Result<Vec<u8>, ImageError> {
        let timeout = self.timeouts.response;
        let mut retries = Retries::new(DOCUMENT_RETRIES_MAX, self.source.patience());
        loop {
            let fetch = async {
                let response = self.send(Method::GET, path, accept, 0).await?;
                Ok::<_, Failure>(read_body(response, DOCUMENT_BYTES_MAX).await?)
            };
            let failure = match tokio::time::timeout(timeout, fetch).await {
                Ok(Ok(document)) => return Ok(document),
                Ok(Err(failure)) => failure,
                Err(_) => self.timeout_error("answer", timeout).into(),
            };
            tokio::time::sleep(retries.pause_after(failure)?).await;
        }
    }

    fn timeout_error(&self, action: &str, timeout: Duration) -> ImageError {
        let seconds = timeout.as_secs_f32();
        ImageError::Unavailable(format!(
            "{} did not {action} within {seconds} s; it is tried again later",
            self.source
        ))
    }

    /// Asks the registry, with a HEAD request, which manifest digest `version` resolves to. `version` is a tag or a
    /// digest. Returns `None` if the registry reports no digest. A HEAD request does not count against Docker Hub's
    /// limit on pulls. Fails only if the registry wants no further request for now.
    pub async fn digest(&self, version: &str) -> Result<Option<Digest>, ImageError> {
        let path = format!("manifests/{version}");
        let mut retries = Retries::new(0, self.source.patience());
        loop {
            let request = self.send(Method::HEAD, &path, Some(MANIFEST_MEDIA_TYPES), 0);
            match tokio::time::timeout(self.timeouts.response, request).await {
                Ok(Ok(response)) => {
                    let digest = response.headers().get("docker-content-digest");
                    return Ok(digest.and_then(|digest| digest.to_str().ok()?.parse().ok()));
                }
                Ok(Err(failure)) if failure.requested_pause.is_some() => {
                    tokio::time::sleep(retries.pause_after(failure)?).await;
                }
                _ => return Ok(None),
            }
        }
    }

    /// Sends a request with the authorization that the registry requires. If `offset` is not 0, a `Range` header asks
    /// for the bytes from that offset on.
    async fn send(
        &self,
        method: Method,
        path: &str,
        accept: Option<&str>,
        offset: u64,
    ) -> Result<Response, Failure> {
        let mut url = parse_url(&self.source.url(&self.repository, path))?;
        let mut redirects = Redirects::default();
        loop {
            let origin = url.origin().ascii_serialization();
            let current = self
                .auth_states
                .lock()
                .await
                .get(&origin)
                .map(AuthState::authorization);
            let (authorization, generation) = current.unwrap_or_default();
            let mut request = self.http.request(method.clone(), url.clone());
            if let Some(accept) = accept {
                request = request.header(ACCEPT, accept);
            }
            if let Some(authorization) = authorization {
                request = request.header(AUTHORIZATION, authorization);
            }
            if offset > 0 {
                request = request.header(RANGE, format!("bytes={offset}-"));
            }
            let response = request.send().await.map_err(transport_error)?;
            let status = response.status();
            if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
                self.log_in(&response, generation).await?;
                continue;
            }
            let target = redirects.target(&response)?;
            if target.is_none() && !status.is_success() {
                return Err(response_error(response, &format!("{}/{path}", self.repository)).await);
            }
            if let Some(auth_state) = self.auth_states.lock().await.get_mut(&origin) {
                auth_state.record_success(generation);
            }
            match target {
                Some(target) => url = target,
                None => return Ok(response),
            }
        }
    }

    /// Gets a new authorization for the host that has refused the one of `generation`.
    async fn log_in(&self, refusal: &Response, generation: u64) -> Result<(), Failure> {
        let (url, status) = (refusal.url(), refusal.status());
        let origin = url.origin().ascii_serialization();
        let mut auth_states = self.auth_states.lock().await;
        if !auth_states.contains_key(&origin)
            && status == StatusCode::UNAUTHORIZED
            && auth_states.len() < LOGIN_HOSTS_MAX
            && let Some(host) = self.source.login_key_of_target(url)
            && let Some(repository) = redirect::repository_of(url)
        {
            let logins = logins(&self.credentials, host, repository).await;
            auth_states.insert(origin.clone(), AuthState::new(logins, repository));
        }
        // A signed link may have expired. The next attempt gets a new one.
        let auth_state = auth_states.get_mut(&origin).ok_or_else(|| {
            ImageError::Unavailable(format!(
                "{} redirects to {origin}, which answers {status}; does a proxy or firewall block that host?",
                self.source
            ))
        })?;
        auth_state
            .renew(&self.http, refusal, generation, self.timeouts.response)
            .await
    }
}

fn parse_url(text: &str) -> Result<Url, ImageError> {
    Url::parse(text).map_err(|error| ImageError::Name(format!("{text} is no valid URL: {error}")))
}

/// Reads a whole body. Fails if it is larger than `bytes_max`.
async fn read_body(mut response: Response, bytes_max: usize) -> Result<Vec<u8>, ImageError> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(transport_error)? {
        if body.len() + chunk.len() > bytes_max {
            let path = response.url().path();
            let reason =
                format!("{path} is larger than {bytes_max} bytes, the limit for such a document");
            return Err(ImageError::Corrupt(reason));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Converts an error response into an error, with the registry's own message if there is one. `requested` describes the
/// requested item, such as "token".
async fn response_error(response: Response, requested: &str) -> Failure {
    #[derive(Deserialize)]
    struct ErrorBody {
        #[serde(default)]
        errors: Vec<Reason>,
        #[serde(default)]
        details: String,
    }
    #[derive(Deserialize)]
    struct Reason {
        #[serde(default)]
        message: String,
    }
    let (status, host) = (
        response.status(),
        response.url().host_str().unwrap_or_default().to_owned(),
    );
    let requested_pause = retry::requested_pause(status, response.headers());
    let body = read_body(response, ERROR_BODY_BYTES_MAX)
        .await
        .unwrap_or_default();
    let detail = serde_json::from_slice::<ErrorBody>(&body).ok();
    let detail = detail.map(|detail| {
        detail
            .errors
            .into_iter()
            .next()
            .map_or(detail.details, |reason| reason.message)
    });
    let is_printable = |c: &char| !c.is_control();
    let detail: String = detail
        .unwrap_or_default()
        .chars()
        .filter(is_printable)
        .take(ERROR_MESSAGE_CHARS_MAX)
        .collect();
    let detail = if detail.is_empty() {
        status.to_string()
    } else {
        format!("{detail} ({})", status.as_u16())
    };
    let detail = match requested_pause.map(|pause| pause.as_secs()) {
        None | Some(0) => detail,
        Some(seconds) => format!("{detail}; it asks for a pause of {seconds} s"),
    };
    let error = match status {
        StatusCode::NOT_FOUND => {
            ImageError::NotFound(format!("{host} has no {requested}: {detail}"))
        }
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => ImageError::Unauthorized(format!(
            "{host} refuses the credentials given for it: {detail}"
        )),
        StatusCode::TOO_MANY_REQUESTS => ImageError::Unavailable(format!(
            "{host} limits how much may be pulled: {detail}; give credentials, name a mirror, or wait"
        )),
        _ => ImageError::Unavailable(format!("{host} failed to return {requested}: {detail}")),
    };
    Failure {
        error,
        requested_pause,
    }
}

/// Converts a transport error, and adds the causes that reqwest's own message leaves out. The message names only the
/// host, because the rest of a redirect URL may contain a secret.
fn transport_error(error: reqwest::Error) -> ImageError {
    let host = error.url().and_then(Url::host_str).unwrap_or("a registry");
    let mut text = host.to_owned();
    let error = error.without_url();
    let mut cause: Option<&dyn std::error::Error> = Some(&error);
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    if kagero_http_client::is_untrusted_certificate(&error) {
        text.push_str("; if you trust this server, add its certificate or its authority's to this machine (update-ca-certificates)");
    }
    ImageError::Unavailable(text)
}
