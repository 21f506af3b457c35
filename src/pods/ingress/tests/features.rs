//! Tests the optional features of routes, and trusted proxies, with real requests.

use std::net::SocketAddr;
use std::sync::Arc;

use hyper::{Method, StatusCode, header};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{
    TestProxy, bind_any_port, closed_address, route, send_raw, start_echo_backend, start_proxy,
    state,
};
use crate::{
    AddressRanges, Affinity, AuthOptions, Canary, CanaryRule, Cors, ExternalAuth, PathMatch,
    Redirect, Route, Rule, State, Table, Users,
};

/// `request` is a method and a path.
async fn send(proxy: &TestProxy, request: &str, headers: &[&str]) -> String {
    let headers = [headers, &["Host: a", "Connection: close"]]
        .concat()
        .join("\r\n");
    send_raw(
        proxy.http,
        &format!("{request} HTTP/1.1\r\n{headers}\r\n\r\n"),
    )
    .await
}

#[track_caller]
fn assert_has(response: &str, parts: &[&str]) {
    for part in parts {
        assert!(response.contains(part), "{part} in {response}");
    }
}

fn header_of<'a>(response: &'a str, name: &str) -> Option<&'a str> {
    response
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

/// A backend that tells its name in the header `pod`, and each line of the request in a header `seen`.
async fn start_pod(name: &'static str, code: u16) -> SocketAddr {
    let listener = bind_any_port().await;
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap().into());
            }
            let seen = head.trim_end().replace('\n', "\nseen: ");
            let response = format!("HTTP/1.0 {code} A\r\npod: {name}\r\nseen: {seen}\r\n\r\n");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    address
}

fn sticky(route: Route, is_persistent: bool) -> Route {
    let affinity = Affinity {
        name: "s".into(),
        path: "/".into(),
        is_persistent,
        ..Affinity::default()
    };
    Route {
        affinity: Some(Arc::new(affinity)),
        ..route
    }
}

fn cookie_from(response: &str) -> String {
    format!("Cookie: {}", header_of(response, "Set-Cookie").unwrap())
}

fn with_password(route: Route) -> Route {
    Route {
        users: Users::parse("r", "").ok().map(Arc::new),
        ..route
    }
}

fn with_canary(main: &Route, backend: &Route, rule: CanaryRule) -> Route {
    let backend = Route {
        name: "canary".to_owned(),
        ..backend.clone()
    };
    Route {
        canary: Some(Arc::new(Canary {
            rule: Arc::new(rule),
            backend,
        })),
        ..main.clone()
    }
}

fn weight(weight: u32) -> CanaryRule {
    CanaryRule {
        weight,
        weight_total: 100,
        ..CanaryRule::default()
    }
}

/// Each rule is a pattern, its rewrite target and its route.
fn start_rewriting_proxy(rules: Vec<(&str, &str, Route)>) -> TestProxy {
    let rules = rules.into_iter().map(|(pattern, target, route)| Rule {
        host: String::new(),
        path: PathMatch::Pattern(pattern.to_owned()),
        rewrite: Some(target.to_owned()),
        route: Arc::new(route),
    });
    let proxy = start_proxy(vec![]);
    proxy.inner.set(State {
        table: Table::new(rules.collect()).0,
        ..state(vec![])
    });
    proxy
}

#[tokio::test]
async fn a_cookie_leads_through_every_proxy_to_the_pod_that_answered() {
    let [a, b] = [start_pod("a", 200).await, start_pod("b", 200).await];
    let dead = closed_address().await;
    for is_persistent in [false, true] {
        let proxies = [[dead, a, b], [b, a, dead]]
            .map(|pods| start_proxy(vec![("/", sticky(route(&pods), is_persistent))]));
        for _ in 0..4 {
            let first = send(&proxies[0], "GET /", &[]).await;
            for proxy in proxies.iter().cycle().take(4) {
                let next = send(proxy, "GET /", &[&cookie_from(&first)]).await;
                assert_eq!(header_of(&next, "pod"), header_of(&first, "pod"));
                assert_eq!(header_of(&next, "Set-Cookie"), None);
            }
        }
    }
}

#[tokio::test]
async fn a_canary_is_chosen_by_header_then_cookie_then_weight() {
    let (old, new) = (
        route(&[start_pod("old", 200).await]),
        route(&[start_pod("new", 200).await]),
    );
    let rule = |share| CanaryRule {
        header: "h".parse().ok(),
        cookie: Some("c".to_owned()),
        ..weight(share)
    };
    let by_value = CanaryRule {
        header_value: Some("v".to_owned()),
        ..rule(0)
    };
    let by_pattern = CanaryRule {
        header_pattern: Some("^a|b$".to_owned()),
        ..rule(0)
    };
    let proxy = start_proxy(vec![
        ("/0", with_canary(&old, &new, rule(0))),
        ("/100", with_canary(&old, &new, rule(100))),
        ("/value", with_canary(&old, &new, by_value)),
        ("/pattern", with_canary(&old, &new, by_pattern)),
        ("/down", with_canary(&old, &route(&[]), rule(100))),
        ("/login", with_password(with_canary(&old, &new, rule(100)))),
    ]);
    for (path, header, cookie, expected) in [
        ("/0", "x", "x", "pod: old"),
        ("/0", "always", "never", "pod: new"),
        ("/0", "x", "always", "pod: new"),
        ("/100", "x", "x", "pod: new"),
        ("/100", "never", "always", "pod: old"),
        ("/100", "x", "never", "pod: old"),
        ("/value", "v", "x", "pod: new"),
        ("/value", "always", "x", "pod: old"),
        ("/pattern", "xb", "x", "pod: new"),
        ("/pattern", "xaB", "x", "pod: old"),
        ("/down", "always", "x", "pod: old"),
        ("/login", "always", "x", "HTTP/1.1 401"),
    ] {
        let headers = format!("H: {header}\r\nCookie: cc=always; c={cookie}");
        assert_has(
            &send(&proxy, &format!("GET {path}"), &[&headers]).await,
            &[expected],
        );
    }
}

#[tokio::test]
async fn a_session_keeps_its_backend_when_the_weight_of_the_canary_changes() {
    let pods = [start_pod("old", 200).await, start_pod("new", 200).await];
    let [old, new] = pods.map(|pod| sticky(route(&[pod]), false));
    let proxy = start_proxy(vec![
        ("/0", with_canary(&old, &new, weight(0))),
        ("/100", with_canary(&old, &new, weight(100))),
    ]);
    for (first, next, pod) in [
        ("GET /0", "GET /100", "pod: old"),
        ("GET /100", "GET /0", "pod: new"),
    ] {
        let cookie = cookie_from(&send(&proxy, first, &[]).await);
        assert_has(&send(&proxy, next, &[&cookie]).await, &[pod]);
    }
}

#[tokio::test]
async fn only_allowed_origins_get_cors_headers_and_a_preflight_without_a_password() {
    let cors = Cors {
        origins: vec!["https://*.b.test".to_owned(), "http://c:81".to_owned()],
        headers: vec![(header::ACCESS_CONTROL_MAX_AGE, 5.into())],
    };
    let route = Route {
        cors: Some(Arc::new(cors)),
        ..route(&[start_echo_backend().await])
    };
    let proxy = start_proxy(vec![("/", route.clone()), ("/login", with_password(route))]);
    for (origin, is_allowed) in [
        ("https://A.b.test", true),
        ("http://c:81", true),
        ("http://c", false),
        ("https://a.a.b.test", false),
        ("https://ab.test", false),
        ("https://a.b.test.other", false),
    ] {
        let preflight = if is_allowed { "1.1 204" } else { "1.1 401" };
        for (request, code) in [
            ("GET /", "1.1 200"),
            ("GET /login", "1.1 401"),
            ("OPTIONS /login", preflight),
        ] {
            let response = send(&proxy, request, &[&format!("Origin: {origin}")]).await;
            assert_has(&response, &[code, "Vary: Origin"]);
            assert_eq!(
                header_of(&response, "Access-Control-Allow-Origin"),
                is_allowed.then_some(origin)
            );
            assert_eq!(response.contains("Max-Age: 5"), is_allowed);
        }
    }
}

#[tokio::test]
async fn rewrites_redirects_and_prefixes_use_the_groups_of_the_path() {
    let web = Route {
        forwarded_prefix: Some("/$1".into()),
        ..route(&[start_echo_backend().await])
    };
    let redirect = Redirect {
        code: StatusCode::MOVED_PERMANENTLY,
        location: "https://new/$1".to_owned(),
    };
    let moved = Route {
        redirect: Some(Arc::new(redirect)),
        ..route(&[])
    };
    let proxy = start_rewriting_proxy(vec![
        ("/(wiki)(.*)", "/w/$2?a", web),
        ("/url/(.*)", "https://new/$1", route(&[])),
        ("/moved/(.*)", "/", moved),
    ]);
    for (request, parts) in [
        (
            "GET /wikix?b=/../",
            ["GET /w/x?a&b=/../\n", "x-forwarded-prefix: /wiki\n"],
        ),
        ("GET /wiki../a", ["1.1 400", "`..`"]),
        ("GET /url/x?b", ["1.1 302", "Location: https://new/x?b\r"]),
        ("GET /moved/x?b", ["1.1 301", "Location: https://new/x\r"]),
    ] {
        assert_has(&send(&proxy, request, &[]).await, &parts);
    }
}

#[tokio::test]
async fn the_authentication_server_gets_its_query_method_and_headers() {
    let web = route(&[start_echo_backend().await]);
    let behind = |url: &str| {
        let options = AuthOptions {
            method: Method::POST,
            headers: vec![(
                "x-forwarded-method".parse().unwrap(),
                "$request_method".to_owned(),
            )],
            return_parameter: Some("next".to_owned()),
        };
        let auth = ExternalAuth::new(
            url,
            Some("https://in?rm=$request_method"),
            "seen",
            |_, _| None,
        );
        Route {
            external_auth: Some(Arc::new(auth.unwrap().with_options(options))),
            ..web.clone()
        }
    };
    let proxy = start_rewriting_proxy(vec![
        ("/yes/(.*)", "/$1", route(&[start_pod("auth", 202).await])),
        ("/no", "/", route(&[start_pod("auth", 401).await])),
        (
            "/open",
            "/",
            behind("http://$host/yes/auth?allowed_groups=admin"),
        ),
        ("/shut", "/", behind("http://$host/no")),
    ]);
    let seen = [
        "seen: POST /auth?allowed_groups=admin HTTP",
        "X-Forwarded-Method: DELETE",
        "X-Original-Uri: /open",
    ];
    assert_has(&send(&proxy, "DELETE /open", &[]).await, &seen);
    assert_has(
        &send(&proxy, "GET /shut", &[]).await,
        &["Location: https://in?rm=GET&next=http%3A%2F%2Fa%2Fshut\r"],
    );
}

#[tokio::test]
async fn only_a_trusted_proxy_speaks_for_its_visitor() {
    let web = route(&[start_echo_backend().await]);
    let auth_server = route(&[start_pod("auth", 200).await]);
    let auth = ExternalAuth::new("http://auth/", None, "seen", |_, _| Some(auth_server));
    let routes = vec![
        (
            "/list",
            Route {
                allowed_from: AddressRanges::parse("192.0.2.7"),
                ..web.clone()
            },
        ),
        (
            "/tls",
            Route {
                needs_tls: true,
                ..web.clone()
            },
        ),
        (
            "/prefers",
            Route {
                prefers_tls: true,
                ..web.clone()
            },
        ),
        (
            "/auth",
            Route {
                external_auth: auth.map(Arc::new),
                ..web
            },
        ),
    ];
    let proxy = start_proxy(routes.clone());
    let front = [
        "X-Forwarded-For: 192.0.2.7",
        "X-Forwarded-Proto: https",
        "X-Forwarded-Host: b",
    ];
    for (request, code) in [
        ("GET /list", "1.1 403"),
        ("GET /tls", "1.1 308"),
        ("GET /prefers", "1.1 200"),
    ] {
        assert_has(&send(&proxy, request, &front).await, &[code]);
    }
    assert_has(&send(&proxy, "GET /prefers", &[]).await, &["1.1 308"]);

    let mut trusting = state(routes);
    trusting
        .table
        .trust_proxies(AddressRanges::parse("127.0.0.1, 10.0.0.0/8").unwrap());
    proxy.inner.set(trusting);
    let seen = [
        "x-real-ip: 192.0.2.7",
        "proto: https",
        "port: 443\n",
        "forwarded-host: b",
        "\nhost: a",
    ];
    assert_has(&send(&proxy, "GET /tls", &front).await, &seen);
    assert_has(
        &send(&proxy, "GET /auth", &front).await,
        &[
            "X-Original-Url: https://a/auth",
            ", X-Forwarded-For: 192.0.2.7",
        ],
    );
    assert_has(
        &send(&proxy, "GET /tls", &["X-Forwarded-Proto: http"]).await,
        &["Location: https://a/tls"],
    );
    for (list, code) in [
        ("192.0.2.8, 192.0.2.7:5000, 10.0.0.1", "1.1 200"),
        ("192.0.2.7, 192.0.2.8", "1.1 403"),
        ("192.0.2.7\r\nX-Forwarded-For: 192.0.2.8", "1.1 403"),
        ("192.0.2.7, unknown", "1.1 403"),
    ] {
        assert_has(
            &send(&proxy, "GET /list", &[&format!("X-Forwarded-For: {list}")]).await,
            &[code],
        );
    }
}

#[tokio::test]
async fn a_named_authentication_server_is_found_at_any_address_but_not_by_a_wildcard() {
    let web = route(&[start_echo_backend().await]);
    let outside = route(&[start_pod("outside", 403).await]);
    let state_of = |routes: Vec<(&str, Route)>| {
        let rules = routes.into_iter().map(|(host, route)| Rule {
            host: host.to_owned(),
            path: PathMatch::Prefix("/".to_owned()),
            rewrite: None,
            route: Arc::new(route),
        });
        State {
            table: Table::new(rules.collect()).0,
            ..state(vec![])
        }
    };
    let proxy = start_proxy(vec![]);
    for (url, code) in [
        ("http://inside.b/", "1.1 401"),
        ("http://outside.b/", "1.1 403"),
    ] {
        let auth = ExternalAuth::new(url, None, "", |_, _| Some(outside.clone()));
        let site = Route {
            external_auth: auth.map(Arc::new),
            ..web.clone()
        };
        let own = state_of(vec![("a", site), ("*.b", web.clone())]);
        let other = state_of(vec![("inside.b", route(&[start_pod("inside", 401).await]))]);
        proxy
            .inner
            .set_by_address(other, [(proxy.http.ip(), Arc::new(own))].into());
        assert_has(&send(&proxy, "GET /", &[]).await, &[code]);
    }
}
