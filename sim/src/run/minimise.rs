//! Shrinks the fault schedule of a failing run, so that only the faults that cause the failure remain.
//!
//! Uses delta debugging (Zeller and Hildebrandt, Simplifying and isolating failure-inducing input, 2002): it removes a
//! part of the schedule if the rest still fails, and tries smaller and smaller parts. A smaller schedule may fail in
//! another way than the original; that counts as a failure too.

use crate::world::faults::Schedule;

/// Returns a small schedule for which `fails` is still true. Removing any single fault from it makes `fails` false.
pub fn minimise(schedule: &Schedule, mut fails: impl FnMut(&Schedule) -> bool) -> Schedule {
    let mut smallest = schedule.clone();
    let mut part_count = 2;
    while !smallest.is_empty() {
        let part_size = smallest.len().div_ceil(part_count);
        let starts = (0..smallest.len()).step_by(part_size);
        let mut candidates = starts.map(|start| smallest.without(start..start + part_size));
        if let Some(smaller) = candidates.find(|smaller| fails(smaller)) {
            smallest = smaller;
            part_count = part_count.saturating_sub(1).max(2);
        } else if part_size == 1 {
            break;
        } else {
            part_count = (2 * part_count).min(smallest.len());
        }
    }
    smallest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::faults::Fault;
    use crate::world::faults::draw::{ScheduleShape, draw};

    #[test]
    fn smallest_schedule_has_only_the_needed_faults() {
        let schedule = draw(3, &ScheduleShape::storm(7));
        let fails = |schedule: &Schedule| {
            let faults = schedule.faults();
            faults
                .iter()
                .any(|planned| planned.fault == Fault::LoseMachine)
                && faults.iter().any(|planned| planned.fault == Fault::Pause)
        };
        assert!(fails(&schedule), "should contain `Lose` and `Pause`");
        let smallest = minimise(&schedule, fails);
        assert_eq!(smallest.len(), 2);
        assert!(fails(&smallest));
    }

    #[test]
    fn the_schedule_becomes_empty_if_the_failure_needs_no_fault() {
        let schedule = draw(3, &ScheduleShape::storm(7));
        assert!(minimise(&schedule, |_| true).is_empty());
    }
}
