//! Shrinks the schedule of a failing run to the faults that are needed to make the run fail.
//!
//! Uses delta debugging (Zeller and Hildebrandt, Simplifying and isolating failure-inducing input, 2002): it leaves out
//! smaller and smaller parts as long as the rest still fails. Any failure counts; the last one is printed at the end.

use crate::world::faults::Schedule;

/// Returns a small schedule for which `fails` is still true. Without any one of its faults, `fails` would be false.
pub fn minimise(schedule: &Schedule, mut fails: impl FnMut(&Schedule) -> bool) -> Schedule {
    let mut smallest = schedule.clone();
    let mut parts = 2;
    while !smallest.is_empty() {
        let size = smallest.len().div_ceil(parts);
        let starts = (0..smallest.len()).step_by(size);
        let mut candidates = starts.map(|start| smallest.without(start..start + size));
        if let Some(smaller) = candidates.find(|smaller| fails(smaller)) {
            smallest = smaller;
            parts = parts.saturating_sub(1).max(2);
        } else if size == 1 {
            break;
        } else {
            parts = (2 * parts).min(smallest.len());
        }
    }
    smallest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::faults::Fault;
    use crate::world::faults::draw::{Shape, draw};

    #[test]
    fn smallest_schedule_has_only_the_needed_faults() {
        let schedule = draw(3, &Shape::storm(7));
        let fails = |schedule: &Schedule| {
            let faults = schedule.faults();
            faults.iter().any(|planned| planned.fault == Fault::Lose)
                && faults.iter().any(|planned| planned.fault == Fault::Pause)
        };
        assert!(fails(&schedule), "the schedule should have both faults");
        let smallest = minimise(&schedule, fails);
        assert_eq!(smallest.len(), 2);
        assert!(fails(&smallest));
    }

    #[test]
    fn the_schedule_becomes_empty_if_the_failure_needs_no_fault() {
        let schedule = draw(3, &Shape::storm(7));
        assert!(minimise(&schedule, |_| true).is_empty());
    }
}
