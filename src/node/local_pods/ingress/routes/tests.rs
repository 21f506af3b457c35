//! Tests the proxy rules that are built from Ingresses.

mod features;

use kagero_ingress::{Protocol, Users};
use serde_json::{Value, json};

use super::*;

/// One Service, which is named `web`, and its EndpointSlices.
struct FakeServices(Arc<Service>, Vec<Arc<Slice>>);

impl ObjectLookup for FakeServices {
    fn service(&self, key: &ObjectKey) -> Option<Arc<Service>> {
        (key.name == "web").then(|| self.0.clone())
    }

    fn slices(&self, _: &ObjectKey) -> Vec<Arc<Slice>> {
        self.1.clone()
    }

    fn users(&self, _: &str, basic_auth: &BasicAuthSettings) -> UsersResult {
        Users::parse("r", "").map(Arc::new).and_then(|users| {
            let exists = basic_auth.secret == "users";
            exists
                .then_some(users)
                .ok_or_else(|| "no such Secret".to_owned())
        })
    }

    fn waiting_room(&self, _: &PortKey, pods: Pods) -> Arc<WaitingRoom> {
        Arc::new(WaitingRoom::new(pods))
    }

    fn is_inside(&self, _: IpAddr) -> bool {
        false
    }
}

/// A Service `web` whose port 80 is named `http`. `endpoints` are its addresses, each with its conditions.
fn web_service(endpoints: &[(&str, Value)]) -> FakeServices {
    let ports = json!([{"name": "http", "port": 80, "targetPort": 8080}]);
    let service = json!({"metadata": {"name": "web"}, "spec": {"ports": ports}});
    let endpoints: Vec<Value> = endpoints
        .iter()
        .map(|(ip, conditions)| json!({"addresses": [ip], "conditions": conditions}))
        .collect();
    let slice = json!({
        "metadata": {"name": "web-1"}, "addressType": "IPv4", "endpoints": endpoints,
        "ports": [{"name": "other", "port": 1}, {"name": "http", "port": 8080}],
    });
    let slice = Arc::new(serde_json::from_value(slice).unwrap());
    FakeServices(
        Arc::new(serde_json::from_value(service).unwrap()),
        vec![slice],
    )
}

/// Builds the rules of Ingresses with these specs. A spec's extra key `annotations` holds the Ingress's annotations.
fn rules_from_specs(specs: &[Value], services: &FakeServices) -> Vec<Rule> {
    let ingresses: Vec<(ObjectKey, Arc<Ingress>)> = specs
        .iter()
        .enumerate()
        .map(|(index, spec)| {
            let mut object = json!({"metadata": {}, "spec": spec});
            object["metadata"]["annotations"] = spec["annotations"].clone();
            let object = serde_json::from_value(object).unwrap();
            (
                ObjectKey::new("default", index.to_string()),
                Arc::new(object),
            )
        })
        .collect();
    rules(
        ingresses
            .iter()
            .map(|(key, object)| (key, object))
            .collect(),
        services,
    )
}

fn rules(ingresses: Vec<(&ObjectKey, &Arc<Ingress>)>, services: &dyn ObjectLookup) -> Vec<Rule> {
    let mut rules = RulesBuilder::new(services);
    for (key, object) in oldest_first(ingresses) {
        rules.add(key, object);
    }
    rules.finish().0
}

fn backend_to(name: &str, port: Value) -> Value {
    json!({"service": {"name": name, "port": port}})
}

#[test]
fn requests_go_to_ready_endpoints_or_else_to_terminating_ones() {
    let spec = json!({"defaultBackend": backend_to("web", json!({"name": "http"}))});
    let ready = json!({"ready": true});
    let terminating = json!({"ready": false, "serving": true, "terminating": true});
    let not_serving = json!({"ready": false, "serving": false});
    let cases = [
        (
            vec![
                ("10.0.0.2", &ready),
                ("10.0.0.1", &ready),
                ("10.0.0.3", &terminating),
            ],
            vec!["10.0.0.1:8080", "10.0.0.2:8080"],
        ),
        (
            vec![("10.0.0.3", &terminating), ("10.0.0.4", &not_serving)],
            vec!["10.0.0.3:8080"],
        ),
        (vec![("10.0.0.4", &not_serving)], vec![]),
    ];
    for (endpoints, expected) in cases {
        let endpoints: Vec<_> = endpoints
            .into_iter()
            .map(|(ip, c)| (ip, c.clone()))
            .collect();
        let rules = rules_from_specs(std::slice::from_ref(&spec), &web_service(&endpoints));
        assert_eq!(*rules[0].route.endpoints, expected);
    }
}

#[test]
fn paths_to_one_service_share_its_endpoints() {
    let path = |path: &str| json!({"path": path, "pathType": "Prefix", "backend": backend_to("web", json!({"number": 80}))});
    let spec = json!({"rules": [{"http": {"paths": [path("/a"), path("/b")]}}]});
    let rules = rules_from_specs(&[spec], &web_service(&[("10.0.0.1", json!({}))]));
    let [a, b] = &rules[..] else { panic!() };
    assert_eq!(a.route.endpoints.len(), 1);
    assert!(Arc::ptr_eq(&a.route.endpoints, &b.route.endpoints));
}

#[test]
fn a_route_refuses_requests_with_a_reason_if_its_service_or_port_is_missing() {
    let services = web_service(&[]);
    for (backend, reason) in [
        (backend_to("web", json!({"number": 80})), None),
        (
            backend_to("web", json!({"number": 81})),
            Some("no such port"),
        ),
        (
            backend_to("absent", json!({"number": 80})),
            Some("there is no Service default/absent"),
        ),
        (
            json!({"resource": {"kind": "k", "name": "n"}}),
            Some("not a Service"),
        ),
    ] {
        let rules = rules_from_specs(&[json!({ "defaultBackend": backend })], &services);
        let closed = rules[0].route.closed_reason.as_deref();
        assert_eq!(closed.is_some(), reason.is_some());
        assert!(
            closed
                .unwrap_or_default()
                .contains(reason.unwrap_or_default()),
            "{closed:?}"
        );
    }
}

#[test]
fn paths_are_regular_expressions_only_if_an_annotation_asks_for_it() {
    let match_of = |path: &str, annotations: Value| {
        let path = json!({"path": path, "pathType": "Prefix", "backend": backend_to("web", json!({"number": 80}))});
        let spec = json!({"annotations": annotations, "rules": [{"host": "A.b", "http": {"paths": [path]}}]});
        let rule = rules_from_specs(&[spec], &web_service(&[])).remove(0);
        assert_eq!(rule.host, "a.b");
        (rule.path, rule.rewrite)
    };
    let nginx = |name: &str| format!("nginx.ingress.kubernetes.io/{name}");
    let rewrite = |target: &str| json!({nginx("rewrite-target"): target});
    let text = |text: &str| text.to_owned();
    let cases = [
        ("/", json!({}), PathMatch::Prefix(text("/")), None),
        ("/", rewrite("/"), PathMatch::Prefix(text("/")), None),
        (
            "/a(.*)",
            rewrite("/$1"),
            PathMatch::Pattern(text("/a(.*)")),
            Some(text("/$1")),
        ),
        (
            "/a.*",
            json!({nginx("use-regex"): "true"}),
            PathMatch::Pattern(text("/a.*")),
            None,
        ),
    ];
    for (path, annotations, path_match, rewrite) in cases {
        assert_eq!(match_of(path, annotations), (path_match, rewrite), "{path}");
    }
}

#[test]
fn tls_is_required_only_if_an_annotation_asks_for_it() {
    let needs_tls_with = |name: &str, hosts: Value| {
        let paths = json!({"paths": [{"pathType": "Prefix", "path": "/", "backend": backend_to("web", json!({"number": 80}))}]});
        let rules = json!([{"host": "a", "http": paths}, {"host": "b", "http": paths}]);
        let annotations = json!({format!("nginx.ingress.kubernetes.io/{name}"): "true"});
        let spec = json!({"annotations": annotations, "tls": [{"hosts": hosts}], "rules": rules});
        let rules = rules_from_specs(&[spec], &web_service(&[]));
        rules
            .iter()
            .map(|rule| rule.route.needs_tls)
            .collect::<Vec<_>>()
    };
    // The results are for the hosts `a` and `b`. `use-regex` stands for any unrelated annotation.
    assert_eq!(needs_tls_with("use-regex", json!(["a"])), [false, false]);
    assert_eq!(needs_tls_with("ssl-redirect", json!(["a"])), [true, false]);
    assert_eq!(
        needs_tls_with("force-ssl-redirect", json!([])),
        [true, true]
    );
}

#[test]
fn an_external_name_service_may_point_outside_or_inside_the_cluster() {
    /// Every Service except `web` is an `ExternalName` Service that points to the name in the first field.
    struct AliasServices(&'static str, FakeServices);

    impl ObjectLookup for AliasServices {
        fn service(&self, key: &ObjectKey) -> Option<Arc<Service>> {
            if key.name == "web" {
                return self.1.service(key);
            }
            let spec = json!({"type": "ExternalName", "externalName": self.0});
            Some(Arc::new(
                serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap(),
            ))
        }

        fn slices(&self, key: &ObjectKey) -> Vec<Arc<Slice>> {
            assert_eq!((key.namespace.as_str(), key.name.as_str()), ("b", "web"));
            self.1.slices(key)
        }

        fn users(&self, namespace: &str, basic_auth: &BasicAuthSettings) -> UsersResult {
            self.1.users(namespace, basic_auth)
        }

        fn waiting_room(&self, _: &PortKey, pods: Pods) -> Arc<WaitingRoom> {
            Arc::new(WaitingRoom::new(pods))
        }

        fn is_inside(&self, address: IpAddr) -> bool {
            address == IpAddr::from([10, 42, 0, 5])
        }
    }

    // Returns the route's endpoints, its protocol, whether it refuses all requests, and the number of Services used.
    let route_of = |name, port: i32| {
        let services = AliasServices(name, web_service(&[("10.0.0.1", json!({"ready": true}))]));
        let spec = json!({"defaultBackend": backend_to("alias", json!({"number": port}))});
        let ingress: Ingress =
            serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
        let (key, ingress) = (ObjectKey::new("a", "i"), Arc::new(ingress));
        let service_count = used_services(&key, &ingress, &services).len();
        let rule = rules(vec![(&key, &ingress)], &services).remove(0);
        let closed = rule.route.closed_reason.is_some();
        (
            rule.route.endpoints.join(" "),
            rule.route.protocol,
            closed,
            service_count,
        )
    };
    let [http, https] = [Protocol::Http, Protocol::Https];
    let text = |text: &str| text.to_owned();
    let (lookup, key) = (
        AliasServices("", web_service(&[])),
        ObjectKey::new("a", "i"),
    );
    let marked = json!({"metadata": {"annotations": {"kagero.dev/needs-share": "true"}}});
    let marked: Service = serde_json::from_value(marked).unwrap();
    for (target, is_allowed) in [
        ("10.42.0.5", false),
        ("192.168.1.7", true),
        ("web.a.svc", true),
        ("web.b.svc", false),
    ] {
        assert_eq!(
            RulesBuilder::new(&lookup)
                .check_alias(&key, &marked, target)
                .is_ok(),
            is_allowed,
            "{target}"
        );
    }
    assert_eq!(
        route_of("example.com", 443),
        (text("example.com:443"), https, false, 1)
    );
    assert_eq!(
        route_of("example.com", 8080),
        (text("example.com:8080"), http, false, 1)
    );
    let route_inside_cluster = (text("10.0.0.1:8080"), http, false, 2);
    assert_eq!(
        route_of("web.b.svc.cluster.local", 80),
        route_inside_cluster
    );
    assert_eq!(route_of("web.b.svc", 80), route_inside_cluster);
    assert_eq!(route_of("web.b.svc", 81), (text(""), http, true, 2));
    assert_eq!(route_of("127.0.0.1", 6443), (text(""), http, true, 1));
    assert_eq!(route_of("127.0.0.1:80#", 80), (text(""), http, true, 1));
}

#[test]
fn authentication_applies_to_every_path_of_an_ingress() {
    // Returns whether the routes have basic authentication and external authentication, and their `closed_reason`.
    let protection_with = |annotations: &[(&str, &str)]| {
        let nginx = |(name, value): &(&str, &str)| {
            (format!("nginx.ingress.kubernetes.io/{name}"), json!(value))
        };
        let annotations: serde_json::Map<_, _> = annotations.iter().map(nginx).collect();
        let backend = backend_to("web", json!({"number": 80}));
        let paths = json!({"paths": [{"pathType": "Prefix", "path": "/", "backend": backend}]});
        let spec = json!({"annotations": annotations, "rules": [{"http": paths}], "defaultBackend": backend});
        let rules = rules_from_specs(&[spec], &web_service(&[]));
        assert!(rules.len() > 1);
        let protection_of = |rule: &Rule| {
            let route = &rule.route;
            (
                route.users.is_some(),
                route.external_auth.is_some(),
                route.closed_reason.clone().unwrap_or_default(),
            )
        };
        let protections: BTreeSet<_> = rules.iter().map(protection_of).collect();
        assert_eq!(protections.len(), 1, "{protections:?}");
        protections.into_iter().next().unwrap()
    };
    assert_eq!(
        protection_with(&[("auth-secret", "users")]),
        (true, false, String::new())
    );
    assert_eq!(
        protection_with(&[("auth-url", "http://auth.example.com/")]),
        (false, true, String::new())
    );
    assert_eq!(
        protection_with(&[("auth-secret", "gone")]).2,
        "closed: no such Secret"
    );
    assert!(
        protection_with(&[("auth-url", "http://127.0.0.1/")])
            .2
            .contains("auth-…")
    );
}

#[test]
fn a_port_keeps_a_minimum_of_endpoints_when_the_endpoint_budget_is_used_up() {
    let addresses: Vec<String> = (1..=100).map(|last| format!("10.0.0.{last}")).collect();
    let endpoints: Vec<_> = addresses
        .iter()
        .map(|ip| (ip.as_str(), json!({})))
        .collect();
    let services = web_service(&endpoints);
    let spec = json!({"defaultBackend": backend_to("web", json!({"number": 80}))});
    let ingress: Ingress = serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
    for (budget, endpoint_count, remaining_budget) in
        [(130, 100, 30), (30, 30, 0), (0, PORT_ENDPOINTS_MIN, 0)]
    {
        let mut rules = RulesBuilder::new(&services);
        rules.endpoint_budget.set(budget);
        rules.add(&ObjectKey::new("default", "i"), &ingress);
        assert_eq!(rules.endpoint_budget.get(), remaining_budget);
        assert_eq!(rules.finish().0[0].route.endpoints.len(), endpoint_count);
    }
}
