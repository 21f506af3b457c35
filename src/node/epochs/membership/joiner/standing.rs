//! Tells other nodes and the operator where this process stands, and backs the founder of a restored epoch.

use actix::prelude::*;
use kagero_protocol::standing::{AskBacking, Backing, Standing};
use kagero_resource::Status;

use super::phases::Input;
use super::{Joiner, request_exit};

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
        let state = self.core.join_state(self.now());
        Standing {
            is_stopping: self.core.is_stopping,
            waits_for: match state.cluster {
                Some(_) => String::new(),
                None => self.core.waits_for.clone(),
            },
            is_called: state.contacted_by_leader,
            memory: self.reported_memory(),
            ..Standing::default()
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

    fn handle(&mut self, _: BeginStop, ctx: &mut Self::Context) {
        self.step(Input::Stopping, ctx);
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
            founder: self.core.config.id,
            node: self.core.config.contact.clone().into(),
        };
        // The request may be late, or meant for an earlier process.
        let may_begin = self.core.cluster.is_some_and(|own| own.epoch < epoch);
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
        let is_free = self.core.is_free_to_back(&request.backing, self.now());
        let disk = self
            .disk
            .as_ref()
            .filter(|_| is_free && request.to == self.core.config.id);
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
