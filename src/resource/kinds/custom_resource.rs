//! Builds the row of a custom resource from its definition, so that it can be served like a built-in kind.

use super::row::{Row, Rules, Subresource};
use crate::resource::custom::Resource;
use crate::resource::request::names;

const SUBRESOURCE_VERBS: &[&str] = &["get", "patch", "update"];
/// Group, version and kind are left empty, which means that they are the same as in the parent resource.
const STATUS: Subresource = Subresource {
    name: "status",
    group: "",
    version: "",
    kind: "",
    verbs: SUBRESOURCE_VERBS,
};
const SCALE: Subresource = Subresource {
    name: "scale",
    group: "autoscaling",
    version: "v1",
    kind: "Scale",
    verbs: SUBRESOURCE_VERBS,
};
const VERBS: &[&str] = &[
    "delete",
    "deletecollection",
    "get",
    "list",
    "patch",
    "create",
    "update",
    "watch",
];

impl Resource {
    /// Describes the resource in the same form as a row of the registry.
    pub fn row(&self) -> Row<'_> {
        let (definition, version) = (self.definition(), self.version());
        let subresources: &[Subresource] = match (version.has_status, version.scale.is_some()) {
            (false, false) => &[],
            (true, false) => &[STATUS],
            (false, true) => &[SCALE],
            (true, true) => &[STATUS, SCALE],
        };
        Row {
            group: &definition.group,
            version: &version.name,
            kind: &definition.kind,
            plural: &definition.plural,
            singular: &definition.singular,
            short_names: &[],
            categories: &[],
            namespaced: definition.namespaced,
            verbs: VERBS,
            subresources,
            columns: &[],
            cells: |_, _| Vec::new(),
            fields: &[],
            rules: Rules {
                custom: Some(self),
                name: names::dns_subdomain,
                generation: true,
                status_on_create: !version.has_status,
                ..Rules::NONE
            },
        }
    }
}
