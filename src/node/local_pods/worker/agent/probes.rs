//! Runs the probes that the agent plans, and forwards the agent's Events about pods.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use kagero_agent::{Check, EventContent, Input, PlannedProbe, Verdict};
use kagero_interfaces::weak_map::WeakMap;
use kagero_protocol::node_messages::PodEvent;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::NodeAgent;
use crate::worker::checks::check;

/// The maximum number of concurrent probe commands. Each command takes a few milliseconds of CPU. If a hundred commands
/// started together, they would all time out, and healthy containers would be restarted.
const COMMANDS_MAX: usize = 8;
/// After this time a command no longer counts towards [`COMMANDS_MAX`], so that it delays those of other pods only briefly.
const COMMAND_COUNTED_TIME: Duration = Duration::from_secs(1);
/// The maximum number of concurrent probes of one pod. A pod may have hundreds of probes, and each needs a socket or a
/// process, and memory for its answer.
const POD_PROBES_MAX: usize = 8;

/// Limits the number of probes that run at once.
pub(super) struct ProbeLimits {
    /// One semaphore for each pod UID.
    pods: WeakMap<Semaphore>,
    commands: Semaphore,
}

impl Default for ProbeLimits {
    fn default() -> Self {
        Self {
            pods: WeakMap::default(),
            commands: Semaphore::new(COMMANDS_MAX),
        }
    }
}

impl ProbeLimits {
    /// Runs a probe of the pod `uid` as soon as the limits allow. The probe's timeout starts only then, so waiting
    /// cannot make it fail.
    async fn run<T>(&self, uid: &str, is_command: bool, probe: impl Future<Output = T>) -> T {
        let new_semaphore = || Semaphore::new(POD_PROBES_MAX);
        let pod = self.pods.get_or_create(uid, new_semaphore);
        let _pod_permit = pod.acquire().await;
        let mut probe = pin!(probe);
        if is_command {
            let _permit = self.commands.acquire().await;
            if let Ok(verdict) = timeout(COMMAND_COUNTED_TIME, &mut probe).await {
                return verdict;
            }
        }
        probe.await
    }
}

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
        let (runtime, prober) = (Rc::clone(&self.runtime), self.prober_for(&probe.uid));
        let (limits, me) = (Rc::clone(&self.probe_limits), ctx.address());
        kagero_interfaces::task::spawn(async move {
            tokio::time::sleep(delay).await;
            let is_command = matches!(probe.check, Check::Exec(_));
            let running_check = check(&*runtime, &*prober, &probe.id, &probe.check, probe.timeout);
            // Boxed, so that a probe takes little memory while it waits.
            let running_check = Box::pin(running_check);
            let verdict = limits.run(&probe.uid, is_command, running_check).await;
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

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn hanging_probes_are_limited_and_do_not_block_those_of_other_pods() {
        for is_command in [false, true] {
            let (limits, started_count) = (ProbeLimits::default(), Cell::new(0));
            let hang = || async {
                started_count.set(started_count.get() + 1);
                std::future::pending::<()>().await;
            };
            let hanging = join_all((0..100).map(|_| limits.run("a", is_command, hang())));
            let other = async {
                sleep(COMMAND_COUNTED_TIME / 2).await;
                let probe = limits.run("b", is_command, async {});
                timeout(COMMAND_COUNTED_TIME, probe).await
            };
            tokio::select! {
                _ = hanging => unreachable!("these probes never end"),
                result = other => result.unwrap(),
            }
            assert_eq!(started_count.get(), POD_PROBES_MAX);
        }
    }
}
