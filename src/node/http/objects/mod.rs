//! The handlers of Kubernetes' verbs on stored objects.

pub(crate) mod continuation;
pub(crate) mod convert;
pub(crate) mod definition_change;
pub(crate) mod list;
mod list_start;
pub(crate) mod old_kinds;
pub(crate) mod paths;
pub(crate) mod read;
pub(crate) mod resources;
pub(crate) mod selectable;
pub(crate) mod watch;
pub(crate) mod write;
