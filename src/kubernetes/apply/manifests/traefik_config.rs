//! k3s' own Traefik gets its entry points' middlewares from a `HelmChartConfig`, which has no chart here and is skipped.

use kagero_resource::validate::ingress::global::has_entry_point_middlewares;
use serde_json::json;

use crate::{Object, text};

/// A ConfigMap that says that the skipped `config` has such middlewares, so that the nodes close Traefik's sites. It has
/// none of the values, which may be secret.
pub(super) fn access_rule(config: &Object) -> Option<Object> {
    let spec = &config.value()["spec"];
    let values = spec["values"].as_object().into_iter().flatten();
    let mut parts = values.map(|(key, value)| format!("{key}: {value}"));
    let has_rule = has_entry_point_middlewares(text(&spec["valuesContent"]))
        || parts.any(|part| has_entry_point_middlewares(&part));
    if config.reference.name != "traefik" || !has_rule {
        return None;
    }
    let metadata = json!({"name": "traefik-helmchartconfig", "namespace": "kube-system"});
    let data =
        json!({"rule": "entryPoints.*.http.middlewares are set in the HelmChartConfig traefik"});
    let object =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
    Some(Object::new(config.origin(), object).expect("it has a kind and a name"))
}

#[cfg(test)]
mod tests {
    use kagero_resource::validate::ingress::global::global_rules;

    use super::*;

    #[test]
    fn the_middlewares_of_an_entry_point_become_a_rule_that_the_nodes_see() {
        for (spec, is_rule) in [
            (
                json!({"valuesContent": "ports:\n  web:\n    middlewares: [a]"}),
                true,
            ),
            (
                json!({"values": {"ports": {"web": {"middlewares": ["a"]}}}}),
                true,
            ),
            (
                json!({"valuesContent": "ports:\n  web:\n    port: 80"}),
                false,
            ),
        ] {
            let config = json!({"apiVersion": "helm.cattle.io/v1", "kind": "HelmChartConfig",
                "metadata": {"name": "traefik"}, "spec": spec});
            let object = access_rule(&Object::new("a.yaml", config).unwrap());
            let rules = object.and_then(|it| global_rules(it.value().to_string().as_bytes()));
            assert_eq!(rules.is_some(), is_rule, "{spec}");
        }
    }
}
