//! [`Entrance`]: how the requests of a route reach a pod. Each pod gets them at its own port.
//!
//! The Ingress leads to a port of the site's Service, which keeps its number while the site runs. That port, and the
//! NetworkPolicy, lead to a name, and each pod has its own number for the name.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::output::short_hash;
use super::ports::TCP;
use super::sites::Route;
use crate::json::{containers, items, key, kind, service, text};

/// A route of an Ingress, followed to the pods' template.
#[derive(Clone, Debug)]
pub struct Entrance {
    /// The name of the Service.
    backend: String,
    /// The host and the path.
    place: (String, String),
    /// The Service's port.
    port: u16,
    /// Its `targetPort`.
    target: Value,
    /// The container's port.
    number: Option<u16>,
}

/// Those among these objects.
pub fn entrances(objects: &[Value]) -> Vec<Entrance> {
    let follow = |rule: &Value, path: &Value| {
        let wanted = &path["backend"]["service"];
        let backend = text(&wanted["name"]);
        let object = objects.iter().find(|it| key(it) == ("Service", backend))?;
        let mut ports = items(&object["spec"]["ports"]);
        let port = ports.find(|it| it["port"] == wanted["port"]["number"])?;
        Some(Entrance {
            backend: backend.to_owned(),
            place: (text(&rule["host"]).into(), text(&path["path"]).into()),
            port: port["port"].as_u64()?.try_into().ok()?,
            target: port["targetPort"].clone(),
            number: resolve(objects, service(object), &port["targetPort"]),
        })
    };
    let ingresses = objects.iter().filter(|it| kind(it) == "Ingress");
    let rules = ingresses.flat_map(|it| items(&it["spec"]["rules"]));
    rules
        .flat_map(|rule| items(&rule["http"]["paths"]).filter_map(|path| follow(rule, path)))
        .collect()
}

/// The number that a `targetPort` has in the pods of this service.
fn resolve(objects: &[Value], owner: &str, target: &Value) -> Option<u16> {
    let own = objects.iter().filter(|it| service(it) == owner);
    let mut ports = own.flat_map(containers).flat_map(|it| items(&it["ports"]));
    let named = ports.find(|it| it["name"] == *target);
    let number = named.map_or(target, |it| &it["containerPort"]);
    number.as_u64()?.try_into().ok()
}

/// The Service's port for each of the container's. A new one has the container's number, if that is free.
pub(super) fn service_ports(
    backend: &str,
    routes: &[Route],
    running: &[Entrance],
) -> BTreeMap<u16, u16> {
    let running = || running.iter().filter(|it| it.backend == backend);
    let mut chosen = BTreeMap::new();
    for likeness in [(true, true), (true, false), (false, true)] {
        for route in routes {
            let is_alike = |it: &&Entrance| {
                let has_place = it.place.0 == route.host && it.place.1 == route.path;
                (it.number == Some(route.port), has_place) == likeness
                    && !chosen.values().any(|port| *port == it.port)
            };
            if let Some(known) = running().find(is_alike) {
                chosen.entry(route.port).or_insert(known.port);
            }
        }
    }
    let mut taken: BTreeSet<_> = running().map(|it| it.port).collect();
    for route in routes {
        chosen.entry(route.port).or_insert_with(|| {
            let mut all = (route.port..=u16::MAX).chain(1..route.port);
            all.find(|it| taken.insert(*it)).unwrap_or(route.port)
        });
    }
    chosen
}

/// Unique in a pod that several services share.
pub(super) fn port_name(backend: &str, service_port: u16) -> String {
    format!("site-{}", short_hash(&format!("{backend}:{service_port}")))
}

/// The objects to apply until the pods of `live` are replaced. These lack a port's name if they are of release c41cf81e,
/// or if a route gets a port of its own, so such a port leads on to where its route is served.
pub fn bridged(wanted: &[Value], live: &[Value]) -> Vec<Value> {
    let (new, old, mut objects) = (entrances(wanted), entrances(live), wanted.to_vec());
    for entrance in new.iter().filter(|it| it.target.is_string()) {
        let mut old = old.iter().filter(|it| it.backend == entrance.backend);
        if old.clone().any(|it| it.target == entrance.target) {
            continue;
        }
        let same_port = old.clone().find(|it| it.port == entrance.port);
        let earlier = same_port.or_else(|| old.find(|it| it.place == entrance.place));
        let is_backend = |it: &Value| key(it) == ("Service", &entrance.backend);
        let owner = wanted.iter().find(|it| is_backend(it)).map_or("", service);
        let Some(Entrance { target, .. }) =
            earlier.filter(|it| resolve(wanted, owner, &it.target).is_some())
        else {
            continue;
        };
        for object in &mut objects {
            if is_backend(object) {
                let ports = object["spec"]["ports"].as_array_mut().into_iter().flatten();
                for port in ports.filter(|it| it["port"] == entrance.port) {
                    port["targetPort"] = target.clone();
                }
            } else if key(object) == ("NetworkPolicy", owner) {
                admit(object, &json!({"port": target, "protocol": TCP}));
            }
        }
    }
    objects
}

fn admit(policy: &mut Value, port: &Value) {
    let rules = policy["spec"]["ingress"].as_array_mut();
    let rules = rules.into_iter().flatten();
    for ports in rules.filter_map(|rule| rule.get_mut("ports")?.as_array_mut()) {
        if !ports.contains(port) {
            ports.push(port.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::labels::HOST;
    use super::super::tests::attempt_with;
    use super::*;
    use crate::file::Given;

    fn project(services: &Value, live: &[Value]) -> Vec<Value> {
        let given = Given {
            entrances: entrances(live),
            ..Given::default()
        };
        let project = attempt_with(json!({"services": services}), &[], &given);
        project.unwrap().objects
    }

    fn site(hosts: &str, live: &[Value]) -> Vec<Value> {
        project(&json!({"web": {"labels": {HOST: hosts}}}), live)
    }

    /// For each host, the port at which the routes of `applied` reach the pods of `pods`, if the policy admits that.
    fn reached(applied: &[Value], pods: &[Value]) -> Value {
        let policy = applied.iter().find(|it| kind(it) == "NetworkPolicy");
        let rules = items(&policy.unwrap()["spec"]["ingress"]);
        let open = rules.flat_map(|it| items(&it["ports"]));
        let open: Vec<_> = open.map(|it| resolve(pods, "web", &it["port"])).collect();
        let number = |it: &Entrance| resolve(pods, "web", &it.target);
        let all = entrances(applied);
        let numbers = all.iter().map(number);
        let admitted = numbers.map(|it| it.filter(|_| open.contains(&it)));
        admitted.map(|it| json!(it)).collect()
    }

    #[test]
    fn each_pod_gets_requests_at_its_own_port() {
        let old = site("a.test:80 b.test:81", &[]);
        for (hosts, expected) in [
            ("a.test:82 b.test:81", [82, 81]),
            ("a.test:91 b.test:90", [91, 90]),
        ] {
            let new = site(hosts, &old);
            assert_eq!(bridged(&new, &old), new);
            assert_eq!(reached(&new, &old), json!([80, 81]));
            assert_eq!(reached(&new, &new), json!(expected));
            assert_eq!(site(hosts, &new), new);
            let mut changed = new.iter().filter(|it| !old.contains(it));
            assert!(changed.all(|it| kind(it) == "Deployment"));
        }
    }

    #[test]
    fn pods_without_the_name_serve_until_they_are_replaced() {
        let both = site("a.test:80 b.test:80", &[]);
        let split = site("a.test:79 b.test:80", &both);
        assert_eq!(reached(&bridged(&split, &both), &both), json!([80, 80]));
        assert_eq!(reached(&split, &split), json!([79, 80]));

        let named = json!(port_name("web-site", 80)).to_string();
        let numbered = json!(both).to_string().replace(&named, "80");
        let mut released: Vec<Value> = serde_json::from_str(&numbered).unwrap();
        released.retain(|it| kind(it) != "Deployment");
        let new = site("a.test:81 b.test:81", &released);
        assert_eq!(reached(&new, &released), json!([null, null]));
        let meanwhile = bridged(&new, &released);
        assert_eq!(reached(&meanwhile, &released), json!([80, 80]));
    }

    #[test]
    fn services_in_one_pod_have_their_own_names_and_the_machines_network_has_none() {
        let pair = |web: &str, side: &str| {
            let side = json!({"labels": {HOST: side}, "network_mode": "service:web"});
            json!({"web": {"labels": {HOST: web}}, "side": side})
        };
        let old = project(&pair("a.test:80", "b.test:81"), &[]);
        let new = project(&pair("a.test:81", "b.test:80"), &old);
        assert_eq!(reached(&new, &old), json!([80, 81]));
        assert_eq!(reached(&new, &new), json!([81, 80]));

        let web = json!({"labels": {HOST: "a.test:8080"}, "network_mode": "host"});
        let on_host = project(&json!({"web": web}), &[]);
        assert_eq!(entrances(&on_host)[0].target, 8080);
    }
}
