//! The labels of a site.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::*;

const HOST: &str = "kagero.dev/host";
const PASSWORD: &str = "kagero.dev/password";
const REDIRECT: &str = "kagero.dev/https-redirect";

fn site(mut labels: Value, given: &Given) -> Result<Project, Refusals> {
    if labels[HOST].is_null() {
        labels[HOST] = "shop.test:80".into();
    }
    attempt_with(
        json!({"services": {"web": {"image": "w", "labels": labels}}}),
        &[],
        given,
    )
}

fn refused(labels: Value) -> String {
    site(labels, &Given::default())
        .err()
        .map_or_else(String::new, |it| it.to_string())
}

fn annotations<'a>(project: &'a Project, host: &str) -> &'a Value {
    let mut ingresses = project.all("Ingress").into_iter();
    &ingresses.find(|it| it["metadata"]["name"] == host).unwrap()["metadata"]["annotations"]
}

#[test]
fn a_site_has_several_hosts_and_others_lead_to_the_first() {
    let labels = json!({HOST: "Shop.test, a.test:8080\nb.test", "kagero.dev/redirect-from": "www.shop.test"});
    let project = site(labels, &Given::default()).unwrap();
    for host in ["shop.test", "a.test", "b.test", "www.shop.test"] {
        let spec = project.spec("Ingress", host);
        assert_eq!(spec["tls"][0]["hosts"], json!([host]));
        assert_eq!(
            spec["rules"][0]["http"]["paths"][0]["backend"]["service"]["port"]["number"],
            8080
        );
    }
    let target =
        &annotations(&project, "www.shop.test")["nginx.ingress.kubernetes.io/permanent-redirect"];
    assert_eq!(target, "https://shop.test$request_uri");
    for hosts in [
        "",
        "a.test",
        "a.test:1 b.test:2 c.test",
        "a.test:1 a.test:2",
        "https://a.test:1",
    ] {
        assert!(
            refused(json!({HOST: hosts})).contains("HOST:PORT"),
            "{hosts}"
        );
    }
    assert!(refused(json!({"kagero.dev/redirect-from": "shop.test"})).contains("the site itself"));
}

#[test]
fn only_a_new_site_redirects_http_unasked() {
    let new = site(json!({}), &Given::default()).unwrap();
    assert_eq!(annotations(&new, "shop.test")[REDIRECT], "true");
    assert!(plain_hosts(&new.objects).is_empty());
    let declined = site(json!({REDIRECT: "false"}), &Given::default()).unwrap();
    let running = Given {
        plain_hosts: plain_hosts(&declined.objects),
        ..Given::default()
    };
    for (labels, redirects, warns) in [
        (json!({}), false, true),
        (json!({REDIRECT: "false"}), false, false),
        (json!({REDIRECT: "true"}), true, false),
        (json!({PASSWORD: "a:long enough"}), true, false),
    ] {
        let project = site(labels.clone(), &running).unwrap();
        assert_eq!(
            annotations(&project, "shop.test")[REDIRECT] == "true",
            redirects,
            "{labels}"
        );
        assert_eq!(
            project.warnings.iter().any(|it| it.text.contains(REDIRECT)),
            warns,
            "{labels}"
        );
    }
}

#[test]
fn a_password_covers_all_hosts_and_is_nowhere_in_the_clear() {
    let hash = "$apr1$salt$0123456789012345678901";
    let users = format!("ann:open sesame\r\nbob:{}\n", hash.replace('$', "$$"));
    let project = site(
        json!({HOST: "a.test:80 b.test", PASSWORD: users}),
        &Given::default(),
    )
    .unwrap();
    for host in ["a.test", "b.test"] {
        assert_eq!(
            annotations(&project, host)["nginx.ingress.kubernetes.io/auth-secret"],
            "web-site-users"
        );
    }
    let file = STANDARD
        .decode(project.all("Secret")[0]["data"]["auth"].as_str().unwrap())
        .unwrap();
    assert_eq!(
        String::from_utf8(file).unwrap(),
        format!("ann:{{SHA}}W8r/fyL/UzygmbNAjq2HbA67qac=\nbob:{hash}\n")
    );
    assert!(!json!(project.objects).to_string().contains("sesame"));
    for bad in [
        "",
        "sesame-sesame",
        "ann:",
        "ann:sesame",
        "ann:$$2y$$05.sesame",
        "ann:$$6$$a$$sesame",
        "a:sesame-1\na:sesame-2",
    ] {
        let refusal = refused(json!({PASSWORD: bad}));
        assert!(
            refusal.contains(PASSWORD) && !refusal.contains("sesame"),
            "{bad}: {refusal}"
        );
    }
    let without_site =
        json!({"services": {"web": {"image": "w", "labels": {PASSWORD: "a:long enough"}}}});
    assert!(
        attempt(without_site, &[])
            .unwrap_err()
            .to_string()
            .contains("the service has none")
    );
}

#[test]
fn a_password_among_the_annotations_is_refused() {
    let web = json!({"labels": {HOST: "a.test:80"}, "annotations": {PASSWORD: "a:long enough"}});
    let refusals = attempt(json!({"services": {"web": web}}), &[]).unwrap_err();
    assert!(refusals.to_string().contains("only as a label"));
}

#[test]
fn another_proxys_protection_never_leaves_a_site_open() {
    for (key, value, protects) in [
        ("nginx.ingress.kubernetes.io/auth-type", "basic", true),
        (
            "nginx.ingress.kubernetes.io/whitelist-source-range",
            "10.0.0.0/8",
            true,
        ),
        (
            "traefik.http.routers.web.middlewares",
            "authelia@file",
            true,
        ),
        ("traefik.http.routers.web.entrypoints", "internal", true),
        (
            "traefik.http.routers.web.rule",
            "Host(`a`) && ClientIP(`10.0.0.0/8`)",
            true,
        ),
        ("traefik.frontend.auth.basic.users", "a:b", true),
        ("caddy.basic_auth", "/*", true),
        ("caddy_1.import", "sso", true),
        ("swag_auth", "authelia", true),
        ("bunkerweb.USE_AUTH_BASIC", "yes", true),
        ("bunkerweb.USE_AUTH_BASIC", "no", false),
        ("traefik.http.routers.authelia.rule", "Host(`a`)", false),
        (
            "traefik.http.middlewares.sso.forwardauth.address",
            "http://web",
            false,
        ),
        ("nginx.ingress.kubernetes.io/proxy-body-size", "1m", false),
        ("org.opencontainers.image.authors", "me", false),
        ("caddy.reverse_proxy", "{{upstreams 80}}", false),
    ] {
        assert_eq!(
            refused(json!({key: value})).contains("would be open"),
            protects,
            "{key}"
        );
        assert_eq!(
            refused(json!({key: value, PASSWORD: "a:long enough"})),
            "",
            "{key}"
        );
    }
}

#[test]
fn an_unknown_or_misplaced_label_of_kagero_is_refused() {
    for (key, expected) in [
        ("kagero.dev/pasword", "no such label"),
        ("Kagero.dev/password", "no such label"),
        ("kagero.dev.password", "no such label"),
        ("kagero.dev/backup", "a label of a volume"),
    ] {
        assert!(refused(json!({key: "1"})).contains(expected), "{key}");
    }
    assert_eq!(refused(json!({"kagero.dev/shm-size": "1Gi"})), "");
    let config = json!({"services": {"web": {"image": "w"}}, "volumes": {"v": {"labels": {"kagero.dev/backups": "1h"}}}});
    assert_eq!(
        paths(&attempt(config, &[]).unwrap_err().0),
        ["volumes.v.labels.kagero.dev/backups"]
    );
}
