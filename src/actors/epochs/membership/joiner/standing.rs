//! Tells other nodes and the operator where this process stands, and backs the founder of a restored epoch.

use actix::prelude::*;
use kagero_protocol::standing::{AskBacking, Backing, Standing};
use kagero_resource::Status;

use super::super::formation::silent_seeds;
use super::restore::RestoreState;
use super::reunion::Reunion;
use super::round::Answers;
use super::{Action, Joiner, request_exit};

/// Asks for this process's [`Standing`].
#[derive(Message)]
#[rtype(result = "Standing")]
pub struct GetStanding;

/// The process is about to end. It begins no cluster any more, and tells other nodes not to count on it.
#[derive(Message)]
#[rtype(result = "()")]
pub struct BeginStop;

/// The process must stop cleanly and start again, so that the cluster can be restored from another node's newer state.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct StepAside;

/// Asks whether the node has a disk that does not know this epoch yet.
#[derive(Message)]
#[rtype(result = "bool")]
pub(crate) struct IsUnrecorded(pub(crate) u64);

/// Records that this process, a recovery's winner, may begin this epoch. No successor then begins it again.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct BackItself(pub(crate) u64);

impl Joiner {
    pub(super) fn standing(&self) -> Standing {
        let has_no_cluster = self.cluster().is_none();
        Standing {
            is_stopping: self.is_stopping,
            waits_for: if has_no_cluster {
                self.waits_for.clone()
            } else {
                String::new()
            },
            is_called: has_no_cluster && self.contacting_leader().is_some(),
            memory: self.reported_memory(),
            ..Standing::default()
        }
    }

    /// Why this node is still in no cluster while it takes the action `next`.
    pub(super) fn describe_wait(&self, next: &Action, answers: &Answers) -> String {
        let identities = &answers.identities;
        let mut others = identities
            .values()
            .filter(|other| other.id != self.config.id);
        let silent = silent_seeds(&self.config.seeds, identities).map(|seed| {
            let error = answers.errors.get(seed);
            error.map_or(seed.to_owned(), |error| format!("{seed} ({error})"))
        });
        let silent = silent.collect::<Vec<_>>().join(", ");
        let failure = self.restore_state.as_ref().and_then(RestoreState::failure);
        let founders: Vec<_> = self.other_bootstrappers(identities).collect();
        match next {
            Action::Refuse(reason) => reason.clone(),
            Action::Join(address) => {
                let problem = self.join_problem.as_deref().unwrap_or("no answer yet");
                format!("it asks {address} for admission: {problem}")
            }
            Action::Restore(Reunion {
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
                } else if self.is_leader_calling(identities) {
                    "a leader has called lately, so the cluster may still run on other nodes"
                        .to_owned()
                } else if silent.is_empty() && self.requires_init {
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
            Action::Restore(Reunion {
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

impl Handler<GetStanding> for Joiner {
    type Result = MessageResult<GetStanding>;

    fn handle(&mut self, _: GetStanding, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.standing())
    }
}

impl Handler<BeginStop> for Joiner {
    type Result = ();

    fn handle(&mut self, _: BeginStop, _: &mut Self::Context) {
        self.is_stopping = true;
    }
}

impl Handler<StepAside> for Joiner {
    type Result = ();

    fn handle(&mut self, _: StepAside, _: &mut Self::Context) {
        let reason =
            "its cluster goes on from another node's newer state: it must be started again";
        request_exit(&self.exit_reason, reason.to_owned());
    }
}

impl Handler<IsUnrecorded> for Joiner {
    type Result = ResponseFuture<bool>;

    fn handle(&mut self, IsUnrecorded(epoch): IsUnrecorded, _: &mut Self::Context) -> Self::Result {
        let disk = self.disk.clone();
        Box::pin(async move {
            let Some(disk) = disk else { return false };
            disk.recorded_epoch().await < Some(epoch)
        })
    }
}

impl Handler<BackItself> for Joiner {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, BackItself(epoch): BackItself, _: &mut Self::Context) -> Self::Result {
        let backing = Backing {
            epoch,
            founder: self.config.id,
            node: self.config.contact.clone().into(),
        };
        // The request may be late, or meant for an earlier process.
        let may_begin = self.cluster().is_some_and(|own| own.epoch < epoch);
        let recorded = self.disk.as_ref().filter(|_| may_begin).and_then(|disk| {
            let earlier = disk.memory().remembered.backing;
            disk.back(earlier.as_ref().filter(|it| it.epoch < epoch), backing)
        });
        Box::pin(async move {
            if let Some(recorded) = recorded {
                recorded.await;
            }
        })
    }
}

impl Handler<AskBacking> for Joiner {
    type Result = ResponseFuture<Result<(), Status>>;

    fn handle(&mut self, request: AskBacking, _: &mut Self::Context) -> Self::Result {
        // A leader that asks for backing has lost its majority since it called.
        let is_taken = self.cluster().is_some()
            || self
                .contacting_leader()
                .is_some_and(|leader| leader != request.backing.node.address)
            || self.is_bootstrapping();
        let disk = self
            .disk
            .as_ref()
            .filter(|_| !is_taken && request.to == self.config.id);
        let recorded = disk.and_then(|disk| disk.back(request.replaces.as_ref(), request.backing));
        Box::pin(async move {
            let refusal = || {
                Status::new(
                    409,
                    "Conflict",
                    "it knows of another attempt, or of a cluster",
                )
            };
            recorded.ok_or_else(refusal)?.await;
            Ok(())
        })
    }
}
