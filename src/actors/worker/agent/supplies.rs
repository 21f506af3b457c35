//! Measures the machine's free resources ("supplies"), so that the agent can evict pods when a resource runs low.

use std::rc::Rc;

use actix::prelude::*;

use super::{NodeAgent, USAGE_TIMEOUT};
use crate::agent::{Input, MEASURE_INTERVAL, Resource, Supplies};

#[derive(Message)]
#[rtype(result = "()")]
struct Measured(Supplies);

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
            let mut supplies = Supplies {
                left: machine.supplies(),
                ..Supplies::default()
            };
            let memory = supplies.left.get(&Resource::Memory);
            let is_short = memory.is_some_and(|memory| Resource::Memory.is_short(*memory));
            let usage = async {
                // Per-container usage is only needed during a shortage, and a node may have hundreds of containers.
                if !is_short {
                    return Vec::new();
                }
                let usage = tokio::time::timeout(USAGE_TIMEOUT, runtime.usage()).await;
                usage.ok().and_then(Result::ok).unwrap_or_default()
            };
            let (usage, (disk, files)) = futures::join!(usage, runtime.files(&uids));
            supplies.usage = usage;
            supplies
                .left
                .extend(disk.map(|disk| (Resource::Disk, disk)));
            supplies.files = files;
            me.do_send(Measured(supplies));
        };
        ctx.spawn(work.into_actor(self));
    }
}

impl Handler<Measured> for NodeAgent {
    type Result = ();

    fn handle(&mut self, Measured(supplies): Measured, ctx: &mut Self::Context) {
        ctx.run_later(MEASURE_INTERVAL, Self::measure);
        self.step(Input::Measured(Box::new(supplies)), ctx);
    }
}
