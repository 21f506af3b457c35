//! The registry row of Leases. A Lease names its current holder, which renews it.

use super::{AGE, NAME, VERBS, text};
use crate::resource::kinds::row::{Kind, Rules};
use crate::resource::kinds::table::{age, name, text_or};
use crate::resource::validate::config;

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
    columns: &[NAME, text("Holder", "Its current holder"), AGE],
    cells: |object, now| {
        let holder = text_or(&object["spec"]["holderIdentity"], "");
        vec![name(object), holder, age(object, now)]
    },
    fields: &[],
    rules: Rules {
        validate: config::lease,
        ..Rules::NONE
    },
};
