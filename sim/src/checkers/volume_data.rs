//! No pod finds older data in its volume than was last written to the claim, unless the operator has given that data
//! up. Pods write increasing numbers, and an empty or missing folder counts as 0.
//!
//! A scenario may let a claim go back: to the backups of a certain time, to anything that is as new as each whole backup
//! in the store when the pod starts, or to data that the operator has chosen. What was written after that data is then
//! *superseded*. It counts as no copy, and no pod may find it again unless the operator chooses it.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use crate::world::edges::VolumeWrite;
use crate::world::{TWINS_NUMBER, VolumeEvent};

/// A pod that runs writes more often than this.
const PAUSE_MS_MIN: u64 = 1_000;

/// The checker's state: the last number that was written to each claim, and the machine on which it was written.
#[derive(Debug, Default)]
pub struct VolumeDataChecker {
    newest: BTreeMap<String, (u64, String)>,
    allowed: BTreeMap<String, Allowance>,
    superseded: Vec<(String, RangeInclusive<u64>)>,
    /// By claim and number, what the last pod that found it after a pause wrote first.
    resumed: BTreeMap<(String, u64), u64>,
    setbacks: Vec<Setback>,
}

/// How far a claim may go back.
#[derive(Debug)]
enum Allowance {
    Numbers(Range<u64>),
    NewestCopy,
    Chosen(u64),
}

/// A pod has started without some writes, which the scenario had allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setback {
    /// The folder that the pod got.
    pub folder: String,
    /// The number in that folder.
    pub found: u64,
    /// The first of the lost writes, or a number shortly before it.
    pub first_lost: u64,
    /// The last number that was written to the claim.
    pub newest: u64,
}

/// A pod runs on old data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a pod sees old data: {pod} on {machine} found {found} in {folder}, but {newest} was written on {written_on}; the newest whole backup has {newest_backup:?}"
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
    /// The number in the newest whole backup that is not superseded.
    pub newest_backup: Option<u64>,
}

impl VolumeDataChecker {
    /// Checks the next event. Returns whether a pod has found its data on another machine than before. `backups` gives the
    /// numbers in a claim's whole backups.
    pub fn observe(
        &mut self,
        event: VolumeEvent,
        backups: impl FnOnce(&str) -> Vec<u64>,
    ) -> Result<bool, Box<OldData>> {
        let (claim, allowance) = match event {
            VolumeEvent::Written(machine, write) => return self.on_write(machine, write, backups),
            VolumeEvent::GivenUp(claim) => {
                self.newest.remove(&claim);
                return Ok(false);
            }
            VolumeEvent::MayGoBack(claim, numbers) => (claim, Allowance::Numbers(numbers)),
            VolumeEvent::MayFallBack(claim) => (claim, Allowance::NewestCopy),
            VolumeEvent::Chosen(claim, number) => (claim, Allowance::Chosen(number)),
        };
        self.allowed.insert(claim, allowance);
        Ok(false)
    }

    /// Whether the claim's present data stems from this number.
    pub fn stems_from(&self, claim: &str, number: u64) -> bool {
        let mut superseded = self.superseded.iter();
        number > TWINS_NUMBER
            && !superseded.any(|(of, numbers)| of == claim && numbers.contains(&number))
    }

    /// The newest of `copies` from which the claim's present data stems.
    pub fn newest_among(&self, claim: &str, copies: Vec<u64>) -> Option<u64> {
        copies
            .into_iter()
            .filter(|copy| self.stems_from(claim, *copy))
            .max()
    }

    /// Takes the times that a claim has gone back since the last call.
    pub fn take_setbacks(&mut self) -> Vec<Setback> {
        std::mem::take(&mut self.setbacks)
    }

    fn on_write(
        &mut self,
        machine: String,
        write: VolumeWrite,
        backups: impl FnOnce(&str) -> Vec<u64>,
    ) -> Result<bool, Box<OldData>> {
        let (claim, found) = (write.writer.claim, write.found);
        let previous = self
            .newest
            .insert(claim.clone(), (write.written, machine.clone()));
        let mut first_lost = found;
        if write.written > found + PAUSE_MS_MIN {
            let earlier = self.resumed.insert((claim.clone(), found), write.written);
            first_lost = earlier.unwrap_or(found);
        }
        let Some((newest, written_on)) = previous else {
            return Ok(false);
        };
        if found >= newest {
            return Ok(written_on != machine);
        }
        let newest_backup = self.newest_among(&claim, backups(&claim));
        let is_ancestor = self.stems_from(&claim, found);
        let is_allowed = match self.allowed.get(&claim) {
            None => false,
            Some(Allowance::Numbers(numbers)) => is_ancestor && numbers.contains(&found),
            Some(Allowance::NewestCopy) => is_ancestor && Some(found) >= newest_backup,
            Some(Allowance::Chosen(number)) => found == *number,
        };
        if !is_allowed {
            return Err(Box::new(OldData {
                pod: write.writer.pod.name,
                machine,
                folder: write.writer.folder,
                found,
                newest,
                written_on,
                newest_backup,
            }));
        }
        // Chosen data may have been superseded, and is so no longer.
        self.superseded
            .retain(|(of, numbers)| *of != claim || !numbers.contains(&found));
        self.superseded.push((claim, found + 1..=newest));
        self.setbacks.push(Setback {
            folder: write.writer.folder,
            found,
            first_lost,
            newest,
        });
        Ok(written_on != machine)
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::volume_writer;
    use super::*;

    fn no_backups(_claim: &str) -> Vec<u64> {
        Vec::new()
    }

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
                checker.observe(event, no_backups).unwrap();
            }
            assert_eq!(
                checker
                    .observe(write("n3", "db", found, 60), no_backups)
                    .is_ok(),
                is_allowed,
                "{found}"
            );
        }
    }

    #[test]
    fn only_a_choice_goes_behind_the_newest_whole_backup() {
        let fall_back = || VolumeEvent::MayFallBack("db".to_owned());
        let choose = |number| VolumeEvent::Chosen("db".to_owned(), number);
        for (allowance, backups, found, is_allowed) in [
            (fall_back(), vec![10, 20], 20, true),
            (fall_back(), vec![10, 20], 10, false),
            (fall_back(), vec![20, 25], 20, true),
            (fall_back(), vec![20, 25], 25, false),
            (fall_back(), vec![20, 40], 20, false),
            (fall_back(), vec![], 10, true),
            (fall_back(), vec![], 0, false),
            (fall_back(), vec![TWINS_NUMBER], TWINS_NUMBER, false),
            (choose(25), vec![40], 25, true),
            (choose(25), vec![40], 40, false),
        ] {
            let mut checker = VolumeDataChecker::default();
            // These supersede 21 to 30.
            let events = [
                write("n1", "db", 0, 30),
                fall_back(),
                write("n2", "db", 20, 50),
            ];
            for event in events.into_iter().chain([allowance]) {
                checker.observe(event, no_backups).unwrap();
            }
            let verdict = checker.observe(write("n3", "db", found, 60), |_| backups.clone());
            assert_eq!(verdict.is_ok(), is_allowed, "{found} beside {backups:?}");
            assert!(!is_allowed || checker.stems_from("db", found));
        }
    }

    #[test]
    fn a_pause_is_no_lost_write() {
        let mut checker = VolumeDataChecker::default();
        for event in [
            write("n1", "db", 0, 10_000),
            write("n1", "db", 10_000, 60_000),
            VolumeEvent::MayFallBack("db".to_owned()),
            write("n2", "db", 10_000, 90_000),
        ] {
            checker.observe(event, no_backups).unwrap();
        }
        assert_eq!(checker.take_setbacks()[0].first_lost, 60_000);
    }

    #[test]
    fn old_data_is_a_violation_unless_the_operator_gave_up_the_newer_data() {
        let mut checker = VolumeDataChecker::default();
        assert_eq!(
            checker.observe(write("n1", "db", 0, 5), no_backups),
            Ok(false)
        );
        assert_eq!(
            checker.observe(write("n1", "wiki", 0, 6), no_backups),
            Ok(false)
        );
        assert_eq!(
            checker.observe(write("n2", "db", 5, 7), no_backups),
            Ok(true)
        );
        assert!(
            checker
                .observe(write("n1", "db", 5, 8), no_backups)
                .is_err()
        );
        let given_up = VolumeEvent::GivenUp("db".to_owned());
        assert_eq!(checker.observe(given_up, no_backups), Ok(false));
        assert_eq!(
            checker.observe(write("n3", "db", 0, 9), no_backups),
            Ok(false)
        );
        assert!(
            checker
                .observe(write("n1", "wiki", 0, 9), no_backups)
                .is_err()
        );
    }
}
