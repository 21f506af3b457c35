//! Answers the leader's poll with a description of the node: its capacity, its problems, and its pods' resource usage.

use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use futures::future::OptionFuture;
use kagero_protocol::node_messages::{DescribeNode, NodeDescription};

use super::{NodeAgent, USAGE_TIMEOUT};

/// The time limit for the container engine to report its version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between two measurements of usage grows by this much for each running pod, because a measurement reads
/// several files for each container. With up to 20 pods, usage is measured at every poll.
const USAGE_INTERVAL_PER_POD: Duration = Duration::from_millis(90);
/// The longest interval between measurements. Usage is only measured when the leader polls, which happens every 2 s. So
/// with 9 s, the measurement happens at the poll after 10 s. The kubelet also measures every 10 s.
const USAGE_INTERVAL_MAX: Duration = Duration::from_secs(9);
/// A node that is further behind with its containers tells no time, which the leader would take for that of a wrong clock.
const LAG_MAX: Duration = Duration::from_secs(15);

impl NodeAgent {
    /// The time before which the agent has seen each end of a container.
    fn seen_until_ms(&self) -> Option<i64> {
        let lag = self.clock.now().saturating_sub(self.unseen_since) * u32::from(self.is_listing);
        (lag <= LAG_MAX).then(|| (self.clock.wall_time() - lag).as_millisecond())
    }
}

impl Handler<DescribeNode> for NodeAgent {
    type Result = ResponseFuture<NodeDescription>;

    fn handle(&mut self, request: DescribeNode, _: &mut Self::Context) -> Self::Result {
        let counts = self.agent.counts();
        let node = self.agent.node();
        let mut description = NodeDescription {
            cpu_millis: node.cpu_millis,
            memory_bytes: node.memory_bytes,
            disk_bytes: self.agent.disk_bytes(),
            pods_max: node.pods_max,
            addresses: node.addresses.clone(),
            public_addresses: self.public_addresses.clone(),
            problem: self.listing_error.clone(),
            active_pods: counts.active,
            running_pods: counts.running,
            unclaimed_pods: counts.unassigned,
            machine: self.machine.as_ref().and_then(|machine| machine.usage()),
            shortages: self.agent.shortages(self.clock.since_boot()),
            report_port: self.reporter.as_ref().map_or(0, |reporter| reporter.port()),
            wall_ms: self.seen_until_ms(),
            ..NodeDescription::default()
        };
        let now = self.clock.now();
        let has_pods = counts.active + counts.unassigned > 0;
        let should_measure = has_pods && now >= self.next_usage_measurement_at;
        if should_measure {
            let interval = USAGE_INTERVAL_PER_POD.saturating_mul(counts.running as u32);
            self.next_usage_measurement_at = now + interval.min(USAGE_INTERVAL_MAX);
        }
        let (runtime, usage_in_sleep) = (Rc::clone(&self.runtime), self.agent.usage_in_sleep());
        Box::pin(async move {
            let range_result = runtime.use_pod_range(request.pod_range.as_deref()).await;
            if let Err(error) = range_result {
                // Listing the containers fails for the same reason, but this error is more precise.
                description.problem = Some(error.to_string());
            }
            // The version is asked for at each poll, because the answer also shows that the engine works.
            let version = tokio::time::timeout(VERSION_TIMEOUT, runtime.version());
            let usage =
                should_measure.then(|| tokio::time::timeout(USAGE_TIMEOUT, runtime.usage()));
            let (version, usage) = futures::join!(version, OptionFuture::from(usage));
            // Ignore errors here: an engine that does not report usage can still run pods.
            let usage = usage.and_then(Result::ok).and_then(Result::ok);
            description.usage_missing = has_pods && usage.is_none();
            description.usage = usage.map_or_default(|awake| [usage_in_sleep, awake].concat());
            match version {
                Ok(Ok(version)) => {
                    description.container_runtime_version = version.runtime;
                    description.kernel_version = version.kernel;
                    description.os_image = version.os_image;
                }
                Ok(Err(error)) => description.problem = Some(error.to_string()),
                Err(_) => {
                    description.problem = Some("the container engine does not answer".to_owned());
                }
            }
            description
        })
    }
}
