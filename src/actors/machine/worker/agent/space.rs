//! Measures the room on this node's disk and in its pods' claims, for the list of problems.

use actix::prelude::*;
use kagero_records::usage::Supply;
use kagero_records::vitals::VolumeSpace;

use super::NodeAgent;

/// Gives the room on the pods' disk, and in each claim that a running pod uses.
#[derive(Message)]
#[rtype(result = "(Option<Supply>, Vec<VolumeSpace>)")]
pub struct MeasureSpace;

impl Handler<MeasureSpace> for NodeAgent {
    type Result = ResponseFuture<(Option<Supply>, Vec<VolumeSpace>)>;

    fn handle(&mut self, _: MeasureSpace, _: &mut Self::Context) -> Self::Result {
        let measuring = self
            .reporter
            .clone()
            .map(|reporter| reporter.space(&self.agent, &self.driver_gauges()));
        Box::pin(async move {
            match measuring {
                Some(measuring) => measuring.await,
                None => (None, Vec::new()),
            }
        })
    }
}
