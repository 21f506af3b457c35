//! Runs the probes that the agent plans, and forwards the agent's Events about pods.

use std::rc::Rc;

use actix::prelude::*;

use super::NodeAgent;
use crate::actors::protocol::node_messages::PodEvent;
use crate::actors::worker::checks::check;
use crate::agent::{Check, EventContent, Input, PlannedProbe, Verdict};

/// The maximum number of concurrent probe commands. Each command takes a few milliseconds of CPU. If a hundred commands
/// started together, they would all time out, and healthy containers would be restarted.
pub(super) const COMMANDS_MAX: usize = 8;

/// A probe has ended.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ProbeEnded {
    probe: Box<PlannedProbe>,
    verdict: Verdict,
}

impl NodeAgent {
    /// Waits until the probe is due, and then runs it. A container has at most one probe of each kind (startup,
    /// liveness, readiness).
    pub(super) fn probe(&self, probe: Box<PlannedProbe>, ctx: &Context<Self>) {
        let delay = probe.at.saturating_sub(self.clock.since_boot());
        let (runtime, prober) = (Rc::clone(&self.runtime), Rc::clone(&self.prober));
        let (probe_permits, me) = (Rc::clone(&self.probe_permits), ctx.address());
        // Thousands of probes may be due together, and each may need a TLS handshake.
        let turn = self.turns.enter_as("probe");
        tokio::task::spawn_local(async move {
            tokio::time::sleep(delay).await;
            // The probe's timeout starts only after the permit is acquired, so that waiting for a permit cannot make
            // the probe fail.
            let permit = match probe.check {
                Check::Exec(_) => probe_permits.acquire().await.ok(),
                _ => None,
            };
            let running_check = check(&*runtime, &*prober, &probe.id, &probe.check, probe.timeout);
            let verdict = turn.take(Box::pin(running_check)).await;
            drop(permit);
            me.do_send(ProbeEnded { probe, verdict });
        });
    }
}

impl Handler<ProbeEnded> for NodeAgent {
    type Result = ();

    fn handle(&mut self, ProbeEnded { probe, verdict }: ProbeEnded, ctx: &mut Self::Context) {
        self.step(Input::Probed { probe, verdict }, ctx);
    }
}

pub(super) fn encode_event(event: EventContent) -> PodEvent {
    PodEvent {
        namespace: event.pod.namespace,
        name: event.pod.name,
        uid: event.pod.uid,
        is_warning: event.is_warning,
        reason: event.reason.to_owned(),
        message: event.message,
    }
}
