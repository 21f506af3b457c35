//! [`TermWriter`] ties the writes of the dispatcher and its sessions to the term in which they were decided.
//!
//! Their lane may learn seconds late that this node has lost its leadership and won it again. Another leader may have
//! granted leases in between.

use actix::prelude::*;
use kagero_protocol::messages::{Submit, SubmitInTerm};
use kagero_raft::Term;
use kagero_resource::{Reply, Status};

/// The actor. It ends with the last session of its term.
pub(super) struct TermWriter {
    pub(super) term: Term,
    pub(super) store: Recipient<SubmitInTerm>,
}

impl Actor for TermWriter {
    type Context = Context<Self>;
}

impl Handler<Submit> for TermWriter {
    type Result = ResponseFuture<Vec<Result<Reply, Status>>>;

    fn handle(&mut self, submit: Submit, _: &mut Self::Context) -> Self::Result {
        submit.wrapped_to(&self.store, |requests| SubmitInTerm(self.term, requests))
    }
}
