//! How release c41cf81e passes on the leader's warning about a commit: as one more outcome, a conflict with the text as
//! its key. Between later nodes, the warning is a field of [`Answered`](crate::wire::Answered).

use kagero_store::Outcome;

use crate::commit::{Commit, Committed};

/// A leader of that release warns only a node that has this bit in its sequence numbers. Release 617c2f7c never counts so
/// far.
pub const TAKES_WARNING: u64 = 1 << 62;

/// Whether the sender of `commit` can find a warning among the outcomes.
pub fn takes_warning(commit: &Commit) -> bool {
    let first = commit.transactions.first();
    first.is_some_and(|(id, _)| id.sequence & TAKES_WARNING != 0)
}

/// For a node of that release.
pub fn put_warning_among_outcomes(committed: &mut Committed) {
    let conflict = |key| Ok(Outcome::Conflict { key, actual: 0 });
    committed
        .outcomes
        .extend(committed.warning.take().map(conflict));
}

/// For the answer of a leader of that release, to a commit of `count` transactions.
pub fn take_warning_from_outcomes(committed: &mut Committed, count: usize) {
    if let Some(Ok(Outcome::Conflict { key, .. })) = committed.outcomes.get_mut(count) {
        committed.warning = Some(std::mem::take(key));
    }
    committed.outcomes.truncate(count);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{Answer, Answered, FromListener, ToCaller};

    #[test]
    fn a_warning_passes_between_this_release_and_c41cf81e() {
        let lost_race = Ok(Outcome::Conflict {
            key: "pods/a/b".to_owned(),
            actual: 0,
        });
        for warning in [None, Some("the disk is full".to_owned())] {
            let outcomes = vec![lost_race.clone()];
            let committed = Committed { outcomes, warning };
            let mut sent = committed.clone();
            put_warning_among_outcomes(&mut sent);
            let count = 1 + usize::from(committed.warning.is_some());
            assert_eq!((sent.outcomes.len(), &sent.warning), (count, &None));

            let released = FromListener::Answer {
                id: 7,
                answer: Ok(Answer::Committed(sent.outcomes.clone())),
            };
            let frame = rmp_serde::to_vec_named(&released).unwrap();
            let own = ToCaller::Answer(Answered::new(7, Ok(Answer::Committed(sent.outcomes))));
            assert_eq!(rmp_serde::to_vec_named(&own).unwrap(), frame);

            let ToCaller::Answer(answered) = rmp_serde::from_slice(&frame).unwrap();
            let (Ok(Answer::Committed(outcomes)), warning) = (answered.answer, answered.warning)
            else {
                panic!("the frame has outcomes");
            };
            let mut received = Committed { outcomes, warning };
            take_warning_from_outcomes(&mut received, 1);
            assert_eq!(received, committed);
        }
    }
}
