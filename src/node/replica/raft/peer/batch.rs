//! Batches the inputs of the Raft core. Many proposals then share one message per peer, and their changes are published
//! together.
//!
//! Inputs wait until the actor's mailbox is empty. Then all waiting inputs are passed to the core (the core is
//! "stepped"), and the combined output is handled once. A batch never waits for inputs that have not arrived yet.

use actix::prelude::*;
use bytes::Bytes;
use kagero_raft::{Input, Ready};
use kagero_store::Outcome;
use tokio::sync::oneshot;

use super::super::member::PendingRequest;
use super::{ProposeError, RaftPeer};

/// The maximum size of a batch of proposals, in bytes. One append message can carry this many bytes.
const PROPOSED_BYTES_MAX: usize = 256 << 10;

/// Passes all waiting inputs to the core. The actor sends this message to itself when it queues the first input of a
/// batch. All inputs that arrive before the message is handled join that batch.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Flush;

/// A batch of proposals.
#[derive(Default)]
pub(super) struct Proposals {
    pub(super) payloads: Vec<Bytes>,
    /// The total size of `payloads`.
    pub(super) bytes: usize,
    /// For each payload, the channel on which its caller waits for the outcome.
    pub(super) answers: Vec<oneshot::Sender<Result<Outcome, ProposeError>>>,
}

impl RaftPeer {
    /// Passes the waiting inputs and then `input` to the core, and handles the core's output.
    pub(super) fn step(&mut self, input: Input, ctx: &mut Context<Self>) {
        self.note_contact(&input);
        self.move_proposals_to_inputs();
        self.inputs.push(input);
        self.step_inputs(ctx);
    }

    /// Queues `input` for the next [`Flush`].
    pub(super) fn step_soon(&mut self, input: Input, ctx: &mut Context<Self>) {
        self.note_contact(&input);
        self.move_proposals_to_inputs();
        self.flush_soon(ctx);
        self.inputs.push(input);
    }

    /// Like [`Self::step_soon`], for proposals.
    pub(super) fn propose_soon(&mut self, new_proposals: Proposals, ctx: &mut Context<Self>) {
        if self.proposals.bytes + new_proposals.bytes > PROPOSED_BYTES_MAX {
            self.move_proposals_to_inputs();
        }
        self.flush_soon(ctx);
        self.proposals.bytes += new_proposals.bytes;
        self.proposals.payloads.extend(new_proposals.payloads);
        self.proposals.answers.extend(new_proposals.answers);
    }

    /// Sends a [`Flush`] to this actor, unless one is queued already.
    fn flush_soon(&self, ctx: &mut Context<Self>) {
        if self.inputs.is_empty() && self.proposals.answers.is_empty() {
            ctx.notify(Flush);
        }
    }

    /// Turns the waiting proposals into one input.
    fn move_proposals_to_inputs(&mut self) {
        let Proposals {
            payloads, answers, ..
        } = std::mem::take(&mut self.proposals);
        if !payloads.is_empty()
            && let Some(member) = &mut self.member
        {
            let tag = member.register_request(PendingRequest::Propose(answers));
            self.inputs.push(Input::Propose(tag, payloads));
        }
    }

    /// Drops the waiting inputs. Their callers learn that the outcome is unknown.
    pub(super) fn drop_waiting_inputs(&mut self) {
        self.inputs.clear();
        self.proposals = Proposals::default();
    }

    fn step_inputs(&mut self, ctx: &mut Context<Self>) {
        let now = self.clock.now();
        let inputs = std::mem::take(&mut self.inputs);
        let has_ticked = inputs.iter().any(|input| matches!(input, Input::Tick));
        if let (Some(durability), Some(member)) = (&mut self.durability, &mut self.member) {
            durability.prepare(member);
        }
        let mut combined = Ready::default();
        for input in self.vouch(now).into_iter().chain(inputs) {
            let Some(member) = &mut self.member else {
                return;
            };
            let ready = member.raft.step(input, now);
            // If `ready` restores a snapshot, it cannot be merged with the earlier output. `append` then returns the
            // earlier output, which must be handled first.
            if let Some(mut earlier) = combined.append(ready) {
                // Postpone any request to make a snapshot, because that snapshot must include all inputs of this batch.
                combined.snapshot_wanted |= std::mem::take(&mut earlier.snapshot_wanted);
                self.handle_ready(earlier, /* has_ticked */ false, ctx);
            }
        }
        self.keep_and_handle(combined, has_ticked, ctx);
        self.reset_timer_if_late(ctx);
        self.maybe_resume_elections();
    }
}

impl Handler<Flush> for RaftPeer {
    type Result = ();

    fn handle(&mut self, _: Flush, ctx: &mut Self::Context) {
        self.move_proposals_to_inputs();
        self.step_inputs(ctx);
    }
}
