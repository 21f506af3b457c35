//! Garbage collection: at the end of a run, each object with owner references has at least one owner that exists.

use std::collections::BTreeSet;

use kagero_store::View;
use serde_json::Value;

/// All owners of an object are gone. The field is the object's key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} is orphaned: none of its owners exists")]
pub struct Orphaned(pub String);

/// Checks the store at the end of a run. Returns how many objects have owners.
pub fn check(view: &View) -> Result<u64, Orphaned> {
    let objects = view.range("").map(|(key, record)| {
        let object = serde_json::from_slice(&record.value).unwrap_or(Value::Null);
        (key.to_string(), object)
    });
    check_owners(&objects.collect::<Vec<_>>())
}

/// Like [`check`], but for objects that are given as (key, object).
fn check_owners(objects: &[(String, Value)]) -> Result<u64, Orphaned> {
    let uids = objects
        .iter()
        .filter_map(|(_, object)| object["metadata"]["uid"].as_str());
    let uids: BTreeSet<&str> = uids.collect();
    let mut owned_count = 0;
    for (key, object) in objects {
        let Some(owners) = object["metadata"]["ownerReferences"].as_array() else {
            continue;
        };
        let exists = |owner: &Value| owner["uid"].as_str().is_some_and(|uid| uids.contains(uid));
        if !owners.is_empty() && !owners.iter().any(exists) {
            return Err(Orphaned(key.clone()));
        }
        owned_count += u64::from(!owners.is_empty());
    }
    Ok(owned_count)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_object_whose_owners_are_all_gone_is_a_violation() {
        let object = |name: &str, owners: &[&str]| {
            let owners: Vec<Value> = owners.iter().map(|uid| json!({ "uid": uid })).collect();
            let metadata = json!({ "uid": name, "ownerReferences": owners });
            (name.to_owned(), json!({ "metadata": metadata }))
        };
        let mut objects = vec![object("owner", &[]), object("pod", &["owner", "gone"])];
        assert_eq!(check_owners(&objects), Ok(1));
        objects.push(object("other", &["gone"]));
        assert_eq!(check_owners(&objects), Err(Orphaned("other".to_owned())));
    }
}
