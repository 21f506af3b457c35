//! Builds the [`KindInfo`] of a custom resource from its CustomResourceDefinition, so that the resource can be served
//! like a built-in kind.

use super::info::{KindInfo, Rules, Subresource};
use crate::custom::Resource;
use crate::request::names;

const SUBRESOURCE_VERBS: &[&str] = &["get", "patch", "update"];
/// The `status` subresource. An empty group, version and kind mean that it uses the values of the custom resource.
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
    /// Describes the resource in the same form as a built-in resource.
    pub fn info(&self) -> KindInfo<'_> {
        let (definition, version) = (self.definition(), self.version());
        let subresources: &[Subresource] = match (version.has_status, version.scale.is_some()) {
            (false, false) => &[],
            (true, false) => &[STATUS],
            (false, true) => &[SCALE],
            (true, true) => &[STATUS, SCALE],
        };
        KindInfo {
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
                name_format: names::dns_subdomain_error,
                has_generation: true,
                metadata_through_status: &[],
                allows_status_on_create: !version.has_status,
                ..Rules::DEFAULT
            },
        }
    }
}
