//! [`Web`] sends the HTTP requests to all cloud providers. It limits the duration of a request and the size of the
//! answer.
//!
//! It uses no proxy: metadata services answer only to the machine itself, and a proxy would see the machine's
//! credentials.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use hyper::{Request, Response};
use reqwest::header::{CONTENT_LENGTH, HeaderMap, HeaderValue};
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, RequestBuilder, StatusCode};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::CloudError;

/// Timeout for connecting. It is short, because metadata services run on the machine's own physical host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The usual timeout for an answer of a metadata service.
pub(super) const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for an answer of the cloud's API. An answer normally takes less than a second.
pub(super) const API_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum size of an answer. For comparison, a list of a hundred machines has about 300 KiB.
const ANSWER_BYTES_MAX: usize = 16 << 20;
/// The maximum number of characters that an error message quotes from an answer or from another error.
const ERROR_CHARS_MAX: usize = 300;

/// The answer to a request.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: String,
}

impl Answer {
    /// Returns the answer if its status means success. Otherwise converts the answer to an error.
    pub(super) fn ok_or_error(self) -> Result<Self, CloudError> {
        if self.status.is_success() {
            return Ok(self);
        }
        Err(self.to_error())
    }

    /// Converts the answer to an error that quotes its body.
    pub(super) fn to_error(&self) -> CloudError {
        let text: String = self.body.chars().take(ERROR_CHARS_MAX).collect();
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        CloudError(format!("{}: {text}", self.status))
    }

    /// Decodes the body as JSON.
    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, CloudError> {
        serde_json::from_str(&self.body)
            .map_err(|error| CloudError(format!("an answer cannot be read: {error}")))
    }
}

/// A function that answers requests without using the network. Tests and the simulation use it.
pub type RequestHandler = Rc<dyn Fn(Request<Bytes>) -> LocalBoxFuture<'static, Response<Bytes>>>;

/// The HTTP client for cloud APIs and metadata services.
#[derive(Clone)]
pub struct Web {
    client: Client,
    handler: Option<RequestHandler>,
}

impl Web {
    /// A client that uses the network.
    pub fn new() -> Result<Self, CloudError> {
        Self::from_builder(Client::builder(), None)
    }

    /// Creates a client that sends all requests to `handler`.
    pub fn without_network(handler: RequestHandler) -> Result<Self, CloudError> {
        // Loading CA certificates takes milliseconds, and a handler does not need them.
        Self::from_builder(Client::builder().tls_certs_only([]), Some(handler))
    }

    fn from_builder(
        builder: ClientBuilder,
        handler: Option<RequestHandler>,
    ) -> Result<Self, CloudError> {
        // An error means that another part of the program has already installed the same TLS provider.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = builder
            .http1_only()
            .no_proxy()
            .connect_timeout(CONNECT_TIMEOUT)
            .redirect(Policy::none())
            .build();
        let client = client.map_err(|error| CloudError(error.to_string()))?;
        Ok(Self { client, handler })
    }

    pub(super) fn get(&self, url: &str) -> RequestBuilder {
        self.client.get(url)
    }

    pub(super) fn post(&self, url: &str) -> RequestBuilder {
        self.client.post(url)
    }

    pub(super) fn patch(&self, url: &str) -> RequestBuilder {
        self.client.patch(url)
    }

    pub(super) fn put(&self, url: &str) -> RequestBuilder {
        self.client.put(url)
    }

    /// Sends a request, and reads the whole answer within `time_limit`.
    pub(super) async fn send(
        &self,
        request: RequestBuilder,
        time_limit: Duration,
    ) -> Result<Answer, CloudError> {
        let request = with_length_if_empty(request)?;
        let mut response = match &self.handler {
            None => request
                .timeout(time_limit)
                .send()
                .await
                .map_err(to_cloud_error)?,
            Some(handler) => {
                let request = request.build().and_then(Request::try_from);
                let request = request.map_err(to_cloud_error)?.map(|body| {
                    let body = body.as_bytes().unwrap_or_default();
                    Bytes::copy_from_slice(body)
                });
                let answer = timeout(time_limit, handler(request)).await;
                answer
                    .map_err(|_| CloudError("no answer in time".to_owned()))?
                    .into()
            }
        };
        let mut body = Vec::new();
        while let Some(piece) = response.chunk().await.map_err(to_cloud_error)? {
            body.extend_from_slice(&piece);
            if body.len() > ANSWER_BYTES_MAX {
                return Err(CloudError(format!(
                    "an answer has more than {} MiB",
                    ANSWER_BYTES_MAX >> 20
                )));
            }
        }
        Ok(Answer {
            status: response.status(),
            headers: response.headers().clone(),
            body: String::from_utf8_lossy(&body).into_owned(),
        })
    }
}

/// Adds `Content-Length: 0` to a POST, PUT or PATCH with an empty body. hyper omits this header, and without it Azure
/// and Google answer 411.
fn with_length_if_empty(request: RequestBuilder) -> Result<RequestBuilder, CloudError> {
    let (client, request) = request.build_split();
    let mut request = request.map_err(to_cloud_error)?;
    let is_empty = request
        .body()
        .is_none_or(|body| matches!(body.as_bytes(), Some([])));
    if is_empty && matches!(request.method().as_str(), "POST" | "PUT" | "PATCH") {
        request
            .headers_mut()
            .insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    }
    Ok(RequestBuilder::from_parts(client, request))
}

/// Converts an error and omits its URL, because the resource names in a URL can be very long.
fn to_cloud_error(error: reqwest::Error) -> CloudError {
    let text = error.without_url().to_string();
    CloudError(text.chars().take(ERROR_CHARS_MAX).collect())
}
