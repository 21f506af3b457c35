//! Delays the start of pod sandboxes until the NetworkPolicies are enforced on this machine.
//!
//! A machine that has just started may get its pods from the leader before it has received the policies. A delayed
//! start is called "held". Held starts wait outside of the operation queue, so that they do not block other operations.

use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use kagero_agent::{Failure, Input, Operation, Outcome};
use kagero_interfaces::data_plane::DataPlane;
use tokio::time::timeout;

use super::{NodeAgent, QueuedOperation};

/// Each time this timeout passes, all held starts are reported as failed. This lets the pods' statuses show why the
/// pods wait, and lets a pod be deleted in the meantime. The agent retries the failed starts.
const HOLD_TIMEOUT: Duration = Duration::from_secs(10);

/// The sandbox starts that wait for the policies. Each pod has at most one waiting start.
pub(super) struct HeldStarts {
    data_plane: Rc<dyn DataPlane>,
    starts: Vec<QueuedOperation>,
}

#[derive(Message)]
#[rtype(result = "()")]
struct PoliciesLoaded;

#[derive(Message)]
#[rtype(result = "()")]
struct HeldTooLong;

impl NodeAgent {
    /// Makes pods wait until `data_plane` has loaded the NetworkPolicies. Pods on the host's network do not wait.
    #[must_use]
    pub fn with_policy_wait(self, data_plane: Rc<dyn DataPlane>) -> Self {
        let starts = Vec::new();
        let held_starts = Some(HeldStarts { data_plane, starts });
        Self {
            held_starts,
            ..self
        }
    }

    pub(super) fn wait_for_policies(&self, ctx: &mut Context<Self>) {
        let Some(held) = &self.held_starts else {
            return;
        };
        let (data_plane, me) = (held.data_plane.clone(), ctx.address());
        let wait_task = async move {
            while timeout(HOLD_TIMEOUT, data_plane.wait_for_policies())
                .await
                .is_err()
            {
                me.do_send(HeldTooLong);
            }
            me.do_send(PoliciesLoaded);
        };
        ctx.spawn(wait_task.into_actor(self));
    }

    /// Queues an operation. A sandbox start that needs the policies is held instead, until they are loaded.
    pub(super) fn queue_or_hold(&mut self, queued: QueuedOperation) {
        let needs_policies =
            matches!(&queued.2, Operation::StartSandbox(spec) if !spec.host_network);
        match &mut self.held_starts {
            Some(held) if needs_policies => held.starts.push(queued),
            _ => self.queue.push(queued),
        }
    }
}

impl Handler<PoliciesLoaded> for NodeAgent {
    type Result = ();

    fn handle(&mut self, _: PoliciesLoaded, ctx: &mut Self::Context) {
        for queued in self
            .held_starts
            .take()
            .into_iter()
            .flat_map(|held| held.starts)
        {
            self.queue.push(queued);
        }
        self.start_queued(ctx);
    }
}

impl Handler<HeldTooLong> for NodeAgent {
    type Result = ();

    fn handle(&mut self, _: HeldTooLong, ctx: &mut Self::Context) {
        let starts = self
            .held_starts
            .as_mut()
            .map(|held| std::mem::take(&mut held.starts));
        for (ticket, uid, _) in starts.into_iter().flatten() {
            let outcome = Outcome::Failed {
                failure: Failure::Other,
                message: "the node's network is not ready; `kubectl describe node` says why"
                    .to_owned(),
            };
            self.step(
                Input::Performed {
                    ticket,
                    uid,
                    outcome,
                },
                ctx,
            );
        }
    }
}
