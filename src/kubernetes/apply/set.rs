//! [`Set`]: the objects that a cluster should have, and the checks that need no cluster.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display, Formatter};
use std::sync::Arc;

use kagero_resource::request::names::path_segment_error;
use kagero_trust::ClusterSecret;
use serde_json::Value;

use crate::annotations::Hook;
use crate::api::{items, take, text};
use crate::inventory::is_page;
use crate::kinds::DEFINITION;
use crate::report::{Error, Problem, Reference};

/// Names the set that wrote an object last. No other set deletes the object.
pub(crate) const SET_ANNOTATION: &str = "apply.kagero.dev/set";
/// Marks data that is older than its set, and so outlives it.
pub(crate) const ADOPTED_ANNOTATION: &str = "apply.kagero.dev/adopted";

/// One object of a set.
#[derive(Clone)]
pub struct Object {
    origin: String,
    pub(crate) reference: Reference,
    value: Value,
    /// What a second run of its chart has made of it, if that differs.
    pub(crate) other_run: Option<Box<Value>>,
    /// Whether its chart has run where `lookup` finds nothing.
    pub(crate) lacks_lookup: bool,
    /// If it has been pruned with random values: the Secret that remembers it, and what it was.
    pub(crate) former: Option<Box<(Reference, Value)>>,
}

/// Names a set, and the ConfigMap with its inventory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetId {
    /// The inventory's namespace, which the set may create.
    pub namespace: String,
    /// The inventory's name, and the field manager.
    pub name: String,
}

/// Objects that are applied together. Invariant: they are in the order of their stages.
#[derive(Clone)]
pub struct Set {
    pub(crate) id: SetId,
    objects: Vec<Object>,
    skipped: Vec<Problem>,
    pub(crate) secret: Option<ClusterSecret>,
    pub(crate) is_spared: Arc<dyn Fn(&Reference) -> bool + Send + Sync>,
}

/// The UID of a ServiceAccount in every cluster with this secret. Tokens contain the UID, so they survive a rebuild.
pub fn account_uid(secret: &ClusterSecret, namespace: &str, name: &str) -> String {
    let key = secret.derive(&format!("uid of {namespace}/{name}"));
    let bytes = *key.first_chunk().expect("a derived key has 32 bytes");
    uuid::Builder::from_random_bytes(bytes)
        .into_uuid()
        .to_string()
}

impl Object {
    /// Reads a document. `origin` names it in messages, as in `web.yaml, document 2`.
    pub fn new(origin: impl Into<String>, mut value: Value) -> Result<Self, Problem> {
        let origin = origin.into();
        let reference =
            reference_of(&value).map_err(|message| Problem::new(&origin, None, message))?;
        remove_cluster_metadata(&mut value["metadata"]);
        Ok(Self {
            origin,
            reference,
            value,
            other_run: None,
            lacks_lookup: false,
            former: None,
        })
    }

    /// Where it was read.
    pub fn origin(&self) -> &str {
        &self.origin
    }

    /// The document.
    pub fn value(&self) -> &Value {
        &self.value
    }

    pub(crate) fn problem(&self, message: impl Into<String>) -> Problem {
        Problem::new(&self.origin, Some(&self.reference), message)
    }

    /// Gives it the namespace that its kind needs.
    pub(crate) fn place(&mut self, default_namespace: &str) {
        let reference = &mut self.reference;
        if reference.built_in().is_some_and(|kind| !kind.namespaced) {
            reference.namespace.clear();
        } else if reference.namespace.is_empty() {
            default_namespace.clone_into(&mut reference.namespace);
        }
    }

    /// Whether both lead to the same object. Generators write empty fields that people leave out.
    pub(crate) fn equals(&self, other: &Self) -> bool {
        let essence = |object: &Self| {
            let mut value = object.value.clone();
            take(&mut value["metadata"], "namespace");
            if let Value::Object(fields) = &mut value {
                fields.retain(|_, it| it.as_object().is_none_or(|map| !map.is_empty()));
            }
            value
        };
        std::ptr::eq(self, other) || self.value == other.value || essence(self) == essence(other)
    }

    /// Whether this is the CustomResourceDefinition of `other`.
    pub(crate) fn defines(&self, other: &Self) -> bool {
        let spec = &self.value["spec"];
        self.reference.kind == DEFINITION
            && spec["group"] == other.reference.group()
            && spec["names"]["kind"] == other.reference.kind
    }

    /// The node ports that a Service asks for.
    fn node_ports(&self) -> impl Iterator<Item = u64> {
        let is_service = self.reference.built_in_kind() == "Service";
        let ports = items(&self.value["spec"]["ports"]).iter();
        ports
            .filter_map(|port| port["nodePort"].as_u64())
            .filter(move |port| is_service && *port != 0)
    }
}

impl SetId {
    /// Makes an id from its parts.
    pub fn new(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self {
            namespace: namespace.into(),
            name: name.into(),
        }
    }

    pub(crate) fn has_written(&self, object: &Value) -> bool {
        text(&object["metadata"]["annotations"][SET_ANNOTATION]) == self.to_string()
    }

    /// Whether `object` is the Namespace of the inventory.
    pub(crate) fn lives_in(&self, object: &Reference) -> bool {
        object.name == self.namespace && object.built_in_kind() == "Namespace"
    }
}

impl Set {
    /// Makes a set. Refuses an empty one, which would delete everything, and objects that exclude each other.
    pub fn new(
        id: SetId,
        default_namespace: &str,
        mut objects: Vec<Object>,
    ) -> Result<Self, Error> {
        for object in &mut objects {
            object.place(default_namespace);
        }
        let mut set = Self::of_any(id, objects)?;
        if set.objects.is_empty() {
            let problem = Problem::new("", None, "there is no object; expected at least one");
            set.skipped.push(problem);
            return Err(Error::Refused(set.skipped));
        }
        Ok(set)
    }

    /// Like [`Self::new`], for a part: its objects have their namespaces, and there may be none.
    pub(crate) fn of_any(id: SetId, mut objects: Vec<Object>) -> Result<Self, Error> {
        let mut skipped = Vec::new();
        objects.retain(|object| {
            let Some(Hook::Skipped(why)) = Hook::of(&object.value) else {
                return true;
            };
            skipped.push(object.problem(why));
            false
        });
        // A Service with a random node port must not take the port that another one asks for.
        objects.sort_by_cached_key(|object| {
            (
                object.reference.stage(),
                object.node_ports().next().is_none(),
            )
        });
        let mut problems = duplicates(
            objects
                .iter()
                .map(|object| (object.origin(), &object.reference)),
        );
        let mut port_users = BTreeMap::new();
        for object in &objects {
            if is_page(&id, &object.reference) {
                problems.push(object.problem(
                    "this name is reserved for the list of applied objects; choose another",
                ));
            }
            for port in object.node_ports() {
                let first = *port_users.entry(port).or_insert(object);
                if first.reference != object.reference {
                    problems.push(object.problem(format!(
                        "{first} has the node port {port} too; choose another"
                    )));
                }
            }
        }
        if !problems.is_empty() {
            return Err(Error::Refused(problems));
        }
        Ok(Self {
            id,
            objects,
            skipped,
            secret: None,
            is_spared: Arc::new(|_| false),
        })
    }

    /// Gives new ServiceAccounts their [`account_uid`]. Only a member may choose UIDs, not a client.
    #[must_use]
    pub fn with_account_uids(mut self, secret: &ClusterSecret) -> Self {
        self.secret = Some(secret.clone());
        self
    }

    /// Leaves these objects alone if they are not in the set. They stay in the inventory, and are not reported.
    #[must_use]
    pub fn sparing(
        mut self,
        is_spared: impl Fn(&Reference) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.is_spared = Arc::new(is_spared);
        self
    }

    /// The objects, in the order in which they are applied.
    pub fn objects(&self) -> &[Object] {
        &self.objects
    }

    /// A warning for each hook that is left out, such as a chart's uninstall Job.
    #[doc(hidden)]
    pub fn skipped(&self) -> &[Problem] {
        &self.skipped
    }
}

/// A problem for each object, given with its origin, that an earlier one defines too.
pub(crate) fn duplicates<'a>(
    objects: impl Iterator<Item = (&'a str, &'a Reference)>,
) -> Vec<Problem> {
    let mut origins = BTreeMap::new();
    let problems = objects.filter_map(|(origin, object)| {
        let other = origins.insert(object.identity(), origin)?;
        Some(Problem::new(
            origin,
            Some(object),
            format!("a duplicate of the object in {other}; remove one of them"),
        ))
    });
    problems.collect()
}

/// Removes what a cluster has added to a document that comes from `kubectl get`.
pub(crate) fn remove_cluster_metadata(metadata: &mut Value) {
    for field in [
        "creationTimestamp",
        "generation",
        "managedFields",
        "resourceVersion",
        "selfLink",
        "uid",
    ] {
        take(metadata, field);
    }
    if let Some(annotations) = metadata.get_mut("annotations") {
        // The last one has a copy of the whole object, also of a Secret.
        for name in [
            SET_ANNOTATION,
            ADOPTED_ANNOTATION,
            "kubectl.kubernetes.io/last-applied-configuration",
        ] {
            take(annotations, name);
        }
    }
}

/// Checks the fields that name a document. The error contains none of its values.
pub(crate) fn reference_of(document: &Value) -> Result<Reference, String> {
    let metadata = &document["metadata"];
    let fields = [
        ("apiVersion", &document["apiVersion"]),
        ("kind", &document["kind"]),
        ("metadata.namespace", &metadata["namespace"]),
        ("metadata.name", &metadata["name"]),
    ];
    for (field, value) in fields {
        if !value.is_null() && !value.is_string() {
            return Err(format!("{field} is no text; put it in quotes"));
        }
        if text(value).is_empty() && field != "metadata.namespace" {
            return Err(format!(
                "expected an object with apiVersion, kind and metadata.name; {field} is missing"
            ));
        }
    }
    for field in ["annotations", "labels"] {
        if !metadata[field].is_null() && !metadata[field].is_object() {
            return Err(format!(
                "metadata.{field} is no map; write `key: value` lines"
            ));
        }
    }
    let [api_version, kind, namespace, name] = fields.map(|(_, value)| text(value));
    match path_segment_error(name) {
        Some(error) => Err(format!("metadata.name: {error}")),
        None => Ok(Reference::new(api_version, kind, namespace, name)),
    }
}

impl Display for SetId {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl Debug for Set {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Set({}, {:?})", self.id, self.objects)
    }
}

impl Display for Object {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        Display::fmt(&self.reference, f)
    }
}

impl Debug for Object {
    /// Leaves out the content, which may be secret.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Object({self} of {})", self.origin)
    }
}
