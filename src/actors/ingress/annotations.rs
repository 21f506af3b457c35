//! Reads the ingress-nginx annotations of an Ingress that change how a request is answered.
//!
//! `resource/validate/ingress.rs` lists the supported annotations, and warns about all others. If an annotation that
//! restricts access is invalid or not supported, the Ingress is *closed*: all requests to it are refused.

use std::collections::BTreeMap;
use std::time::Duration;

use kagero_ingress::{AddressRanges, Protocol};
use kagero_resource::validate::ingress::{NGINX_PREFIX, is_unenforced_access_rule};

/// The maximum length of the message that explains why an Ingress is closed, in bytes. The limit is needed because the
/// message may quote a user's text, and is copied for each path of the Ingress.
pub(super) const REASON_BYTES_MAX: usize = 512;
/// The default timeout for a backend that sends no data. nginx uses a minute, which is too short for slow responses and
/// long polling.
const DEFAULT_READ_TIMEOUT: Duration = Duration::from_secs(300);
/// The longest read timeout that an Ingress may set: a day, in seconds. A much larger number would overflow the clock.
const READ_TIMEOUT_SECONDS_MAX: u64 = 86_400;
/// The longest value of the annotations in [`LENGTH_LIMITED`], in bytes. A longer value closes the Ingress.
const VALUE_BYTES_MAX: usize = 1_024;
/// The annotations whose length is limited, because a long value would use much memory. Some of these values are copied
/// for each path or request. Others contain variables such as `$host`, and a request can make each variable expand to kilobytes.
const LENGTH_LIMITED: [&str; 6] = [
    "auth-realm",
    "auth-response-headers",
    "auth-signin",
    "auth-url",
    "rewrite-target",
    "upstream-vhost",
];

/// The settings that an Ingress' annotations contain.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AnnotationSettings {
    pub(super) protocol: Option<Protocol>,
    pub(super) read_timeout: Duration,
    pub(super) body_bytes_max: Option<u64>,
    pub(super) https_redirect: HttpsRedirect,
    pub(super) allowed_from: Option<AddressRanges>,
    pub(super) denied_from: Option<AddressRanges>,
    pub(super) basic_auth: Option<BasicAuthSettings>,
    pub(super) external_auth: Option<ExternalAuthSettings>,
    /// The `Host` header to send to the backend. If `None`, the client's header is passed on.
    pub(super) host: Option<String>,
    /// Whether the Ingress's paths are regular expressions.
    pub(super) paths_are_regexes: bool,
    /// The path that the backend receives in place of the matched path.
    pub(super) rewrite: Option<String>,
    /// If set, all requests are refused with this reason.
    pub(super) closed_reason: Option<String>,
}

/// Where the users and passwords for basic authentication are stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BasicAuthSettings {
    /// The name of a Secret in the Ingress' namespace.
    pub(super) secret: String,
    /// If true, the Secret has one key per user. If false, the Secret's key `auth` holds an `htpasswd` file.
    pub(super) has_key_per_user: bool,
    /// The text that browsers show when they ask for the password.
    pub(super) realm: String,
}

/// The server that decides whether a request may pass. The fields are the arguments of
/// [`kagero_ingress::ExternalAuth::new`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ExternalAuthSettings {
    pub(super) url: String,
    pub(super) sign_in: Option<String>,
    pub(super) auth_response_headers: String,
}

/// Which clients are redirected to HTTPS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HttpsRedirect {
    /// No clients. This is the default: as in k3s, even hosts that have a certificate are also served by plain HTTP.
    Never,
    /// Clients that ask for a host that has a certificate.
    HostsWithCertificate,
    /// All clients.
    Always,
}

/// Reads the annotations.
pub(super) fn read(annotations: Option<&BTreeMap<String, String>>) -> AnnotationSettings {
    let get = |name: &str| Some(annotations?.get(&format!("{NGINX_PREFIX}{name}"))?.trim());
    let is_true = |name: &str| get(name) == Some("true");
    let is_too_long = |name: &str| {
        LENGTH_LIMITED.contains(&name) && get(name).is_some_and(|text| text.len() > VALUE_BYTES_MAX)
    };
    let text = |name: &str| {
        let text = get(name).filter(|text| !text.is_empty() && !is_too_long(name));
        text.map(str::to_owned)
    };
    let too_long_name = LENGTH_LIMITED.into_iter().find(|name| is_too_long(name));
    let unsupported_reason = annotations.and_then(unsupported_restriction);
    let mut closed_reason = unsupported_reason.or(too_long_name.map(too_long_reason));
    let mut close_as_invalid = |name: &str| {
        let reason =
            || format!("closed: the value of the annotation {NGINX_PREFIX}{name} cannot be read");
        closed_reason.get_or_insert_with(reason);
    };
    let mut ranges = |name: &str| {
        let ranges = AddressRanges::parse(&text(name)?);
        if ranges.is_none() {
            close_as_invalid(name);
        }
        ranges
    };
    // Both annotations mean the same. As in ingress-nginx, the newer name `allowlist` takes precedence.
    let allowed_from =
        ranges("allowlist-source-range").or_else(|| ranges("whitelist-source-range"));
    let denied_from = ranges("denylist-source-range");
    if !matches!(get("auth-type"), None | Some("basic" | "")) {
        close_as_invalid("auth-type");
    }
    // If `auth-type` is set without `auth-secret`, the Secret's name is empty. Loading that Secret fails later, and the
    // failure closes the Ingress.
    let secret = text("auth-secret").or_else(|| text("auth-type").map(|_| String::new()));
    let basic_auth = secret.map(|secret| BasicAuthSettings {
        secret,
        has_key_per_user: get("auth-secret-type") == Some("auth-map"),
        realm: text("auth-realm").unwrap_or_else(|| "Authentication Required".to_owned()),
    });
    let external_auth = text("auth-url").map(|url| ExternalAuthSettings {
        url,
        sign_in: text("auth-signin"),
        auth_response_headers: text("auth-response-headers").unwrap_or_default(),
    });
    let protocol = text("backend-protocol").and_then(|text| {
        let protocol = parse_protocol(&text);
        if protocol.is_none() {
            close_as_invalid("backend-protocol");
        }
        protocol
    });
    let rewrite = text("rewrite-target");
    AnnotationSettings {
        protocol,
        read_timeout: read_timeout(get("proxy-read-timeout")),
        body_bytes_max: get("proxy-body-size")
            .and_then(parse_size)
            .filter(|bytes| *bytes > 0),
        https_redirect: https_redirect(is_true),
        allowed_from,
        denied_from,
        basic_auth,
        external_auth,
        host: text("upstream-vhost"),
        paths_are_regexes: is_true("use-regex") || rewrite.is_some(),
        rewrite,
        closed_reason,
    }
}

fn https_redirect(is_true: impl Fn(&str) -> bool) -> HttpsRedirect {
    match () {
        () if is_true("force-ssl-redirect") => HttpsRedirect::Always,
        () if is_true("ssl-redirect") => HttpsRedirect::HostsWithCertificate,
        () => HttpsRedirect::Never,
    }
}

fn read_timeout(text: Option<&str>) -> Duration {
    let seconds = text.and_then(|text| text.trim_end_matches('s').parse().ok());
    seconds.map_or(DEFAULT_READ_TIMEOUT, |seconds: u64| {
        Duration::from_secs(seconds.min(READ_TIMEOUT_SECONDS_MAX))
    })
}

fn too_long_reason(name: &str) -> String {
    format!("closed: the annotation {NGINX_PREFIX}{name} has more than {VALUE_BYTES_MAX} bytes")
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

fn parse_protocol(text: &str) -> Option<Protocol> {
    match text.to_ascii_uppercase().as_str() {
        "HTTP" | "AUTO_HTTP" => Some(Protocol::Http),
        "HTTPS" => Some(Protocol::Https),
        "GRPC" => Some(Protocol::Grpc),
        "GRPCS" => Some(Protocol::Grpcs),
        _ => None,
    }
}

/// Parses a size in nginx's format: `512k`, `8m`, `1g`, or a number of bytes.
fn parse_size(text: &str) -> Option<u64> {
    let text = text.to_ascii_lowercase();
    let shift = match text.chars().next_back()? {
        'k' => 10,
        'm' => 20,
        'g' => 30,
        _ => 0,
    };
    let number: u64 = text.trim_end_matches(['k', 'm', 'g']).parse().ok()?;
    number.checked_mul(1 << shift)
}

#[cfg(test)]
mod tests {
    use kagero_resource::validate::ingress::SUPPORTED_NGINX_ANNOTATIONS;

    use super::*;

    fn settings_of(pairs: &[(&str, &str)]) -> AnnotationSettings {
        let pairs = pairs.iter();
        let pairs =
            pairs.map(|(name, value)| (format!("{NGINX_PREFIX}{name}"), (*value).to_owned()));
        read(Some(&pairs.collect()))
    }

    #[test]
    fn each_supported_annotation_has_an_effect() {
        // One value for each name in `SUPPORTED_NGINX_ANNOTATIONS`, in the same order.
        let values = [
            "10.0.0.0/8",
            "family",
            "x-user",
            "users",
            "auth-map",
            "https://$host/in",
            "basic",
            "https://$host/auth",
            "GRPC",
            "10.0.0.0/8",
            "true",
            "8m",
            "7",
            "/$1",
            "true",
            "www.example.com",
            "true",
            "10.0.0.0/8",
        ];
        for (name, value) in SUPPORTED_NGINX_ANNOTATIONS.iter().zip(values) {
            // Some annotations have an effect only together with another annotation.
            let prerequisite = match *name {
                "auth-realm" | "auth-secret-type" => ("auth-secret", "users"),
                "auth-signin" | "auth-response-headers" => ("auth-url", "http://auth/"),
                _ => ("", ""),
            };
            let settings = settings_of(&[(name, value), prerequisite]);
            assert_ne!(settings, settings_of(&[prerequisite]), "{name}");
            assert_eq!(settings.closed_reason, None, "{name}");
        }
        assert_eq!(
            settings_of(&[("proxy-body-size", "8m")]).body_bytes_max,
            Some(8 << 20)
        );
        assert_eq!(
            settings_of(&[("proxy-body-size", "0")]).body_bytes_max,
            None
        );
        assert_eq!(
            settings_of(&[("proxy-read-timeout", "7")])
                .read_timeout
                .as_secs(),
            7
        );
    }

    #[test]
    fn unsupported_access_restriction_closes_the_ingress() {
        for (name, value) in [
            ("auth-tls-secret", "default/ca"),
            ("auth-type", "digest"),
            ("denylist-source-range", "10.0.0.1-9"),
            ("whitelist-source-range", "home"),
            ("backend-protocol", "FCGI"),
        ] {
            let reason = settings_of(&[(name, value)]).closed_reason.unwrap();
            assert!(reason.contains(name), "{reason}");
        }
        assert_eq!(
            settings_of(&[("enable-global-auth", "false")]).closed_reason,
            None
        );
    }

    #[test]
    fn a_value_above_the_length_limit_closes_the_ingress() {
        let longest = "a".repeat(VALUE_BYTES_MAX);
        let too_long = format!("{longest}a");
        for name in LENGTH_LIMITED {
            assert_eq!(settings_of(&[(name, longest.as_str())]).closed_reason, None);
            let settings = settings_of(&[(name, too_long.as_str())]);
            assert!(settings.host.is_none() && settings.rewrite.is_none());
            assert!(settings.closed_reason.unwrap().contains(name));
        }
    }

    fn is_closed_by(pairs: &[(&str, &str)]) -> bool {
        let pairs = pairs
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        read(Some(&pairs.collect())).closed_reason.is_some()
    }

    #[test]
    fn access_rules_of_other_controllers_close_the_ingress() {
        for key in [
            "alb.ingress.kubernetes.io/auth-type",
            "alb.ingress.kubernetes.io/inbound-cidrs",
            "appgw.ingress.kubernetes.io/waf-policy-for-path",
            "haproxy-ingress.github.io/oauth",
            "haproxy.org/allow-list",
            "haproxy.router.openshift.io/ip_whitelist",
            "ingress.kubernetes.io/auth-secret",
            "ingress.pomerium.io/policy",
            "k8s.apisix.apache.org/blocklist-source-range",
            "konghq.com/plugins",
            "nginx.com/jwt-key",
            "nginx.ingress.kubernetes.io/modsecurity-snippet",
            "nginx.org/basic-auth-secret",
            "nginx.org/server-snippets",
            "traefik.ingress.kubernetes.io/router.middlewares",
            "traefik.ingress.kubernetes.io/router.tls.options",
            "zalando.org/skipper-filter",
        ] {
            assert!(is_closed_by(&[(key, "rule")]), "{key}");
            assert!(!is_closed_by(&[(key, " ")]), "{key}");
        }
        assert!(is_closed_by(&[(
            "alb.ingress.kubernetes.io/scheme",
            "internal"
        )]));
        for pair in [
            ("alb.ingress.kubernetes.io/auth-type", "none"),
            ("alb.ingress.kubernetes.io/scheme", "internet-facing"),
            ("alb.ingress.kubernetes.io/ssl-policy", "modern"),
            ("example.com/auth", "mine"),
            ("haproxy.org/cors-allow-origin", "*"),
            ("nginx.ingress.kubernetes.io/auth-method", "GET"),
            ("traefik.ingress.kubernetes.io/router.tls", "true"),
        ] {
            assert!(!is_closed_by(&[pair]), "{pair:?}");
        }
        let enforced = ("nginx.ingress.kubernetes.io/auth-secret", "users");
        let other_key = "ingress.kubernetes.io/auth-secret";
        assert!(!is_closed_by(&[enforced, (other_key, "users")]));
        assert!(is_closed_by(&[enforced, (other_key, "admins")]));
    }

    #[test]
    fn a_snippet_closes_the_ingress_unless_it_only_sets_headers_or_tunes() {
        for (snippet, closes) in [
            ("location /admin { deny all; }", true),
            ("if ($cookie_id = '') { return 302 /login; }", true),
            ("expires 1h; auth_request /login;", true),
            ("# it's private\ndeny all;", true),
            ("add_header A it's#; deny all;", true),
            ("add_header A 'open; deny all;", true),
            ("'deny' all;", true),
            ("add_header X-Frame-Options deny; # deny all;", false),
            (r#"more_set_headers "A: \"b; c\"; d"; gzip on;"#, false),
            ("location /files { client_max_body_size 1g; }", false),
        ] {
            for name in ["server-snippet", "configuration-snippet"] {
                let reason = settings_of(&[(name, snippet)]).closed_reason;
                assert_eq!(reason.is_some(), closes, "{snippet}");
            }
        }
    }
}
