//! The API definitions of ServiceCIDRs and IPAddresses. A ServiceCIDR is a range from which Services get their
//! addresses. An IPAddress records that one address is taken.

use serde_json::{Value, json};

use super::{AGE_COLUMN, NAME_COLUMN, VERBS, selectable_field, status_subresource, text_column};
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{NONE, age, name};
use crate::request::names;
use crate::validate::service_range;

pub(super) const SERVICE_CIDR: Kind = Kind {
    group: "networking.k8s.io",
    version: "v1",
    kind: "ServiceCIDR",
    plural: "servicecidrs",
    singular: "servicecidr",
    short_names: &[],
    categories: &[],
    namespaced: false,
    verbs: VERBS,
    subresources: &[status_subresource("networking.k8s.io", "ServiceCIDR")],
    columns: &[
        NAME_COLUMN,
        text_column("CIDRs", "Its ranges of addresses"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let ranges = object["spec"]["cidrs"].as_array().into_iter().flatten();
        let ranges: Vec<&str> = ranges.filter_map(Value::as_str).collect();
        vec![name(object), json!(ranges.join(",")), age(object, now)]
    },
    selectable_fields: &[],
    rules: Rules {
        metadata_through_status: &[],
        validate: service_range::service_cidr,
        validate_update: service_range::service_cidr_update,
        ..Rules::DEFAULT
    },
};

pub(super) const IP_ADDRESS: Kind = Kind {
    group: "networking.k8s.io",
    version: "v1",
    kind: "IPAddress",
    plural: "ipaddresses",
    singular: "ipaddress",
    short_names: &["ip"],
    categories: &[],
    namespaced: false,
    verbs: VERBS,
    subresources: &[],
    columns: &[
        NAME_COLUMN,
        text_column("ParentRef", "The object that uses the address"),
    ],
    cells: |object, _| vec![name(object), json!(parent_text(object))],
    selectable_fields: &[selectable_field(
        "spec.parentRef.name",
        &["/spec/parentRef/name"],
    )],
    rules: Rules {
        name_format: names::ip_address_error,
        validate: service_range::ip_address,
        validate_update: service_range::ip_address_update,
        ..Rules::DEFAULT
    },
};

/// Formats `spec.parentRef`, the reference to the object that uses the address. An example is `services/default/web`.
fn parent_text(object: &Value) -> String {
    let parent = &object["spec"]["parentRef"];
    let non_empty_field = |field: &str| parent[field].as_str().filter(|text| !text.is_empty());
    let Some(resource) = non_empty_field("resource") else {
        return NONE.to_owned();
    };
    let resource = match non_empty_field("group") {
        Some(group) => format!("{resource}.{group}"),
        None => resource.to_owned(),
    };
    let parts = [
        Some(resource.as_str()),
        non_empty_field("namespace"),
        non_empty_field("name"),
    ];
    let parts: Vec<&str> = parts.into_iter().flatten().collect();
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parent_is_shown_with_its_resource_and_namespace() {
        let cell = |reference: Value| parent_text(&json!({"spec": {"parentRef": reference}}));
        let service = json!({"group": "", "resource": "services", "namespace": "a", "name": "b"});
        assert_eq!(cell(service), "services/a/b");
        let other = json!({"group": "example.com", "resource": "things", "name": "b"});
        assert_eq!(cell(other), "things.example.com/b");
        assert_eq!(cell(Value::Null), "<none>");
    }
}
