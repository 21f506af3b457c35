//! Collects the objects, and makes their names.

use std::collections::BTreeSet;

use kagero_resource::cache::sleep::SLEEP_AFTER;
use kagero_resource::request::names::qualified_name_error;
use serde_json::{Value, json};

use super::field::is_blank;
use super::tree::digest;
use super::{External, Field, SERVICE_LABEL, Service};

/// The kinds and their API versions, in the order in which they are applied.
const KINDS: [(&str, &str); 10] = [
    ("NetworkPolicy", "networking.k8s.io/v1"),
    ("ConfigMap", "v1"),
    ("Secret", "v1"),
    ("PersistentVolumeClaim", "v1"),
    ("Service", "v1"),
    ("Ingress", "networking.k8s.io/v1"),
    ("Job", "batch/v1"),
    ("CronJob", "batch/v1"),
    ("DaemonSet", "apps/v1"),
    ("Deployment", "apps/v1"),
];
/// Leaves room in a DNS label for a hyphen and a [`short_hash`].
pub const NAME_BYTES_MAX: usize = 54;

/// No two objects have the same kind and name.
pub struct Output {
    pub namespace: String,
    /// Each with the path of the key that asked for it.
    objects: Vec<(String, Value)>,
    external: BTreeSet<External>,
}

impl Output {
    pub fn new(namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            objects: Vec::new(),
            external: BTreeSet::new(),
        }
    }

    /// Adds an object, unless the same is there. Refuses `origin` if another object has the name.
    pub fn add(&mut self, origin: &Field<'_>, kind: &str, name: &str, mut object: Value) {
        object["apiVersion"] = KINDS[rank(kind)].1.into();
        object["kind"] = kind.into();
        object["metadata"]["name"] = name.into();
        object["metadata"]["namespace"] = json!(self.namespace);
        remove_blanks(&mut object);
        let mut objects = self.objects.iter();
        match objects.find(|(_, other)| other["kind"] == kind && other["metadata"]["name"] == name)
        {
            None => self.objects.push((origin.path.clone(), object)),
            Some((_, other)) if *other == object => {}
            Some((path, _)) => origin.refuse(format!(
                "needs the {kind} {name:?}, and so does {path}; rename one of them"
            )),
        }
    }

    /// Adds a Service for the pods of `service`.
    pub fn add_service(
        &mut self,
        origin: &Field<'_>,
        name: &str,
        service: &Service<'_>,
        spec: Value,
    ) {
        self.add(origin, "Service", name, selecting(service, spec));
    }

    pub fn add_external(&mut self, origin: &Field<'_>, kind: &'static str, name: &str) {
        self.external.insert(External {
            path: origin.path.clone(),
            kind,
            name: name.to_owned(),
        });
    }

    pub fn finish(self) -> (Vec<Value>, Vec<External>) {
        let mut objects: Vec<_> = self.objects.into_iter().map(|(_, object)| object).collect();
        objects.sort_by_key(|object| object["kind"].as_str().map(rank));
        objects.insert(
            0,
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.namespace}}),
        );
        (objects, self.external.into_iter().collect())
    }
}

/// A Service for the pods of `service`, without a name.
pub fn selecting(service: &Service<'_>, mut spec: Value) -> Value {
    spec["selector"][SERVICE_LABEL] = json!(service.pod_name);
    json!({"metadata": service.metadata(), "spec": spec})
}

fn rank(kind: &str) -> usize {
    KINDS
        .iter()
        .position(|(known, _)| *known == kind)
        .expect("the table has each kind that is made")
}

pub fn remove_blanks(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_blanks),
        Value::Object(entries) => entries.retain(|key, value| {
            remove_blanks(value);
            let means_something =
                value.is_object() && ["emptyDir", "namespaceSelector"].contains(&key.as_str());
            means_something || !is_blank(value)
        }),
        _ => {}
    }
}

/// Appends to a list that may be absent.
pub fn push(list: &mut Value, item: Value) {
    match list {
        Value::Array(items) => items.push(item),
        absent => *absent = json!([item]),
    }
}

pub fn short_hash(text: &str) -> String {
    format!("{:08x}", digest(text.as_bytes()) as u32)
}

/// The DNS label that is closest to `text`.
pub fn dns_label(text: &str) -> String {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    let label = words.join("-").to_ascii_lowercase();
    match label.len() {
        0 => short_hash(text),
        1..=63 => label,
        _ => format!("{}-{}", &label[..NAME_BYTES_MAX], short_hash(text)),
    }
}

/// Docker's labels take any text, so they become annotations.
pub fn annotate(metadata: &mut Value, labels: &Field<'_>) {
    for (key, value) in labels.entries() {
        if key.starts_with(super::traefik::PREFIX)
            || super::labels::OF_SITES.contains(&key)
            || key == SLEEP_AFTER
        {
            continue;
        }
        if qualified_name_error(key).is_some() {
            value.warn("is left out, because an annotation cannot have this name");
        } else {
            metadata["annotations"][key] = value.text().unwrap_or_default().into();
        }
    }
}

/// A size as the API writes it.
pub fn quantity(bytes: u64) -> String {
    let units = [(30, "Gi"), (20, "Mi"), (10, "Ki")];
    let unit = units
        .into_iter()
        .find(|(bits, _)| bytes.trailing_zeros() >= *bits);
    let (bits, unit) = unit.unwrap_or_default();
    format!("{}{unit}", bytes >> bits)
}
