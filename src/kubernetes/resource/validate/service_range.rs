//! Validates ServiceCIDRs and IPAddresses, with the same rules and error messages as Kubernetes.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Causes, address};
use crate::schema::json::non_empty_str;

/// Validates a `networking.k8s.io/v1 ServiceCIDR`. It must have one range, or one IPv4 range and one IPv6 range.
pub(crate) fn service_cidr(object: &Value, causes: &mut Causes) {
    let ranges = &object["spec"]["cidrs"];
    let list = ranges.as_array().map_or(&[][..], Vec::as_slice);
    if list.is_empty() {
        causes.required("spec.cidrs", "at least one CIDR required");
    }
    if list.len() > 2 {
        let detail = "may only hold up to 2 values";
        causes.invalid("spec.cidrs", ranges, detail);
        return;
    }
    let mut seen_families = BTreeSet::new();
    for (index, range) in list.iter().enumerate() {
        let text = range.as_str().unwrap_or_default();
        address::check_cidr(text, &format!("spec.cidrs[{index}]"), causes);
        let is_ipv6 = text.contains(':');
        if !seen_families.insert(is_ipv6) {
            let detail = "may specify no more than one IP for each IP family";
            causes.invalid("spec.cidrs", ranges, detail);
        }
    }
}

/// Validates a change of a ServiceCIDR. The only allowed change is to add a second range.
pub(crate) fn service_cidr_update(new: &Value, current: &Value, causes: &mut Causes) {
    let (new_cidrs, old_cidrs) = (&new["spec"]["cidrs"], &current["spec"]["cidrs"]);
    let old_cidrs = old_cidrs.as_array().map_or(&[][..], Vec::as_slice);
    let keeps_old_cidrs = new_cidrs
        .as_array()
        .is_some_and(|new_cidrs| new_cidrs.starts_with(old_cidrs));
    if !keeps_old_cidrs {
        causes.invalid("spec.cidrs", new_cidrs, "field is immutable");
    }
}

/// Validates a `networking.k8s.io/v1 IPAddress`.
pub(crate) fn ip_address(object: &Value, causes: &mut Causes) {
    let parent = &object["spec"]["parentRef"];
    if parent.is_null() {
        causes.required("spec.parentRef", "");
        return;
    }
    for field in ["resource", "name"] {
        if non_empty_str(&parent[field]).is_none() {
            causes.required(format!("spec.parentRef.{field}"), "");
        }
    }
}

/// Validates a change of an IPAddress.
pub(crate) fn ip_address_update(new: &Value, current: &Value, causes: &mut Causes) {
    let parent = &new["spec"]["parentRef"];
    // Release 0.2.0 stores the address of a Service with an empty `group`, which decoding removes.
    let differs = |field: &&str| {
        non_empty_str(&parent[field]) != non_empty_str(&current["spec"]["parentRef"][field])
    };
    if ["group", "resource", "namespace", "name"]
        .iter()
        .any(differs)
    {
        causes.invalid("spec.parentRef", parent, "field is immutable");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::validate::Check;

    #[test]
    fn errors_name_the_invalid_field() {
        let with_ranges = |ranges: Value| json!({"spec": {"cidrs": ranges}});
        let table: [(Check, Value, &[&str]); 7] = [
            (service_cidr, with_ranges(json!(["10.43.0.0/16"])), &[]),
            (
                service_cidr,
                with_ranges(json!(["10.43.0.0/16", "fd00::/112"])),
                &[],
            ),
            (service_cidr, with_ranges(json!([])), &["spec.cidrs"]),
            (
                service_cidr,
                with_ranges(json!(["10.43.0.0/16", "10.44.0.0/16"])),
                &["spec.cidrs"],
            ),
            (
                service_cidr,
                with_ranges(json!(["10.43.0.0"])),
                &["spec.cidrs[0]"],
            ),
            (ip_address, json!({}), &["spec.parentRef"]),
            (
                ip_address,
                json!({"spec": {"parentRef": {"resource": "services"}}}),
                &["spec.parentRef.name"],
            ),
        ];
        for (check, object, expected) in table {
            let mut causes = Causes::default();
            check(&object, &mut causes);
            let fields: Vec<&str> = causes.iter().map(|cause| cause.field.as_str()).collect();
            assert_eq!(fields, expected, "{object}");
        }
        for (new, expected) in [(json!(["a", "b"]), ""), (json!(["b"]), "spec.cidrs")] {
            let mut causes = Causes::default();
            service_cidr_update(&with_ranges(new), &with_ranges(json!(["a"])), &mut causes);
            assert!(causes.to_string().starts_with(expected), "{causes}");
            assert_eq!(causes.is_empty(), expected.is_empty());
        }
    }
}
