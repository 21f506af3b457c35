//! Checks an object that the cluster cannot check yet, for example because the same set creates its Namespace. The API's
//! own planner runs on a scratch store, which holds only the object's prerequisites.

use jiff::Timestamp;
use kagero_resource::plan::codec;
use kagero_resource::{PlanInputs, PodSecurity, Status, plan};
use kagero_store::{Operation, Store};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use crate::api::{Written, dry_run, take, text};
use crate::kinds::DEFINITION;
use crate::report::Reference;
use crate::target::Target;

/// The objects that the API reads when it admits `target`. All are of built-in kinds, and of earlier stages.
pub(crate) fn prerequisites(target: &Target<'_>) -> Vec<Reference> {
    let (namespace, spec) = (&*target.reference.namespace, &target.value["spec"]);
    let mut found = Vec::new();
    let mut add = |api_version: &str, kind: &str, namespace: &str, name: &str| {
        if !name.is_empty() {
            found.push(Reference::new(api_version, kind, namespace, name));
        }
    };
    add("v1", "Namespace", "", namespace);
    match target.reference.built_in_kind() {
        "" => {
            let name = format!("{}.{}", target.resource.plural, target.resource.group);
            add("apiextensions.k8s.io/v1", DEFINITION, "", &name);
        }
        "Pod" => {
            for field in ["serviceAccountName", "serviceAccount"] {
                add("v1", "ServiceAccount", namespace, text(&spec[field]));
            }
            add(
                "scheduling.k8s.io/v1",
                "PriorityClass",
                "",
                text(&spec["priorityClassName"]),
            );
            add(
                "node.k8s.io/v1",
                "RuntimeClass",
                "",
                text(&spec["runtimeClassName"]),
            );
        }
        "RoleBinding" | "ClusterRoleBinding" => {
            let role = &target.value["roleRef"];
            let (kind, namespace) = if role["kind"] == "Role" {
                ("Role", namespace)
            } else {
                ("ClusterRole", "")
            };
            add(
                "rbac.authorization.k8s.io/v1",
                kind,
                namespace,
                text(&role["name"]),
            );
        }
        "Service" => add("networking.k8s.io/v1", "ServiceCIDR", "", "kubernetes"),
        _ => {}
    }
    found
}

/// Puts a prerequisite into the scratch store.
pub(crate) fn put(reference: &Reference, mut object: Value) -> Operation {
    let kind = reference
        .built_in()
        .expect("prerequisites are of built-in kinds");
    take(&mut object["metadata"], "resourceVersion");
    if kind.kind == DEFINITION {
        // No webhook can be called, and an object is validated before it is converted.
        object["spec"]["conversion"] = json!({"strategy": "None"});
    }
    Operation::Put {
        key: kind.key(Some(&reference.namespace), &reference.name),
        value: codec::encode(&object),
    }
}

/// What a cluster with only these objects would answer to the creation of `target`.
pub(crate) fn rehearse(
    target: &Target<'_>,
    prerequisites: &[Operation],
) -> Result<Written, Status> {
    let mut store = Store::new();
    let revision = store.begin_epoch(1, prerequisites);
    let mut inputs = PlanInputs {
        now: Timestamp::UNIX_EPOCH,
        entropy: &mut StdRng::seed_from_u64(0),
        pod_security: PodSecurity::Privileged,
    };
    let request = target.first_application();
    let planned = plan(&store.view(), &dry_run(request), &mut inputs)?;
    Written::of(planned.reply.finish(revision))
}
