//! Applies a set of objects, and prunes those that left it.
//!
//! A *pass* has four stages:
//!
//! 1. `checks` tries every write as a dry run. One refusal ends the pass.
//! 2. `inventory` records the objects that are about to be written.
//! 3. `pass` writes those that differ, by server-side apply.
//! 4. If all went well, `prune` deletes the recorded objects that are no longer in the set, unless they hold data or a
//!    pod may still need them.
//!
//! A pass keeps no state outside the cluster, so it may be cancelled anywhere and repeated. It does not wait for pods:
//! the caller repeats it while [`Error::is_temporary`].
//!
//! A set in [`parts`] goes through the first three stages part by part.
//!
//! The objects of a plain `--manifests` folder make no set: [`merge`] writes each on its own.

#![expect(
    clippy::result_large_err,
    reason = "`Problem` is released, so it cannot be boxed"
)]

mod annotations;
mod api;
mod checks;
#[doc(hidden)]
pub mod duty;
mod in_process;
mod inventory;
mod kinds;
pub mod manifests;
pub mod parts;
mod pass;
mod prune;
mod random;
mod rehearsal;
mod report;
pub mod sealed;
mod set;
mod target;
mod write;

pub use api::{Api, Resource, Written, items, text};
pub use in_process::{InProcess, Member};
pub use pass::{apply, check, inventory, remove, remove_except};
pub use prune::Data;
pub use report::{Action, Change, Error, Problem, Reference, Report};
pub use set::{Object, Set, SetId, account_uid};
#[doc(hidden)]
pub use write::{Merged, merge};
