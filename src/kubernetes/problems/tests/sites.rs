//! Sites and their certificates.

use k8s_openapi::api::networking::v1::Ingress;
use kagero_records::problems::Severity;
use kagero_records::site_traffic::{Failure, Origin, SiteTraffic};
use kagero_records::traffic::RENEW_AT_ANNOTATION;
use kagero_records::vitals::{IngressEffect, IngressTrouble, Vitals};
use kagero_resource::cache::endings::STOPPED;
use kagero_resource::cache::lasting_address::SERVICE_LABEL;
use kagero_resource::{ObjectKey, Writer};
use serde_json::{Value, json};

use super::{Lab, assert_has};

pub(crate) const SERVICE: &str = "services/default/web";
const INGRESS: &str = "ingresses.networking.k8s.io/default/front";
const SECRET: &str = "secrets/default/tls";

fn rules(service: &str, port: u16) -> Value {
    let backend = json!({"service": {"name": service, "port": {"number": port}}});
    json!({"rules": [{"host": "shop.test", "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}]})
}

/// A site that has worked for a while, with one pod on `n1`.
pub(crate) fn shop() -> Lab {
    let mut lab = Lab::new();
    lab.workload("deployments.apps", "web", Some(1));
    lab.create(
        "services",
        "web",
        json!({"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]}),
    );
    lab.create("ingresses.networking.k8s.io", "front", rules("web", 80));
    lab.expect_pending(0);
    lab.run_pods_on("n1");
    lab.after(10);
    lab.expect_well();
    lab
}

#[test]
fn each_cause_of_a_dead_site_is_named_at_once() {
    let mut lab = shop();
    let port = |target: Value| json!({"ports": [{"port": 80, "targetPort": target}]});
    for (key, broken, fixed, gist) in [
        (
            SERVICE,
            json!({"selector": {"app": "wbe"}}),
            json!({"selector": {"app": "web"}}),
            "its Service selects no pod",
        ),
        (
            SERVICE,
            port("http".into()),
            port(8080.into()),
            "its Service names a port that no pod has",
        ),
        (
            INGRESS,
            rules("wbe", 80),
            rules("web", 80),
            "its Service does not exist",
        ),
        (
            INGRESS,
            rules("web", 81),
            rules("web", 80),
            "its Service has no such port",
        ),
        (
            "deployments.apps/default/web",
            json!({"replicas": 0}),
            json!({"replicas": 1}),
            "it is scaled to 0",
        ),
    ] {
        lab.patch(key, json!({ "spec": broken }));
        lab.run_pods_on("n1");
        assert_eq!(
            lab.expect(0, &["SiteDown"]).summary,
            format!("shop.test is down: {gist}")
        );
        assert_eq!(
            lab.after(0).sites[0].problems,
            ["Ingress/default/front/serving"]
        );
        lab.patch(key, json!({ "spec": fixed }));
        lab.run_pods_on("n1");
        lab.expect_well();
    }
    lab.set_waiting(&lab.pod_names()[0], "ErrImagePull", "gone");
    lab.expect(0, &["ImageNotPulled", "SiteDown"]);
    lab.run_pods_on("n1");
    for node in ["nodes//n1", "nodes//n2"] {
        lab.expect_well();
        lab.annotate(node, "kagero.dev/serves-ingress", Value::Null);
    }
    assert_has(
        &lab.expect(1, &["SiteDown"]).summary,
        "no machine serves it",
    );
}

#[test]
fn a_site_that_compose_has_stopped_is_started_by_compose() {
    let mut lab = shop();
    let key = "deployments.apps/default/web";
    lab.patch(
        key,
        json!({"metadata": {"labels": {SERVICE_LABEL: "my_web"}}, "spec": {"replicas": 0}}),
    );
    lab.run_pods_on("n1");
    assert_has(&lab.expect(0, &["SiteDown"]).remedy, "scale --replicas 1");
    lab.annotate(key, STOPPED, "1".into());
    lab.settle();
    let remedy = lab.expect(0, &["SiteDown"]).remedy;
    assert_eq!(remedy, "`kagero compose -p default start my_web`");
}

#[test]
fn a_redirect_needs_no_service() {
    let mut lab = shop();
    lab.annotate(
        INGRESS,
        "nginx.ingress.kubernetes.io/permanent-redirect",
        "https://new.test".into(),
    );
    lab.delete(SERVICE);
    lab.expect_well();
}

fn with_trouble(effect: IngressEffect) -> Vitals {
    let (ingress, message) = (ObjectKey::new("default", "front"), "its words".to_owned());
    Vitals {
        ingresses: vec![IngressTrouble {
            ingress,
            effect,
            message,
        }],
        orders_certificates: true,
        ..Vitals::default()
    }
}

#[test]
fn what_the_proxy_and_its_visitors_see() {
    let mut lab = shop();
    for (effect, reason) in [
        (IngressEffect::Closed, "SiteDown"),
        (IngressEffect::Blocked, "SiteDown"),
        (IngressEffect::Ignored, "SiteMisconfigured"),
    ] {
        lab.set_vitals("n1", with_trouble(effect));
        assert_eq!(lab.expect(0, &[reason]).cause, "its words");
    }
    let visit = |lab: &mut Lab, node, failures: u64, success_age_ms| {
        let site = SiteTraffic {
            ingress: "default/front".into(),
            host: "shop.test".into(),
            requests: if failures == 0 { 1_000 } else { 4 },
            errors: failures,
            latency_micros: 8_000,
            failures_in_a_row: failures,
            last_failure: (failures > 0).then_some(Failure {
                code: 502,
                origin: Origin::Unreachable,
                age_ms: 500,
            }),
            success_age_ms,
        };
        lab.set_vitals(
            node,
            Vitals {
                sites: vec![site],
                ..Vitals::default()
            },
        );
    };
    visit(&mut lab, "n1", 2, None);
    lab.expect_well();
    visit(&mut lab, "n2", 1, Some(900));
    let problem = lab.expect(0, &["SiteFailing"]);
    assert_eq!(
        problem.summary,
        "shop.test answers 502: its pods take no connection"
    );
    assert!(!problem.remedy.contains("NetworkPolic"));
    lab.create(
        "networkpolicies.networking.k8s.io",
        "closed",
        json!({"podSelector": {}}),
    );
    assert_has(&lab.expect(0, &["SiteFailing"]).remedy, "NetworkPolicies");
    let site = lab.after(0).sites.remove(0);
    assert_eq!(
        (site.requests, site.errors, site.latency_ms),
        (Some(8), 3, Some(2.0))
    );
    lab.facts.told.insert(problem.id.clone());
    lab.facts.nodes.clear();
    assert!(
        lab.judge().open.contains(&problem.id),
        "the witnesses are gone, and nothing shows that it is fixed"
    );
    visit(&mut lab, "n1", 4, None);
    visit(&mut lab, "n2", 0, Some(100));
    assert!(lab.judge().open.is_empty());

    // A policy or a firewall can cut one machine off from the pods.
    visit(&mut lab, "n1", 10, None);
    assert_has(&lab.expect(0, &["SiteFailing"]).cause, "at one machine");
}

/// Gives the site a certificate for `host`, which is valid from and to these days of 2026.
fn put_certificate(lab: &mut Lab, host: &str, months: (u8, u8)) {
    let mut params = rcgen::CertificateParams::new([host.to_owned()]).unwrap();
    (params.not_before, params.not_after) = (
        rcgen::date_time_ymd(2026, months.0, 1),
        rcgen::date_time_ymd(2026, months.1, 1),
    );
    let pem = params
        .self_signed(&rcgen::KeyPair::generate().unwrap())
        .unwrap()
        .pem();
    if lab.world.get(SECRET).is_some() {
        lab.world.remove(SECRET);
    }
    // As an editor on Windows saves it.
    let data = json!({"tls.crt": format!("\u{feff}{}", pem.replace('\n', "\r\n")), "tls.key": "x"});
    lab.world.create(
        "secrets",
        json!({"metadata": {"name": "tls", "namespace": "default"}, "stringData": data}),
    );
}

#[test]
fn a_certificate_from_its_order_to_its_end() {
    let mut lab = shop();
    lab.patch(
        INGRESS,
        json!({"spec": {"tls": [{"hosts": ["shop.test"]}]}}),
    );
    assert_has(&lab.expect(0, &["CertificateMissing"]).cause, "secretName");
    lab.patch(INGRESS, json!({"spec": {"tls": [{"secretName": "tls"}]}}));
    assert_has(&lab.expect(2, &["CertificateMissing"]).remedy, "acme-email");
    let ordering = Vitals {
        orders_certificates: true,
        ..Vitals::default()
    };
    lab.set_vitals("n1", ordering);
    assert_has(&lab.expect(0, &["CertificatePending"]).remedy, "DNS");
    lab.set_vitals("n1", with_trouble(IngressEffect::OrderFailed));
    assert_eq!(lab.expect(0, &["CertificateMissing"]).cause, "its words");
    lab.set_vitals("n1", Vitals::default());
    put_certificate(&mut lab, "other.test", (1, 4));
    assert_has(
        &lab.expect(0, &["CertificateInvalid"]).cause,
        "is not for shop.test",
    );
    put_certificate(&mut lab, "*.test", (1, 4));
    lab.expect_well();
    assert_eq!(
        lab.after(0).sites[0].certificate_ends,
        "2026-04-01T00:00:00Z".parse().ok()
    );
    lab.annotate(SECRET, RENEW_AT_ANNOTATION, "2026-01-01T00:00:00Z".into());
    lab.expect_pending(4);
    assert_has(
        &lab.expect(1, &["CertificateExpiring"]).summary,
        "ends in 89 days",
    );
    lab.annotate(SECRET, RENEW_AT_ANNOTATION, Value::Null);
    lab.after(75 * 24 * 60);
    lab.expect_well();
    assert_eq!(
        lab.expect(24 * 60, &["CertificateExpiring"]).severity,
        Severity::Warning
    );
    let ended = lab.expect(15 * 24 * 60, &["CertificateExpiring"]);
    assert_eq!(
        (&*ended.summary, ended.severity),
        ("The certificate of shop.test has ended", Severity::Critical)
    );
    put_certificate(&mut lab, "shop.test", (4, 7));
    lab.expect_well();
}

#[test]
fn a_missing_certificate_names_the_brake_or_cert_manager() {
    let mut lab = shop();
    lab.patch(INGRESS, json!({"spec": {"tls": [{"secretName": "tls"}]}}));
    lab.set_vitals("n1", with_trouble(IngressEffect::OrderBraked));
    let braked = lab.expect(0, &["CertificateMissing"]);
    assert_eq!(braked.cause, "its words");
    assert_has(&braked.remedy, "deletes or overwrites");

    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let spec = json!({
        "group": "cert-manager.io", "scope": "Namespaced", "names": {"plural": "certificates", "kind": "Certificate"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
    });
    let definition = json!({"metadata": {"name": "certificates.cert-manager.io"}, "spec": spec});
    lab.world
        .create("customresourcedefinitions.apiextensions.k8s.io", definition);
    lab.annotate(INGRESS, "cert-manager.io/issuer", "private".into());
    assert_has(
        &lab.expect(2, &["CertificateMissing"]).remedy,
        "to cert-manager",
    );
    put_certificate(&mut lab, "other.test", (1, 4));
    assert_has(
        &lab.expect(0, &["CertificateInvalid"]).remedy,
        "to cert-manager",
    );
}

/// The shop's Ingress, which Kagero has served at `10.0.0.1`, gets a class of Traefik.
fn shop_of_another_class() -> Lab {
    let mut lab = shop();
    let addresses = json!([{"type": "InternalIP", "address": "10.0.0.1"}]);
    lab.world
        .merge("nodes//n1", json!({"status": {"addresses": addresses}}));
    lab.settle();
    let spec = json!({"controller": "traefik.io/ingress-controller"});
    let class = json!({"metadata": {"name": "theirs"}, "spec": spec});
    lab.world.create("ingressclasses.networking.k8s.io", class);
    lab.patch(INGRESS, json!({"spec": {"ingressClassName": "theirs"}}));
    let status = &lab.world.get(INGRESS).unwrap()["status"];
    assert_eq!(status["loadBalancer"]["ingress"][0]["ip"], "10.0.0.1");
    lab
}

/// Writes the status as another controller does.
fn publish(lab: &mut Lab, entries: &Value) {
    let status = json!({"loadBalancer": {"ingress": entries}});
    let key = ObjectKey::new("default", "front");
    let request = Writer { user: "traefik" }.patch_status::<Ingress>(&key, status);
    lab.world.submit(&request);
}

#[test]
fn a_site_without_its_controllers_address_is_a_warning_whatever_pods_are_called() {
    let mut lab = shop_of_another_class();
    lab.expect_pending(4);
    assert_eq!(lab.after(1).problems[0].severity, Severity::Warning);
    lab.workload("deployments.apps", "traefik", Some(1));
    lab.run_pods_on("n1");
    let remedy = lab.expect(0, &["SiteWithoutAddress"]).remedy;
    assert_has(&remedy, "delete ingressclass theirs");
    for entry in [
        json!({"hostname": "outside.test"}),
        json!({"ip": "10.0.0.1"}),
    ] {
        publish(&mut lab, &json!([entry]));
        lab.expect_well();
    }
    publish(&mut lab, &json!([]));
    lab.expect(5, &["SiteWithoutAddress"]);
    lab.delete(SERVICE);
    lab.expect(0, &["SiteDown"]);
}

#[test]
fn kageros_former_address_counts_once_a_load_balancer_has_its_port() {
    let mut lab = shop_of_another_class();
    lab.annotate("nodes//n1", "kagero.dev/serves-ingress", Value::Null);
    lab.annotate("nodes//n2", "kagero.dev/serves-ingress", Value::Null);
    let balancer = |port: u16| json!({"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": port}]});
    lab.create("services", "database", balancer(5432));
    lab.expect(5, &["SiteWithoutAddress"]);
    lab.create("services", "controller", balancer(443));
    lab.expect_well();
}
