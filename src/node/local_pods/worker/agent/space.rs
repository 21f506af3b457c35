//! Measures the room on this node's disk and in its pods' claims, for the list of problems.

use actix::prelude::*;
use kagero_records::usage::Supply;
use kagero_records::vitals::VolumeSpace;

use super::NodeAgent;
use crate::worker::node_report::Space;

/// Gives the room on the pods' disk, and in each claim that a running pod uses.
#[derive(Message)]
#[rtype(result = "Space")]
pub struct DescribeSpace;

impl Handler<DescribeSpace> for NodeAgent {
    type Result = ResponseFuture<Space>;

    fn handle(&mut self, _: DescribeSpace, _: &mut Self::Context) -> Self::Result {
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

/// [`DescribeSpace`] without what fills the disk, as release 0.2.0 offers it.
#[derive(Message)]
#[rtype(result = "(Option<Supply>, Vec<VolumeSpace>)")]
pub struct MeasureSpace;

impl Handler<MeasureSpace> for NodeAgent {
    type Result = ResponseFuture<(Option<Supply>, Vec<VolumeSpace>)>;

    fn handle(&mut self, _: MeasureSpace, context: &mut Self::Context) -> Self::Result {
        let describing = self.handle(DescribeSpace, context);
        Box::pin(async move {
            let space = describing.await;
            (space.disk, space.volumes)
        })
    }
}
