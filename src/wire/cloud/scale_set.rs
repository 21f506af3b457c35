//! [`ScaleSet`]: a group of identical machines that the cloud creates and deletes itself. This is Azure's term; AWS
//! calls it an Auto Scaling group, and Google a managed instance group.
//!
//! Kagero only chooses how many machines the set has. A machine that the set could still create is listed as a
//! placeholder, and "starting" a placeholder grows the set. So the caller can add capacity in the same way, whether a
//! pool (a named group of machines) consists of single machines or of scale sets.

use super::{Machine, Power};

/// The maximum number of placeholders beyond a set's desired size. This limits how much the set can grow before the
/// machines are listed again.
const PLACEHOLDERS_MAX: usize = 500;

/// A scale set of a pool.
#[derive(Clone, Debug)]
pub(super) struct ScaleSet {
    /// The id of the set in the cloud's API.
    pub(super) id: String,
    /// The display name.
    pub(super) name: String,
    /// The name of the pool that the set belongs to.
    pub(super) pool: String,
    /// The machine type (VM size) of the set's machines.
    pub(super) size: String,
    /// The number of existing machines, including stopped machines, that count towards `desired`.
    pub(super) current: usize,
    /// The desired number of machines.
    pub(super) desired: usize,
    /// The maximum number of machines.
    pub(super) max: usize,
}

impl ScaleSet {
    /// Returns a placeholder for each machine that the set is about to create or could still add.
    pub(super) fn placeholders(self) -> impl Iterator<Item = Machine> {
        let last_number = self.max.min(self.desired.saturating_add(PLACEHOLDERS_MAX));
        (self.current + 1..=last_number).map(move |number| Machine {
            id: format!("{}#{number}", self.id),
            name: format!("{} (number {number})", self.name),
            pool: self.pool.clone(),
            size: self.size.clone(),
            // The set is already trying to create the machines up to its desired size.
            power: if number <= self.desired {
                Power::Awaited
            } else {
                Power::Placeholder
            },
            set: Some(self.id.clone()),
        })
    }
}
