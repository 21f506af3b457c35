//! Tests the settings that annotations lead to.

use kagero_ingress::ExternalAuth;
use kagero_resource::validate::ingress::NGINX_PREFIX;
use kagero_resource::validate::ingress::served::{Served, TRAEFIK_SERVICE};
use kagero_resource::validate::ingress::syntax::{Syntax, VARIABLES};
use serde_json::json;

use super::*;

fn settings_of(pairs: &[(&str, &str)]) -> AnnotationSettings {
    let pairs = pairs.iter();
    let pairs = pairs.map(|(name, value)| (format!("{NGINX_PREFIX}{name}"), (*value).to_owned()));
    read(Some(&pairs.collect()))
}

/// A valid value that is not the default.
fn example(served: &Served) -> &'static str {
    match served.syntax {
        Syntax::Flag if served.default == "true" => "false",
        Syntax::Flag => "true",
        Syntax::OneOf(words) => words[words.len() - 1],
        Syntax::Origins | Syntax::Url => "https://a",
        Syntax::Location | Syntax::Path => "/a",
        Syntax::Ranges => "10.0.0.0/8,\r\n ::1",
        Syntax::SetHeaders => "proxy_set_header X-Forwarded-Method $request_method;\n",
        _ => "303",
    }
}

#[test]
fn each_served_annotation_of_a_service_has_an_effect() {
    let read = |name: &str, value: &str| {
        let key = [TRAEFIK_SERVICE.prefix, name].concat();
        serde_json::from_value::<ServiceSettings>(json!({"annotations": {key: value}})).unwrap()
    };
    let mut seen = vec![read("sticky.cookie", "false")];
    for served in TRAEFIK_SERVICE.annotations {
        let settings = read(served.name, example(served));
        assert!(
            settings.bad_values.is_empty() && !seen.contains(&settings),
            "{}",
            served.name
        );
        seen.push(settings);
    }
}

#[test]
fn the_proxy_knows_each_variable_of_the_table() {
    for name in VARIABLES {
        let url = format!("http://$host/${name}");
        assert!(
            ExternalAuth::new(&url, None, "", |_, _| None).is_some(),
            "{name}"
        );
    }
}

#[test]
fn lists_for_cors_may_span_lines_and_a_bad_origin_allows_nobody() {
    let settings = settings_of(&[
        ("enable-cors", "True"),
        ("cors-allow-origin", "https://A,\n https://b*"),
        ("cors-allow-methods", "GET,\r\n  PUT\r\n"),
    ]);
    let cors = settings.cors.unwrap();
    assert_eq!(cors.origins, ["https://a"]);
    assert_eq!(cors.headers[1].1, "GET, PUT");
    assert_eq!(settings.bad_values.len(), 1);
}

#[test]
fn each_served_annotation_has_an_effect() {
    // The annotations that begin with the first text have an effect only together with the second.
    let prerequisites = [
        ("affinity-canary", ("canary", "true")),
        ("affinity-", ("affinity", "cookie")),
        ("session-", ("affinity", "cookie")),
        ("auth-realm", ("auth-secret", "users")),
        ("auth-secret-", ("auth-secret", "users")),
        ("auth-", ("auth-url", "http://auth/")),
        ("canary-", ("canary", "true")),
        ("cors-", ("enable-cors", "true")),
        ("permanent-", ("permanent-redirect", "/")),
        ("temporal-", ("temporal-redirect", "/")),
    ];
    for served in NGINX.annotations {
        let name = served.name;
        let prerequisite = prerequisites
            .iter()
            .find(|(start, _)| name.starts_with(start));
        let base = [
            prerequisite.map_or(("", ""), |found| found.1),
            ("canary-weight-total", "1000"),
        ];
        let settings = settings_of(&[base[0], base[1], (name, example(served))]);
        assert_eq!(
            settings == settings_of(&base),
            served.effect.starts_with("none:"),
            "{name}"
        );
        assert_eq!(
            (settings.closed_reason, settings.bad_values),
            (None, vec![]),
            "{name}"
        );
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
    for name in [
        "auth-realm",
        "auth-response-headers",
        "auth-signin",
        "auth-url",
        "rewrite-target",
        "upstream-vhost",
    ] {
        let longest = format!("{:a<1024}", if name == "auth-url" { "http://" } else { "" });
        let too_long = format!("{longest}a");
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
