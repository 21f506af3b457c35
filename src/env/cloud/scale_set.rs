//! [`ScaleSet`]: a group of identical machines that the cloud creates and deletes itself. This is Azure's term; AWS
//! calls it an Auto Scaling group, and Google a managed instance group.
//!
//! Kagero only sets the group's size. Machines that a set does not have yet are listed as placeholders, so that the
//! same code grows pools of single machines and pools of scale sets.

use super::{Machine, Power};

/// The most machines that are added to a set before the cloud is queried again.
const PLACEHOLDERS_MAX: usize = 20;

/// A scale set of a pool.
#[derive(Clone, Debug)]
pub(super) struct ScaleSet {
    /// The cloud's own name for it.
    pub(super) id: String,
    /// The display name.
    pub(super) name: String,
    /// Its pool.
    pub(super) pool: String,
    /// The size of its machines.
    pub(super) size: String,
    /// How many machines it has, whether they run or not.
    pub(super) current: usize,
    /// The desired number of machines.
    pub(super) desired: usize,
    /// The maximum number of machines.
    pub(super) max: usize,
}

impl ScaleSet {
    /// Placeholders for the machines that the set is about to create, and for those that it could add.
    pub(super) fn placeholders(self) -> impl Iterator<Item = Machine> {
        let last = self.max.min(self.desired.saturating_add(PLACEHOLDERS_MAX));
        (self.current + 1..=last).map(move |number| Machine {
            id: format!("{}#{number}", self.id),
            name: format!("{} (number {number})", self.name),
            pool: self.pool.clone(),
            size: self.size.clone(),
            power: if number <= self.desired {
                Power::Awaited
            } else {
                Power::Placeholder
            },
            set: Some(self.id.clone()),
        })
    }
}
