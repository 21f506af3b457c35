//! Builds the [`Row`] of a custom resource from its CustomResourceDefinition, so that the resource can be served like a
//! built-in kind.

use super::row::{Row, Rules, Subresource};
use crate::resource::custom::Resource;
use crate::resource::request::names;

const SUBRESOURCE_VERBS: &[&str] = &["get", "patch", "update"];
/// The `status` subresource. Its group, version and kind are empty, which means that they are those of the custom
/// resource.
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
            selectable_fields: &[],
            rules: Rules {
                custom: Some(self),
                name_format: names::dns_subdomain,
                has_generation: true,
                allows_status_on_create: !version.has_status,
                ..Rules::DEFAULT
            },
        }
    }
}
