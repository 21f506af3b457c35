//! External authentication (`auth-url`): asks another server, such as oauth2-proxy or Authelia, whether a request may
//! pass. nginx calls this `auth_request`.
//!
//! The request passes only if that server answers with success. Without an answer it is refused.

use std::fmt::Write;
use std::sync::Arc;

use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode};

use super::{Client, Forwarder, headers_for_backend, name_of, remove_alike, reply};
use crate::State;
use crate::bodies::{AnswerBody, Source};
use crate::path::normal;
use crate::table::{ExternalAuth, Found, Route};

/// Headers that describe the client's request to that server, named as in ingress-nginx.
const ORIGINAL_URL: HeaderName = HeaderName::from_static("x-original-url");
const ORIGINAL_METHOD: HeaderName = HeaderName::from_static("x-original-method");
const REDIRECT: HeaderName = HeaderName::from_static("x-auth-request-redirect");
/// The query parameter with the address to which the sign-in page returns.
const RETURN: &str = "rd";
/// The variables, written after a `$`, that the authentication and sign-in URLs may contain. If one name is a prefix of
/// another, the longer one must come first.
const VARIABLES: [&str; 7] = [
    "best_http_host",
    "escaped_request_uri",
    "http_host",
    "host",
    "pass_access_scheme",
    "request_uri",
    "scheme",
];

/// The client's request, whose parts replace the variables in [`ExternalAuth`]'s addresses.
struct Original<'a> {
    host: &'a str,
    path: &'a str,
    scheme: &'static str,
}

/// Headers from the authentication server's response. Some go to the backend, and cookies go to the client.
#[derive(Debug, Default)]
pub(crate) struct AuthHeaders {
    for_backend: Vec<(HeaderName, Option<HeaderValue>)>,
    cookies: Vec<HeaderValue>,
}

impl AuthHeaders {
    /// Sets these headers, and removes those of the same names that the client sent.
    pub(crate) fn change_request(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.for_backend {
            remove_alike(headers, &[name.as_str()]);
            if let Some(value) = value {
                headers.insert(name, value.clone());
            }
        }
    }

    /// Adds the server's cookies, because it may have renewed the client's session.
    pub(crate) fn change_answer(self, headers: &mut HeaderMap) {
        for cookie in self.cookies {
            headers.append(header::SET_COOKIE, cookie);
        }
    }
}

impl ExternalAuth {
    /// Parses the settings. `url` begins with `http://` or `https://`, and `server` builds the route for its scheme and
    /// host. `answer_headers` is a comma-separated list. Returns `None` if an argument is malformed.
    pub fn new(
        url: &str,
        sign_in: Option<&str>,
        answer_headers: &str,
        server: impl FnOnce(&str, &str) -> Option<Route>,
    ) -> Option<Self> {
        let (scheme, rest) = url.split_once("://")?;
        let (host, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let are_known = |text: &str| {
            text.match_indices('$')
                .all(|(at, _)| variable(&text[at..]).is_some())
        };
        let is_good = !host.is_empty() && are_known(url) && sign_in.is_none_or(are_known);
        if !is_good || !["http", "https"].contains(&scheme) {
            return None;
        }
        let server = if host.contains('$') {
            None
        } else {
            Some(Arc::new(server(scheme, host)?))
        };
        let answer_headers = answer_headers
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty());
        Some(Self {
            is_service: is_service(host),
            host: host.to_owned(),
            path: if path.starts_with('/') {
                path.to_owned()
            } else {
                format!("/{path}")
            },
            server,
            sign_in: sign_in.map(str::to_owned),
            answer_headers: answer_headers
                .map(|name| name.parse().ok())
                .collect::<Option<_>>()?,
        })
    }

    /// The address of the sign-in page, with the address to return to.
    fn sign_in_url(&self, original: &Original) -> Option<HeaderValue> {
        let mut location = original.fill(self.sign_in.as_ref()?);
        let has_return = location
            .split(['?', '&'])
            .skip(1)
            .any(|one| one.starts_with("rd="));
        if !has_return {
            let back = escape(&original.url());
            let mark = if location.contains('?') { '&' } else { '?' };
            // Writing to a `String` cannot fail.
            let _ = write!(location, "{mark}{RETURN}={back}");
        }
        HeaderValue::try_from(location).ok()
    }
}

/// Whether a host with or without a port is a Service's name, like `auth.default.svc` or `auth.default.svc.cluster.local`.
fn is_service(host: &str) -> bool {
    name_of(host).split('.').nth(2) == Some("svc")
}

/// The variable with which a text begins.
fn variable(text: &str) -> Option<&'static str> {
    let mut known = VARIABLES.iter().copied();
    known.find(|name| text[1..].starts_with(name))
}

/// Percent-encodes everything but letters, digits and `-._~`.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len() + 16);
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            let _ = write!(escaped, "%{byte:02X}");
        }
    }
    escaped
}

impl Original<'_> {
    fn url(&self) -> String {
        format!("{}://{}{}", self.scheme, self.host, self.path)
    }

    fn fill(&self, template: &str) -> String {
        let mut text = String::with_capacity(template.len() + 64);
        let mut rest = template;
        while let Some(at) = rest.find('$') {
            text.push_str(&rest[..at]);
            let name = variable(&rest[at..]).expect("new() has checked the variables");
            match name {
                "host" => text.push_str(&name_of(self.host)),
                "http_host" | "best_http_host" => text.push_str(self.host),
                "request_uri" => text.push_str(self.path),
                "escaped_request_uri" => text.push_str(&escape(self.path)),
                _ => text.push_str(self.scheme),
            }
            rest = &rest[at + 1 + name.len()..];
        }
        text + rest
    }
}

impl Forwarder {
    /// Asks the authentication server whether a request may pass. If not, returns the response for the client.
    pub(crate) async fn ask_auth_server<B>(
        &self,
        auth: &ExternalAuth,
        state: &State,
        request: &Request<B>,
        host: &str,
        client: Client,
    ) -> Result<AuthHeaders, Box<Response<AnswerBody>>> {
        let path = request.uri().path_and_query();
        let original = Original {
            host,
            path: path.map_or("/", |path| path.as_str()),
            scheme: if client.is_tls { "https" } else { "http" },
        };
        let (auth_host, mut path) = (original.fill(&auth.host), original.fill(&auth.path));
        let unavailable = |why: String| {
            let why = format!("the authentication server does not answer: {why}");
            Box::new(reply(StatusCode::SERVICE_UNAVAILABLE, why))
        };
        let own = state.find_auth_server(&auth_host, &path, auth.server.is_none());
        let own = own.filter(|_| !auth.is_service);
        if let Some(new) = own.as_ref().and_then(|found| found.path.as_ref()) {
            path.clone_from(new);
        }
        let route = own.map(|found| found.route).or(auth.server.as_ref());
        let route =
            route.ok_or_else(|| unavailable(format!("no Ingress leads to {auth_host}{path}")))?;
        // A server that itself needs authentication could cause an endless loop of requests.
        if route.external_auth.is_some() || route.users.is_some() || route.closed.is_some() {
            return Err(unavailable(format!(
                "{} does not answer everybody",
                route.name
            )));
        }
        if route.endpoints.is_empty() {
            return Err(unavailable(format!("{} has no ready endpoint", route.name)));
        }
        let parts = auth_request(request, &original, &auth_host, client);
        let body = Source::empty();
        let answer = self.try_endpoints(route, &parts, &path, &body).await?;
        if !answer.status().is_success() {
            let name = &route.name;
            return Err(Box::new(refusal(auth, &original, name, &answer)));
        }
        let headers = answer.headers();
        let answer_headers = auth.answer_headers.iter();
        let cookies = headers.get_all(header::SET_COOKIE).iter();
        Ok(AuthHeaders {
            for_backend: answer_headers
                .map(|name| (name.clone(), headers.get(name).cloned()))
                .collect(),
            cookies: cookies.cloned().collect(),
        })
    }
}

impl State {
    /// The route to the authentication server, if an Ingress has one. Rules without a host match only if the host comes
    /// from the client's request (`is_chosen`).
    fn find_auth_server(&self, host: &str, path: &str, is_chosen: bool) -> Option<Found<'_>> {
        let path = normal(path.split('?').next()?)?;
        let host = name_of(host);
        if is_chosen {
            self.table.find(&host, &path)
        } else {
            self.table.find_by_name(&host, &path)
        }
    }
}

/// Builds the head of the request to the authentication server.
fn auth_request<B>(request: &Request<B>, original: &Original, auth: &str, client: Client) -> Parts {
    let (mut parts, ()) = Request::new(()).into_parts();
    parts.method = Method::GET;
    parts.headers = request.headers().clone();
    headers_for_backend(&mut parts.headers, original.host, None, client);
    for name in [header::CONTENT_LENGTH, header::CONTENT_TYPE, header::RANGE] {
        parts.headers.remove(name);
    }
    for (name, value) in [
        (header::HOST, auth),
        (ORIGINAL_URL, &original.url()),
        (ORIGINAL_METHOD, request.method().as_str()),
        (REDIRECT, original.path),
    ] {
        remove_alike(&mut parts.headers, &[name.as_str()]);
        if let Ok(value) = HeaderValue::try_from(value) {
            parts.headers.insert(name, value);
        }
    }
    parts
}

/// The answer to a client that may not pass.
fn refusal<B>(
    auth: &ExternalAuth,
    original: &Original,
    name: &str,
    answer: &Response<B>,
) -> Response<AnswerBody> {
    let code = answer.status();
    let location = auth.sign_in_url(original);
    let location = location.filter(|_| code == StatusCode::UNAUTHORIZED);
    let mut refusal = match code {
        _ if location.is_some() => reply(StatusCode::FOUND, "sign in first"),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            reply(code, format!("{name} does not let you pass"))
        }
        _ => {
            let why = format!("the authentication server {name} answers {code}");
            reply(StatusCode::INTERNAL_SERVER_ERROR, why)
        }
    };
    let headers = refusal.headers_mut();
    for name in [header::WWW_AUTHENTICATE, header::SET_COOKIE] {
        for value in answer.headers().get_all(&name) {
            headers.append(name.clone(), value.clone());
        }
    }
    if let Some(location) = location {
        headers.insert(header::LOCATION, location);
    }
    refusal
}

#[cfg(test)]
mod tests {
    use super::*;

    fn auth(url: &str, sign_in: Option<&str>) -> Option<ExternalAuth> {
        ExternalAuth::new(url, sign_in, "x-user, X-Groups", |scheme, host| {
            Some(Route {
                name: format!("{scheme} {host}"),
                ..Route::default()
            })
        })
    }

    #[test]
    fn addresses_have_the_variables_of_nginx() {
        let original = Original {
            host: "App.example.com:8443",
            path: "/a?b=c d",
            scheme: "https",
        };
        for (template, filled) in [
            (
                "https://$host/start?rd=$escaped_request_uri",
                "https://app.example.com/start?rd=%2Fa%3Fb%3Dc%20d",
            ),
            (
                "$scheme://$http_host$request_uri",
                "https://App.example.com:8443/a?b=c d",
            ),
            ("plain", "plain"),
        ] {
            assert_eq!(original.fill(template), filled);
        }
        let location = |sign_in| {
            auth("http://auth/", Some(sign_in))
                .unwrap()
                .sign_in_url(&original)
        };
        assert_eq!(location("https://in/?rd=x").unwrap(), "https://in/?rd=x");
        let back = "rd=https%3A%2F%2FApp.example.com%3A8443%2Fa%3Fb%3Dc%20d";
        assert_eq!(
            location("https://in/").unwrap(),
            format!("https://in/?{back}")
        );
        assert_eq!(
            location("https://in/?a=b").unwrap(),
            format!("https://in/?a=b&{back}")
        );
    }

    #[test]
    fn a_host_that_clients_choose_is_never_looked_up() {
        let fixed = auth("https://auth.example.com:9091/api?x=1", None).unwrap();
        assert_eq!(fixed.server.unwrap().name, "https auth.example.com:9091");
        assert_eq!(fixed.path, "/api?x=1");
        assert!(auth("https://$host/auth", None).unwrap().server.is_none());
        for wrong in [
            "auth",
            "ftp://a/",
            "http://",
            "http://a/$secret",
            "http://a/$",
        ] {
            assert!(auth(wrong, None).is_none(), "{wrong}");
        }
        assert!(auth("http://a", Some("$what")).is_none());
    }
}
