//! Looks for replicas that should be spread again, when [`kagero_schedule::Spreading`] asks for it, and begins their moves.

use std::collections::BTreeSet;
use std::time::Duration;

use actix::prelude::*;
use kagero_interfaces::worker_threads::catch_panic;
use kagero_schedule::Surroundings;

use super::{Attempt, LeaderState, Scheduler, events};
use crate::machines::DescribeFleet;

/// The answer to [`DescribeFleet`].
#[derive(Message)]
#[rtype(result = "()")]
struct FleetDescribed {
    leadership: u64,
    surplus_machines: BTreeSet<String>,
}

impl LeaderState {
    pub(super) fn next_look(&self) -> Option<Duration> {
        let may_look = !self.is_about_to_look && self.may_plan();
        self.spreading.next_due().filter(|_| may_look)
    }
}

impl Scheduler {
    pub(super) fn spread_if_due(&mut self, now: Duration, ctx: &mut Context<Self>) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        if leading.next_look().is_none_or(|due| now < due) {
            return;
        }
        leading.is_about_to_look = true;
        let answer = self.machines.as_ref().map(|it| it.send(DescribeFleet));
        let (leadership, me) = (self.leadership, ctx.address());
        let wait = async move {
            let fleet = match answer {
                // No answer means that the node is about to stop.
                Some(answer) => answer.await.unwrap_or_default(),
                None => kagero_problems::Fleet::default(),
            };
            me.do_send(FleetDescribed {
                leadership,
                surplus_machines: fleet.surplus_machines(),
            });
        };
        ctx.spawn(wait.into_actor(self));
    }
}

impl Handler<FleetDescribed> for Scheduler {
    type Result = ();

    fn handle(&mut self, message: FleetDescribed, ctx: &mut Context<Self>) {
        let is_current = message.leadership == self.leadership;
        let Some(leading) = self.leading.as_mut().filter(|_| is_current) else {
            return;
        };
        leading.is_about_to_look = false;
        let (now, wall_time) = (self.clock.now(), self.clock.wall_time());
        let around = Surroundings {
            cluster: &leading.cluster.with_cache(&leading.cache),
            surplus_machines: &message.surplus_machines,
            now: wall_time,
        };
        // A panic is caught and logged. Otherwise the same object would crash every new leader.
        let found = catch_panic(|| leading.spreading.look(around, now, &mut self.entropy));
        if let Ok(Some(proposal)) = found {
            let attempt = Attempt {
                event: events::spreading(&proposal, wall_time, &mut self.entropy),
                pod: proposal.key,
                is_binding: false,
            };
            self.submit_writes(vec![attempt], vec![proposal.request], ctx);
        }
        self.set_timer(now, ctx);
    }
}
