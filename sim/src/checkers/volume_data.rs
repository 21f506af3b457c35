//! No pod finds older data in its volume than was last written to the claim, unless the operator has given that data
//! up. Pods write increasing numbers, and an empty or missing folder counts as 0.
//!
//! A scenario may let a claim go back to the backups of a certain time. What was written after the restored backup is
//! then *superseded*, and no pod may ever find it again.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use crate::world::VolumeEvent;

/// The checker's state: the last number that was written to each claim, and the machine on which it was written.
#[derive(Debug, Default)]
pub struct VolumeDataChecker {
    newest: BTreeMap<String, (u64, String)>,
    allowed: BTreeMap<String, Range<u64>>,
    superseded: Vec<(String, RangeInclusive<u64>)>,
}

/// A pod runs on old data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a pod sees old data: {pod} on {machine} found {found} in {folder}, but {newest} was written on {written_on}"
)]
pub struct OldData {
    /// The pod's name.
    pub pod: String,
    /// The pod's machine.
    pub machine: String,
    /// The folder that the pod got.
    pub folder: String,
    /// The number in that folder.
    pub found: u64,
    /// The last number that was written to the claim.
    pub newest: u64,
    /// The machine on which that number was written.
    pub written_on: String,
}

impl VolumeDataChecker {
    /// Checks the next event. Returns whether a pod has found its data on another machine than before.
    pub fn observe(&mut self, event: VolumeEvent) -> Result<bool, OldData> {
        let (machine, write) = match event {
            VolumeEvent::Written(machine, write) => (machine, write),
            VolumeEvent::GivenUp(claim) => {
                self.newest.remove(&claim);
                return Ok(false);
            }
            VolumeEvent::MayGoBack(claim, numbers) => {
                self.allowed.insert(claim, numbers);
                return Ok(false);
            }
        };
        let written = (write.written, machine.clone());
        let claim = write.writer.claim;
        match self.newest.insert(claim.clone(), written) {
            Some((newest, written_on))
                if write.found < newest && self.may_restore(&claim, write.found) =>
            {
                self.superseded.push((claim, write.found + 1..=newest));
                Ok(written_on != machine)
            }
            Some((newest, written_on)) if write.found < newest => Err(OldData {
                pod: write.writer.pod.name,
                machine,
                folder: write.writer.folder,
                found: write.found,
                newest,
                written_on,
            }),
            previous => Ok(previous.is_some_and(|(_, written_on)| written_on != machine)),
        }
    }

    fn may_restore(&self, claim: &str, number: u64) -> bool {
        let mut superseded = self.superseded.iter();
        self.allowed
            .get(claim)
            .is_some_and(|allowed| allowed.contains(&number))
            && !superseded.any(|(of, numbers)| of == claim && numbers.contains(&number))
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::volume_writer;
    use super::*;
    use crate::world::edges::VolumeWrite;

    fn write(machine: &str, claim: &str, found: u64, written: u64) -> VolumeEvent {
        let write = VolumeWrite {
            writer: volume_writer(claim),
            found,
            written,
        };
        VolumeEvent::Written(machine.to_owned(), write)
    }

    #[test]
    fn a_restored_backup_is_neither_too_old_nor_superseded() {
        for (found, is_allowed) in [(0, false), (9, false), (20, true), (25, false), (40, true)] {
            let mut checker = VolumeDataChecker::default();
            let allowance = VolumeEvent::MayGoBack("db".to_owned(), 10..99);
            for event in [
                write("n1", "db", 0, 30),
                allowance,
                write("n2", "db", 20, 40),
                write("n2", "db", 40, 50),
            ] {
                checker.observe(event).unwrap();
            }
            assert_eq!(
                checker.observe(write("n3", "db", found, 60)).is_ok(),
                is_allowed,
                "{found}"
            );
        }
    }

    #[test]
    fn old_data_is_a_violation_unless_the_operator_gave_up_the_newer_data() {
        let mut checker = VolumeDataChecker::default();
        assert_eq!(checker.observe(write("n1", "db", 0, 5)), Ok(false));
        assert_eq!(checker.observe(write("n1", "wiki", 0, 6)), Ok(false));
        assert_eq!(checker.observe(write("n2", "db", 5, 7)), Ok(true));
        assert!(checker.observe(write("n1", "db", 5, 8)).is_err());
        let given_up = VolumeEvent::GivenUp("db".to_owned());
        assert_eq!(checker.observe(given_up), Ok(false));
        assert_eq!(checker.observe(write("n3", "db", 0, 9)), Ok(false));
        assert!(checker.observe(write("n1", "wiki", 0, 9)).is_err());
    }
}
