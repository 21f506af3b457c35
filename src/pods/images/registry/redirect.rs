//! Follows redirects. reqwest's own way is not used: it sends `Authorization` again once two hops are on one host, and it
//! cannot log in at a host on the way.

use kagero_http_client::Client;
use reqwest::header::{AUTHORIZATION, LOCATION};
use reqwest::{Request, Response, Url};

use super::transport_error;
use crate::ImageError;

/// The maximum number of redirects of one request, as in Go.
const REDIRECTS_MAX: usize = 10;

/// Counts the redirects of one request.
#[derive(Default)]
pub(super) struct Redirects(usize);

impl Redirects {
    /// Where the response sends the client; `None` if it is no redirect.
    pub fn target(&mut self, response: &Response) -> Result<Option<Url>, ImageError> {
        if !matches!(response.status().as_u16(), 301..=303 | 307 | 308) {
            return Ok(None);
        }
        let error = |fault: &str| {
            let host = response.url().host_str().unwrap_or_default();
            ImageError::Unavailable(format!(
                "{host} redirects {fault}; check the registry's proxy"
            ))
        };
        self.0 += 1;
        if self.0 > REDIRECTS_MAX {
            return Err(error("too often"));
        }
        let location = response.headers().get(LOCATION);
        let location = location.and_then(|value| str::from_utf8(value.as_bytes()).ok());
        let target = location.and_then(|location| response.url().join(location).ok());
        target.map(Some).ok_or_else(|| error("to no valid URL"))
    }
}

/// Sends a request whose `Authorization` or body is a login. Only the first host gets them.
pub(super) async fn send_login(
    http: &Client,
    mut request: Request,
) -> Result<Response, ImageError> {
    let mut redirects = Redirects::default();
    loop {
        let copy = request.try_clone().expect("the body is not a stream");
        let response = http.execute(copy).await.map_err(transport_error)?;
        let Some(target) = redirects.target(&response)? else {
            return Ok(response);
        };
        if target.origin() != request.url().origin() {
            request.headers_mut().remove(AUTHORIZATION);
            *request.body_mut() = None;
        }
        *request.url_mut() = target;
    }
}

/// The repository in the URL of a manifest or a blob. `None` for any other URL, such as that of a file at a CDN.
pub(super) fn repository_of(url: &Url) -> Option<&str> {
    let (_, path) = url.path().split_once("/v2/")?;
    let (path, _version) = path.rsplit_once('/')?;
    let (repository, kind) = path.rsplit_once('/')?;
    matches!(kind, "manifests" | "blobs").then_some(repository)
}
