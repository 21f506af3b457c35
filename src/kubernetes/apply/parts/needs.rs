//! [`Needs`]: what stays in the cluster for the objects that a conflict keeps from being applied.

use kagero_resource::Status;
use serde_json::Value;

use crate::api::Api;
use crate::kinds::{Kinds, Stage};
use crate::report::{Problem, Reference};

/// The last versions of such objects. One that cannot be created may be a renamed one, so each leaving object of its
/// kind counts as its last version.
pub(super) struct Needs(Vec<(Reference, Value)>);

impl Needs {
    pub(super) async fn find(
        api: &dyn Api,
        conflicts: &[Reference],
        leaving: &[Reference],
    ) -> Result<Self, Problem> {
        let (mut kinds, mut versions) = (Kinds::new(api), Vec::new());
        let mut read = async |object: &Reference| {
            let problem = |status: Status| Problem::of("", object, &status);
            let live = kinds.read(object).await.map_err(problem)?;
            Ok::<_, Problem>(live.map(|(_, live)| (object.clone(), live)))
        };
        for object in conflicts.iter().filter(|_| !leaving.is_empty()) {
            if let Some(version) = read(object).await? {
                versions.push(version);
                continue;
            }
            for former in leaving.iter().filter(|it| are_alike(it, object)) {
                versions.extend(read(former).await?);
            }
        }
        Ok(Self(versions))
    }

    /// Whether `object` is such a version, or one of them refers to it.
    pub(super) fn include(&self, object: &Reference) -> bool {
        self.0.iter().any(|(version, live)| {
            version.identity() == object.identity() || refers_to(&live["spec"], false, object)
        })
    }
}

fn are_alike(one: &Reference, other: &Reference) -> bool {
    let is_workload = |it: &Reference| it.stage() == Stage::Workloads;
    (one.group(), &one.kind) == (other.group(), &other.kind)
        || (is_workload(one) && is_workload(other))
}

/// By the API's conventions, a reference has the kind in its key (`configMapRef.name`, `secretName`), or beside the name.
fn refers_to(value: &Value, is_of_kind: bool, object: &Reference) -> bool {
    match value {
        Value::String(name) => is_of_kind && *name == object.name,
        Value::Array(items) => items.iter().any(|it| refers_to(it, is_of_kind, object)),
        Value::Object(fields) => fields.iter().any(|(key, field)| {
            let is_of_kind = is_of_kind
                || value["kind"] == *object.kind
                || key.to_lowercase().contains(&object.kind.to_lowercase());
            refers_to(field, is_of_kind, object)
        }),
        _ => false,
    }
}
