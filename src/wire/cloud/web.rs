//! [`Web`] sends the HTTP requests to all cloud providers. It limits the duration of a request and the size of the
//! answer, and sends nothing that the cloud has throttled.
//!
//! Only HTTPS goes through a proxy. Metadata services speak plain HTTP, and answer only to the machine itself.

mod codes;
mod throttle;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use hyper::{Request, Response};
use kagero_http_client::{Client, ProxyRule, client_builder, retry_after};
use reqwest::header::{CONTENT_LENGTH, HeaderMap, HeaderValue};
use reqwest::{RequestBuilder, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use throttle::Throttle;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use url::Position;

use super::CloudError;
use super::calls::Call;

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
/// How many requests are under way at once, apart from urgent ones.
const CONCURRENT_REQUESTS_MAX: usize = 16;
/// The longest `Retry-After` that is obeyed in full, so that one wrong answer cannot end all requests for good.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
/// The maximum number of pages of a list. A page has 50 to 1,000 entries.
pub(super) const PAGES_MAX: usize = 100;

/// Why a request has no answer to interpret.
pub(super) enum Failure {
    /// The cloud throttles the request.
    Throttled(CloudError),
    /// No complete answer came.
    NoAnswer(CloudError),
}

impl From<Failure> for CloudError {
    fn from((Failure::Throttled(error) | Failure::NoAnswer(error)): Failure) -> Self {
        error
    }
}

/// The answer to a request.
#[derive(Clone, Debug)]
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

    /// How long the cloud asks to wait.
    pub(super) fn retry_after(&self) -> Option<Duration> {
        retry_after(&self.headers).map(|delay| delay.min(RETRY_AFTER_MAX))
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
    throttle: Rc<RefCell<Throttle>>,
    slots: Rc<Semaphore>,
    #[cfg(feature = "testing")]
    recorder_port: Option<u16>,
}

impl Web {
    /// A client that uses the network.
    pub fn new() -> Result<Self, CloudError> {
        Self::build(Some(ProxyRule::from_env().only_for_https()), None)
    }

    /// Creates a client that sends all requests to `handler`.
    pub fn without_network(handler: RequestHandler) -> Result<Self, CloudError> {
        Self::build(None, Some(handler))
    }

    /// Creates a client that sends all requests to a port on loopback. The headers `x-test-origin` and `x-test-call` say
    /// where each was meant to go, and which call it is.
    #[cfg(feature = "testing")]
    pub fn to_recorder(port: u16) -> Result<Self, CloudError> {
        let mut web = Self::build(None, None)?;
        web.recorder_port = Some(port);
        Ok(web)
    }

    #[cfg(feature = "testing")]
    fn divert(&self, call: Call, mut request: reqwest::Request) -> reqwest::Request {
        let Some(port) = self.recorder_port else {
            return request;
        };
        let url = request.url().clone();
        for (name, value) in [
            ("x-test-origin", &url[..Position::BeforePath]),
            ("x-test-call", &format!("{call:?}")),
        ] {
            request
                .headers_mut()
                .insert(name, value.parse().expect("the value is ASCII"));
        }
        let url = format!("http://127.0.0.1:{port}{}", &url[Position::BeforePath..]);
        *request.url_mut() = url.parse().expect("the path comes from a valid URL");
        request
    }

    /// Only a client that calls a real cloud has a `rule`.
    fn build(rule: Option<ProxyRule>, handler: Option<RequestHandler>) -> Result<Self, CloudError> {
        let builder = match rule {
            Some(rule) => client_builder(rule),
            // Loading CA certificates takes milliseconds.
            None => client_builder(ProxyRule::default()).tls_certs_only([]),
        };
        let client = Client::build(builder.http1_only().connect_timeout(CONNECT_TIMEOUT));
        let client = client.map_err(|error| CloudError(error.to_string()))?;
        Ok(Self {
            client,
            handler,
            throttle: Rc::default(),
            slots: Rc::new(Semaphore::new(CONCURRENT_REQUESTS_MAX)),
            #[cfg(feature = "testing")]
            recorder_port: None,
        })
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

    /// Sends a request, and reads the whole answer within `time_limit`. A throttled request is an error.
    pub(super) async fn send(
        &self,
        call: Call,
        request: RequestBuilder,
        time_limit: Duration,
    ) -> Result<Answer, CloudError> {
        Ok(self.try_send(call, request, time_limit).await?)
    }

    /// Like [`Self::send`], for a caller that has another host to try.
    pub(super) async fn try_send(
        &self,
        call: Call,
        request: RequestBuilder,
        time_limit: Duration,
    ) -> Result<Answer, Failure> {
        let request = request
            .build()
            .map_err(to_cloud_error)
            .map_err(Failure::NoAnswer)?;
        let resource = request.url()[..Position::AfterPath].to_owned();
        let _slot = if call.is_urgent() {
            None
        } else {
            Some(
                self.slots
                    .acquire()
                    .await
                    .expect("nothing closes the semaphore"),
            )
        };
        self.throttle
            .borrow()
            .check(call, &resource)
            .map_err(Failure::Throttled)?;
        #[cfg(feature = "testing")]
        let request = self.divert(call, request);
        let answer = self
            .exchange(request, time_limit)
            .await
            .map_err(Failure::NoAnswer)?;
        self.throttle
            .borrow_mut()
            .on_answer(call, &resource, &answer)
            .map_err(Failure::Throttled)?;
        Ok(answer)
    }

    async fn exchange(
        &self,
        request: reqwest::Request,
        time_limit: Duration,
    ) -> Result<Answer, CloudError> {
        let request =
            RequestBuilder::from_parts((*self.client).clone(), with_length_if_empty(request));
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
fn with_length_if_empty(mut request: reqwest::Request) -> reqwest::Request {
    let is_empty = request
        .body()
        .is_none_or(|body| matches!(body.as_bytes(), Some([])));
    if is_empty && matches!(request.method().as_str(), "POST" | "PUT" | "PATCH") {
        request
            .headers_mut()
            .insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    }
    request
}

pub(super) fn with_json(request: RequestBuilder, body: &Value) -> RequestBuilder {
    let request = request.header("Content-Type", "application/json");
    request.body(body.to_string())
}

/// Encodes a value for a query.
pub(super) fn encode(value: &str) -> String {
    let encoded: String = url::form_urlencoded::byte_serialize(value.as_bytes()).collect();
    encoded.replace('+', "%20")
}

/// The error for a list that does not end. To use a part of it would order machines that exist already.
pub(super) fn too_many_pages() -> CloudError {
    CloudError(format!("a list has more than {PAGES_MAX} pages"))
}

/// Converts an error and omits its URL, because the resource names in a URL can be very long.
fn to_cloud_error(error: reqwest::Error) -> CloudError {
    let error = error.without_url();
    let causes = std::iter::successors(std::error::Error::source(&error), |cause| cause.source());
    let text = match causes.last() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    };
    CloudError(text.chars().take(ERROR_CHARS_MAX).collect())
}
