//! The messages with which a node stops all its pods.

use std::time::Duration;

use actix::prelude::*;
use kagero_agent::Input;

use super::NodeAgent;

/// Stops all pods, within this time at most. This process starts none afterwards.
#[derive(Message)]
#[rtype(result = "()")]
pub struct HaltPods(pub Duration);

/// Asks for the longest grace period of the pods that have not stopped; `None` once all have.
#[derive(Message)]
#[rtype(result = "Option<Duration>")]
pub struct GetUnfinishedHalt;

impl Handler<HaltPods> for NodeAgent {
    type Result = ();

    fn handle(&mut self, HaltPods(within): HaltPods, ctx: &mut Self::Context) {
        self.agent.halt(self.clock.since_boot() + within);
        self.step(Input::Tick, ctx);
    }
}

impl Handler<GetUnfinishedHalt> for NodeAgent {
    type Result = Option<Duration>;

    fn handle(&mut self, _: GetUnfinishedHalt, _: &mut Self::Context) -> Self::Result {
        self.agent.unfinished_halt()
    }
}
