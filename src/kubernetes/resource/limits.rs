//! Limits on what a client may send to the API, each with its unit and its reason.
//!
//! Every node holds the whole state in one process, so a request that uses all memory or time of a node can bring down
//! the cluster. A request beyond a limit is refused with 4xx, and the error names the field, parameter or header.
//! Limits are checked while the input is read, before it is processed:
//!
//! | input | limits | checked in |
//! |---|---|---|
//! | body: JSON, YAML, protobuf | [`BODY_BYTES_MAX`], [`DEPTH_MAX`], [`VALUES_MAX`], [`KEY_BYTES_MAX`] | `http/body.rs`, `schema/document.rs`, `schema/protobuf.rs` |
//! | YAML | also [`YAML_ANCHORS_MAX`]; content repeated by aliases counts as if it had been sent | `schema/document.rs` |
//! | answer of a conversion webhook or of a metrics server | [`LIST_VALUES_MAX`], [`LIST_DEPTH_MAX`]; each converted object: the limits of a body | `schema/document.rs`, `custom/conversion.rs` |
//! | patch, and the patched object | the limits of a body, and all `PATCH_…` constants | `patch.rs` |
//! | head: request line and headers | [`HEAD_BYTES_MAX`] | `http/server.rs` |
//! | path | [`PATH_BYTES_MAX`] | `http/adapter.rs`, `http/route.rs` |
//! | query | [`QUERY_BYTES_MAX`], [`QUERY_PARAMETERS_MAX`] | `http/query.rs` |
//! | `labelSelector`, `fieldSelector`, a selector in an object | [`SELECTOR_REQUIREMENTS_MAX`], [`SELECTOR_VALUES_MAX`] | `selector.rs` |
//! | `continue` | [`CONTINUE_BYTES_MAX`] | `http/continuation.rs` |
//! | options of a log | the limits of a query; each option is a flag, a time or a 64-bit number | `http/logs.rs` |
//! | `Accept` | [`ACCEPT_BYTES_MAX`] | `http/accept.rs` |
//! | a pod's affinity, anti-affinity and topology spread | [`INTER_POD_REQUIREMENTS_MAX`] | `validate/affinity.rs` |
//! | defaults that the schema of a custom resource adds | [`VALUES_MAX`], [`BODY_BYTES_MAX`] | `custom/coerce.rs` |
//! | schemas and rules in CEL: text, nesting, memory, steps | defined where they are checked | `custom/pattern.rs`, `custom/values.rs`, `cel.rs`, `cel/parse.rs`, `custom/expressions.rs` |
//! | paths, columns, versions and names of a CustomResourceDefinition | number and bytes, defined where they are checked | `custom/definition_rules.rs` |
//! | parsed schemas of all definitions that requests and watches use | bytes, defined where they are checked; refused with 429 | `custom.rs` |
//! | the texts in a table row of a custom resource | bytes, defined where they are checked; longer texts are cut | `custom/columns.rs` |
//! | custom resources in an OpenAPI document | bytes, defined where they are checked; further resources are left out, and `info.description` says so | `discovery/openapi/parts.rs` |
//! | all stored objects of a kind that is read while serving other requests: roles, quotas, policies, definitions, classes, APIServices | number and bytes, defined where they are checked | `plan/kind_limits.rs` |
//! | each list and map of an object | [`ITEMS_MAX`], and for metadata [`OWNERS_MAX`], [`FINALIZERS_MAX`] | `validate.rs` |
//! | a pod's variables, arguments and files after they are expanded | bytes, defined in `kubernetes/agent/bounds.rs`; the pod does not start | `kubernetes/agent/render/` |
//! | an image's name | 255 bytes of path and 128 of tag, as registries define; the pod does not start | `image.rs`, `pods/images/format/name.rs` |
//! | an image's manifest and configuration | bytes and items, defined where they are checked; the pull or push fails | `pods/images/format/manifest.rs`, `node/distribution/registry/mod.rs` |
//! | a message from another node | bytes, depth and values, defined where they are checked; the connection is closed | `wire/transport/frames.rs`, `wire/transport/frames/shape.rs` |
//!
//! Two things are checked elsewhere: whether an object is valid for its kind, and how much memory and time all requests
//! together may use. `deploy/docs/reference/limits.md` lists the limits for users.

use std::cell::Cell;
use std::fmt;

/// Longest body, in bytes, as in Kubernetes. It is twice etcd's size limit, so that a patch for the largest object fits.
pub const BODY_BYTES_MAX: usize = 3 * 1024 * 1024;

/// Maximum nesting of lists and objects, in a body and in a patched object. Reading, copying, comparing or dropping a
/// value needs stack for each level: 80 levels of YAML need 2 MiB in a build without optimisation. Kubernetes' own
/// types have 12 levels.
pub const DEPTH_MAX: usize = 64;

/// Maximum number of values in a body and in a patched object. Each string, number, list and object counts. A value can
/// take only 2 bytes on the wire but up to 700 bytes in memory, and a write holds several copies of the object. With
/// this limit, one copy takes at most 35 MB. A typical pod has a few hundred values.
pub const VALUES_MAX: usize = 50_000;

/// Maximum number of values in a list of objects that Kagero receives from a conversion webhook or a metrics server.
/// This is enough for the metrics of ten thousand pods.
pub const LIST_VALUES_MAX: usize = 4 * VALUES_MAX;

/// Maximum nesting in a list from a conversion webhook or a metrics server. The extra levels are for the list around
/// the objects, and for `managedFields`.
pub const LIST_DEPTH_MAX: usize = DEPTH_MAX + 16;

/// Limits how much content the aliases (`*name`) of a YAML text may repeat, per byte of the text. The unit is the event
/// of the YAML parser: a scalar is one event, and an object or a list is two.
pub const YAML_ALIAS_EVENTS_PER_BYTE: usize = 8;
/// Even in a very short YAML text, the aliases may repeat this many parser events.
pub const YAML_ALIAS_EVENTS_MIN: usize = 4_096;

/// Longest field name or map key, in bytes. The longest keys in Kubernetes (of labels and annotations) have 317 bytes.
pub const KEY_BYTES_MAX: usize = 1_024;

/// Maximum number of anchors (`&name`) in a YAML body. Their values stay in memory until the whole body is read.
pub const YAML_ANCHORS_MAX: usize = 1_000;

/// Maximum number of operations in one JSON patch; the same as in Kubernetes.
pub const PATCH_OPERATIONS_MAX: usize = 10_000;

/// How much all `copy` operations of one JSON patch may copy, in approximate bytes of JSON: twice the largest object.
/// The limit is needed because copies of copies grow exponentially. Kubernetes has such a limit too.
pub const PATCH_COPIED_BYTES_MAX: usize = BODY_BYTES_MAX;

/// How many list elements all operations of one JSON patch may move. An insert at the front of a list moves all its
/// elements, so 10,000 operations on a long list would take minutes. This many moves take about 0.1 s.
pub const PATCH_SHIFTED_ELEMENTS_MAX: usize = 10_000_000;

/// How many values all operations of one JSON patch may insert or move. Each of these values is visited to check its
/// depth. Without this limit, 10,000 operations could move one large object back and forth. Checking this many values
/// takes about 0.1 s.
pub const PATCH_WRITTEN_VALUES_MAX: usize = 1_000_000;

/// How often one strategic merge patch may patch the same list element. An element is patched more than once if, for
/// example, the patch has ports that differ only in their protocol. Each repetition may have to search the whole
/// element.
pub const PATCH_SAME_ELEMENT_MAX: usize = 16;

/// Maximum number of items in a list or map of an object, because controllers, the scheduler and nodes read the items
/// repeatedly. The limit does not apply to annotations or to the data of a ConfigMap or Secret. The longest list in
/// Kubernetes, in an EndpointSlice, has 1,000 items.
pub const ITEMS_MAX: usize = 1_024;

/// Maximum number of owner references, not counting the reference to the object's controller. A controller that adopts
/// an object has to write all owner references again.
pub const OWNERS_MAX: usize = 64;

/// Maximum number of finalizers of an object. Deleting a namespace involves counting the finalizers of all its objects.
pub const FINALIZERS_MAX: usize = 64;

/// Longest cause, in bytes. A cause is the message about one invalid field. One error may have a hundred causes, and
/// each may quote text from the client.
pub const CAUSE_BYTES_MAX: usize = 1_024;

/// Longest URL path, in bytes: twice the length of the longest group, resource, namespace and name together.
pub const PATH_BYTES_MAX: usize = 2_048;

/// Longest URL query, in bytes. This is enough for a selector that names a few hundred objects.
pub const QUERY_BYTES_MAX: usize = 32 * 1024;

/// Longest head of a request, in bytes: the longest path, the longest query, and 16 KiB of headers. A service account's
/// token has 1 to 2 KB.
pub const HEAD_BYTES_MAX: usize = PATH_BYTES_MAX + QUERY_BYTES_MAX + 16 * 1024;

/// Maximum number of query parameters. Kubernetes defines about 20 parameters. Each look-up of a parameter is a linear
/// search.
pub const QUERY_PARAMETERS_MAX: usize = 100;

/// Maximum number of requirements in one selector. Every requirement is checked repeatedly against each listed object
/// or each pod.
pub const SELECTOR_REQUIREMENTS_MAX: usize = 100;

/// Maximum number of values in all requirements (`app in (a,b,…)`) of an object's selector. Controllers read the
/// selectors of all objects again for every pod without an owner. The limit also applies to the selector of a watch,
/// which stays in memory. The selector of a list request is limited only by the length of the query.
pub const SELECTOR_VALUES_MAX: usize = 1_000;

/// Maximum total number of terms and requirements in a pod's affinity, anti-affinity and topology spread. These terms
/// describe which other pods may be the pod's neighbours. The scheduler checks the terms against every pod that it
/// schedules, including the pods of other users.
pub const INTER_POD_REQUIREMENTS_MAX: usize = 256;

/// Longest `continue` token, in bytes. The token is a base64-encoded store key, and a key has at most 400 bytes.
pub const CONTINUE_BYTES_MAX: usize = 1_024;

/// Longest `Accept` header, in bytes. kubectl sends about 200 bytes.
pub const ACCEPT_BYTES_MAX: usize = 4_096;

/// How many characters of a client's text an error message quotes. This many are enough to recognise the text.
pub const SHOWN_CHARS_MAX: usize = 120;

/// Longest error message, in bytes. A full list of errors could be megabytes long, which is too much for logs and
/// terminals.
pub const MESSAGE_BYTES_MAX: usize = 16 * 1024;

/// The beginning of a client's text, for an error message.
pub fn truncated(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Shortens a message to [`MESSAGE_BYTES_MAX`] by removing its middle. The start names the field and the end gives the
/// reason, so both are kept.
pub fn shorten_message(text: String) -> String {
    without_middle(text, MESSAGE_BYTES_MAX)
}

/// Removes the middle of a text that has more than `bytes_max` bytes.
pub fn without_middle(text: String, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text;
    }
    let (mut head_end, mut tail_start) = (bytes_max / 2, text.len() - bytes_max / 2);
    while !text.is_char_boundary(head_end) {
        head_end -= 1;
    }
    while !text.is_char_boundary(tail_start) {
        tail_start += 1;
    }
    format!("{}…{}", &text[..head_end], &text[tail_start..])
}

/// A limit that a document exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// [`DEPTH_MAX`].
    Depth,
    /// [`VALUES_MAX`].
    Values,
    /// [`LIST_VALUES_MAX`] or [`LIST_DEPTH_MAX`].
    List,
    /// [`KEY_BYTES_MAX`].
    Key,
    /// [`BODY_BYTES_MAX`], applied to the sum of all strings. YAML aliases can make that sum larger than the body.
    Text,
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Depth => write!(
                f,
                "Too deep: may be in at most {DEPTH_MAX} lists and objects"
            ),
            Self::Values => write!(
                f,
                "Too many: the whole may have at most {VALUES_MAX} values"
            ),
            Self::List => write!(
                f,
                "Too large: an answer may have at most {LIST_VALUES_MAX} values, in at most {LIST_DEPTH_MAX} levels"
            ),
            Self::Key => write!(f, "Too long: a name may have at most {KEY_BYTES_MAX} bytes"),
            Self::Text => write!(
                f,
                "Too long: all texts may have at most {BODY_BYTES_MAX} bytes"
            ),
        }
    }
}

/// The error that says which limit a document exceeds, and in which field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {limit}")]
pub struct Exceeded {
    /// The path of the field, shortened if it is long; "" for the whole document.
    pub field: String,
    /// The limit.
    pub limit: Limit,
}

/// Counts the values and bytes of a document while it is read.
#[derive(Debug, Default)]
pub struct SizeCounter {
    values: Cell<usize>,
    text_bytes: Cell<usize>,
    /// Whether the document is a list of objects from another server. Such a list has higher limits.
    is_list: bool,
}

impl SizeCounter {
    /// A counter for a list of objects from another server. It does not limit the length of a key, because a key in
    /// `managedFields` may include the value of a field, as in `k:{"name":"web"}`.
    pub fn for_list() -> Self {
        Self {
            is_list: true,
            ..Self::default()
        }
    }

    /// Counts one value. `depth` is the number of lists and objects around it.
    pub fn count_value(&self, depth: usize) -> Result<(), Limit> {
        self.values.set(self.values.get() + 1);
        if self.is_list {
            let fits = self.values.get() <= LIST_VALUES_MAX && depth <= LIST_DEPTH_MAX;
            return if fits { Ok(()) } else { Err(Limit::List) };
        }
        if self.values.get() > VALUES_MAX {
            return Err(Limit::Values);
        }
        if depth > DEPTH_MAX {
            return Err(Limit::Depth);
        }
        Ok(())
    }

    /// Counts the bytes of a string value.
    pub fn count_text(&self, text: &str) -> Result<(), Limit> {
        self.text_bytes.set(self.text_bytes.get() + text.len());
        if self.text_bytes.get() > BODY_BYTES_MAX {
            return Err(Limit::Text);
        }
        Ok(())
    }

    /// Counts a field name or map key.
    pub fn count_key(&self, key: &str) -> Result<(), Limit> {
        if key.len() > KEY_BYTES_MAX && !self.is_list {
            return Err(Limit::Key);
        }
        self.count_text(key)
    }
}
