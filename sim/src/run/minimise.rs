//! Shrinks the actions of a failing run, so that only those that cause the failure remain.
//!
//! Uses delta debugging (Zeller and Hildebrandt, Simplifying and isolating failure-inducing input, 2002): it removes a
//! part of the list if the rest still fails, and tries smaller and smaller parts. A shorter list may fail in
//! another way than the original; that counts as a failure too.

use crate::world::actions::Actions;

/// Returns a short list for which `fails` is still true. Removing any single action from it makes `fails` false.
pub fn minimise(actions: &Actions, mut fails: impl FnMut(&Actions) -> bool) -> Actions {
    let mut smallest = actions.clone();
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

    fn storm_and_steps() -> Actions {
        let schedule = draw(3, &ScheduleShape::storm(7));
        format!("{schedule}; reboot on=n1; grow; evict on=n2")
            .parse()
            .unwrap()
    }

    #[test]
    fn the_shortest_list_has_only_the_needed_faults_and_steps() {
        let fails = |actions: &Actions| {
            let has = |fault| actions.schedule.faults().iter().any(|it| it.fault == fault);
            has(Fault::LoseMachine) && has(Fault::Pause) && actions.to_string().contains("grow")
        };
        assert!(
            fails(&storm_and_steps()),
            "should contain `Lose` and `Pause`"
        );
        let smallest = minimise(&storm_and_steps(), fails);
        assert_eq!((smallest.schedule.len(), smallest.steps.len()), (2, 1));
        assert!(fails(&smallest));
    }

    #[test]
    fn the_list_becomes_empty_if_the_failure_needs_no_action() {
        assert!(minimise(&storm_and_steps(), |_| true).is_empty());
    }
}
