//! Measures the room on this node's disk and in its pods' claims, for the list of problems.

use actix::prelude::*;

use super::NodeAgent;
use crate::worker::node_report::Space;

/// Gives the room on the pods' disk, and in each claim that a running pod uses.
#[derive(Message)]
#[rtype(result = "Space")]
pub struct MeasureSpace;

impl Handler<MeasureSpace> for NodeAgent {
    type Result = ResponseFuture<Space>;

    fn handle(&mut self, _: MeasureSpace, _: &mut Self::Context) -> Self::Result {
        let measuring = self
            .reporter
            .clone()
            .map(|reporter| reporter.space(&self.agent, &self.driver_gauges()));
        Box::pin(async move {
            match measuring {
                Some(measuring) => measuring.await,
                None => Space::default(),
            }
        })
    }
}
