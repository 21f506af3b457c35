//! Measures the machine's free memory, disk space and process ids, so that the agent can evict pods when a resource
//! runs low.

use std::rc::Rc;

use actix::prelude::*;
use kagero_agent::{Input, MEASURE_INTERVAL, Measurement, Resource};
use kagero_interfaces::timers;

use super::{NodeAgent, USAGE_TIMEOUT};

#[derive(Message)]
#[rtype(result = "()")]
struct Measured(Measurement);

impl NodeAgent {
    /// Starts a measurement in the background. The next measurement is scheduled only when this one has finished,
    /// because a measurement can be slow: pods may have millions of files.
    pub(super) fn measure(&mut self, ctx: &mut Context<Self>) {
        let Some(machine) = self.machine.clone() else {
            return;
        };
        let uids = self.agent.pods_to_measure(self.clock.since_boot());
        let (runtime, me) = (Rc::clone(&self.runtime), ctx.address());
        let work = async move {
            let mut measurement = Measurement {
                resources: machine.resource_amounts(),
                ..Measurement::default()
            };
            let memory = measurement.resources.get(&Resource::Memory);
            let is_memory_low = memory.is_some_and(|memory| Resource::Memory.is_short(*memory));
            let usage = async {
                // Reading the usage of hundreds of containers is expensive, so do it only while memory is low.
                if !is_memory_low {
                    return Vec::new();
                }
                let usage = tokio::time::timeout(USAGE_TIMEOUT, runtime.usage()).await;
                usage.ok().and_then(Result::ok).unwrap_or_default()
            };
            let (usage, (disk, disk_usage)) = futures::join!(usage, runtime.disk_usage(&uids));
            measurement.container_usage = usage;
            measurement
                .resources
                .extend(disk.map(|disk| (Resource::Disk, disk)));
            measurement.disk_usage = disk_usage;
            me.do_send(Measured(measurement));
        };
        ctx.spawn(work.into_actor(self));
    }
}

impl Handler<Measured> for NodeAgent {
    type Result = ();

    fn handle(&mut self, Measured(measurement): Measured, ctx: &mut Self::Context) {
        ctx.run_later(timers::delay(MEASURE_INTERVAL), Self::measure);
        self.step(Input::Measured(Box::new(measurement)), ctx);
    }
}
