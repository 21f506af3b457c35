//! A registry's client, for pulling only (<https://github.com/opencontainers/distribution-spec/blob/main/spec.md>).
//!
//! Why not the crate `oci-client` (0.18): it takes manifests and tokens of any size into memory, panics on a token that no
//! header can hold, forgets why a login failed, and has neither identity tokens nor a deadline for a slow answer. What is
//! left, URLs and headers, is in this room. Its types come from `oci-spec`.

mod access;
mod blob;
mod source;

use std::time::Duration;

use reqwest::header::{ACCEPT, AUTHORIZATION, RANGE};
use reqwest::{Method, Response, StatusCode, Url};
use serde::Deserialize;
use tokio::sync::Mutex;

use crate::ImageError;
use crate::credentials::Login;
use crate::digest::Digest;
use access::Access;
pub(crate) use blob::pipe;
pub(crate) use source::Source;

/// Largest manifest, index or configuration: registries take no larger manifests either.
const DOCUMENT_BYTES_MAX: usize = 4 << 20;
/// What is read of an error's text.
const FAILURE_BYTES_MAX: usize = 16 << 10;
const FAILURE_CHARS_MAX: usize = 300;
/// How often a document is asked for before a broken connection or a failing server counts.
const DOCUMENT_TRIES: u32 = 3;
const RETRY_AFTER: Duration = Duration::from_millis(300);
const MANIFESTS: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
     application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json";

/// How long a registry may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadlines {
    /// To accept a connection.
    pub connect: Duration,
    /// For a whole small answer: a manifest, a configuration, a token.
    pub answer: Duration,
    /// Between 16 KiB of a layer and the next 16 KiB. Then the download goes on over a new connection, five times in a
    /// row at most.
    pub silence: Duration,
}

impl Default for Deadlines {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(10),
            answer: Duration::from_secs(30),
            silence: Duration::from_secs(20),
        }
    }
}

/// One repository at one registry, or at a mirror of it.
pub(crate) struct Registry {
    http: reqwest::Client,
    source: Source,
    repository: String,
    access: Mutex<Access>,
    deadlines: Deadlines,
}

impl Registry {
    pub fn new(
        source: Source,
        repository: &str,
        logins: Vec<Login>,
        deadlines: Deadlines,
    ) -> Result<Self, ImageError> {
        Ok(Self {
            http: source.client(deadlines.connect)?,
            repository: source.repository(repository),
            source,
            access: Mutex::new(Access::new(logins)),
            deadlines,
        })
    }

    /// The URL of the registry or mirror.
    pub fn url(&self) -> String {
        self.source.to_string()
    }

    /// A manifest or index by its tag or digest, as it came.
    pub async fn manifest(&self, version: &str) -> Result<Vec<u8>, ImageError> {
        self.document(&format!("manifests/{version}"), Some(MANIFESTS))
            .await
    }

    /// A small blob, such as a configuration.
    pub async fn small_blob(&self, digest: &Digest) -> Result<Vec<u8>, ImageError> {
        self.document(&format!("blobs/{digest}"), None).await
    }

    async fn document(&self, path: &str, accept: Option<&str>) -> Result<Vec<u8>, ImageError> {
        let deadline = self.deadlines.answer;
        let mut tries = 1;
        loop {
            let answer = async {
                let response = self.ask(Method::GET, path, accept, 0).await?;
                body(response, DOCUMENT_BYTES_MAX).await
            };
            let answer = tokio::time::timeout(deadline, answer).await;
            let answer = answer.unwrap_or_else(|_| Err(self.slow("answer", deadline)));
            match answer {
                Err(ImageError::Unavailable(_)) if tries < DOCUMENT_TRIES => tries += 1,
                answer => return answer,
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    fn slow(&self, what: &str, deadline: Duration) -> ImageError {
        let seconds = deadline.as_secs_f32();
        ImageError::Unavailable(format!(
            "{} did not {what} within {seconds} s; it is tried again later",
            self.source
        ))
    }

    /// The digest that a registry has for a version now, if it says one. Docker Hub does not count this as a pull.
    pub async fn digest(&self, version: &str) -> Option<Digest> {
        let path = format!("manifests/{version}");
        let answer = self.ask(Method::HEAD, &path, Some(MANIFESTS), 0);
        let answer = tokio::time::timeout(self.deadlines.answer, answer).await;
        let response = answer.ok()?.ok()?;
        let digest = response.headers().get("docker-content-digest")?;
        digest.to_str().ok()?.parse().ok()
    }

    /// Asks with the authorization that the registry wants; from a byte on if that is not 0.
    async fn ask(
        &self,
        method: Method,
        path: &str,
        accept: Option<&str>,
        from: u64,
    ) -> Result<Response, ImageError> {
        let url = self.source.url(&self.repository, path);
        loop {
            let (authorization, sent) = self.access.lock().await.authorization();
            let mut request = self.http.request(method.clone(), url.clone());
            if let Some(accept) = accept {
                request = request.header(ACCEPT, accept);
            }
            if let Some(authorization) = authorization {
                request = request.header(AUTHORIZATION, authorization);
            }
            if from > 0 {
                request = request.header(RANGE, format!("bytes={from}-"));
            }
            let response = request.send().await.map_err(unreachable)?;
            let mut access = self.access.lock().await;
            // A host to which the registry has redirected may not say where the password goes.
            let is_registry =
                reqwest::Url::parse(&url).is_ok_and(|url| url.origin() == response.url().origin());
            match response.status() {
                StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN if is_registry => {
                    access
                        .renew(
                            &self.http,
                            &response,
                            sent,
                            &self.repository,
                            self.deadlines.answer,
                        )
                        .await?;
                }
                status if status.is_success() => {
                    access.succeeded(sent);
                    return Ok(response);
                }
                _ => return Err(failure(response, &format!("{}/{path}", self.repository)).await),
            }
        }
    }
}

/// A whole body, if it is not larger.
async fn body(mut response: Response, bytes_max: usize) -> Result<Vec<u8>, ImageError> {
    let mut body = Vec::new();
    while let Some(piece) = response.chunk().await.map_err(unreachable)? {
        if body.len() + piece.len() > bytes_max {
            let path = response.url().path();
            let reason = format!(
                "{path} is larger than {bytes_max} bytes, which no manifest or configuration is"
            );
            return Err(ImageError::Corrupt(reason));
        }
        body.extend_from_slice(&piece);
    }
    Ok(body)
}

/// The error that a registry's refusal means, in its own words where it has any.
async fn failure(response: Response, what: &str) -> ImageError {
    #[derive(Deserialize)]
    struct Failure {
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
    let body = body(response, FAILURE_BYTES_MAX).await.unwrap_or_default();
    let said = serde_json::from_slice::<Failure>(&body).ok();
    let said = said.map(|said| {
        said.errors
            .into_iter()
            .next()
            .map_or(said.details, |reason| reason.message)
    });
    let printable = |c: &char| !c.is_control();
    let said: String = said
        .unwrap_or_default()
        .chars()
        .filter(printable)
        .take(FAILURE_CHARS_MAX)
        .collect();
    let said = if said.is_empty() {
        status.to_string()
    } else {
        format!("{said} ({})", status.as_u16())
    };
    match status {
        StatusCode::NOT_FOUND => ImageError::NotFound(format!("{host} has no {what}: {said}")),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => ImageError::Unauthorized(format!(
            "{host} refuses the credentials given for it: {said}"
        )),
        StatusCode::TOO_MANY_REQUESTS => ImageError::Unavailable(format!(
            "{host} limits how much may be pulled: {said}; give credentials, name a mirror, or wait"
        )),
        _ => ImageError::Unavailable(format!("{host} failed to give {what}: {said}")),
    }
}

/// A transport error with its causes, which reqwest's own text leaves out. Only the host is named: the rest of a URL to
/// which a registry sent us may be as good as a password.
fn unreachable(error: reqwest::Error) -> ImageError {
    let host = error.url().and_then(Url::host_str).unwrap_or("a registry");
    let mut text = host.to_owned();
    let error = error.without_url();
    let mut cause: Option<&dyn std::error::Error> = Some(&error);
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    ImageError::Unavailable(text)
}
