//! External authentication (the Ingress annotation `auth-url`): asks another server, such as oauth2-proxy or Authelia,
//! whether a request may pass. nginx calls this `auth_request`.
//!
//! The request passes only if the authentication server answers with success. If the server does not answer, the
//! request is refused.

use std::collections::BTreeSet;
use std::sync::Arc;

use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Request, Response, StatusCode, Uri};
use kagero_http_client::header_value;

use super::routing::{copy_for_request, expanded_header, rewrite_or_redirect, round_robin};
use super::variables::{Variables, escape, has_only_known_variables};
use super::{
    Client, Forwarder, PATH_BYTES_MAX, normalize_host, remove_headers_in_any_spelling,
    rewrite_headers_for_backend, text_response,
};
use crate::bodies::BoxedBody;
use crate::error_page::error_page;
use crate::path::normalize;
use crate::table::{AuthOptions, ExternalAuth, Route};

/// Headers that describe the client's request to the authentication server. ingress-nginx uses the same names.
const ORIGINAL_URL: HeaderName = HeaderName::from_static("x-original-url");
const ORIGINAL_METHOD: HeaderName = HeaderName::from_static("x-original-method");
const ORIGINAL_URI: HeaderName = HeaderName::from_static("x-original-uri");
const SCHEME: HeaderName = HeaderName::from_static("x-scheme");
const AUTH_REDIRECT: HeaderName = HeaderName::from_static("x-auth-request-redirect");
/// The query parameter that tells the sign-in page where to send the user after signing in.
const RETURN_PARAMETER: &str = "rd";
/// Once [`AuthOptions::headers`] have this many bytes, no further one fits. Each may repeat the request's URL.
const ADDED_HEADERS_BYTES_MAX: usize = 32 << 10;

/// Headers from the authentication server's response. Some go to the backend, and cookies go to the client.
#[derive(Debug, Default)]
pub(crate) struct AuthHeaders {
    /// The headers to pass on to the backend. A value is `None` if the authentication server did not send that header.
    for_backend: Vec<(HeaderName, Option<HeaderValue>)>,
    cookies: Vec<HeaderValue>,
}

impl AuthHeaders {
    /// Adds the authentication server's headers to the request for the backend. Headers of the same names that the
    /// client sent are removed, also if the client spelled a name with `_` instead of `-`.
    pub(crate) fn apply_to_request(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.for_backend {
            remove_headers_in_any_spelling(headers, &[name.as_str()]);
            if let Some(value) = value {
                headers.insert(name, value.clone());
            }
        }
    }

    /// Adds the authentication server's cookies to the response, because that server may have renewed the client's session.
    pub(crate) fn apply_to_response(self, headers: &mut HeaderMap) {
        for cookie in self.cookies {
            headers.append(header::SET_COOKIE, cookie);
        }
    }
}

impl ExternalAuth {
    /// Parses the settings. Returns `None` if an argument is malformed.
    ///
    /// `url` begins with `http://` or `https://`. `sign_in` is the URL of the sign-in page. `response_headers` is a
    /// comma-separated list of the authentication server's headers that are passed on to the backend. The function
    /// `route_to_server` gets the URL's scheme and host, and builds the route to the authentication server.
    pub fn new(
        url: &str,
        sign_in: Option<&str>,
        response_headers: &str,
        route_to_server: impl FnOnce(&str, &str) -> Option<Route>,
    ) -> Option<Self> {
        let (scheme, rest) = url.split_once("://")?;
        let (host, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let is_valid = !host.is_empty()
            && has_only_known_variables(url)
            && sign_in.is_none_or(has_only_known_variables);
        if !is_valid || !["http", "https"].contains(&scheme) {
            return None;
        }
        let server = if host.contains('$') {
            None
        } else {
            Some(Arc::new(route_to_server(scheme, host)?))
        };
        let response_headers = response_headers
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
            response_headers: response_headers
                .map(|name| name.parse().ok())
                .collect::<Option<_>>()?,
            options: AuthOptions::default(),
            namespaces: None,
        })
    }

    /// Replaces the default options.
    #[must_use]
    pub fn with_options(self, options: AuthOptions) -> Self {
        Self { options, ..self }
    }

    /// Lets only the rules of these namespaces stand for the server's host.
    #[must_use]
    pub fn answered_by(self, namespaces: Option<BTreeSet<String>>) -> Self {
        let namespaces = namespaces.map(Arc::new);
        Self { namespaces, ..self }
    }

    /// The host, and the path with its query, of the request to the authentication server. `None` if one is too long.
    fn host_and_path(&self, original: &Variables) -> Option<(String, String)> {
        let (host, path) = (original.expand(&self.host)?, original.expand(&self.path)?);
        // The path is matched against the patterns of Ingresses, like a client's path.
        let path_bytes = path.find('?').unwrap_or(path.len());
        (path_bytes <= PATH_BYTES_MAX).then_some((host, path))
    }

    /// The URL of the sign-in page. It includes the client's original URL, so that the page can send the user back.
    /// `None` if there is no such page, or if its URL would be too long.
    fn sign_in_url(&self, original: &Variables) -> Option<HeaderValue> {
        let template = self.sign_in.as_ref()?;
        let name = self
            .options
            .return_parameter
            .as_deref()
            .unwrap_or(RETURN_PARAMETER);
        let mut location = original.expand(template)?;
        let mut parameters = template.split(['?', '&']).skip(1);
        if !parameters.any(|parameter| parameter.split('=').next() == Some(name)) {
            let separator = if location.contains('?') { "&" } else { "?" };
            location.extend([separator, name, "=", &escape(&original.url())]);
        }
        header_value(location).ok()
    }
}

/// Whether `host` names a Service, like `auth.default.svc` or `auth.default.svc.cluster.local`. A port is ignored.
fn is_service(host: &str) -> bool {
    normalize_host(host).split('.').nth(2) == Some("svc")
}

impl Forwarder {
    /// Asks the authentication server whether a request may pass. If not, returns the response for the client.
    pub(crate) async fn ask_auth_server<B>(
        &self,
        auth: Arc<ExternalAuth>,
        request: &Request<B>,
        host: &str,
        client: Client,
    ) -> Result<AuthHeaders, Box<Response<BoxedBody>>> {
        let original = Variables {
            host,
            uri: request.uri(),
            method: request.method(),
            client,
            groups: None,
        };
        let (auth_host, path) = auth.host_and_path(&original).ok_or_else(|| {
            let reason = "the Ingress's auth-url is too long for this request";
            text_response(StatusCode::URI_TOO_LONG, reason)
        })?;
        let (route, path) = self.route_to_auth_server(&auth, &auth_host, path, &original)?;
        // The request must not keep all endpoints of the server in memory while it waits.
        let auth = ExternalAuth {
            server: None,
            ..Arc::unwrap_or_clone(auth)
        };
        let parts = auth_request(request.headers(), &original, &auth_host, &auth.options)?;
        let body = BoxedBody::default();
        // The authentication server is not the site's backend.
        let visit = &mut client.visit();
        let response = self.relay(&route, &parts, Some(&path), body, visit).await?;
        if !response.status().is_success() {
            let name = &route.name;
            return Err(Box::new(refusal_response(
                &auth, &original, name, &response,
            )));
        }
        let headers = response.headers();
        let response_headers = auth.response_headers.iter();
        let cookies = headers.get_all(header::SET_COOKIE).iter();
        Ok(AuthHeaders {
            for_backend: response_headers
                .map(|name| (name.clone(), joined_values(headers, name)))
                .collect(),
            cookies: cookies.cloned().collect(),
        })
    }

    /// The route to the authentication server, and the path to ask it for.
    fn route_to_auth_server(
        &self,
        auth: &ExternalAuth,
        auth_host: &str,
        mut path: String,
        original: &Variables,
    ) -> Result<(Route, String), Box<Response<BoxedBody>>> {
        let unavailable = |reason: String| {
            let reason = format!("the authentication server does not answer: {reason}");
            Box::new(error_page(StatusCode::SERVICE_UNAVAILABLE, reason))
        };
        let uri =
            Uri::try_from(&path).map_err(|error| unavailable(format!("auth-url: {error}")))?;
        let (host_name, normal_path) = (normalize_host(auth_host), normalize(uri.path()));
        let local = original.client.local;
        let state = match auth.server {
            Some(_) => self.state.borrow().with_host(local, &host_name).clone(),
            None => self.state.borrow().at(local).clone(),
        };
        let ingress_match = normal_path.as_ref().and_then(|path| match auth.server {
            // If the server is a Service, ignore Ingress rules. Otherwise any author of an Ingress could replace the
            // server.
            _ if auth.is_service => None,
            // No wildcard: its site may answer 200 to everything, while the real server is outside.
            Some(_) => state
                .table
                .find_in_rules_of(&host_name, path, auth.namespaces.as_deref()),
            // The host is from the client's request, so the rules for any host count too.
            None => state.table.find(&host_name, path),
        });
        if let Some(found) = &ingress_match {
            let variables = Variables {
                host: auth_host,
                uri: &uri,
                groups: found.groups.as_ref(),
                ..*original
            };
            let rewritten = rewrite_or_redirect(found, &variables).map_err(|response| {
                unavailable(format!("its Ingress responds with {}", response.status()))
            })?;
            path = rewritten.unwrap_or(path);
        }
        // The host of another namespace's server leads back to this cluster, where anybody may have it by now.
        let is_inside =
            !auth.is_service && auth.namespaces.as_ref().is_some_and(|all| all.len() > 1);
        let route = ingress_match
            .map(|found| found.route)
            .or(auth.server.as_ref().filter(|_| !is_inside));
        let route =
            route.ok_or_else(|| unavailable(format!("no Ingress leads to {auth_host}{path}")))?;
        // An authentication server that itself needs authentication could cause an endless loop of requests.
        if route.external_auth.is_some() || route.users.is_some() || route.closed_reason.is_some() {
            return Err(unavailable(format!(
                "{} is closed, or needs authentication itself",
                route.name
            )));
        }
        let endpoints = round_robin(&route.endpoints, &self.auth_request_counter);
        Ok((copy_for_request(route, route, endpoints), path))
    }
}

/// All values of a header as one list. A server may send a line for each group of a user.
fn joined_values(headers: &HeaderMap, name: &HeaderName) -> Option<HeaderValue> {
    let values: Vec<_> = headers
        .get_all(name)
        .iter()
        .map(HeaderValue::as_bytes)
        .collect();
    let list = HeaderValue::from_bytes(&values.join(&b", "[..])).ok();
    list.filter(|_| !values.is_empty())
}

/// Builds the head of the request to the authentication server.
fn auth_request(
    headers: &HeaderMap,
    original: &Variables,
    auth_host: &str,
    options: &AuthOptions,
) -> Result<Parts, Box<Response<BoxedBody>>> {
    let (mut parts, ()) = Request::new(()).into_parts();
    parts.method = options.method.clone();
    parts.headers = headers.clone();
    rewrite_headers_for_backend(&mut parts.headers, original.host, None, original.client);
    for name in [header::CONTENT_LENGTH, header::CONTENT_TYPE, header::RANGE] {
        parts.headers.remove(name);
    }
    for (name, value) in [
        (header::HOST, auth_host),
        (ORIGINAL_URL, &original.url()),
        (ORIGINAL_METHOD, original.method.as_str()),
        (ORIGINAL_URI, original.path_and_query()),
        (SCHEME, original.scheme()),
        (AUTH_REDIRECT, original.path_and_query()),
    ] {
        remove_headers_in_any_spelling(&mut parts.headers, &[name.as_str()]);
        if let Ok(value) = header_value(value) {
            parts.headers.insert(name, value);
        }
    }
    let mut added_bytes = 0;
    for (name, template) in &options.headers {
        remove_headers_in_any_spelling(&mut parts.headers, &[name.as_str()]);
        let value = expanded_header(
            original
                .expand(template)
                .filter(|_| added_bytes <= ADDED_HEADERS_BYTES_MAX),
        )?;
        added_bytes += value.len();
        if !value.is_empty() {
            parts.headers.insert(name, value);
        }
    }
    Ok(parts)
}

/// Builds the response for a client that the authentication server has refused. `name` is the authentication server's
/// name for the logs.
fn refusal_response<B>(
    auth: &ExternalAuth,
    original: &Variables,
    name: &str,
    response: &Response<B>,
) -> Response<BoxedBody> {
    let code = response.status();
    let location = auth.sign_in_url(original);
    let location = location.filter(|_| code == StatusCode::UNAUTHORIZED);
    let mut refusal = match code {
        _ if location.is_some() => text_response(StatusCode::FOUND, "sign in first"),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            error_page(code, format!("the authentication server {name} refuses"))
        }
        _ => {
            let reason = format!("the authentication server {name} answers {code}");
            error_page(StatusCode::INTERNAL_SERVER_ERROR, reason)
        }
    };
    let headers = refusal.headers_mut();
    for name in [header::WWW_AUTHENTICATE, header::SET_COOKIE] {
        for value in response.headers().get_all(&name) {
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
    use crate::forward::variables::tests::request_for;

    fn auth(url: &str, sign_in: Option<&str>) -> Option<ExternalAuth> {
        ExternalAuth::new(url, sign_in, "x-user, X-Groups", |scheme, host| {
            Some(Route {
                name: format!("{scheme} {host}"),
                ..Route::default()
            })
        })
    }

    #[test]
    fn the_sign_in_page_learns_the_original_url() {
        let uri = Uri::from_static("/a?b=c");
        let original = request_for(&uri);
        let location = |sign_in| {
            auth("http://auth/", Some(sign_in))
                .unwrap()
                .sign_in_url(&original)
        };
        assert_eq!(location("https://in/?rd=x").unwrap(), "https://in/?rd=x");
        let return_url = "rd=https%3A%2F%2FApp.example.com%3A8443%2Fa%3Fb%3Dc";
        assert_eq!(
            location("https://in/").unwrap(),
            format!("https://in/?{return_url}")
        );
        assert_eq!(
            location("https://in/?a=b").unwrap(),
            format!("https://in/?a=b&{return_url}")
        );
    }

    /// Regression test: a URL that repeated a variable turned one request into 12 MB.
    #[test]
    fn expanded_urls_have_a_limited_length() {
        let uri = "/".repeat(PATH_BYTES_MAX).parse().unwrap();
        let original = request_for(&uri);
        for (url, fits) in [
            ("http://auth/?rd=$escaped_request_uri", true),
            (
                "http://auth/?$escaped_request_uri$escaped_request_uri",
                false,
            ),
            ("http://$escaped_request_uri$escaped_request_uri/", false),
        ] {
            let auth = auth(url, Some(url)).unwrap();
            assert_eq!(auth.host_and_path(&original).is_some(), fits, "{url}");
            assert_eq!(auth.sign_in_url(&original).is_some(), fits, "{url}");
        }
        let long_path = auth("http://auth/a$request_uri", None).unwrap();
        assert_eq!(long_path.host_and_path(&original), None);
    }

    #[test]
    fn only_a_url_with_a_fixed_host_gets_its_own_route_to_the_server() {
        let fixed_host = auth("https://auth.example.com:9091/api?x=1", None).unwrap();
        assert_eq!(
            fixed_host.server.unwrap().name,
            "https auth.example.com:9091"
        );
        assert_eq!(fixed_host.path, "/api?x=1");
        assert!(auth("https://$host/auth", None).unwrap().server.is_none());
        for invalid_url in [
            "auth",
            "ftp://a/",
            "http://",
            "http://a/$secret",
            "http://a/$",
        ] {
            assert!(auth(invalid_url, None).is_none(), "{invalid_url}");
        }
        assert!(auth("http://a", Some("$unknown")).is_none());
    }
}
