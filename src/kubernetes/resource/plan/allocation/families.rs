//! Decides which IP families a Service has: IPv4, IPv6 or both. The rules are those of Kubernetes.

use serde_json::{Value, json};

use super::super::super::schema::json::set_default;
use super::super::super::validate::Causes;

/// The lists in a Service's spec that have one item for each IP family.
const PER_FAMILY_FIELDS: [&str; 2] = ["clusterIPs", "ipFamilies"];
const POLICY_PATH: &str = "spec.ipFamilyPolicy";

/// Sets `ipFamilyPolicy` and `ipFamilies`. `cluster_families` lists the families for which the cluster has an address
/// range. The cluster's default family is first in that list.
pub(super) fn set_families(
    spec: &mut Value,
    old_spec: Option<&Value>,
    cluster_families: &[&str],
    causes: &mut Causes,
) {
    let is_unchanged = |old_spec: &Value| {
        let fields = PER_FAMILY_FIELDS.iter().chain(&["ipFamilyPolicy"]);
        !old_spec["ipFamilies"].is_null() && fields.clone().all(|f| spec[*f] == old_spec[*f])
    };
    // An existing Service keeps its families, even if the cluster's families have changed.
    if old_spec.is_some_and(is_unchanged) {
        return;
    }
    let is_headless = spec["clusterIPs"][0] == "None";
    let has_selector = spec["selector"].as_object().is_some_and(|s| !s.is_empty());
    // A headless Service without a selector may use any family, because a user writes its endpoints.
    let allows_any_family = is_headless && !has_selector;
    let default_policy = if allows_any_family {
        "RequireDualStack"
    } else {
        "SingleStack"
    };
    set_default(spec, "ipFamilyPolicy", default_policy);
    let is_single_stack = spec["ipFamilyPolicy"] == "SingleStack";
    if is_single_stack {
        drop_second_family(spec, old_spec, causes);
    }
    infer_families(spec, cluster_families, causes);
    if !causes.is_empty() {
        return;
    }
    if !allows_any_family {
        check_cluster_supports_families(spec, cluster_families, causes);
    }
    let mut families = spec["ipFamilies"].as_array().cloned().unwrap_or_default();
    if families.is_empty() {
        families.extend(cluster_families.first().map(|family| json!(family)));
    }
    if !is_single_stack && families.len() == 1 && (allows_any_family || cluster_families.len() == 2)
    {
        let is_ipv4 = families[0] == "IPv4";
        families.push(json!(if is_ipv4 { "IPv6" } else { "IPv4" }));
    }
    spec["ipFamilies"] = families.into();
}

/// Removes the second address and family of a Service that becomes single-stack. This applies only to a list that the
/// client left unchanged. If the client sent a new list with two items, this function adds an error to `causes`.
fn drop_second_family(spec: &mut Value, old_spec: Option<&Value>, causes: &mut Causes) {
    for list in PER_FAMILY_FIELDS {
        let is_unchanged = old_spec.is_some_and(|old_spec| old_spec[list] == spec[list]);
        let Some(items) = spec
            .get_mut(list)
            .and_then(Value::as_array_mut)
            .filter(|items| items.len() > 1)
        else {
            continue;
        };
        if is_unchanged {
            items.truncate(1);
        } else {
            let detail = format!(
                "must be 'RequireDualStack' or 'PreferDualStack' when multiple {list} are specified"
            );
            causes.invalid(POLICY_PATH, &spec["ipFamilyPolicy"], &detail);
        }
    }
}

/// Completes `ipFamilies` with the family of each address that the client put in `clusterIPs`.
fn infer_families(spec: &mut Value, cluster_families: &[&str], causes: &mut Causes) {
    let addresses = spec["clusterIPs"].as_array().cloned().unwrap_or_default();
    let mut families = spec["ipFamilies"].as_array().cloned().unwrap_or_default();
    for (index, address) in addresses.iter().enumerate().skip(families.len()) {
        let address = address.as_str().unwrap_or_default();
        if address == "None" {
            break;
        }
        let family = if address.contains(':') {
            "IPv6"
        } else {
            "IPv4"
        };
        if cluster_families.contains(&family) {
            families.push(json!(family));
        } else {
            let path = format!("spec.clusterIPs[{index}]");
            let detail = format!("{family} is not configured on this cluster");
            causes.invalid(path, &json!(address), &detail);
        }
    }
    if !families.is_empty() {
        spec["ipFamilies"] = families.into();
    }
}

fn check_cluster_supports_families(spec: &Value, cluster_families: &[&str], causes: &mut Causes) {
    if spec["ipFamilyPolicy"] == "RequireDualStack" && cluster_families.len() < 2 {
        let detail = "this cluster is not configured for dual-stack services";
        causes.invalid(POLICY_PATH, &spec["ipFamilyPolicy"], detail);
    }
    let families = spec["ipFamilies"].as_array().into_iter().flatten();
    for (index, family) in families.enumerate() {
        if !cluster_families
            .iter()
            .any(|cluster_family| family == cluster_family)
        {
            let path = format!("spec.ipFamilies[{index}]");
            causes.invalid(path, family, "not configured on this cluster");
        }
    }
}
