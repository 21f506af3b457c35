//! Passes hyper's requests to the actix-web application, and its responses back to hyper.
//!
//! hyper and actix-web use different versions of the crate `http`, so the heads (method, URI, status and headers) are
//! copied. Bodies are not copied.

use std::cell::Cell;
use std::error::Error;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use actix_http::{BoxedPayloadStream, Payload};
use actix_service::Service;
use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::dev::ServiceResponse;
use actix_web::error::PayloadError;
use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::http::{Method, Uri, Version};
use actix_web::{HttpMessage, HttpResponse};
use bytes::Bytes;
use futures::Stream;
use hyper::body::{Body, Frame, SizeHint};
use hyper::{Request, Response, StatusCode, header};
use kagero_interfaces::network::Remote;
use kagero_resource::Status;

use super::connections::InProgress;
use crate::limits::memory::SMALL_TEXT_BYTES;
use crate::request::route;
use crate::response::answer;

/// The actix-web application as a service.
pub(crate) trait Application:
    Service<actix_http::Request, Response = ServiceResponse<BoxBody>, Error = actix_web::Error>
{
}

impl<S> Application for S where
    S: Service<actix_http::Request, Response = ServiceResponse<BoxBody>, Error = actix_web::Error>
{
}

/// The body of a request, by either version of HTTP.
pub(crate) trait RequestBody:
    Body<Data = Bytes, Error: Error + Send + Sync> + Unpin + 'static
{
}

impl<B: Body<Data = Bytes, Error: Error + Send + Sync> + Unpin + 'static> RequestBody for B {}

/// Passes a request to the application. The guard `in_progress` marks the connection as busy. It is dropped once the
/// whole response has been passed to the connection.
pub(crate) async fn answer(
    application: &impl Application,
    request: Request<impl RequestBody>,
    peer: &Remote,
    in_progress: InProgress,
) -> Response<ResponseBody> {
    let has_unread_body = Rc::new(Cell::new(false));
    let is_http1 = request.version() < hyper::Version::HTTP_2;
    let answer = match to_actix_request(request, &has_unread_body) {
        Ok(mut request) => {
            request.head_mut().peer_addr = Some(peer.address);
            if let Some(certificate) = &peer.certificate {
                request.extensions_mut().insert(certificate.clone());
            }
            request.extensions_mut().insert(in_progress.0.clone());
            match application.call(request).await {
                Ok(answer) => answer.into_parts().1,
                Err(error) => error.error_response(),
            }
        }
        Err(status) => answer::failure(&status),
    };
    let mut response = to_hyper_response(answer, in_progress);
    if is_http1 && has_unread_body.get() {
        // hyper closes the connection if the request was not read to its end. Tell the client, so that it does not send
        // another request on this connection.
        let close = header::HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
    }
    response
}

/// Converts a request. The flag `has_unread_body` is set as long as a part of the body has not been read.
fn to_actix_request(
    request: Request<impl RequestBody>,
    has_unread_body: &Rc<Cell<bool>>,
) -> Result<actix_http::Request, Status> {
    let (head, body) = request.into_parts();
    route::check_length(head.uri.path())?;
    let malformed = |part: &str| Status::bad_request(format!("malformed {part} of the request"));
    let target = head
        .uri
        .path_and_query()
        .map_or("", |target| target.as_str());
    let uri = Uri::try_from(target).map_err(|_| malformed("path"))?;
    let method = Method::from_bytes(head.method.as_str().as_bytes());
    let method = method.map_err(|_| malformed("method"))?;
    let payload = if body.is_end_stream() {
        Payload::None
    } else {
        has_unread_body.set(true);
        let has_unread_body = has_unread_body.clone();
        let payload: BoxedPayloadStream = Box::pin(RequestBodyStream {
            body,
            has_unread_body,
        });
        Payload::Stream { payload }
    };
    let mut request = actix_http::Request::with_payload(payload);
    let headers = request.headers_mut();
    for (name, value) in &head.headers {
        let name = HeaderName::from_bytes(name.as_str().as_bytes());
        let value = HeaderValue::from_bytes(value.as_bytes());
        let (Ok(name), Ok(value)) = (name, value) else {
            return Err(malformed("headers"));
        };
        headers.append(name, value);
    }
    let actix_head = request.head_mut();
    (actix_head.uri, actix_head.method) = (uri, method);
    actix_head.version = match head.version {
        hyper::Version::HTTP_10 => Version::HTTP_10,
        hyper::Version::HTTP_2 => Version::HTTP_2,
        _ => Version::HTTP_11,
    };
    Ok(request)
}

/// The response to a request that is refused before it is read.
pub(super) fn empty_response(code: StatusCode, in_progress: InProgress) -> Response<ResponseBody> {
    let mut response = to_hyper_response(HttpResponse::Ok().finish(), in_progress);
    *response.status_mut() = code;
    response
}

fn to_hyper_response(answer: HttpResponse, in_progress: InProgress) -> Response<ResponseBody> {
    let (head, body) = answer.into_parts();
    let mut response = Response::new(ResponseBody {
        body,
        unsent: Bytes::new(),
        _in_progress: in_progress,
    });
    let expect_message = "both versions of `http` accept the same values";
    *response.status_mut() = StatusCode::from_u16(head.status().as_u16()).expect(expect_message);
    let headers = response.headers_mut();
    for (name, value) in head.headers() {
        let name = header::HeaderName::from_bytes(name.as_str().as_bytes()).expect(expect_message);
        let value = header::HeaderValue::from_bytes(value.as_bytes()).expect(expect_message);
        headers.append(name, value);
    }
    response
}

/// A request's body in the form that actix-web reads.
struct RequestBodyStream<B> {
    body: B,
    has_unread_body: Rc<Cell<bool>>,
}

impl<B: RequestBody> Stream for RequestBodyStream<B> {
    type Item = Result<Bytes, PayloadError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
            if frame.is_none() || self.body.is_end_stream() {
                self.has_unread_body.set(false);
            }
            let Some(frame) = frame else {
                return Poll::Ready(None);
            };
            let incomplete_error = |error| PayloadError::Incomplete(Some(io::Error::other(error)));
            match frame.map(Frame::into_data) {
                Ok(Ok(chunk)) => return Poll::Ready(Some(Ok(chunk))),
                // Trailers are ignored.
                Ok(Err(_)) => {}
                Err(error) => return Poll::Ready(Some(Err(incomplete_error(error)))),
            }
        }
    }
}

/// A response's body in the form that hyper reads.
pub(crate) struct ResponseBody {
    body: BoxBody,
    /// The part of a long chunk that was not passed to hyper yet. Long chunks are passed in small pieces, because hyper
    /// copies each piece on a connection without TLS. The memory limits in `limits/memory.rs` do not count that copy.
    unsent: Bytes,
    _in_progress: InProgress,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_next(cx)) {
                Some(Ok(chunk)) => self.unsent = chunk,
                // hyper requires errors that are `Send`. actix-web's errors are not, so only their text is kept.
                Some(Err(error)) => {
                    return Poll::Ready(Some(Err(io::Error::other(error.to_string()))));
                }
                None => return Poll::Ready(None),
            }
        }
        let piece = if self.unsent.len() > SMALL_TEXT_BYTES {
            self.unsent.split_to(SMALL_TEXT_BYTES)
        } else {
            std::mem::take(&mut self.unsent)
        };
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.body.size().is_eof()
    }

    fn size_hint(&self) -> SizeHint {
        match self.body.size() {
            BodySize::None => SizeHint::with_exact(0),
            BodySize::Sized(bytes) => SizeHint::with_exact(bytes),
            BodySize::Stream => SizeHint::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use http_body_util::BodyExt;

    use super::*;
    use crate::transport::connections::Connections;

    #[actix::test]
    async fn hyper_gets_a_long_response_in_pieces() {
        let (slot, _) = Connections::new(1, kagero_interfaces::memory::Memory::default())
            .add(Ipv4Addr::LOCALHOST.into());
        let long_response = answer::json(vec![b'1'; SMALL_TEXT_BYTES + 1]);
        let mut body = to_hyper_response(long_response, slot.activity().begin()).into_body();
        for length in [SMALL_TEXT_BYTES, 1] {
            assert!(!body.is_end_stream());
            let frame = body.frame().await.unwrap().unwrap();
            assert_eq!(frame.into_data().unwrap().len(), length);
        }
        assert!(body.frame().await.is_none());
    }
}
