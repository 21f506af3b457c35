//! Server-side apply: tracks which field manager owns which fields of an object (`metadata.managedFields`), and merges
//! applied configurations. <https://kubernetes.io/docs/reference/using-api/server-side-apply/>
//!
//! A configuration lists the fields that its manager wants to set. These fields are merged into the object. If the
//! manager's previous configuration had a field that the new one omits, that field is removed from the object, unless
//! another manager also owns it. Changing the value of a field that another manager owns is a conflict.
//!
//! Other writes have managers too: each owns the fields that it has changed. An object may have none, such as a pod of a
//! controller. At its first apply, its fields are assigned to the manager [`BEFORE_FIRST_APPLY`].

mod compare;
mod created;
mod managers;
mod merge;
mod set;
#[cfg(test)]
mod tests;
mod value_type;

pub(crate) use created::creator_json;
pub(crate) use managers::LAST_APPLIED_ANNOTATION;
pub use managers::{Conflict, Managers, Writer, changed_fields, last_applied, last_applied_fields};
pub use merge::{find_duplicate_key, merge};
pub use set::FieldSet;
pub use value_type::ValueType;

/// The manager of all fields that an object without managers has when a configuration is applied to it. Kubernetes uses
/// the same name.
pub const BEFORE_FIRST_APPLY: &str = "before-first-apply";
