//! [`KindInfo`]: the description of one resource of the API, with its names, verbs, table columns and rules for
//! writing.
//!
//! The module `registry` finds a resource's `KindInfo`, and `plan` applies its rules to writes. The modules `table` and
//! `discovery` use the `KindInfo` to build responses for clients.

use jiff::Timestamp;
use serde_json::Value;

use crate::custom;
use crate::request::{ResourceName, names};
use crate::validate::{Causes, Check};

/// The description of a built-in resource.
pub type Kind = KindInfo<'static>;

/// Describes one resource of the API. The resource is built-in, or defined by a CustomResourceDefinition.
#[derive(Clone, Copy, Debug)]
pub struct KindInfo<'a> {
    /// API group, "" for core.
    pub group: &'a str,
    /// API version.
    pub version: &'a str,
    /// The kind, e.g. `Pod`.
    pub kind: &'a str,
    /// The plural name, e.g. `pods`.
    pub plural: &'a str,
    /// The singular name, e.g. `pod`.
    pub singular: &'a str,
    /// Short names, e.g. `po`.
    pub short_names: &'static [&'static str],
    /// Categories, e.g. `all`.
    pub categories: &'static [&'static str],
    /// Whether its objects live in namespaces.
    pub namespaced: bool,
    /// Verbs that clients may use.
    pub verbs: &'static [&'static str],
    /// Its subresources, e.g. `status` and `scale`.
    pub subresources: &'static [Subresource],
    /// The columns that `kubectl get` shows.
    pub columns: &'static [Column],
    /// Computes what `kubectl get` shows for an object at the given time: one cell for each column.
    pub(crate) cells: fn(&Value, Timestamp) -> Vec<Value>,
    /// The fields that field selectors may use, in addition to `metadata.name` and `metadata.namespace`.
    pub(crate) selectable_fields: &'static [SelectableField],
    /// Rules for writing its objects.
    pub(crate) rules: Rules<'a>,
}

/// A part of a resource with its own path, and often its own kind.
#[derive(Debug)]
pub struct Subresource {
    /// Last part of its path, e.g. `scale`.
    pub name: &'static str,
    /// Group of its kind, e.g. `autoscaling`.
    pub group: &'static str,
    /// Version of its kind, e.g. `v1`.
    pub version: &'static str,
    /// Its kind, e.g. `Scale`.
    pub kind: &'static str,
    /// Verbs that clients may use.
    pub verbs: &'static [&'static str],
}

/// A column of the table that `kubectl get` shows.
#[derive(Debug)]
pub struct Column {
    /// Heading; kubectl prints it in capitals.
    pub name: &'static str,
    /// The type of its cells: `string`, `integer` or `boolean`.
    pub type_: &'static str,
    /// A description for users.
    pub description: &'static str,
    /// True if it is shown only with `-o wide`.
    pub wide: bool,
}

/// A field that a field selector may use.
#[derive(Debug)]
pub(crate) struct SelectableField {
    /// Its name in the selector, e.g. `spec.nodeName`.
    pub label: &'static str,
    /// JSON pointers to the places where an object may have the value. The first value that exists is used.
    pub pointers: &'static [&'static str],
    /// The value that selectors see if the object does not have the field, e.g. `false`.
    pub value_if_absent: &'static str,
}

/// Rules for writing a resource's objects.
#[derive(Clone, Copy, Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "the flags are independent of each other"
)]
pub(crate) struct Rules<'a> {
    /// The definition, if this is a custom resource. A custom resource has no built-in type in the `schema` module.
    pub custom: Option<&'a custom::Resource>,
    /// The prefix of the store keys, if this resource shares its objects with another resource. For example, the Events
    /// of `events.k8s.io` are stored as core `events`.
    pub stored_as: Option<&'static str>,
    /// Explains why Kagero stores these objects but does not act on them; `None` if it does act on them. Users see the
    /// text in `kubectl explain`, and as a warning when they create an object.
    pub no_effect_reason: Option<&'static str>,
    /// The function that checks the format of an object's name.
    pub name_format: names::Rule,
    /// Whether its objects have a `metadata.generation`.
    pub has_generation: bool,
    /// JSON pointers to the fields whose changes `metadata.generation` counts.
    pub generation_fields: &'static [&'static str],
    /// Whether a PUT of a missing object creates it.
    pub creates_on_update: bool,
    /// Whether Kubernetes refuses a PUT without a resourceVersion. Kagero warns.
    pub expects_resource_version: bool,
    /// The fields of the metadata that a client's write to `/status` or `/approval` changes too.
    pub metadata_through_status: &'static [&'static str],
    /// Whether the client that creates an object may set its status.
    pub allows_status_on_create: bool,
    /// Whether the response to a deletion is the deleted object. Otherwise the response is a `Status`.
    pub returns_deleted_object: bool,
    /// Whether a deletion without a `propagationPolicy` orphans the dependents. As in Kubernetes, this is true for Jobs
    /// and ReplicationControllers.
    pub orphans_by_default: bool,
    /// JSON pointer to the `PodSpec` in its objects.
    pub pod_spec_pointer: Option<&'static str>,
    /// Adds default values.
    pub set_defaults: fn(&mut Value),
    /// Sets the initial values of a new object, even if the client sent others.
    pub prepare_for_create: fn(&mut Value),
    /// Restores fields that a client may not change in an update. The arguments are the new and the current object.
    pub restore_fields: fn(&mut Value, &Value),
    /// Translates a stored object to this resource's version, if it is stored in another version.
    pub translate_stored: Option<fn(&mut Value)>,
    /// Its reverse, without any defaults.
    pub translate_sent: Option<fn(&mut Value)>,
    /// Validates an object.
    pub validate: Check,
    /// Validates an update. The arguments are the new and the current object.
    pub validate_update: fn(&Value, &Value, &mut Causes),
    /// Returns warnings for the client that writes an object. The arguments are the new object and, for an update, the
    /// current object. `plan/unsupported_fields.rs` adds more warnings.
    pub warn: fn(&Value, Option<&Value>) -> Vec<String>,
}

impl Rules<'_> {
    /// The default rules. Each kind overrides only the rules that differ.
    pub const DEFAULT: Self = Self {
        custom: None,
        stored_as: None,
        no_effect_reason: None,
        name_format: names::dns_subdomain_error,
        has_generation: false,
        generation_fields: &["/spec"],
        creates_on_update: false,
        expects_resource_version: false,
        metadata_through_status: &["annotations", "finalizers", "labels", "ownerReferences"],
        allows_status_on_create: false,
        returns_deleted_object: false,
        orphans_by_default: false,
        pod_spec_pointer: None,
        set_defaults: |_| {},
        prepare_for_create: |_| {},
        restore_fields: |_, _| {},
        translate_stored: None,
        translate_sent: None,
        validate: |_, _| {},
        validate_update: |_, _, _| {},
        warn: |_, _| Vec::new(),
    };
}

impl KindInfo<'_> {
    /// `<plural>[.<group>]`: the resource's name in messages. It is also the prefix of its store keys, unless it shares
    /// its objects with another resource.
    pub fn qualified_plural(&self) -> String {
        if self.group.is_empty() {
            return self.plural.to_owned();
        }
        [self.plural, self.group].join(".")
    }

    /// The parts of the prefix of its store keys.
    fn store_prefix(&self) -> [&str; 3] {
        match self.rules.stored_as {
            Some(shared_prefix) => [shared_prefix, "", ""],
            None if self.group.is_empty() => [self.plural, "", ""],
            None => [self.plural, ".", self.group],
        }
    }

    /// The store key of one object.
    pub fn key(&self, namespace: Option<&str>, name: &str) -> String {
        let ([plural, dot, group], namespace) =
            (self.store_prefix(), namespace.unwrap_or_default());
        [plural, dot, group, "/", namespace, "/", name].concat()
    }

    /// The common prefix of the store keys in one namespace, or in all namespaces if `namespace` is `None`.
    pub fn key_prefix(&self, namespace: Option<&str>) -> String {
        if namespace.is_some() {
            return self.key(namespace, "");
        }
        let [plural, dot, group] = self.store_prefix();
        [plural, dot, group, "/"].concat()
    }

    /// The kind, or "" for a custom resource. Code that treats a built-in kind specially must use this method and not
    /// the field `kind`, because a custom resource may have the name of a built-in kind: Knative has a `Service`, and
    /// Longhorn has a `Node`.
    pub fn built_in_kind(&self) -> &str {
        if self.rules.custom.is_some() {
            ""
        } else {
            self.kind
        }
    }

    /// The kind of a list of its objects, e.g. `PodList`.
    pub fn list_kind(&self) -> String {
        let custom = self
            .rules
            .custom
            .map(|custom| custom.definition().list_kind.clone());
        custom.unwrap_or_else(|| format!("{}List", self.kind))
    }

    /// The `apiVersion`, e.g. `v1` or `apps/v1`.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            return self.version.to_owned();
        }
        [self.group, self.version].join("/")
    }

    /// The group, version and plural name used in its URL.
    pub fn resource_name(&self) -> ResourceName {
        ResourceName::new(self.group, self.version, self.plural)
    }

    /// Explains why Kagero does not act on objects of this kind. `None` if Kagero does act on them.
    pub fn no_effect_reason(&self) -> Option<&'static str> {
        self.rules.no_effect_reason
    }

    /// The function that translates a stored object to this resource's version. `None` if no translation is needed.
    pub fn translation(&self) -> Option<fn(&mut Value)> {
        self.rules.translate_stored
    }

    /// Finds a subresource by its name.
    pub fn subresource(&self, name: &str) -> Option<&'static Subresource> {
        self.subresources.iter().find(|sub| sub.name == name)
    }
}
