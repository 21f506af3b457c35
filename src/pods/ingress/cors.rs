//! [`Cors`]: tells browsers which other sites may use a route (cross-origin resource sharing).

use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};

/// The origins that may use a route, and the headers that they get.
#[derive(Debug, PartialEq, Eq)]
pub struct Cors {
    /// In lower case: `*`, `https://a.example.com`, or `https://*.example.com`, whose `*` matches exactly one label.
    pub origins: Vec<String>,
    /// The headers other than `Access-Control-Allow-Origin`. They replace those of the backend.
    pub headers: Vec<(HeaderName, HeaderValue)>,
}

impl Cors {
    /// The `Access-Control-Allow-Origin` for a request. `None` if its origin is not allowed.
    pub(crate) fn allowed_origin(&self, request: &HeaderMap) -> Option<HeaderValue> {
        if self.origins.iter().any(|allowed| allowed == "*") {
            return Some(HeaderValue::from_static("*"));
        }
        let origin = request.get(header::ORIGIN)?;
        let text = origin.to_str().ok()?.to_ascii_lowercase();
        let is_allowed = self.origins.iter().any(|allowed| matches(allowed, &text));
        is_allowed.then(|| origin.clone())
    }

    /// Adds the headers to a response. `origin` is the result of [`Self::allowed_origin`].
    pub(crate) fn apply(&self, origin: Option<HeaderValue>, response: &mut HeaderMap) {
        if origin.as_ref().is_none_or(|origin| origin != "*") {
            // Otherwise a cache would give this response to other origins.
            response.append(header::VARY, HeaderValue::from_static("Origin"));
        }
        let Some(origin) = origin else { return };
        response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        for (name, value) in &self.headers {
            response.insert(name, value.clone());
        }
    }
}

fn matches(allowed: &str, origin: &str) -> bool {
    let Some((start, end)) = allowed.split_once('*') else {
        return allowed == origin;
    };
    let label = origin
        .strip_prefix(start)
        .and_then(|rest| rest.strip_suffix(end));
    label.is_some_and(|label| {
        !label.is_empty()
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    })
}
