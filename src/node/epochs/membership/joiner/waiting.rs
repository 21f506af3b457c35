//! Tells the operator why [`JoinerCore`] is still in no cluster, and what would help. This file does no I/O.

use std::time::Duration;

use super::super::formation::silent_seeds;
use super::founding::Loaded;
use super::next_action::Action;
use super::phases::{Answers, Facts, JoinerCore};
use super::restore_plan::RestorePlan;

impl<L: Loaded> JoinerCore<L> {
    /// Why this node is still in no cluster while it takes the action `next`.
    pub(super) fn describe_wait(&self, next: &Action, answers: &Answers, facts: Facts) -> String {
        let reason = self.describe_action(next, answers, facts.now);
        let unreadable = facts.memory.and_then(|memory| memory.unreadable.first());
        match unreadable.filter(|problem| !reason.contains(*problem)) {
            Some(problem) => format!("{reason}. Also, this node cannot read its copy {problem}"),
            None => reason,
        }
    }

    fn describe_action(&self, next: &Action, answers: &Answers, now: Duration) -> String {
        let identities = &answers.identities;
        let mut others = identities
            .values()
            .filter(|other| other.id != self.config.id);
        let silent = silent_seeds(&self.config.seeds, identities).map(|seed| {
            let error = answers.errors.get(seed);
            error.map_or(seed.to_owned(), |error| format!("{seed} ({error})"))
        });
        let silent = silent.collect::<Vec<_>>().join(", ");
        let failure = self.retries.failure();
        let founders: Vec<_> = self.other_bootstrappers(identities).collect();
        match next {
            Action::Refuse(reason) => reason.clone(),
            Action::Join(address) => {
                let problem = self.admission.problem.as_deref().unwrap_or("no answer yet");
                format!("it asks {address} for admission: {problem}")
            }
            Action::Restore(RestorePlan {
                founder: (id, name),
                ..
            }) if *id != self.config.id => {
                let standing = others
                    .find(|other| other.id == *id)
                    .and_then(|founder| founder.standing.as_ref());
                let state = standing.map_or("", |standing| &standing.waits_for);
                format!("{name} has the newest copy of the state, and says: {state}")
            }
            Action::Wait | Action::Yield => {
                if !founders.is_empty() {
                    format!("{} is forming the cluster", founders.join(", "))
                } else if self.is_leader_calling(identities, now) {
                    "a leader has called lately, so the cluster may still run on other nodes"
                        .to_owned()
                } else if silent.is_empty() && self.setup.requires_init {
                    "no seed has a copy of the state; with --require-init, it waits for a restore or a node with --init".to_owned()
                } else if silent.is_empty() {
                    "the seed with the lowest address forms the cluster; if this lasts, ask that node".to_owned()
                } else {
                    format!(
                        "waiting for the seeds {silent}. Start them; if they are gone for good, correct --seeds, or add \
                         --init to one node"
                    )
                }
            }
            _ if failure.is_some() => failure.unwrap_or_default().to_owned(),
            Action::Restore(RestorePlan {
                stragglers, delay, ..
            }) if !stragglers.is_empty() => {
                let stragglers: Vec<&str> = stragglers.iter().map(String::as_str).collect();
                let (stragglers, seconds) = (stragglers.join(", "), delay.as_secs());
                format!(
                    "it waits up to {seconds} s for {stragglers}, and then restores the cluster"
                )
            }
            _ => "it is forming the cluster".to_owned(),
        }
    }
}
