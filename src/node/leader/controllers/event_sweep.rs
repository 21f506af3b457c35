//! Deletes expired Events. One pass that deletes them is called a *sweep*. [`EventTtl`](kagero_control::EventTtl)
//! decides which Events have expired.

use std::time::Duration;

use actix::prelude::*;
use kagero_protocol::messages::Submit;

use super::ControllerHost;

/// The usual time between two sweeps. Events expire after an hour.
pub(super) const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// The shorter time until the next sweep if more expired Events may be left. Other writes can run during this pause.
pub(super) const SWEEP_DELAY: Duration = Duration::from_millis(100);

/// The store has answered the requests that delete expired Events.
#[derive(Message)]
#[rtype(result = "()")]
struct EventsSwept {
    /// Identifies the leadership in which the sweep began. If that leadership has ended, this message is ignored.
    leadership_id: u64,
}

impl ControllerHost {
    /// Deletes expired Events. Only one sweep runs at a time, because a second one would find the same Events.
    pub(super) fn sweep_events(&mut self, now: Duration, ctx: &mut Context<Self>) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        if now < leading.next_sweep || leading.is_sweeping {
            return;
        }
        leading.next_sweep = now + SWEEP_INTERVAL;
        let deletes = leading.event_ttl.sweep(self.clock.wall_time());
        if deletes.is_empty() {
            return;
        }
        leading.is_sweeping = true;
        let answer = self.submit.send(Submit(deletes));
        let (leadership_id, me) = (self.leadership_id, ctx.address());
        let wait = async move {
            // The result does not matter: the next sweep finds what is still there.
            let _ = answer.await;
            me.do_send(EventsSwept { leadership_id });
        };
        ctx.spawn(wait.into_actor(self));
    }
}

impl Handler<EventsSwept> for ControllerHost {
    type Result = ();

    fn handle(&mut self, message: EventsSwept, ctx: &mut Context<Self>) {
        let now = self.clock.now();
        let Some(leading) = self.state_if_current(message.leadership_id) else {
            return;
        };
        leading.is_sweeping = false;
        leading.next_sweep = now + SWEEP_DELAY;
        self.set_timer(now, ctx);
    }
}
