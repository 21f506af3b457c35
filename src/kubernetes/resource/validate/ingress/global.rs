//! Finds the access rules that an Ingress controller's own configuration has for all its sites. Kagero enforces none.

use std::collections::BTreeMap;

use memchr::memmem;
use serde::Deserialize;
use serde_json::Value;

use super::access::snippet_may_restrict;
use crate::schema::json::items;

/// The kinds that may have such a rule, each with the prefix of its keys in the store.
pub const CONFIGURATIONS: [(&str, &str); 3] = [
    ("ConfigMap", "configmaps/"),
    ("Deployment", "deployments.apps/"),
    ("DaemonSet", "daemonsets.apps/"),
];
/// Parts of the names of ingress-nginx's ConfigMap, in its chart, its manifests, RKE2 and MicroK8s.
const NGINX_NAMES: [&str; 4] = [
    "ingress-nginx",
    "nginx-ingress",
    "nginx-configuration",
    "nginx-load-balancer",
];
/// The directives that keep clients out in the block `http`, where most are about formats, maps and caches.
const HTTP_RULES: [&str; 5] = [
    "deny",
    "auth_basic",
    "auth_request",
    "ssl_verify_client",
    "access_by_lua",
];

/// An Ingress controller whose configuration Kagero reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Controller {
    /// ingress-nginx.
    Nginx,
    /// Traefik.
    Traefik,
}

impl Controller {
    /// The controller that the name of a class, or its `spec.controller`, suggests.
    pub fn named_in(text: &str) -> Option<Self> {
        let all = [("nginx", Self::Nginx), ("traefik", Self::Traefik)];
        let found = all.into_iter().find(|(word, _)| text.contains(word));
        found.map(|(_, controller)| controller)
    }
}

/// What a [`GlobalRule`] does. An Ingress' own rule of the same kind takes the place of the first three.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restriction {
    /// Only some addresses get in.
    Allowlist,
    /// Some addresses do not.
    Denylist,
    /// Another server decides.
    Login,
    /// Anything else.
    Other,
}

/// One such rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GlobalRule {
    /// Whose it is.
    pub controller: Controller,
    /// What it does.
    pub restriction: Restriction,
    /// What users know it by.
    pub name: String,
}

/// Whether a rule in this namespace counts for all namespaces. `plan/reach.rs` says who may write one there.
pub fn is_controllers_namespace(name: &str) -> bool {
    matches!(name, "kube-system" | "nginx") || name.contains("ingress") || name.contains("traefik")
}

#[derive(Deserialize)]
struct Head {
    metadata: Metadata,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    name: String,
    namespace: String,
    labels: BTreeMap<String, String>,
}

/// The rules in a stored object of one of the [`CONFIGURATIONS`]; `None` if it has none.
pub fn global_rules(json: &[u8]) -> Option<Vec<GlobalRule>> {
    let mut words = ["nginx", "ingress", "traefik"].into_iter();
    words.find(|word| memmem::find(json, word.as_bytes()).is_some())?;
    let meta = serde_json::from_slice::<Head>(json).ok()?.metadata;
    let labels = ["app.kubernetes.io/name", "app"].map(|it| meta.labels.get(it));
    let is_named = |part: &str| {
        let mut names = labels.iter().flatten();
        meta.name.contains(part) || names.any(|name| name.contains(part))
    };
    let is_nginx = NGINX_NAMES.into_iter().any(is_named) || meta.namespace.contains("ingress");
    let is_traefik = is_named("traefik") || meta.namespace.contains("traefik");
    let object: Value = (is_nginx || is_traefik).then(|| serde_json::from_slice(json).ok())??;
    let data = object["data"].as_object().into_iter().flatten();
    let data = data.filter_map(|(key, value)| Some((key, value.as_str()?)));
    let of_nginx = data.clone().filter(|_| is_nginx);
    let mut rules: Vec<_> = of_nginx
        .filter_map(|(key, value)| {
            Some(GlobalRule {
                controller: Controller::Nginx,
                restriction: nginx_restriction(key, value.trim())?,
                name: key.clone(),
            })
        })
        .collect();
    let mut settings = data.map(|(_, text)| text).chain(arguments(&object));
    if is_traefik && settings.any(has_entry_point_middlewares) {
        rules.push(GlobalRule {
            controller: Controller::Traefik,
            restriction: Restriction::Other,
            name: "middlewares for an entry point".to_owned(),
        });
    }
    (!rules.is_empty()).then_some(rules)
}

/// The arguments of a workload's containers, and the names of their variables.
fn arguments(workload: &Value) -> impl Iterator<Item = &str> {
    let containers = items(&workload["spec"]["template"]["spec"]["containers"]);
    let words = containers.iter().flat_map(|it| {
        let variables = items(&it["env"]).iter().map(|variable| &variable["name"]);
        let words = items(&it["command"]).iter().chain(items(&it["args"]));
        words.chain(variables)
    });
    words.filter_map(Value::as_str)
}

fn nginx_restriction(key: &str, value: &str) -> Option<Restriction> {
    let restricts = match key {
        _ if value.is_empty() => false,
        "whitelist-source-range" | "allowlist-source-range" => {
            let is_open = value.split(',').any(|range| range.trim() == "0.0.0.0/0");
            return (!is_open).then_some(Restriction::Allowlist);
        }
        "denylist-source-range" => return Some(Restriction::Denylist),
        "global-auth-url" => return Some(Restriction::Login),
        "block-cidrs" | "block-user-agents" | "block-referers" | "plugins" => true,
        "enable-modsecurity" => !matches!(&*value.to_ascii_lowercase(), "false" | "f" | "0"),
        "server-snippet" | "location-snippet" | "server-snippets" | "location-snippets" => {
            snippet_may_restrict(value)
        }
        "http-snippet" | "http-snippets" => {
            let mut directives = value.split([';', '{', '}', '\n']).map(str::trim_start);
            directives.any(|it| HTTP_RULES.iter().any(|rule| it.starts_with(rule)))
        }
        _ => false,
    };
    restricts.then_some(Restriction::Other)
}

/// Whether Traefik's static configuration gives middlewares to an entry point. The text is a flag, a variable, a file in
/// YAML or TOML, or the values of its chart.
pub fn has_entry_point_middlewares(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let uncommented = text.lines().filter_map(|line| line.split('#').next());
    let lines = uncommented.filter(|line| !matches!(line.trim(), "" | "---" | "{" | "}"));
    let indent = |line: &str| line.len() - line.trim_start().len();
    let top = lines.clone().map(indent).min();
    let mut is_about_entry_points = false;
    for line in lines {
        let words = line.trim_start_matches([' ', '\t', '[', '"']);
        let is_table = line.trim_start().starts_with('[');
        if is_table || Some(indent(line)) == top && !line.contains('=') {
            is_about_entry_points = words.starts_with("entrypoints") || words.starts_with("ports");
        }
        let is_empty = |rest: &str| {
            let value = rest.trim_start_matches(['"', ':', '=', ' ']);
            value.starts_with("[]") || value.starts_with("null")
        };
        let mut lists = line.split("middlewares").skip(1);
        if (is_about_entry_points || line.contains("entrypoints.") || line.contains("entrypoints_"))
            && lists.any(|rest| !is_empty(rest))
        {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn restrictions(namespace: &str, name: &str, mut object: Value) -> Vec<Restriction> {
        object["metadata"] = json!({"namespace": namespace, "name": name});
        let rules = global_rules(object.to_string().as_bytes()).unwrap_or_default();
        rules.iter().map(|rule| rule.restriction).collect()
    }

    #[test]
    fn the_access_rules_of_ingress_nginx_are_told_from_its_other_settings() {
        use Restriction::{Allowlist, Denylist, Login, Other};
        for (key, value, expected) in [
            ("whitelist-source-range", "10.0.0.0/8", Some(Allowlist)),
            ("whitelist-source-range", "0.0.0.0/0, ::/0", None),
            ("whitelist-source-range", " ", None),
            ("denylist-source-range", "10.0.0.0/8", Some(Denylist)),
            ("global-auth-url", "http://sso/check", Some(Login)),
            ("block-cidrs", "10.0.0.0/8", Some(Other)),
            ("enable-modsecurity", "true", Some(Other)),
            ("enable-modsecurity", "false", None),
            ("server-snippet", "deny all;", Some(Other)),
            ("server-snippet", "add_header A b;", None),
            ("http-snippet", "allow 10.0.0.0/8; deny all;", Some(Other)),
            ("http-snippet", "map $a $b { default 1; }", None),
            ("proxy-real-ip-cidr", "10.0.0.0/8", None),
            ("allow-snippet-annotations", "true", None),
        ] {
            let data = json!({"data": {key: value}});
            let found = restrictions("a", "x-ingress-nginx-controller", data.clone());
            assert_eq!(found, Vec::from_iter(expected), "{key}: {value}");
            assert_eq!(restrictions("a", "nginx-site", data), []);
        }
    }

    #[test]
    fn middlewares_count_only_at_an_entry_point() {
        for (text, expected) in [
            ("--entryPoints.web.http.middlewares=a@file", true),
            ("TRAEFIK_ENTRYPOINTS_WEB_HTTP_MIDDLEWARES", true),
            (
                "entryPoints:\n  web:\n    http:\n      middlewares:\n      - a",
                true,
            ),
            ("[entryPoints.web.http]\nmiddlewares = [\"a\"]", true),
            ("  ports:\n    web:\n      middlewares: [a]", true),
            (
                "additionalArguments:\n- --entrypoints.web.http.middlewares=a",
                true,
            ),
            ("ports:\n  web:\n    middlewares: []", false),
            ("ports:\n  web:\n    # middlewares: [a]", false),
            (
                "entryPoints:\n  web: {}\nhttp:\n  middlewares:\n    a: {}",
                false,
            ),
            ("[entryPoints.web]\n[http.middlewares.a]", false),
        ] {
            let containers = json!([{"args": [text]}]);
            let workload = json!({"spec": {"template": {"spec": {"containers": containers}}}});
            for object in [json!({"data": {"traefik.yml": text}}), workload] {
                let found = restrictions("kube-system", "traefik", object);
                assert_eq!(!found.is_empty(), expected, "{text}");
            }
        }
    }
}
