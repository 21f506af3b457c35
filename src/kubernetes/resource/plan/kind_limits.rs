//! Limits the number and total size of the objects of some kinds. Many requests read all objects of these kinds, so too
//! many objects would slow down the cluster.
//!
//! Every write reads all admission webhooks and policies. Discovery reads all CustomResourceDefinitions and
//! APIServices. Each write in a namespace reads its quotas and LimitRanges. Every node matches the NetworkPolicies
//! against all pods. Each write of a Service reads all ServiceCIDRs. Creating a pod, a PersistentVolumeClaim or an
//! Ingress reads all PriorityClasses, StorageClasses or IngressClasses to find the default class. A permission check
//! may read all ClusterRoles and their bindings, and all Roles and RoleBindings of one namespace. A node that
//! starts reads the Roles and RoleBindings of all namespaces.

use kagero_store::View;
use serde_json::Value;

use super::Context;
use crate::custom;
use crate::kinds::registry::{self, KindInfo};
use crate::rbac;
use crate::request::{Request, Verb};
use crate::validate::Causes;
use crate::webhook::matching::MatchingSize;
use crate::webhook::{CACHED_OBJECTS_MAX, GROUP as ADMISSION_GROUP, expressions};

/// The maximum number of CustomResourceDefinitions. For comparison, a cluster with the operators of all large cloud
/// providers has about two thousand.
const DEFINITIONS_MAX: usize = 5_000;
/// The maximum number of API versions in all CustomResourceDefinitions. Building the discovery documents takes about 10
/// KB of memory for each version.
const VERSIONS_MAX: usize = 10_000;
/// A definition may have this many versions even if [`VERSIONS_MAX`] is reached. So most writes can skip counting the
/// versions of all other definitions.
const VERSIONS_ALWAYS_ALLOWED: usize = 3;
/// The maximum number of APIServices. In real clusters, at most a few dozen APIServices point to other servers.
const API_SERVICES_MAX: usize = 500;
/// The maximum total size of the APIServices, in bytes. Each discovery request decodes them. An
/// APIService with a CA certificate takes 3 KB.
const API_SERVICES_BYTES_MAX: usize = 1 << 20;
/// The maximum total size of the webhook or policy objects of one kind, in bytes. A typical operator's objects take
/// 10 KB. Reading all 4 MiB takes 0.2 s on a thread that other requests also need.
const ADMISSION_BYTES_MAX: usize = 4 << 20;
/// The maximum number of entries in the rules and selectors of all webhook or policy objects of one kind. Each write is
/// matched against the rules. A typical rule has five entries.
const MATCHING_ENTRIES_MAX: usize = 20_000;
/// The maximum number of mutating webhooks, and also of validating ones. A write that matches one rule is compared with
/// all of them, and most clusters have fewer than a hundred.
const WEBHOOKS_MAX: usize = 1_000;
/// The maximum number of ResourceQuotas in a namespace, and also of LimitRanges.
const QUOTAS_MAX: usize = 100;
/// The maximum total size of a namespace's ResourceQuotas, and also of its LimitRanges, in bytes. Writing an object
/// rewrites every quota that counts the object.
const QUOTAS_BYTES_MAX: usize = 128 << 10;
/// The maximum number of PriorityClasses, and also of StorageClasses and of IngressClasses. Clusters have a few dozen.
const CLASSES_MAX: usize = 1_000;
/// The maximum total size of the classes of one kind, in bytes. Reading them takes up to 30 ms.
const CLASSES_BYTES_MAX: usize = 1 << 20;
/// The maximum number of NetworkPolicies in a namespace.
const NETWORK_POLICIES_MAX: usize = 2_000;
/// The maximum total size of a namespace's NetworkPolicies, in bytes. Each node keeps the policies decoded, which takes
/// eight times this size in memory. For each new pod, the node may match tens of thousands of selectors against all
/// pods. Until the node has finished, no new pod in any namespace can use the network.
const NETWORK_POLICIES_BYTES_MAX: usize = 1 << 20;
/// The maximum number of FlowSchemas, and also of PriorityLevelConfigurations. A request may be matched against all of
/// them.
const FLOW_CONTROL_OBJECTS_MAX: usize = 200;
/// The maximum total size of the FlowSchemas, and also of the PriorityLevelConfigurations, in bytes. After each change,
/// all these objects are read again.
const FLOW_CONTROL_BYTES_MAX: usize = 256 << 10;
/// The maximum number of ClusterTrustBundles, and also of RuntimeClasses. A node searches them for each of its pods.
const READ_BY_NODES_OBJECTS_MAX: usize = 500;
/// The maximum total size of the ClusterTrustBundles, and also of the RuntimeClasses, in bytes. After each change, every
/// node reads all these objects again.
const READ_BY_NODES_BYTES_MAX: usize = 2 << 20;
/// The maximum number of ServiceCIDRs. A write of a Service may search all their ranges for a free address.
const SERVICE_CIDRS_MAX: usize = 100;
/// The maximum total size of the ServiceCIDRs, in bytes. A typical one takes less than 1 KB.
const SERVICE_CIDRS_BYTES_MAX: usize = 128 << 10;
/// The maximum total size of the ClusterRoles, and also of the ClusterRoleBindings, in bytes. About ten thousand typical
/// objects fit. Decoded rules take up to ten times this size in memory.
const CLUSTER_RBAC_BYTES_MAX: usize = 8 << 20;
/// The maximum total size of a namespace's Roles, and also of its RoleBindings, in bytes. About three thousand typical
/// objects fit.
const NAMESPACE_RBAC_BYTES_MAX: usize = 2 << 20;
/// The maximum total size of the Roles of all namespaces, in bytes. About ten thousand typical objects fit. A node that starts
/// decodes all of them at once; for 64 MiB of the densest Roles that took 2.7 s.
const ALL_ROLES_BYTES_MAX: usize = 8 << 20;
/// The same for RoleBindings. Clusters have more of them than Roles, because many refer to a ClusterRole.
const ALL_ROLE_BINDINGS_BYTES_MAX: usize = 16 << 20;
/// The maximum number of lines in the ConfigMap of revoked names. After each change, every node sorts these names.
const REVOKED_LINES_MAX: usize = 20_000;

/// The limits for a kind: the number of objects, and their total size in bytes.
fn limits(kind: &KindInfo<'_>) -> Option<(usize, usize)> {
    match kind.built_in_kind() {
        "APIService" => Some((API_SERVICES_MAX, API_SERVICES_BYTES_MAX)),
        "CustomResourceDefinition" => Some((DEFINITIONS_MAX, usize::MAX)),
        "LimitRange" | "ResourceQuota" => Some((QUOTAS_MAX, QUOTAS_BYTES_MAX)),
        "FlowSchema" | "PriorityLevelConfiguration" => {
            Some((FLOW_CONTROL_OBJECTS_MAX, FLOW_CONTROL_BYTES_MAX))
        }
        "ClusterTrustBundle" | "RuntimeClass" => {
            Some((READ_BY_NODES_OBJECTS_MAX, READ_BY_NODES_BYTES_MAX))
        }
        "IngressClass" | "PriorityClass" | "StorageClass" => Some((CLASSES_MAX, CLASSES_BYTES_MAX)),
        "ClusterRole" | "ClusterRoleBinding" if kind.group == rbac::GROUP => {
            Some((usize::MAX, CLUSTER_RBAC_BYTES_MAX))
        }
        "Role" | "RoleBinding" if kind.group == rbac::GROUP => {
            Some((usize::MAX, NAMESPACE_RBAC_BYTES_MAX))
        }
        "NetworkPolicy" => Some((NETWORK_POLICIES_MAX, NETWORK_POLICIES_BYTES_MAX)),
        "ServiceCIDR" => Some((SERVICE_CIDRS_MAX, SERVICE_CIDRS_BYTES_MAX)),
        _ => (kind.group == ADMISSION_GROUP).then_some((CACHED_OBJECTS_MAX, ADMISSION_BYTES_MAX)),
    }
}

/// The limit on the total size of a kind's objects in all namespaces together, in bytes.
fn all_namespaces_bytes_max(kind: &KindInfo<'_>) -> Option<usize> {
    match kind.built_in_kind() {
        "Role" => Some(ALL_ROLES_BYTES_MAX),
        "RoleBinding" => Some(ALL_ROLE_BINDINGS_BYTES_MAX),
        _ => None,
    }
}

/// If the request could exceed the limits of its kind, returns the key prefix of the objects that count towards those
/// limits. Requests with the same prefix must be planned one after the other. Otherwise each request could pass the
/// check alone, although together they exceed a limit.
pub fn limited_prefix(request: &Request) -> Option<String> {
    let may_grow = matches!(
        request.verb,
        Verb::Create(_) | Verb::Update(_) | Verb::Patch(..)
    );
    if !may_grow || request.options.dry_run || request.is_internal() {
        return None;
    }
    let resource = &request.resource;
    let kind = registry::find(&resource.group, &resource.version, &resource.plural)?;
    let namespace = request.namespace.as_deref();
    let namespace = namespace.filter(|_| all_namespaces_bytes_max(kind).is_none());
    limits(kind).map(|_| kind.key_prefix(namespace))
}

/// Adds an error if storing the object would exceed the limit on the number or total size of its kind.
pub(super) fn check(
    ctx: &Context<'_>,
    object: &Value,
    stored: Option<&Value>,
    causes: &mut Causes,
) {
    causes.own(|causes| check_totals(ctx, object, stored, causes));
}

fn check_totals(ctx: &Context<'_>, object: &Value, stored: Option<&Value>, causes: &mut Causes) {
    if ctx.kind.built_in_kind() == "ConfigMap" {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        if ctx.kind.key(ctx.namespace(), name) == rbac::REVOKED_KEY {
            check_revoked_names(object, stored, causes);
        }
    }
    let Some((count_max, bytes_max)) = limits(ctx.kind).filter(|_| !ctx.request.is_internal())
    else {
        return;
    };
    let bytes = |object: &Value| object.to_string().len();
    let (new_bytes, old_bytes) = (bytes(object), stored.map_or(0, bytes));
    let prefix = ctx.kind.key_prefix(ctx.namespace());
    let records = ctx.view.range(&prefix);
    let (count, total_bytes) = records.fold((0, 0), |(count, bytes), (_, record)| {
        (count + 1, bytes + record.value.len())
    });
    let plural = ctx.kind.plural;
    let scope = match ctx.namespace() {
        Some(_) => "namespace",
        None => "cluster",
    };
    if stored.is_none() && count >= count_max {
        let why = format!("this {scope} has {count_max} {plural}, and may not have more");
        causes.forbidden("metadata.name", &why);
    }
    let is_larger = new_bytes > old_bytes;
    if is_larger && (total_bytes + new_bytes).saturating_sub(old_bytes) > bytes_max {
        let why = format!(
            "all {plural} of this {scope} together may have at most {bytes_max} bytes, because other requests read them"
        );
        causes.forbidden("metadata.name", &why);
    }
    if is_larger {
        check_all_namespaces(ctx.view, ctx.kind, new_bytes - old_bytes, causes);
    }
    if ctx.kind.built_in_kind() == "CustomResourceDefinition" {
        check_versions(ctx, object, stored, causes);
    }
    if ctx.kind.group == ADMISSION_GROUP {
        check_matching_size(ctx, object, stored, causes);
    }
}

/// Adds an error if the object adds webhooks, or entries of rules and selectors, and its kind would then have too many.
fn check_matching_size(
    ctx: &Context<'_>,
    object: &Value,
    stored: Option<&Value>,
    causes: &mut Causes,
) {
    let (new, old) = (MatchingSize::of(object), stored.map(MatchingSize::of));
    let (old, plural) = (old.unwrap_or_default(), ctx.kind.plural);
    let added_webhooks = new.webhooks.saturating_sub(old.webhooks);
    let added_entries = new.entries.saturating_sub(old.entries);
    if added_webhooks == 0 && added_entries == 0 {
        return;
    }
    let total = MatchingSize::of_stored(ctx.view, &ctx.kind.key_prefix(None));
    if added_webhooks > 0 && total.webhooks + added_webhooks > WEBHOOKS_MAX {
        let why = format!("all {plural} together may have at most {WEBHOOKS_MAX} webhooks");
        causes.forbidden("webhooks", &why);
    }
    if added_entries > 0 && total.entries + added_entries > MATCHING_ENTRIES_MAX {
        let why = format!(
            "the rules and selectors of all {plural} together may list at most {MATCHING_ENTRIES_MAX} operations, groups, \
             versions, resources, names, label keys and label values"
        );
        causes.forbidden("metadata.name", &why);
    }
}

/// Adds an error if `added_bytes` do not fit into the kind's limit for all namespaces together.
fn check_all_namespaces(view: &View, kind: &KindInfo<'_>, added_bytes: usize, causes: &mut Causes) {
    let Some(bytes_max) = all_namespaces_bytes_max(kind) else {
        return;
    };
    let prefix = kind.key_prefix(None);
    let total_bytes: usize = view
        .range(&prefix)
        .map(|(_, record)| record.value.len())
        .sum();
    if total_bytes + added_bytes > bytes_max {
        let why = format!(
            "the {} of all namespaces together may have at most {bytes_max} bytes, because every node reads them",
            kind.plural
        );
        causes.forbidden("metadata.name", &why);
    }
}

/// Adds an error if the ConfigMap of revoked names gets more lines, and would then have too many.
fn check_revoked_names(object: &Value, stored: Option<&Value>, causes: &mut Causes) {
    let count = |object: &Value| -> usize {
        let entries = object["data"].as_object().into_iter().flatten();
        let texts = entries.filter_map(|(_, text)| text.as_str());
        texts.map(|text| text.lines().count()).sum()
    };
    if count(object) > stored.map_or(0, count).max(REVOKED_LINES_MAX) {
        let why = format!(
            "the revoked names may have at most {REVOKED_LINES_MAX} lines: remove those whose credentials have expired"
        );
        causes.forbidden("data", &why);
    }
}

/// Adds an error if a definition gets more versions, and all definitions together would then have too many.
fn check_versions(ctx: &Context<'_>, object: &Value, stored: Option<&Value>, causes: &mut Causes) {
    let count = |object: &Value| object["spec"]["versions"].as_array().map_or(0, Vec::len);
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    if count(object) > stored.map_or(0, count).max(VERSIONS_ALWAYS_ALLOWED)
        && count(object) + custom::count_other_versions(ctx.view, name) > VERSIONS_MAX
    {
        let why = format!(
            "all definitions of this cluster together may have at most {VERSIONS_MAX} versions"
        );
        causes.forbidden("spec.versions", &why);
    }
}

/// Returns whether the CEL expressions of a webhook configuration or a policy fit into the memory limit for that kind
/// of object. If they do not fit, adds an error. This check runs before validation, because validation parses all
/// expressions.
pub(super) fn check_expressions_fit(
    ctx: &Context<'_>,
    object: &Value,
    stored: Option<&Value>,
    causes: &mut Causes,
) -> bool {
    if ctx.kind.group != ADMISSION_GROUP {
        return true;
    }
    let (new_bytes, old_bytes) = (
        expressions::memory_bytes(object),
        stored.map_or(0, expressions::memory_bytes),
    );
    let total_bytes = expressions::stored_memory_bytes(ctx.view, &ctx.kind.key_prefix(None));
    let (plural, bytes_max) = (ctx.kind.plural, expressions::BYTES_MAX);
    let fits = new_bytes <= old_bytes || total_bytes + new_bytes <= bytes_max + old_bytes;
    if !fits {
        let why = format!(
            "the parsed expressions of all {plural} together may take at most {bytes_max} bytes of memory"
        );
        causes.forbidden("metadata.name", &why);
    }
    fits
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_revoked_names_may_not_grow_beyond_their_limit() {
        let list = |lines: usize| json!({"data": {"users": "a\n".repeat(lines)}});
        let is_accepted = |lines: usize, stored_lines: usize| {
            let mut causes = Causes::default();
            check_revoked_names(&list(lines), Some(&list(stored_lines)), &mut causes);
            causes.is_empty()
        };
        assert!(is_accepted(REVOKED_LINES_MAX, 0));
        assert!(!is_accepted(REVOKED_LINES_MAX + 1, 0));
        assert!(is_accepted(REVOKED_LINES_MAX + 1, REVOKED_LINES_MAX + 2));
    }
}
