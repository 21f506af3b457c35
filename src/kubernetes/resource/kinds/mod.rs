//! All built-in kinds of the API. Each file defines one kind or a few related kinds.
//!
//! A [`Kind`] constant holds a kind's names, verbs, table columns, defaults and validation. Longer functions for
//! defaults and validation are in the modules `defaults` and `validate`.

mod admission;
mod admission_policy;
mod autoscaler;
pub(crate) mod certificates;
mod config;
mod controller_revision;
mod cron_job;
mod custom_definition;
mod custom_resource;
mod daemon_set;
mod deployment;
mod devices;
mod disruption_budget;
mod endpoints;
mod event;
mod extension;
pub mod flow_control;
pub mod info;
mod ingress;
mod job;
mod lease;
#[doc(hidden)]
pub mod namespace;
mod network_policy;
mod node;
mod pod;
mod pod_cells;
mod pod_template;
mod priority_class;
mod rbac;
pub mod registry;
mod replica_set;
mod replication_controller;
mod runtime_class;
mod service;
mod service_range;
mod stateful_set;
mod storage;
mod storage_drivers;
pub mod table;
mod tenant;
mod unstored;
mod webhook;
mod workload;

use info::{Column, Kind, Rules, SelectableField, Subresource};

/// All stored kinds, in the order in which API discovery lists them.
pub(super) static ALL: &[Kind] = &[
    config::CONFIG_MAP,
    endpoints::ENDPOINTS,
    event::KIND,
    namespace::KIND,
    node::KIND,
    storage::PERSISTENT_VOLUME_CLAIM,
    storage::PERSISTENT_VOLUME,
    pod::KIND,
    pod_template::KIND,
    replication_controller::KIND,
    config::SECRET,
    config::SERVICE_ACCOUNT,
    service::KIND,
    controller_revision::KIND,
    daemon_set::KIND,
    deployment::KIND,
    replica_set::KIND,
    stateful_set::KIND,
    cron_job::KIND,
    job::KIND,
    lease::KIND,
    endpoints::ENDPOINT_SLICE,
    ingress::INGRESS,
    ingress::INGRESS_CLASS,
    service_range::IP_ADDRESS,
    service_range::SERVICE_CIDR,
    storage::STORAGE_CLASS,
    storage_drivers::CSI_DRIVER,
    storage_drivers::CSI_NODE,
    storage_drivers::CSI_STORAGE_CAPACITY,
    storage_drivers::VOLUME_ATTACHMENT,
    storage_drivers::VOLUME_ATTRIBUTES_CLASS,
    storage_drivers::STORAGE_VERSION_MIGRATION,
    event::EVENTS_GROUP_KIND,
    runtime_class::KIND,
    flow_control::FLOW_SCHEMA,
    flow_control::PRIORITY_LEVEL,
    certificates::SIGNING_REQUEST,
    certificates::TRUST_BUNDLE,
    certificates::POD_CERTIFICATE_REQUEST,
    devices::CLASS,
    devices::TAINT_RULE,
    devices::CLAIM,
    devices::CLAIM_TEMPLATE,
    devices::SLICE,
    admission::LIMIT_RANGE,
    admission::QUOTA,
    autoscaler::V2,
    autoscaler::V1,
    network_policy::KIND,
    rbac::CLUSTER_ROLE_BINDING,
    rbac::CLUSTER_ROLE,
    rbac::ROLE_BINDING,
    rbac::ROLE,
    disruption_budget::KIND,
    priority_class::KIND,
    custom_definition::KIND,
    extension::KIND,
    webhook::MUTATING,
    webhook::VALIDATING,
    admission_policy::MUTATING,
    admission_policy::MUTATING_BINDING,
    admission_policy::VALIDATING,
    admission_policy::VALIDATING_BINDING,
    tenant::KIND,
];

/// The default values of a kind: cluster-scoped, with the usual verbs and columns. A definition sets its own names, and
/// can take the other fields from here with `..BASE_KIND`.
const BASE_KIND: Kind = Kind {
    group: "",
    version: "v1",
    kind: "",
    plural: "",
    singular: "",
    short_names: &[],
    categories: &[],
    namespaced: false,
    verbs: VERBS,
    subresources: &[],
    columns: &[NAME_COLUMN, AGE_COLUMN],
    cells: |object, now| vec![table::name(object), table::age(object, now)],
    selectable_fields: &[],
    rules: Rules::DEFAULT,
};

/// Verbs of an ordinary resource.
const VERBS: &[&str] = &[
    "create",
    "delete",
    "deletecollection",
    "get",
    "list",
    "patch",
    "update",
    "watch",
];

/// Verbs of an ordinary subresource.
const SUBRESOURCE_VERBS: &[&str] = &["get", "patch", "update"];

/// The subresource through which clients read and set the number of replicas.
const SCALE: Subresource = Subresource {
    name: "scale",
    group: "autoscaling",
    version: "v1",
    kind: "Scale",
    verbs: SUBRESOURCE_VERBS,
};

/// The subresource that forwards requests of any HTTP method to a backend.
const fn proxy_subresource(kind: &'static str) -> Subresource {
    Subresource {
        name: "proxy",
        group: "",
        version: "v1",
        kind,
        verbs: &["create", "delete", "get", "patch", "update"],
    }
}

const fn status_subresource(group: &'static str, kind: &'static str) -> Subresource {
    Subresource {
        name: "status",
        group,
        version: "v1",
        kind,
        verbs: SUBRESOURCE_VERBS,
    }
}

const NAME_COLUMN: Column = text_column("Name", "Unique within its namespace");
const AGE_COLUMN: Column = text_column("Age", "Time since the object was created");

/// A text column that `kubectl get` always shows.
const fn text_column(name: &'static str, description: &'static str) -> Column {
    Column {
        name,
        type_: "string",
        description,
        wide: false,
    }
}

/// A text column that only `kubectl get -o wide` shows.
const fn wide_column(name: &'static str, description: &'static str) -> Column {
    Column {
        wide: true,
        ..text_column(name, description)
    }
}

/// An integer column that `kubectl get` always shows.
const fn integer_column(name: &'static str, description: &'static str) -> Column {
    Column {
        type_: "integer",
        ..text_column(name, description)
    }
}

/// A field that a `fieldSelector` may use. `label` is its name in the selector, and `pointers` are JSON pointers to its
/// value. If an object lacks the field, selectors see the value "".
const fn selectable_field(
    label: &'static str,
    pointers: &'static [&'static str],
) -> SelectableField {
    SelectableField {
        label,
        pointers,
        value_if_absent: "",
    }
}
