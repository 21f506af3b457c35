//! [`Receiver`]: a service outside the cluster that takes messages or heartbeats. Its URL is a secret.

use std::cell::OnceCell;
use std::error::Error;
use std::time::Duration;

use async_trait::async_trait;
use kagero_http_client::{Client, ProxyRule, client_builder, retry_after};
use serde_json::Value;
use url::Url;

/// A receiver that takes longer counts as down.
const TIMEOUT: Duration = Duration::from_secs(10);
/// So much of an answer is read.
const ANSWER_BYTES_MAX: usize = 4_096;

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
            request = request.header(name, value.as_bytes());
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
        // An answer's text may repeat the URL, so it is never quoted.
        let (cause, retry_after) = match self.send(call).await {
            Ok(answer) if answer.status().is_success() => match refusal(&start_of(answer).await) {
                Some(cause) => (cause.to_owned(), None),
                None => return Ok(()),
            },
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

/// What arrives of an answer's first bytes. Its status holds even if the rest breaks off.
async fn start_of(mut answer: reqwest::Response) -> String {
    let mut start = Vec::new();
    while start.len() < ANSWER_BYTES_MAX
        && let Ok(Some(chunk)) = answer.chunk().await
    {
        start.extend(chunk.iter().take(ANSWER_BYTES_MAX));
    }
    String::from_utf8_lossy(&start).into_owned()
}

/// Why a call has not counted, although its status says so. These services refuse only in the text of their answer.
fn refusal(answer: &str) -> Option<&'static str> {
    let is_not_ok = || serde_json::from_str::<Value>(answer).is_ok_and(|it| it["ok"] == false);
    match answer.trim() {
        // Healthchecks.
        "OK (not found)" => Some("knows no such check: copy the check's URL from there again"),
        "OK (rate limited)" => Some(
            "has ignored the call, because the check gets too many: give this cluster a check of its own",
        ),
        // Early releases of Uptime Kuma, and the APIs of chats.
        _ if is_not_ok() => Some(
            "has refused the call, as for an unknown or paused monitor: resume it, or copy its URL from there again",
        ),
        // It answers any other path with its page.
        page if page.contains("<title>Uptime Kuma<") => Some(
            "answers with its web page, so the URL is not that of a check: copy the URL for pushes",
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

    use super::*;

    /// Calls a server that answers with 200 and this text.
    #[expect(clippy::disallowed_types, reason = "the client needs a real server")]
    async fn call(text: &str) -> Result<(), Undelivered> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/secret", listener.local_addr().unwrap());
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut lines = BufReader::new(&mut stream).lines();
            while !lines.next_line().await.unwrap().unwrap().is_empty() {}
            let length = text.len();
            let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{text}");
            stream.write_all(answer.as_bytes()).await.unwrap();
        };
        let receiver = HttpReceiver::new(&url).unwrap();
        tokio::join!(receiver.call(Call::default()), server).0
    }

    #[tokio::test]
    async fn a_call_counts_only_if_the_service_knows_the_check() {
        for text in ["", "OK", r#"{"ok":true}"#, "<title>Other</title>"] {
            assert_eq!(call(text).await, Ok(()), "{text}");
        }
        for (text, cause) in [
            ("OK (not found)\n", "knows no such check"),
            ("OK (rate limited)", "too many"),
            (r#"{"ok":false,"msg":"/secret"}"#, "unknown or paused"),
            ("<html><title>Uptime Kuma</title>", "its web page"),
        ] {
            let told = call(text).await.unwrap_err().cause;
            assert!(told.contains(cause) && !told.contains("secret"), "{told}");
        }
    }
}
