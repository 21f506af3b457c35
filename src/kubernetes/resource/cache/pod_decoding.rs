//! Decodes the pods that enter the cache.
//!
//! Most of a pod is its spec. Apart from the node's name, that usually equals the spec of the pod's previous version or
//! of a sibling, and to copy it is much faster than to parse it.

use k8s_openapi::api::core::v1::Pod;
use kagero_store::Record;
use serde_json::Value;

use super::{ObjectKey, Table, decode};
use crate::plan::codec::{locate, mentions, replace};

/// Gives the same result as [`decode`].
pub(super) fn decode_pod(
    pods: &Table<Pod>,
    key: &ObjectKey,
    record: &Record,
) -> Result<Pod, serde_json::Error> {
    let model = pods
        .entries_near(key)
        .find(|(other, entry)| *other == key || entry.is_decoded() && stem(other) == stem(key));
    let pod = model.and_then(|(_, model)| with_spec_of(model.object(), model.json()?, record));
    pod.map_or_else(|| decode(record), Ok)
}

/// What the names of siblings share.
fn stem(key: &ObjectKey) -> &str {
    key.name.rsplit_once('-').map_or("", |(stem, _)| stem)
}

/// `None` if the specs differ in more than the node's name, or the record is unreadable.
fn with_spec_of(model: &Pod, model_json: &[u8], record: &Record) -> Option<Pod> {
    let range = locate(&record.value, &["spec"])?;
    let (spec, node_name) = split_off_node_name(&record.value[range.clone()])?;
    let (model_spec, _) = split_off_node_name(&model_json[locate(model_json, &["spec"])?])?;
    if spec != model_spec {
        return None;
    }
    let value = replace(&record.value, range, &Value::Null);
    let mut pod: Pod = decode(&Record { value, ..*record }).ok()?;
    pod.spec.clone_from(&model.spec);
    pod.spec.as_mut()?.node_name = node_name;
    Some(pod)
}

/// A spec's JSON without `nodeName`, and the value of that field.
fn split_off_node_name(spec: &[u8]) -> Option<(Vec<u8>, Option<String>)> {
    if !mentions(spec, "nodeName") {
        return Some((spec.to_vec(), None));
    }
    let name = locate(spec, &["nodeName"])?;
    let before = spec[..name.start].strip_suffix(br#","nodeName":"#)?;
    let rest = [before, &spec[name.end..]].concat();
    Some((rest, serde_json::from_slice(&spec[name]).ok()?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::plan::codec::encode;

    #[test]
    fn a_spec_is_copied_only_if_it_differs_in_nothing_but_the_node() {
        let record = |name: &str, spec: &Value| Record {
            create_revision: 1,
            mod_revision: 2,
            version: 1,
            value: encode(
                &json!({"metadata": {"name": name}, "spec": spec, "status": {"phase": name}}),
            ),
        };
        let specs = [
            json!({"containers": [], "priority": 1}),
            json!({"containers": [], "nodeName": "a", "priority": 1}),
            json!({"containers": [], "nodeName": "bb", "priority": 1}),
            json!({"containers": [], "nodeName": "a", "priority": 2}),
            json!({"containers": [], "nodeSelector": {"a": "", "nodeName": "a"}, "priority": 1}),
        ];
        for model in specs[..3].iter().map(|spec| record("model", spec)) {
            for (index, spec) in specs.iter().enumerate() {
                let new = record("new", spec);
                let copied = with_spec_of(&decode(&model).unwrap(), &model.value, &new);
                assert_eq!(copied, (index < 3).then(|| decode::<Pod>(&new).unwrap()));
            }
        }
    }
}
