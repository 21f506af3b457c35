//! [`AcmeHttp`]: the HTTPS client for one order at an ACME server. `instant-acme`'s own client has no limits.
//!
//! The server may be hostile: its address is also in the account's Secret, which a client of the API can write.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use http_body_util::{BodyExt, Full};
use hyper::header::RETRY_AFTER;
use hyper::{Request, Response};
use instant_acme::{BodyWrapper, BytesResponse, HttpClient};
use kagero_http_client::{Client, ProxyRule, client_builder, retry_after};

/// The most bytes in the bodies of all responses together. Let's Encrypt allows 100 hosts, and each needs a few KiB.
const ORDER_BYTES_MAX: usize = 2 << 20;
/// A longer `Retry-After` is shortened to this, which is longer than any order. `instant-acme` 0.8 panics if the time
/// overflows.
const RETRY_AFTER_SECONDS_MAX: u64 = 86_400;

type BoxError = Box<dyn Error + Send + Sync>;

/// The client. Clones share the count of bytes.
#[derive(Clone)]
pub struct AcmeHttp {
    client: Client,
    received_bytes: Arc<AtomicUsize>,
}

impl AcmeHttp {
    /// Creates a client that trusts the machine's certificate authorities.
    pub fn new() -> Result<Self, instant_acme::Error> {
        let builder = client_builder(ProxyRule::from_env());
        let client = Client::build(builder.https_only(true).http1_only());
        Ok(Self {
            client: client.map_err(|error| instant_acme::Error::Other(with_cause(&error)))?,
            received_bytes: Arc::default(),
        })
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, BoxError> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let response = self
            .client
            .execute(Request::from_parts(head, body).try_into()?);
        let response = response.await.map_err(|error| with_cause(&error))?;
        read_response(response.into(), &self.received_bytes).await
    }
}

impl HttpClient for AcmeHttp {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        self.clone()
            .send(request)
            .map_err(instant_acme::Error::Other)
            .boxed()
    }
}

/// reqwest's own message does not say why a connection failed.
fn with_cause(error: &reqwest::Error) -> BoxError {
    match std::iter::successors(error.source(), |&cause| cause.source()).last() {
        Some(cause) => format!("{error}: {cause}").into(),
        None => error.to_string().into(),
    }
}

async fn read_response(
    response: Response<reqwest::Body>,
    received_bytes: &AtomicUsize,
) -> Result<BytesResponse, BoxError> {
    let (mut head, mut body) = response.into_parts();
    if retry_after(&head.headers).is_some_and(|delay| delay.as_secs() > RETRY_AFTER_SECONDS_MAX) {
        head.headers
            .insert(RETRY_AFTER, RETRY_AFTER_SECONDS_MAX.into());
    }
    let mut text = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let piece = frame?.into_data().unwrap_or_default();
        if received_bytes.fetch_add(piece.len(), Ordering::Relaxed) + piece.len() > ORDER_BYTES_MAX
        {
            return Err(format!(
                "the ACME server sent more than {ORDER_BYTES_MAX} bytes for one order"
            )
            .into());
        }
        text.extend_from_slice(&piece);
    }
    Ok(Response::from_parts(head, Full::new(text.freeze())).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: the largest value ended the leader.
    #[tokio::test]
    async fn only_an_extreme_retry_after_is_shortened() {
        for (sent, passed_on) in [(3, "3"), (u64::MAX, "86400")] {
            let response = Response::builder()
                .header(RETRY_AFTER, sent)
                .body("".into());
            let response = read_response(response.unwrap(), &AtomicUsize::new(0)).await;
            assert_eq!(response.unwrap().parts.headers[RETRY_AFTER], passed_on);
        }
    }

    #[tokio::test]
    async fn the_responses_of_one_order_share_a_limit() {
        let received_bytes = AtomicUsize::new(0);
        for (bytes, is_accepted) in [(ORDER_BYTES_MAX - 1, true), (1, true), (1, false)] {
            let response = Response::new(vec![0; bytes].into());
            assert_eq!(
                read_response(response, &received_bytes).await.is_ok(),
                is_accepted
            );
        }
    }
}
