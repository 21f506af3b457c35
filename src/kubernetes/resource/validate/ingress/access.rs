//! Recognizes the annotations with which well-known Ingress controllers restrict access. An annotation whose effect
//! cannot be known, such as the name of a middleware, counts as an access rule.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::served::NGINX;
use super::typos::intended_access_rule;
use super::{NGINX_PREFIX, restricts_access};

/// The domains of the controllers' annotations. Subdomains count too: Traefik and the controllers of AWS and Azure use
/// subdomains of `ingress.kubernetes.io`.
const CONTROLLER_DOMAINS: &[&str] = &[
    "apisix.apache.org",
    "bunkerweb.io",
    "getambassador.io",
    "haproxy-ingress.github.io",
    "haproxy.com",
    "haproxy.org",
    "higress.io",
    "ingress.appscode.com",
    "ingress.bluemix.net",
    "ingress.citrix.com",
    "ingress.kubernetes.io",
    "ingress.pomerium.io",
    "konghq.com",
    "nginx.com",
    "nginx.org",
    "ngrok.com",
    "projectcontour.io",
    "router.openshift.io",
    "traefik.io",
    "virtual-server.f5.com",
    "zalando.org",
];
/// An annotation of these controllers is an access rule if its name, without punctuation, contains one of these texts.
const RULE_WORDS: &[&str] = &[
    // Logins and client certificates.
    "auth",
    "clientca",
    "csrf",
    "jwt",
    "oidc",
    "tlsoptions",
    // Lists of clients, and firewalls.
    "accesscontrol",
    "allowedusers",
    "alloweddomains",
    "allowedgroups",
    "allowedidp",
    "allowlist",
    "appprotect",
    "blacklist",
    "blocklist",
    "denylist",
    "httpallowmethods",
    "httpblockmethods",
    "inboundcidrs",
    "privateip",
    "routeacl",
    "securitygroup",
    "sourcerange",
    "waf",
    "webacl",
    "whitelist",
    // Configuration that can hold any rule.
    "conditions",
    "configbackend",
    "configfrontend",
    "configtcp",
    "crbackend",
    "middleware",
    "modules",
    "plugin",
    "policies",
    "skipperfilter",
    "skipperpredicate",
    "skipperroutes",
    "snippet",
    "trafficpolicy",
];
/// Words in the name of a class or of an entry point that say that its sites are not for everybody.
const PRIVATE_WORDS: &[&str] = &[
    "internal",
    "intranet",
    "lan",
    "pomerium",
    "private",
    "tailscale",
    "vpn",
];
/// Annotations of a Service that name Google's `BackendConfig`, which can hold a login and a firewall.
const BACKEND_CONFIGS: [&str; 2] = [
    "cloud.google.com/backend-config",
    "beta.cloud.google.com/backend-config",
];
/// The beginnings of the nginx directives that keep no client out.
const HARMLESS_DIRECTIVES: &[&str] = &[
    "add_header",
    "access_log",
    "brotli",
    "charset",
    "chunked_transfer_encoding",
    "client_",
    "error_log",
    "expires",
    "grpc_read_timeout",
    "grpc_send_timeout",
    "gzip",
    "keepalive_",
    "large_client_header_buffers",
    "location",
    "more_clear_headers",
    "more_set_headers",
    "proxy_buffer",
    "proxy_busy_buffers_size",
    "proxy_cache",
    "proxy_connect_timeout",
    "proxy_cookie_",
    "proxy_hide_header",
    "proxy_http_version",
    "proxy_max_temp_file_size",
    "proxy_next_upstream",
    "proxy_pass_header",
    "proxy_read_timeout",
    "proxy_redirect",
    "proxy_request_buffering",
    "proxy_send_timeout",
    "proxy_ssl_",
    "send_timeout",
    "server_tokens",
    "sub_filter",
    "underscores_in_headers",
];
/// The request headers that a snippet may set. Any other may tell the backend who the user is, and a client could forge it.
const HARMLESS_HEADERS: &[&str] = &[
    "accept-encoding",
    "connection",
    "host",
    "upgrade",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-proto",
    "x-real-ip",
];

/// Whether an annotation may restrict access in a way that Kagero does not enforce. `annotation` looks up the other
/// annotations of the Ingress: a rule is enforced if it repeats a supported annotation of ingress-nginx.
pub fn is_unenforced_access_rule<'a>(
    key: &str,
    value: &str,
    annotation: impl FnOnce(&str) -> Option<&'a str>,
) -> bool {
    if intended_access_rule(key).is_some() {
        return true;
    }
    if let Some(name) = key.strip_prefix(NGINX_PREFIX) {
        return restricts_access(name, value);
    }
    let (domain, name) = key.split_once('/').unwrap_or_default();
    let is_known = CONTROLLER_DOMAINS.iter().any(|known| {
        let subdomain = domain.strip_suffix(*known);
        subdomain.is_some_and(|subdomain| subdomain.is_empty() || subdomain.ends_with('.'))
    });
    if !is_known || matches!(value.trim(), "" | "false" | "False" | "none" | "off") {
        return false;
    }
    if NGINX.find(name).is_some() && annotation(&format!("{NGINX_PREFIX}{name}")) == Some(value) {
        return false;
    }
    match name {
        // The lists only exempt clients from a rate limit.
        "allow_public_unauthenticated_access" | "limit-whitelist" | "rate-limit-whitelist" => false,
        "router.entrypoints" | "frontend-entry-points" => suggests_restriction(value),
        // Kong serves only the requests that match these. `override` names an object that can hold them.
        "methods" | "snis" | "override" => domain == "konghq.com",
        _ if name.starts_with("headers.") => domain == "konghq.com",
        "location-snippets" | "server-snippets" | "configuration-snippet" | "server-snippet" => {
            snippet_may_restrict(value)
        }
        "policy" => true,
        "scheme" | "aws-load-balancer-scheme" => value.trim() == "internal",
        _ => names_access_rule(name),
    }
}

/// Whether the name of some proxy's setting suggests that it keeps clients out.
pub fn names_access_rule(name: &str) -> bool {
    let letters = name.replace(['-', '_', '.'], "").to_ascii_lowercase();
    RULE_WORDS.iter().any(|word| letters.contains(*word))
}

/// Whether the name of a class, or a list of entry points, suggests that only some clients can reach it.
pub fn suggests_restriction(names: &str) -> bool {
    names.to_ascii_lowercase().split(',').all(|name| {
        let mut words = name.split(|c: char| !c.is_ascii_alphabetic());
        words.any(|word| PRIVATE_WORDS.contains(&word))
    })
}

/// The annotation of a stored Service that may restrict access through Ingresses. ingress-nginx reads none there.
pub fn access_rule_of_service(json: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Service {
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    struct Metadata {
        annotations: Option<BTreeMap<String, String>>,
    }
    let service: Service = serde_json::from_slice(json).ok()?;
    let (key, _) = service
        .metadata
        .annotations?
        .into_iter()
        .find(|(key, value)| {
            BACKEND_CONFIGS.contains(&key.as_str())
                || !key.starts_with(NGINX_PREFIX) && is_unenforced_access_rule(key, value, |_| None)
        })?;
    Some(key)
}

/// Whether a piece of nginx configuration has a directive that is not known to be harmless, or cannot be read.
pub(super) fn snippet_may_restrict(snippet: &str) -> bool {
    let mut rest = snippet.trim_start();
    let mut is_directive = true;
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '#' => rest.find('\n').unwrap_or(rest.len()),
            ';' | '{' | '}' => {
                is_directive = true;
                1
            }
            _ => {
                if is_directive && !is_harmless(rest) {
                    return true;
                }
                is_directive = false;
                let Some(length) = word_length(rest) else {
                    return true;
                };
                length
            }
        };
        rest = rest[length..].trim_start();
    }
    false
}

/// Whether the directive at the start of `text` keeps no client out.
fn is_harmless(text: &str) -> bool {
    let setters = ["proxy_set_header", "grpc_set_header"];
    let Some(arguments) = setters.iter().find_map(|name| text.strip_prefix(name)) else {
        return HARMLESS_DIRECTIVES
            .iter()
            .any(|name| text.starts_with(name));
    };
    let header = arguments.split_whitespace().next().unwrap_or_default();
    let header = header.trim_matches(['"', '\'']).to_ascii_lowercase();
    HARMLESS_HEADERS.contains(&header.as_str())
}

/// The length in bytes of the first word of `text`, with its quotes. `None` if the word does not end.
fn word_length(text: &str) -> Option<usize> {
    let quote = text
        .bytes()
        .next()
        .filter(|first| matches!(first, b'"' | b'\''));
    let mut bytes = text.bytes().enumerate().skip(usize::from(quote.is_some()));
    while let Some((index, byte)) = bytes.next() {
        if byte == b'\\' || text.as_bytes()[index..].starts_with(b"${") {
            bytes.next();
        } else if Some(byte) == quote {
            return Some(index + 1);
        } else if quote.is_none() && (byte.is_ascii_whitespace() || matches!(byte, b';' | b'{')) {
            return Some(index);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_rules_are_told_from_other_annotations() {
        const ENTRY_POINTS: &str = "traefik.ingress.kubernetes.io/router.entrypoints";
        for (key, value, is_rule) in [
            ("konghq.com/plugins", "login", true),
            ("konghq.com/methods", "GET", true),
            ("konghq.com/headers.x-key", "secret", true),
            ("konghq.com/protocol", "https", false),
            ("haproxy.org/cr-backend", "a/b", true),
            ("haproxy.org/route-acl", "src 10.0.0.0/8", true),
            ("haproxy.org/rate-limit-whitelist", "10.0.0.0/8", false),
            ("alb.ingress.kubernetes.io/web-acl-id", "a", true),
            ("cloud.google.com/backend-config", "{}", true),
            ("cloud.google.com/neg", "{}", false),
            ("nginx.ingress.kubernetes.io/auth-tls-secret", "a", false),
            (ENTRY_POINTS, "web-internal, VPN", true),
            (ENTRY_POINTS, "internal,websecure", false),
            (ENTRY_POINTS, "plan", false),
        ] {
            let service = serde_json::json!({"metadata": {"annotations": {key: value}}});
            let found = access_rule_of_service(service.to_string().as_bytes());
            assert_eq!(found.is_some(), is_rule, "{key}: {value}");
        }
    }

    #[test]
    fn a_snippet_may_set_only_headers_that_name_no_user() {
        assert!(!snippet_may_restrict(
            "proxy_set_header Host ${host}; proxy_set_header 'Upgrade' $u;"
        ));
        assert!(snippet_may_restrict("proxy_set_header X-Remote-User '';"));
        assert!(snippet_may_restrict(
            "proxy_set_header Host ${host};deny all;"
        ));
    }
}
