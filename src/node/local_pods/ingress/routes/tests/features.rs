//! Tests the rules for canaries, redirects, logins and the annotations of Services.

use super::*;

/// An Ingress that leads from `HOST/PATH` to the Service `web`.
fn ingress(place: &str, annotations: &[(&str, &str)]) -> Value {
    let (host, path) = place.split_at(place.find('/').unwrap());
    let annotations = annotations
        .iter()
        .map(|(name, value)| (format!("nginx.ingress.kubernetes.io/{name}"), *value));
    let path = json!({"path": path, "pathType": "Prefix", "backend": backend_to("web", json!({"number": 80}))});
    json!({
        "metadata": {"namespace": "default", "annotations": annotations.collect::<Value>()},
        "spec": {"rules": [{"host": host, "http": {"paths": [path]}}]},
    })
}

fn in_other_namespace(mut object: Value) -> Value {
    object["metadata"]["namespace"] = json!("other");
    object
}

fn build_with(services: &FakeServices, objects: &[Value]) -> (Vec<Rule>, Vec<Problem>) {
    let mut builder = RulesBuilder::new(services);
    for (index, object) in objects.iter().enumerate() {
        let key = ObjectKey::new(
            object["metadata"]["namespace"].as_str().unwrap(),
            index.to_string(),
        );
        builder.add(&key, &serde_json::from_value(object.clone()).unwrap());
    }
    builder.finish()
}

fn build(objects: &[Value]) -> (Vec<Rule>, Vec<Problem>) {
    build_with(&web_service(&[]), objects)
}

const CANARY: (&str, &str) = ("canary", "true");
const PASSWORD: (&str, &str) = ("auth-secret", "users");

#[test]
fn even_an_older_canary_inherits_from_the_main_rule() {
    let main = ingress(
        "a/b",
        &[
            PASSWORD,
            ("affinity", "cookie"),
            ("backend-protocol", "https"),
        ],
    );
    for annotations in [&[CANARY][..], &[CANARY, PASSWORD]] {
        let (rules, problems) = build(&[ingress("a/b", annotations), main.clone()]);
        assert_eq!((rules.len(), problems), (1, vec![]));
        assert!(rules[0].route.users.is_some());
        let backend = &rules[0].route.canary.as_ref().unwrap().backend;
        assert_eq!(backend.protocol, Protocol::Https);
        assert_eq!(&*backend.affinity.as_ref().unwrap().path, "/b");
    }
}

#[test]
fn a_canary_that_cannot_join_gets_no_requests_and_an_event() {
    for (canary, cause) in [
        (ingress("/b", &[CANARY]), "no other Ingress"),
        (ingress("/", &[CANARY, PASSWORD]), "access rules"),
        (ingress("/", &[CANARY, ("auth-tls-secret", "a")]), "closed"),
        (
            in_other_namespace(ingress("/", &[CANARY])),
            "same namespace",
        ),
    ] {
        let (rules, problems) = build(&[ingress("/", &[]), canary]);
        assert!(
            rules.len() == 1 && rules[0].route.canary.is_none(),
            "{cause}"
        );
        assert!(problems[0].message.contains(cause), "{problems:?}");
    }
}

#[test]
fn only_the_class_nginx_redirects_to_https_by_default() {
    for (class, annotation, hosts, expected) in [
        ("nginx", "", json!(["a.b"]), true),
        ("nginx", "", json!(null), true),
        ("nginx", "", json!(["c.b"]), false),
        ("nginx", "false", json!(["a.b"]), false),
        ("kagero", "", json!(["a.b"]), false),
        ("traefik", "", json!(["a.b"]), false),
        ("kagero", "true", json!(["*.b"]), true),
    ] {
        let mut object = ingress("a.b/", &[("ssl-redirect", annotation)]);
        object["spec"]["ingressClassName"] = json!(class);
        object["spec"]["tls"] = json!([{"hosts": hosts, "secretName": "tls"}]);
        let route = build(&[object]).0.remove(0).route;
        assert_eq!(
            route.needs_tls || route.prefers_tls,
            expected,
            "{class} {hosts}"
        );
    }
}

#[test]
fn the_redirects_of_a_host_take_no_name_of_another_ingress() {
    let www = [("from-to-www-redirect", "true")];
    let (rules, _) = build(&[
        ingress("root/app", &[("app-root", "/app")]),
        ingress("a/", &www),
        ingress("www.b/", &www),
        ingress("c/", &www),
        ingress("www.c/x", &[]),
        ingress("*.d/", &www),
    ]);
    let redirects = rules.iter().filter_map(|rule| {
        let location = &rule.route.redirect.as_ref()?.location;
        Some((rule.host.as_str(), location.split("$is_").next()?))
    });
    let expected = [
        ("root", "$scheme://$http_host/app"),
        ("www.a", "$scheme://a"),
        ("b", "$scheme://www.b"),
    ];
    assert_eq!(redirects.collect::<Vec<_>>(), expected);
}

#[test]
fn a_redirect_needs_no_service() {
    for name in ["permanent-redirect", "rewrite-target"] {
        let mut object = ingress("a/", &[(name, "https://b/")]);
        object["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["name"] =
            json!("none");
        assert_eq!(build(&[object]).0[0].route.closed_reason, None);
    }
}

#[test]
fn the_annotations_of_authelia_oauth2_proxy_and_authentik_are_served() {
    for (sign_in, extra) in [
        (
            "https://auth.test?rm=$request_method",
            ("auth-method", "GET"),
        ),
        (
            "https://$host/oauth2/start?rd=$escaped_request_uri",
            ("auth-response-headers", "Authorization"),
        ),
        (
            "https://a/start?rd=$scheme://$http_host$escaped_request_uri",
            (
                "auth-snippet",
                "proxy_set_header X-Forwarded-Host $http_host;\n",
            ),
        ),
    ] {
        let url = ("auth-url", "http://web.sso.svc.cluster.local/auth");
        let (rules, problems) = build(&[ingress("a/", &[url, ("auth-signin", sign_in), extra])]);
        assert_eq!((&rules[0].route.closed_reason, problems), (&None, vec![]));
        assert!(rules[0].route.external_auth.is_some());
    }
}

#[test]
fn each_mistake_gets_an_event() {
    let (rules, problems) = build(&[
        ingress("a/", &[("x-forwarded-prefix", "/a\nB: c")]),
        ingress("b/(?=a)", &[("use-regex", "true")]),
        ingress("c/", &[("auth-url", "http://gone.sso.svc/")]),
    ]);
    let reasons: Vec<_> = problems.iter().map(|problem| problem.reason).collect();
    assert_eq!(reasons, ["BadAnnotation", "BadPath", "IngressClosed"]);
    assert!(problems[2].message.contains("Service sso/gone"));
    assert_eq!(rules[0].route.closed_reason, None);
}

#[test]
fn a_service_asks_for_https_in_the_ways_of_traefik() {
    for (class, port_name, scheme, expected) in [
        ("traefik", "https-ui", "", Protocol::Https),
        ("traefik", "https", "http", Protocol::Http),
        ("traefik", "ui", "", Protocol::Http),
        ("kagero", "https", "", Protocol::Http),
        ("kagero", "ui", "https", Protocol::Https),
        ("nginx", "ui", "https", Protocol::Http),
    ] {
        let service = json!({
            "metadata": {"annotations": {"traefik.ingress.kubernetes.io/service.serversscheme": scheme}},
            "spec": {"ports": [{"name": port_name, "port": 80}]},
        });
        let services = FakeServices(Arc::new(serde_json::from_value(service).unwrap()), vec![]);
        let mut object = ingress("a/", &[]);
        object["spec"]["ingressClassName"] = json!(class);
        let route = build_with(&services, &[object]).0.remove(0).route;
        assert_eq!(route.protocol, expected, "{class} {port_name} {scheme}");
    }
}

#[test]
fn a_rule_for_challenges_needs_neither_a_login_nor_https() {
    let (regex, rewrite) = (("use-regex", "true"), ("rewrite-target", "/"));
    for (path, more, expected) in [
        ("/.well-known/acme-challenge/t0-k_en", None, (false, false)),
        ("/.well-known/acme-challenge", None, (false, false)),
        ("/.well-known/acme-challenge/t", Some(regex), (false, false)),
        (
            "/.well-known/acme-challenge/t",
            Some(rewrite),
            (true, false),
        ),
        (
            "/.well-known/acme-challenge/t|/a",
            Some(regex),
            (true, true),
        ),
        ("/.well-known/acme-challenges", None, (true, true)),
        ("/.well-known", None, (true, true)),
    ] {
        for login in [PASSWORD, ("auth-url", "https://login.test/")] {
            let mut annotations = vec![
                login,
                ("force-ssl-redirect", "true"),
                ("allowlist-source-range", "10.0.0.0/8"),
            ];
            annotations.extend(more);
            let (rules, _) = build(&[ingress(&format!("a{path}"), &annotations)]);
            let route = &rules[0].route;
            let has_login = route.users.is_some() || route.external_auth.is_some();
            assert_eq!((has_login, route.needs_tls), expected, "{path} {more:?}");
            assert!(route.allowed_from.is_some());
        }
    }
}
