//! The API definition of Leases. A Lease is a lock that expires unless its holder renews it.

use super::{AGE_COLUMN, NAME_COLUMN, VERBS, text_column};
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{age, name, text_or};
use crate::validate::config;

pub(super) const KIND: Kind = Kind {
    group: "coordination.k8s.io",
    version: "v1",
    kind: "Lease",
    plural: "leases",
    singular: "lease",
    short_names: &[],
    categories: &[],
    namespaced: true,
    verbs: VERBS,
    subresources: &[],
    columns: &[
        NAME_COLUMN,
        text_column("Holder", "Its current holder"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let holder = text_or(&object["spec"]["holderIdentity"], "");
        vec![name(object), holder, age(object, now)]
    },
    selectable_fields: &[],
    rules: Rules {
        creates_on_update: true,
        expects_resource_version: true,
        validate: config::lease,
        ..Rules::DEFAULT
    },
};
