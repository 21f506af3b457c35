//! Carries the fields of a pod's spec that the types of `k8s-openapi` lack (`later` in the table) through those types.
//!
//! Before an object is decoded, its pod spec gets a placeholder for each such field: an item of `resourceClaims`, whose
//! name is the field's path and whose `resourceClaimName` is its JSON. Controllers copy, compare and hash placeholders
//! with the rest of a template, and nodes receive them with their pods. Before a write, the fields are restored.
//!
//! A path names containers and volumes, and numbers the items of other lists: `/containers/web/env/0/valueFrom/fileKeyRef`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::LazyLock;

use k8s_openapi::api::core::v1::PodSpec;
use memchr::memmem;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::cursor::Cursor;
use super::{Leaf, Merge, Shape, Type};
use crate::plan::codec::locate;

const PLACEHOLDERS: &str = "resourceClaims";
const CONTENT: &str = "resourceClaimName";
/// The fields that lead from an object to its pod spec.
const HOLDERS: [&str; 4] = ["data", "jobTemplate", "spec", "template"];
/// The longest way, which is in a CronJob.
const HOLDERS_MAX: usize = 5;
/// `pod_certificate/carrier.rs` carries it, in the form that the nodes of earlier releases know.
const CARRIED_ELSEWHERE: &str = "podCertificate";

static POD_SPEC: LazyLock<&Type> =
    LazyLock::new(|| super::find("api.core.v1.PodSpec").expect("the table has pods"));

/// A later field of a pod's spec itself.
pub fn of_pod<T: DeserializeOwned>(spec: &PodSpec, field: &str) -> Option<T> {
    let (_, text) = placeholders(spec).find(|(path, _)| *path == field)?;
    serde_json::from_str(text).ok()
}

/// The JSON of each later field in a container of any kind, by its path there.
pub fn of_container<'a>(spec: &'a PodSpec, name: &str) -> BTreeMap<&'a str, &'a str> {
    let in_container = |(path, text): (&'a str, &'a str)| {
        let (list, rest) = path.split_once('/')?;
        let (item, rest) = rest.split_once('/')?;
        let is_container = ["containers", "initContainers", "ephemeralContainers"].contains(&list);
        (is_container && item == name).then_some((rest, text))
    };
    placeholders(spec).filter_map(in_container).collect()
}

/// Each path without its first slash, which no real claim has in its name, and the JSON of its field.
fn placeholders(spec: &PodSpec) -> impl Iterator<Item = (&str, &str)> {
    spec.resource_claims.iter().flatten().filter_map(|claim| {
        let path = claim.name.strip_prefix('/')?;
        Some((path, claim.resource_claim_name.as_deref()?))
    })
}

/// Adds the placeholders to a stored object. The fields themselves stay, because the decoder skips them.
pub(crate) fn insert_placeholders(json: &[u8]) -> Cow<'_, [u8]> {
    static CONTAINERS: LazyLock<memmem::Finder<'_>> =
        LazyLock::new(|| memmem::Finder::new(br#""containers":["#));
    let Some(start) = CONTAINERS.find(json).and_then(|_| find_pod_spec(json)) else {
        return Cow::Borrowed(json);
    };
    let mut search = Search {
        cursor: Cursor { json, at: start },
        found: Vec::new(),
    };
    search.object(*POD_SPEC);
    if search.found.is_empty() {
        return Cow::Borrowed(json);
    }
    let placeholder = |(path, text): &(String, &[u8])| {
        json!({"name": path, CONTENT: String::from_utf8_lossy(text)}).to_string()
    };
    let items: Vec<String> = search.found.iter().map(placeholder).collect();
    let items = items.join(",");
    let real_claims = locate(&json[start..], &[PLACEHOLDERS]).filter(|list| list.len() > 2);
    let (at, text) = match real_claims {
        Some(list) => (start + list.start + 1, format!("{items},")),
        None => (start + 1, format!(r#""{PLACEHOLDERS}":[{items}],"#)),
    };
    Cow::Owned([&json[..at], text.as_bytes(), &json[at..]].concat())
}

/// Where the pod spec of a pod, a workload or a revision begins.
fn find_pod_spec(json: &[u8]) -> Option<usize> {
    let mut cursor = Cursor::new(json);
    for _ in 0..=HOLDERS_MAX {
        cursor.enter(b'{').then_some(())?;
        let start = cursor.at - 1;
        loop {
            match cursor.next_key()? {
                b"containers" => return Some(start),
                key if HOLDERS.iter().any(|name| name.as_bytes() == key) => break,
                _ => _ = cursor.skip(),
            }
        }
    }
    None
}

/// One pass over the text of a pod spec.
struct Search<'a> {
    cursor: Cursor<'a>,
    /// Each path grows at its beginning, on the way back from the field.
    found: Vec<(String, &'a [u8])>,
}

impl Search<'_> {
    fn object(&mut self, ty: &Type) {
        if !self.cursor.enter(b'{') {
            return;
        }
        while let Some(key) = self.cursor.next_key() {
            let Some(index) = ty.position(key) else {
                self.cursor.skip();
                continue;
            };
            let (field, known_count) = (&ty.fields[index], self.found.len());
            match field.shape {
                _ if ty.flags.later.has(index) && field.name != CARRIED_ELSEWHERE => {
                    self.found.push((String::new(), self.cursor.skip()));
                }
                Shape::One(Leaf::Object(id)) => self.object(id.get()),
                Shape::List(Leaf::Object(id)) => {
                    let has_names =
                        ty.index == POD_SPEC.index && field.merge == Merge::Objects("name");
                    self.list(id.get(), has_names);
                }
                _ => _ = self.cursor.skip(),
            }
            self.prefix(known_count, &field.name);
        }
        self.cursor.leave();
    }

    fn list(&mut self, ty: &Type, has_names: bool) {
        if !self.cursor.enter(b'[') {
            return;
        }
        let mut index = 0;
        while self.cursor.has_item() {
            let (item, known_count) = (&self.cursor.json[self.cursor.at..], self.found.len());
            self.object(ty);
            if has_names && self.found.len() > known_count {
                let name = locate(item, &["name"]);
                let name = name.and_then(|range| serde_json::from_slice::<&str>(&item[range]).ok());
                self.prefix(known_count, &name.unwrap_or_default());
            } else {
                self.prefix(known_count, &index);
            }
            index += 1;
        }
        self.cursor.leave();
    }

    fn prefix(&mut self, known_count: usize, step: &dyn Display) {
        for (path, _) in &mut self.found[known_count..] {
            *path = format!("/{step}{path}");
        }
    }
}

/// The reverse of [`insert_placeholders`]. A field goes with its volume, if a controller has replaced that.
pub(crate) fn restore(object: &mut Value) {
    let Some(spec) = pod_spec_mut(object) else {
        return;
    };
    let is_placeholder =
        |claim: &Value| claim["name"].as_str().is_some_and(|it| it.starts_with('/'));
    let list = spec.get_mut(PLACEHOLDERS).filter(|list| {
        list.as_array()
            .is_some_and(|all| all.iter().any(is_placeholder))
    });
    let Some(Value::Array(mut claims)) = list.map(Value::take) else {
        return;
    };
    claims.retain(|claim| {
        let path = claim["name"].as_str().and_then(|it| it.strip_prefix('/'));
        let (Some(path), Some(text)) = (path, claim[CONTENT].as_str()) else {
            return true;
        };
        let mut steps = path.split('/');
        let name = steps.next_back().unwrap_or_default();
        let holder = steps.enumerate().try_fold(&mut *spec, step_into);
        if let (Some(Value::Object(holder)), Ok(value)) = (holder, serde_json::from_str(text)) {
            holder.insert(name.to_owned(), value);
        }
        false
    });
    if claims.is_empty() {
        super::json::remove(spec, PLACEHOLDERS);
    } else {
        spec[PLACEHOLDERS] = claims.into();
    }
}

fn step_into<'a>(value: &'a mut Value, (depth, step): (usize, &str)) -> Option<&'a mut Value> {
    match value {
        Value::Array(items) => {
            let index = match depth {
                1 => items.iter().position(|item| item["name"] == step),
                _ => step.parse().ok(),
            };
            items.get_mut(index?)
        }
        Value::Object(members) => members.get_mut(step),
        _ => None,
    }
}

fn pod_spec_mut(object: &mut Value) -> Option<&mut Value> {
    if object.get("containers").is_some() {
        return Some(object);
    }
    let holder = HOLDERS.into_iter().find(|name| object[*name].is_object())?;
    pod_spec_mut(object.get_mut(holder)?)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::Deployment;
    use k8s_openapi::api::batch::v1::CronJob;
    use k8s_openapi::api::core::v1::Pod;
    use serde::Serialize;

    use super::*;
    use crate::cache::Decode;
    use crate::pod_certificate::carrier::restore_sources;

    /// An object with every field that the table has for its type.
    fn sample(ty: &Type) -> Value {
        let leaf = |leaf| match leaf {
            Leaf::Object(id) => sample(id.get()),
            Leaf::Bool => json!(true),
            Leaf::Int32 | Leaf::Int64 => json!(1),
            _ => json!("1"),
        };
        let fields = ty.fields().iter();
        let fields = fields.filter(|it| !["metadata", CARRIED_ELSEWHERE].contains(&it.name));
        let members = fields.map(|field| match field.shape {
            Shape::One(one) => (field.name, leaf(one)),
            Shape::List(item) => (field.name, json!([leaf(item)])),
            _ => (field.name, json!({"k": "1"})),
        });
        members.collect()
    }

    fn round_trip<T: Decode + Serialize>(object: &Value) -> Value {
        let mut encoded = json!(T::decode(&object.to_string().into()).unwrap());
        restore_sources(&mut encoded);
        encoded
    }

    #[test]
    fn no_field_of_a_pod_spec_is_lost_in_the_typed_form() {
        let with_claims = sample(*POD_SPEC);
        let mut without = with_claims.clone();
        crate::schema::json::remove(&mut without, PLACEHOLDERS);
        for spec in [with_claims, without] {
            let pod = json!({ "spec": spec });
            assert_eq!(round_trip::<Pod>(&pod)["spec"], spec);
            let workload = json!({"spec": {"selector": {}, "template": pod}});
            assert_eq!(round_trip::<Deployment>(&workload)["spec"]["template"], pod);
            let cron_job = round_trip::<CronJob>(&json!({"spec": {"jobTemplate": workload}}));
            assert_eq!(cron_job["spec"]["jobTemplate"], workload);
        }
    }

    /// Otherwise an upgrade would change the hashes of templates.
    #[test]
    fn a_spec_of_an_earlier_release_gets_no_placeholder() {
        let container = json!({"name": "c", "ports": [{"protocol": "TCP"}]});
        let volume = json!({"name": "v", "projected": {"sources": [{"podCertificate": {}}]}});
        let pod = json!({"spec": {"containers": [container], "volumes": [volume]}}).to_string();
        assert_eq!(&*insert_placeholders(pod.as_bytes()), pod.as_bytes());
    }

    #[test]
    fn a_field_stays_with_its_volume() {
        let volumes =
            json!([{"name": "a", "emptyDir": {"mode": 1}}, {"name": "b", "emptyDir": {"mode": 2}}]);
        let pod = json!({"spec": {"containers": [], "volumes": volumes}});
        let mut typed = json!(Pod::decode(&pod.to_string().into()).unwrap());
        typed["spec"]["volumes"].as_array_mut().unwrap().remove(0);
        restore(&mut typed);
        assert_eq!(
            typed["spec"],
            json!({"containers": [], "volumes": [volumes[1]]})
        );
    }
}
