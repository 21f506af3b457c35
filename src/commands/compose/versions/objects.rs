//! The objects of a version. Its files are only named: their names have the hash of their content. This file does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{Keys, Services};
use crate::json::{
    claims, containers, entries, is_workload, items, key, kind, name, pod_spec, service, template,
    text,
};
use crate::namespace::CLAIM;
use crate::power;
use crate::translate::REVISION_LABEL;

/// How the annotations begin that the cluster, `kubectl` or `restart` has added.
const ADDED_ANNOTATIONS: [&str; 5] = [
    "apply.kagero.dev/",
    "compose.kagero.dev/restarted-at",
    "deployment.kubernetes.io/",
    "deprecated.daemonset.",
    "kubectl.kubernetes.io/",
];

pub fn find<'a>(objects: &'a [Value], object: &Value) -> Option<&'a Value> {
    objects.iter().find(|it| key(it) == key(object))
}

pub fn workloads(objects: &[Value]) -> impl Iterator<Item = &Value> {
    objects.iter().filter(|it| is_workload(it))
}

/// The services that have a workload.
pub fn services(objects: &[Value]) -> Services {
    workloads(objects).map(|it| service(it).into()).collect()
}

/// The claims that these services mount.
pub fn claims_of(objects: &[Value], services: &Services) -> BTreeSet<String> {
    let users = workloads(objects).filter(|it| services.contains(service(it)));
    users.flat_map(claims).map(str::to_owned).collect()
}

/// The Secrets and ConfigMaps that the workloads mount.
pub fn files(objects: &[Value]) -> Keys {
    let volumes = workloads(objects).flat_map(|it| items(&pod_spec(it)["volumes"]));
    let named = volumes.flat_map(|volume| {
        [
            ("Secret", &volume["secret"]["secretName"]),
            ("ConfigMap", &volume["configMap"]["name"]),
        ]
    });
    let named = named.filter_map(|(kind, name)| Some((kind.into(), name.as_str()?.into())));
    named.collect()
}

/// The hash of a workload's pods.
pub fn revision(workload: &Value) -> &str {
    text(&template(workload)["metadata"]["labels"][REVISION_LABEL])
}

/// The version that has the objects of `new` for the services that it takes, and those of `old` for the others.
pub fn combined(old: &[Value], new: &[Value], takes: impl Fn(&str) -> bool) -> Vec<Value> {
    let is_shared = |object: &Value| service(object).is_empty();
    let taken = new.iter().filter(|it| is_shared(it) || takes(service(it)));
    let mut all: Vec<_> = taken.cloned().collect();
    let stays = |it: &&Value| kind(it) == CLAIM || !is_shared(it) && !takes(service(it));
    let kept = old.iter().filter(stays);
    let kept = kept
        .filter(|it| find(&all, it).is_none())
        .cloned()
        .collect::<Vec<_>>();
    all.extend(kept);
    let (mounted, files) = (claims_of(&all, &services(&all)), files(&all));
    all.retain(|object| match key(object) {
        ("Namespace", _) => false,
        (CLAIM, name) => mounted.contains(name),
        (kind @ ("Secret" | "ConfigMap"), name) => {
            !is_shared(object) && !files.contains(&(kind.into(), name.into()))
        }
        _ => true,
    });
    all
}

/// The services whose objects are not the same in both.
pub fn differing(one: &[Value], other: &[Value]) -> Services {
    let only_in = |one: &[Value], other: &[Value]| -> Services {
        let only = one.iter().filter(|it| find(other, it) != Some(it));
        let only = only.map(service).filter(|name| !name.is_empty());
        only.map(str::to_owned).collect()
    };
    &only_in(one, other) | &only_in(other, one)
}

/// For each service of both, what differs in it apart from its image. The words name no values, which may be secret.
pub fn differences(old: &[Value], new: &[Value]) -> BTreeMap<String, BTreeSet<String>> {
    const OF_CONTAINERS: [(&str, &str); 7] = [
        ("env", "variables"),
        ("command", "entrypoint"),
        ("args", "command"),
        ("ports", "ports"),
        ("resources", "resources"),
        ("readinessProbe", "healthcheck"),
        ("volumeMounts", "files or volumes"),
    ];
    const OF_PODS: [(&str, &str); 3] = [
        ("volumes", "files or volumes"),
        ("affinity", "machines"),
        ("nodeSelector", "machines"),
    ];
    let (mut found, both) = (
        BTreeMap::<_, BTreeSet<_>>::new(),
        &services(old) & &services(new),
    );
    let pairs = new.iter().map(|it| (it, find(old, it)));
    let gone = old.iter().filter(|it| find(new, it).is_none());
    for (object, other) in pairs.chain(gone.map(|it| (it, None))) {
        let words = match other {
            _ if other == Some(object) || !both.contains(service(object)) => continue,
            Some(other) if is_workload(object) => {
                let of_containers = OF_CONTAINERS.iter().filter(|(field, _)| {
                    let own = containers(object).map(|it| &it[field]);
                    own.zip(containers(other))
                        .any(|(own, it)| disagree(own, &it[field]))
                });
                let of_pods = OF_PODS.iter().filter(|(field, _)| {
                    disagree(&pod_spec(object)[field], &pod_spec(other)[field])
                });
                let replicas = disagree(&object["spec"]["replicas"], &other["spec"]["replicas"])
                    .then_some("replicas");
                of_containers
                    .chain(of_pods)
                    .map(|(_, word)| *word)
                    .chain(replicas)
                    .collect()
            }
            Some(other) if !disagree(object, other) => continue,
            _ => vec![kind(object)],
        };
        let all = found.entry(service(object).to_owned()).or_default();
        all.extend(words.into_iter().map(str::to_owned));
    }
    found
}

/// A field that only one of two objects has does not count: a version that was taken from the cluster has its defaults.
fn disagree(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Object(one), Value::Object(other)) => {
            let mut shared = one
                .iter()
                .filter_map(|(key, it)| Some((it, other.get(key)?)));
            shared.any(|(one, other)| disagree(one, other))
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() != other.len()
                || one
                    .iter()
                    .zip(other)
                    .any(|(one, other)| disagree(one, other))
        }
        (Value::Null, Value::Object(fields)) | (Value::Object(fields), Value::Null) => {
            !fields.is_empty()
        }
        _ => one != other,
    }
}

/// An object of the cluster as `up` would apply it.
pub fn as_applied(live: &Value, api_version: &str) -> Value {
    let metadata = &live["metadata"];
    let mut object =
        json!({"apiVersion": api_version, "kind": live["kind"], "metadata": {"name": name(live)}});
    for field in ["labels", "annotations"] {
        object["metadata"][field] = json!(metadata[field].as_object().cloned().unwrap_or_default());
    }
    for (field, value) in entries(live) {
        if ["spec", "data", "binaryData", "type"].contains(&field.as_str()) {
            object[field] = value.clone();
        }
    }
    if power::is_stopped(live) {
        let start = power::switch(live, Some(power::replicas_before_stop(live)));
        json_patch::merge(&mut object, &start);
    }
    let mut retain = |path: &str, stays: &dyn Fn(&str) -> bool| {
        if let Some(Value::Object(fields)) = object.pointer_mut(path) {
            fields.retain(|key, _| stays(key));
        }
    };
    for path in [
        "/metadata/annotations",
        "/spec/template/metadata/annotations",
    ] {
        retain(path, &|key| {
            !ADDED_ANNOTATIONS.iter().any(|it| key.starts_with(it))
        });
    }
    if kind(live) == CLAIM {
        retain("/spec", &|key| matches!(key, "accessModes" | "resources"));
        retain("/metadata/annotations", &|key| {
            key.starts_with("compose.kagero.dev/")
        });
    } else if kind(live) == "Service" && live["spec"]["clusterIP"] != "None" {
        retain("/spec", &|key| {
            !matches!(key, "clusterIP" | "clusterIPs" | "healthCheckNodePort")
        });
        for index in 0..items(&live["spec"]["ports"]).len() {
            retain(&format!("/spec/ports/{index}"), &|key| key != "nodePort");
        }
    }
    object
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::translate::SERVICE_LABEL;

    pub fn object(kind: &str, name: &str, service: &str) -> Value {
        json!({"kind": kind, "metadata": {"name": name, "labels": {SERVICE_LABEL: service}}})
    }

    /// Its pods mount a claim of its name, and a Secret with the name of the revision.
    pub fn deployment(name: &str, revision: &str) -> Value {
        let mut object = object("Deployment", name, name);
        let volumes = json!([{"secret": {"secretName": revision}}, {"persistentVolumeClaim": {"claimName": name}}]);
        let template = json!({"metadata": {"labels": {REVISION_LABEL: revision}}, "spec": {"volumes": volumes}});
        object["spec"] = json!({"replicas": 2, "template": template});
        object
    }

    #[test]
    fn a_version_keeps_what_the_command_has_left_alone_and_only_names_its_files() {
        let old = [
            deployment("web", "w1"),
            deployment("wiki", "k1"),
            deployment("gone", "g1"),
            object(CLAIM, "wiki", ""),
            object(CLAIM, "gone", ""),
        ];
        let new = [
            object("Namespace", "shop", ""),
            object("Secret", "w2", ""),
            object("Secret", "web-site-users", "web"),
            deployment("web", "w2"),
        ];
        let version = combined(&old, &new, |service| service != "wiki");
        assert_eq!(
            version,
            [&new[2], &new[3], &old[1], &old[3]].map(Value::clone)
        );
        assert!(files(&version).iter().map(|it| &it.1).eq(["k1", "w2"]));
        assert!(differing(&old, &version).iter().eq(["gone", "web"]));
    }

    #[test]
    fn differences_are_named_without_their_values() {
        let old = [
            deployment("web", "w1"),
            deployment("db", "d1"),
            object("Ingress", "web", "web"),
        ];
        let mut new = [
            deployment("web", "w2"),
            deployment("db", "d1"),
            deployment("added", "a1"),
        ];
        new[0]["spec"]["template"]["spec"]["containers"] =
            json!([{"env": [{"name": "A", "value": "secret"}]}]);
        let mut old = old.to_vec();
        old[0]["spec"]["template"]["spec"]["containers"] = json!([{}]);
        old[1]["spec"]["template"]["spec"]["volumes"][0]["secret"]["defaultMode"] = 420.into();
        let expected = json!({"db": [], "web": ["Ingress", "files or volumes", "variables"]});
        assert_eq!(json!(differences(&old, &new)), expected);
    }

    #[test]
    fn what_runs_is_recorded_without_its_stop_and_its_addresses() {
        let applied = deployment("web", "w1");
        let mut live = applied.clone();
        json_patch::merge(&mut live, &power::switch(&applied, None));
        live["metadata"]["annotations"]["deployment.kubernetes.io/revision"] = "3".into();
        let recorded = as_applied(&live, "apps/v1");
        assert_eq!(recorded["spec"], applied["spec"]);
        assert_eq!(recorded["metadata"]["annotations"], json!({}));

        let mut live = object("Service", "web", "web");
        live["spec"] = json!({"clusterIP": "10.0.0.9", "ports": [{"port": 80, "nodePort": 30000}]});
        assert_eq!(
            as_applied(&live, "v1")["spec"],
            json!({"ports": [{"port": 80}]})
        );
    }
}
