//! [`Receiver`]: a service outside the cluster that takes messages or heartbeats. Its URL is a secret.

use std::cell::OnceCell;
use std::error::Error;
use std::time::Duration;

use async_trait::async_trait;
use kagero_outbound::{Client, ProxyRule, client_builder, retry_after};
use url::Url;

/// A receiver that takes longer counts as down.
const TIMEOUT: Duration = Duration::from_secs(10);

/// What is sent to a receiver.
#[derive(Clone, Debug, Default)]
pub struct Call {
    /// A parameter to add to the URL.
    pub parameter: Option<(&'static str, &'static str)>,
    /// Headers.
    pub headers: Vec<(&'static str, String)>,
    /// With one, the call is a POST, otherwise a GET.
    pub body: Option<String>,
}

/// Why a receiver has not accepted a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undelivered {
    /// It names the receiver's host, and nothing else of the URL.
    pub cause: String,
    /// How long the receiver asks to wait.
    pub retry_after: Option<Duration>,
}

/// A service outside the cluster.
#[async_trait(?Send)]
pub trait Receiver {
    /// The part of the URL that may be shown.
    fn host(&self) -> &str;
    /// Returns within a few seconds.
    async fn call(&self, call: Call) -> Result<(), Undelivered>;
}

/// A receiver at an HTTP address. A user and a password in the URL become basic authentication.
pub struct HttpReceiver {
    url: Url,
    /// Only a leader needs one, and it holds the machine's certificate authorities.
    client: OnceCell<Client>,
}

impl HttpReceiver {
    /// The error does not repeat the text.
    pub fn new(url: &str) -> Result<Self, &'static str> {
        let url = Url::parse(url)
            .ok()
            .filter(|it| !url.contains(char::is_whitespace) && it.has_host());
        let url = url.filter(|url| matches!(url.scheme(), "http" | "https"));
        Ok(Self {
            url: url.ok_or("expected one URL that begins with https:// or http://")?,
            client: OnceCell::new(),
        })
    }

    async fn send(&self, call: Call) -> reqwest::Result<reqwest::Response> {
        let client = if let Some(client) = self.client.get() {
            client
        } else {
            let agent = concat!("kagero/", env!("CARGO_PKG_VERSION"));
            let builder = client_builder(ProxyRule::from_env())
                .timeout(TIMEOUT)
                .user_agent(agent);
            let client = Client::build(builder.pool_max_idle_per_host(0))?;
            self.client.get_or_init(|| client)
        };
        let mut url = self.url.clone();
        if let Some((name, value)) = call.parameter {
            url.query_pairs_mut().append_pair(name, value);
        }
        let mut request = match call.body {
            Some(body) => client.post(url).body(body),
            None => client.get(url),
        };
        for (name, value) in call.headers {
            request = request.header(name, value);
        }
        request.send().await
    }
}

#[async_trait(?Send)]
impl Receiver for HttpReceiver {
    fn host(&self) -> &str {
        self.url.host_str().expect("`new` has checked that")
    }

    async fn call(&self, call: Call) -> Result<(), Undelivered> {
        // An answer's text may repeat the URL, so only its status is told.
        let (cause, retry_after) = match self.send(call).await {
            Ok(answer) if answer.status().is_success() => return Ok(()),
            Ok(answer) => (
                format!("answers {}", answer.status()),
                retry_after(answer.headers()),
            ),
            Err(error) if error.is_timeout() => (
                format!("gives no answer within {} s", TIMEOUT.as_secs()),
                None,
            ),
            Err(error) => {
                let error = error.without_url();
                let first: &dyn Error = &error;
                let cause = std::iter::successors(Some(first), |&cause| cause.source()).last();
                (
                    format!("cannot be reached: {}", cause.unwrap_or(first)),
                    None,
                )
            }
        };
        let cause = format!("{} {cause}", self.host());
        Err(Undelivered { cause, retry_after })
    }
}
