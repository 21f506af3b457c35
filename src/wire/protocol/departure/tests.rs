//! Tests of the steps of a departure, and of the rule for its votes.

use std::collections::BTreeSet;

use kagero_raft::{Configuration, PeerId};

use super::*;

const fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Observes once a second, and at once after a step has ended. Returns each effect and the stop, with their times.
fn play(observe: impl Fn(Step, u64) -> (Progress, bool, Option<u64>)) -> (Vec<(u64, Effect)>, u64) {
    let (mut departure, mut now, mut effects) = (Departure::default(), 0, Vec::new());
    while departure.step() != Step::Stop {
        let step = departure.step();
        let (progress, has_leader, deadline) = observe(step, now);
        let caused = departure.advance(Observation {
            now: at(now),
            progress: if step == Step::Cordon {
                Progress::Done
            } else {
                progress
            },
            has_leader,
            deadline: deadline.map(at),
        });
        effects.extend(caused.into_iter().map(|effect| (now, effect)));
        assert!(departure.step() >= step);
        now += u64::from(departure.step() == step);
    }
    (effects, now)
}

#[test]
fn pods_stop_only_after_the_leaders_steps() {
    let done_at = |step| match step {
        Step::HandOverLeadership => 1,
        Step::SettleVotes => 2,
        Step::MovePods => 6,
        Step::StopPods => 9,
        _ => 12,
    };
    let (effects, stopped_at) = play(|step, now| {
        let is_done = now >= done_at(step);
        let progress = if is_done {
            Progress::Done
        } else {
            Progress::Pending
        };
        (progress, true, None)
    });
    let expected = [
        (0, Effect::Announce(at(15))),
        (6, Effect::StopPods(TOTAL_TIMEOUT)),
    ];
    assert_eq!((effects, stopped_at), (expected.to_vec(), 12));
}

#[test]
fn each_step_ends_although_nothing_gets_done() {
    let progress = |step| match step {
        Step::StopPods => Progress::Stopping { grace: at(10) },
        _ => Progress::Pending,
    };
    // Whether there is a leader, and the deadline. Then: when pods are stopped, when they are given up, and the stop.
    for (has_leader, deadline, expected) in [
        (true, None, [15, 65, 95]),
        (false, None, [3, 53, 56]),
        (true, Some(30), [7, 20, 20]),
        (true, Some(0), [5, 15, 15]),
    ] {
        let (effects, stopped_at) = play(|step, _| (progress(step), has_leader, deadline));
        let given_up = |step| {
            let mut effects = effects.iter();
            effects.find(|it| it.1 == Effect::GiveUp(step)).unwrap().0
        };
        let times = [Step::MovePods, Step::StopPods, Step::SaveVolumes].map(given_up);
        assert_eq!(times, expected, "{has_leader} {deadline:?}");
        assert_eq!(stopped_at, expected[2]);
    }
}

#[test]
fn a_notice_during_a_shutdown_hurries_the_pods() {
    let (effects, stopped_at) = play(|step, now| {
        let progress = match step {
            Step::StopPods => Progress::Stopping { grace: at(1_800) },
            _ => Progress::Done,
        };
        (progress, true, (now >= 100).then_some(130))
    });
    let expected = [
        (0, Effect::Announce(at(15))),
        (0, Effect::StopPods(TOTAL_TIMEOUT)),
        (100, Effect::StopPods(at(120))),
        (120, Effect::GiveUp(Step::StopPods)),
    ];
    assert_eq!((effects, stopped_at), (expected.to_vec(), 120));
}

#[test]
fn the_voters_shrink_only_if_those_that_stay_are_no_majority() {
    let set = |ids: &[u64]| ids.iter().copied().map(PeerId).collect::<BTreeSet<_>>();
    // The voters, the standbys, who stays, and the new voters.
    let cases: [[&[u64]; 4]; 7] = [
        [&[1, 2, 3], &[], &[1, 2], &[]],
        [&[1, 2, 3], &[], &[3], &[3]],
        [&[1, 2, 3], &[4], &[3, 4], &[3]],
        [&[1, 2, 3], &[4, 5], &[4, 5], &[4]],
        [&[1, 2, 3], &[], &[], &[]],
        [&[1, 2], &[], &[2], &[2]],
        [&[1, 2, 3, 4, 5], &[], &[2, 4], &[2, 4]],
    ];
    for [voters, learners, staying, expected] in cases {
        let configuration = Configuration {
            voters: set(voters),
            learners: set(learners),
            ..Configuration::default()
        };
        let next = voters_that_stay(&configuration, |id| staying.contains(&id.0));
        let expected = Some(set(expected)).filter(|it| !it.is_empty());
        assert_eq!(next, expected, "{voters:?}, of which {staying:?} stay");
    }
}
