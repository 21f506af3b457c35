//! Reads the ingress-nginx annotations of an Ingress that change how a request is answered.
//!
//! `kubernetes/resource/validate/ingress/served.rs` has their names, valid values and defaults. If an annotation that restricts
//! access is invalid or not supported, the Ingress is *closed*: all requests to it are refused.

mod traefik;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use hyper::header;
use kagero_ingress::{
    AddressRanges, Affinity, AuthOptions, CanaryRule, Cors, Protocol, Redirect, header_value,
};
pub(super) use kagero_records::traffic::BasicAuthSettings;
use kagero_records::traffic::basic_auth;
use kagero_resource::cache::crossings::LOGIN_NAMESPACE;
use kagero_resource::cache::ingress_hosts::HTTPS_REDIRECT;
use kagero_resource::cache::sleep::{HEALTH_PATHS, parse_health_paths};
use kagero_resource::validate::ingress::is_unenforced_access_rule;
use kagero_resource::validate::ingress::served::{BadValue, Dialect, NGINX, Values};
use kagero_resource::validate::ingress::syntax::{
    is_origin, list_items, parse_seconds, parse_set_headers, parse_size,
};
pub(super) use traefik::ServiceSettings;

/// The maximum length of the message that explains why an Ingress is closed, in bytes. The limit is needed because the
/// message may quote a user's text, and is copied for each path of the Ingress.
pub(super) const REASON_BYTES_MAX: usize = 512;
/// The longest read timeout that an Ingress may set: a day, in seconds. A much larger number would overflow the clock.
const READ_TIMEOUT_SECONDS_MAX: u64 = 86_400;

/// The settings that an Ingress' annotations contain.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AnnotationSettings {
    pub(super) protocol: Option<Protocol>,
    pub(super) read_timeout: Duration,
    pub(super) body_bytes_max: Option<u64>,
    pub(super) streams_requests: bool,
    pub(super) https_redirect: HttpsRedirect,
    pub(super) allowed_from: Option<AddressRanges>,
    pub(super) denied_from: Option<AddressRanges>,
    pub(super) basic_auth: Option<BasicAuthSettings>,
    pub(super) external_auth: Option<ExternalAuthSettings>,
    /// The value of [`LOGIN_NAMESPACE`].
    pub(super) login_namespaces: Option<String>,
    /// The `Host` header to send to the backend. If `None`, the client's header is passed on.
    pub(super) host: Option<String>,
    /// Whether the Ingress's paths are regular expressions even without a rewrite.
    pub(super) uses_regex: bool,
    /// The path that the backend receives in place of the matched path.
    pub(super) rewrite: Option<String>,
    /// If set, all requests are refused with this reason.
    pub(super) closed_reason: Option<String>,
    pub(super) forwarded_prefix: Option<Arc<str>>,
    /// For all requests.
    pub(super) redirect: Option<Arc<Redirect>>,
    /// For the requests for `/`.
    pub(super) app_root: Option<Arc<Redirect>>,
    pub(super) redirects_www: bool,
    pub(super) health_paths: Option<Arc<[String]>>,
    pub(super) cors: Option<Arc<Cors>>,
    /// The cookie's path may be empty.
    pub(super) affinity: Option<Affinity>,
    pub(super) canary: Option<CanarySettings>,
    pub(super) bad_values: Vec<BadValue>,
}

impl AnnotationSettings {
    /// Whether these settings have an access rule that `other` lacks.
    pub(super) fn has_access_rule_beyond(&self, other: &Self) -> bool {
        self.allowed_from.is_some() && self.allowed_from != other.allowed_from
            || self.denied_from.is_some() && self.denied_from != other.denied_from
            || self.basic_auth.is_some() && self.basic_auth != other.basic_auth
            || self.external_auth.is_some() && self.external_auth != other.external_auth
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct CanarySettings {
    pub(super) rule: Arc<CanaryRule>,
    pub(super) inherits_affinity: bool,
}

/// The server that decides whether a request may pass. The fields are the arguments of
/// [`kagero_ingress::ExternalAuth::new`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ExternalAuthSettings {
    pub(super) url: String,
    pub(super) sign_in: Option<String>,
    pub(super) auth_response_headers: String,
    pub(super) options: AuthOptions,
}

/// Which clients are redirected to HTTPS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HttpsRedirect {
    /// No annotation says it, so the class decides.
    ByClass,
    /// No clients.
    Never,
    /// Clients that ask for a host whose certificate is in its Secret.
    OnceCertified,
    /// Clients that ask for a host for which the Ingress names a certificate.
    HostsWithCertificate,
    /// All clients.
    Always,
}

/// Reads the annotations.
pub(super) fn read(annotations: Option<&BTreeMap<String, String>>) -> AnnotationSettings {
    let values = values_of(&NGINX, annotations);
    let text = |name: &str| values.text(name).map(str::to_owned);
    let own = |name: &str| annotations?.get(name);
    let mut unread_reason = None;
    let mut ranges = |name: &str| {
        let ranges = AddressRanges::parse(values.text(name)?);
        if ranges.is_none() {
            unread_reason = Some(format!("closed: the annotation {name} cannot be read"));
        }
        ranges
    };
    let invalid_reason = values.bad.iter().find(|bad| bad.closes);
    let invalid_reason =
        invalid_reason.map(|bad| format!("closed: the annotation {} {}", bad.key, bad.cause));
    let seconds = values
        .text("proxy-read-timeout")
        .and_then(parse_seconds)
        .expect("the table has a default");
    AnnotationSettings {
        login_namespaces: own(LOGIN_NAMESPACE).cloned(),
        protocol: values.text("backend-protocol").map(|name| match name {
            "HTTPS" => Protocol::Https,
            "GRPC" => Protocol::Grpc,
            "GRPCS" => Protocol::Grpcs,
            _ => Protocol::Http,
        }),
        read_timeout: Duration::from_secs(seconds.min(READ_TIMEOUT_SECONDS_MAX)),
        body_bytes_max: values
            .text("proxy-body-size")
            .and_then(parse_size)
            .filter(|bytes| *bytes > 0),
        streams_requests: values.text("proxy-request-buffering") == Some("off"),
        https_redirect: match values.flag("ssl-redirect") {
            _ if values.is_true("force-ssl-redirect") => HttpsRedirect::Always,
            Some(true) => HttpsRedirect::HostsWithCertificate,
            Some(false) => HttpsRedirect::Never,
            None if own(HTTPS_REDIRECT).is_some_and(|it| it == "true") => {
                HttpsRedirect::OnceCertified
            }
            None => HttpsRedirect::ByClass,
        },
        // Both annotations mean the same. As in ingress-nginx, the newer name `allowlist` takes precedence.
        allowed_from: ranges("allowlist-source-range").or_else(|| ranges("whitelist-source-range")),
        denied_from: ranges("denylist-source-range"),
        basic_auth: basic_auth(&values),
        external_auth: external_auth(&values),
        host: text("upstream-vhost"),
        uses_regex: values.is_true("use-regex"),
        rewrite: text("rewrite-target"),
        closed_reason: annotations
            .and_then(unsupported_restriction)
            .or(invalid_reason)
            .or(unread_reason),
        forwarded_prefix: values.text("x-forwarded-prefix").map(Arc::from),
        redirect: redirect(&values, "temporal-redirect")
            .or_else(|| redirect(&values, "permanent-redirect")),
        app_root: values
            .text("app-root")
            .filter(|root| *root != "/")
            .map(|root| {
                Arc::new(Redirect {
                    code: StatusCode::FOUND,
                    location: format!("$scheme://$http_host{root}"),
                })
            }),
        health_paths: own(HEALTH_PATHS)
            .and_then(|text| parse_health_paths(text).ok())
            .map(|paths| paths.into_iter().map(str::to_owned).collect()),
        redirects_www: values.is_true("from-to-www-redirect"),
        cors: values
            .is_true("enable-cors")
            .then(|| Arc::new(cors(&values))),
        affinity: values.text("affinity").map(|_| affinity(&values)),
        canary: values.is_true("canary").then(|| canary(&values)),
        bad_values: values.bad,
    }
}

fn values_of<'a>(
    dialect: &'static Dialect,
    annotations: Option<&'a BTreeMap<String, String>>,
) -> Values<'a> {
    let entries = annotations.into_iter().flatten();
    dialect.read(entries.map(|(key, value)| (key.as_str(), value.as_str())))
}

fn external_auth(values: &Values) -> Option<ExternalAuthSettings> {
    let url = values.parsed("auth-url")?;
    let redirect = values
        .text("auth-request-redirect")
        .map(|value| ("x-auth-request-redirect", value));
    let snippet = values.text("auth-snippet").and_then(parse_set_headers);
    let headers = redirect.into_iter().chain(snippet.unwrap_or_default());
    Some(ExternalAuthSettings {
        url,
        sign_in: values.parsed("auth-signin"),
        auth_response_headers: values.parsed("auth-response-headers").unwrap_or_default(),
        options: AuthOptions {
            method: values.parsed("auth-method").unwrap_or_default(),
            headers: headers
                .filter_map(|(name, value)| Some((name.parse().ok()?, value.to_owned())))
                .collect(),
            return_parameter: values.parsed("auth-signin-redirect-param"),
        },
    })
}

fn redirect(values: &Values, name: &str) -> Option<Arc<Redirect>> {
    let location = values.parsed(name)?;
    let code = StatusCode::from_u16(values.parsed(&format!("{name}-code"))?).ok()?;
    Some(Arc::new(Redirect { code, location }))
}

fn cors(values: &Values) -> Cors {
    let headers = [
        (
            header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
            values.is_true("cors-allow-credentials").then_some("true"),
        ),
        (
            header::ACCESS_CONTROL_ALLOW_METHODS,
            values.text("cors-allow-methods"),
        ),
        (
            header::ACCESS_CONTROL_ALLOW_HEADERS,
            values.text("cors-allow-headers"),
        ),
        (
            header::ACCESS_CONTROL_EXPOSE_HEADERS,
            values.text("cors-expose-headers"),
        ),
        (header::ACCESS_CONTROL_MAX_AGE, values.text("cors-max-age")),
    ];
    let headers = headers.into_iter().filter_map(|(name, list)| {
        let line = list?.split_whitespace().collect::<Vec<_>>().join(" ");
        Some((name, header_value(line).ok()?))
    });
    let origins = list_items(values.text("cors-allow-origin").unwrap_or_default());
    Cors {
        origins: origins
            .filter(|item| is_origin(item))
            .map(str::to_ascii_lowercase)
            .collect(),
        headers: headers.collect(),
    }
}

fn affinity(values: &Values) -> Affinity {
    let attributes = [
        ("Domain", values.text("session-cookie-domain")),
        ("Max-Age", values.text("session-cookie-max-age")),
        ("SameSite", values.text("session-cookie-samesite")),
    ];
    Affinity {
        name: values
            .text("session-cookie-name")
            .unwrap_or_default()
            .into(),
        path: values
            .text("session-cookie-path")
            .unwrap_or_default()
            .into(),
        attributes: cookie_attributes(&attributes, true),
        expires_seconds: values.parsed("session-cookie-expires"),
        is_secure: values.is_true("session-cookie-secure").then_some(true),
        is_persistent: values.text("affinity-mode") == Some("persistent"),
        changes_on_failure: values.is_true("session-cookie-change-on-failure"),
    }
}

fn cookie_attributes(attributes: &[(&str, Option<&str>)], is_http_only: bool) -> Arc<str> {
    let parts = attributes
        .iter()
        .filter_map(|&(name, value)| Some(["; ", name, "=", value?]));
    let parts = parts.flatten().chain(is_http_only.then_some("; HttpOnly"));
    parts.collect::<String>().into()
}

fn canary(values: &Values) -> CanarySettings {
    CanarySettings {
        rule: Arc::new(CanaryRule {
            header: values.parsed("canary-by-header"),
            header_value: values.parsed("canary-by-header-value"),
            header_pattern: values.parsed("canary-by-header-pattern"),
            cookie: values.parsed("canary-by-cookie"),
            weight: values.parsed("canary-weight").unwrap_or_default(),
            weight_total: values.parsed("canary-weight-total").unwrap_or_default(),
        }),
        inherits_affinity: values.text("affinity-canary-behavior") == Some("sticky"),
    }
}

/// The reason to refuse all requests, if an annotation restricts access in a way that Kagero does not support.
fn unsupported_restriction(annotations: &BTreeMap<String, String>) -> Option<String> {
    let (name, _) = annotations.iter().find(|(name, value)| {
        is_unenforced_access_rule(name, value, |other| {
            annotations.get(other).map(String::as_str)
        })
    })?;
    Some(format!(
        "closed: this Ingress has the annotation {name}, which may restrict access and which Kagero does not enforce"
    ))
}

#[cfg(test)]
mod tests;
