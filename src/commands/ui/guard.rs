//! Who may ask the server. Other users of this machine can reach its port, and so can any web site in the browser.

use std::cell::RefCell;

use hyper::header::{HOST, ORIGIN};
use hyper::{Method, Request, StatusCode};
use kagero_transport::entropy::Entropy;

/// The key is no cookie, because browsers send a cookie to every port of a host.
const KEY_HEADER: &str = "kagero-key";

/// The answer to a request that is not served.
pub(crate) type Refusal = (StatusCode, &'static str);

/// The secrets of one server.
pub(crate) struct Keys {
    pub key: String,
    /// Valid for one request, with which the page fetches the key.
    ticket: RefCell<Option<String>>,
}

impl Keys {
    pub fn new() -> Self {
        Self {
            key: random_secret(),
            ticket: RefCell::default(),
        }
    }

    pub fn issue_ticket(&self) -> String {
        self.ticket.borrow_mut().insert(random_secret()).clone()
    }

    /// Admits a request with the key, or with the ticket, which is then used up.
    pub fn check(&self, request: &Request<()>) -> Result<(), Refusal> {
        let given = request.headers().get(KEY_HEADER);
        let is_given = |secret: &str| given.is_some_and(|given| is_same(given.as_bytes(), secret));
        let mut ticket = self.ticket.borrow_mut();
        if is_given(&self.key) || ticket.take_if(|ticket| is_given(ticket)).is_some() {
            return Ok(());
        }
        let problem = "the key is missing or wrong: open the whole link that the command printed";
        Err((StatusCode::UNAUTHORIZED, problem))
    }
}

/// Refuses writes, other sites' scripts, and other sites' names that resolve to loopback. Any port may be named, because
/// a tunnel can change it.
pub(crate) fn check_sender(request: &Request<()>) -> Result<(), Refusal> {
    let headers = request.headers();
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    let host = host.unwrap_or_default();
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    if !["127.0.0.1", "localhost"].contains(&name) {
        let problem = "unknown host: use 127.0.0.1 or localhost";
        return Err((StatusCode::FORBIDDEN, problem));
    }
    let own = format!("http://{host}");
    if headers.get(ORIGIN).is_some_and(|origin| *origin != own) {
        return Err((StatusCode::FORBIDDEN, "other origins may not ask"));
    }
    if request.method() != Method::GET {
        return Err((StatusCode::METHOD_NOT_ALLOWED, "the page is read-only"));
    }
    Ok(())
}

fn random_secret() -> String {
    let number = u128::from_le_bytes(Entropy::from_system().bytes());
    format!("{number:032x}")
}

/// Takes the same time wherever the first difference is.
fn is_same(given: &[u8], secret: &str) -> bool {
    let pairs = given.iter().zip(secret.bytes());
    let difference = pairs.fold(0, |bits, (a, b)| std::hint::black_box(bits | (a ^ b)));
    given.len() == secret.len() && difference == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_works_once_and_the_key_always() {
        let keys = Keys::new();
        let ticket = keys.issue_ticket();
        let admits = |secret: &str| {
            let request = Request::builder().header(KEY_HEADER, secret);
            keys.check(&request.body(()).unwrap()).is_ok()
        };
        for wrong in ["", &keys.key[..31], &Keys::new().key] {
            assert!(!admits(wrong), "{wrong}");
        }
        assert!(admits(&keys.key));
        assert!(admits(&ticket));
        assert!(!admits(&ticket));
        assert!(admits(&keys.key));
    }
}
