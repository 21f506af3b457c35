//! Passes an assignment (the pods to run) to the agent. Decoding a large assignment takes many seconds. During that
//! time, [`LeaderSession`] answers the leader's polls, and queues all other messages.

use actix::prelude::*;
use kagero_protocol::node_messages::{
    AssignPods, AssignRefused, PodEvent, PodReport, WritePodEvents,
};
use kagero_protocol::wire::ToLeader;

use super::{LeaderSession, ReceivedFromLeader, SessionId};

/// The maximum number of reports in one frame. A usual report has a few KB.
const REPORTS_MAX: usize = 256;
/// A frame of reports is sent once its statuses have this many bytes. The status of a pod with hundreds of containers
/// has hundreds of KB, and a frame above the size limit would end the session.
const REPORTS_FRAME_BYTES: usize = 2 << 20;
/// The maximum number of pod Events in one message; further Events are dropped. This only happens if many pods fail at
/// once.
const POD_EVENTS_MAX: usize = 256;
/// The maximum number of leader messages that are queued while the agent decodes an assignment. A large assignment
/// arrives in many messages, and this limit leaves room for two assignments of the largest size.
const QUEUED_MESSAGES_MAX: usize = 4_096;

/// Asks whether this node is drained: all pods that the leader assigned are gone. The answer is false until the leader
/// has sent its first assignment.
#[derive(Message)]
#[rtype(result = "bool")]
pub struct IsDrained;

impl LeaderSession {
    /// Passes an assignment to the agent. Until the agent has accepted this assignment, later assignments and the
    /// agent's reports are queued.
    pub(super) fn assign(
        &mut self,
        session_id: SessionId,
        assign: AssignPods,
        ctx: &mut Context<Self>,
    ) {
        self.is_decoding = true;
        let request = self.agent.send(assign.clone()).into_actor(self);
        let task = request.map(move |result, this, ctx| {
            this.is_decoding = false;
            match result.unwrap_or(Err(AssignRefused::Stopped)) {
                Ok(()) => this.on_assigned(session_id, &assign),
                Err(refused) if this.is_current(session_id) => this.close_session(&refused),
                // A newer session is open, and the leader sends all pods again in that session.
                Err(_) => {}
            }
            this.process_queued(ctx);
        });
        ctx.spawn(task);
    }

    /// Queues a message until the agent has decoded the current assignment.
    pub(super) fn queue_message(&mut self, message: ReceivedFromLeader) {
        self.queued_messages.push_back(message);
        if self.queued_messages.len() > QUEUED_MESSAGES_MAX {
            self.queued_messages.clear();
            self.close_session(&"the leader sends more than the agent can read");
        }
    }

    /// Handles the queued reports and messages. Stops when a message starts another assignment.
    fn process_queued(&mut self, ctx: &mut Context<Self>) {
        let reports: Vec<_> = std::mem::take(&mut self.queued_reports)
            .into_values()
            .collect();
        self.on_reports(reports);
        while !self.is_decoding
            && let Some(ReceivedFromLeader {
                session_id,
                message,
            }) = self.queued_messages.pop_front()
        {
            self.handle_message(session_id, message, ctx);
        }
    }

    /// Sends Events about pods to the leader. If there is no leader, the Events are dropped.
    fn on_pod_events(&mut self, mut events: Vec<PodEvent>) {
        let current = self.current.as_ref();
        if current.is_some_and(|current| current.has_full_set) {
            events.truncate(POD_EVENTS_MAX);
            self.send(ToLeader::PodEvents(events));
        }
    }

    /// Sends reports, in frames that are never too large.
    pub(super) fn send_reports(&mut self, reports: Vec<PodReport>) {
        for frame in split_into_frames(reports) {
            self.send(ToLeader::Reports(frame));
        }
    }

    /// Records the agent's reports, and sends them to the leader.
    pub(super) fn on_reports(&mut self, reports: Vec<PodReport>) {
        let wanted_reports = reports
            .iter()
            .filter(|report| self.wanted_pods.contains_key(&report.uid));
        for report in wanted_reports {
            self.reports.insert(report.uid.clone(), report.clone());
        }
        let current = self.current.as_ref();
        if current.is_some_and(|current| current.has_full_set) {
            self.send_reports(reports);
        }
    }
}

/// Splits reports by [`REPORTS_MAX`] and [`REPORTS_FRAME_BYTES`].
fn split_into_frames(reports: Vec<PodReport>) -> Vec<Vec<PodReport>> {
    let (mut frames, mut frame, mut bytes) = (Vec::new(), Vec::new(), 0);
    for report in reports {
        bytes += report.status.len();
        frame.push(report);
        if frame.len() == REPORTS_MAX || bytes >= REPORTS_FRAME_BYTES {
            frames.push(std::mem::take(&mut frame));
            bytes = 0;
        }
    }
    if !frame.is_empty() {
        frames.push(frame);
    }
    frames
}

impl Handler<WritePodEvents> for LeaderSession {
    type Result = ();

    fn handle(&mut self, WritePodEvents(events): WritePodEvents, _: &mut Self::Context) {
        self.on_pod_events(events);
    }
}

impl Handler<IsDrained> for LeaderSession {
    type Result = bool;

    fn handle(&mut self, _: IsDrained, _: &mut Self::Context) -> bool {
        let current = self.current.as_ref();
        let is_gone = |uid| self.reports.get(uid).is_some_and(|report| report.gone);
        !self.is_decoding
            && current.is_some_and(|current| current.has_full_set)
            && self.wanted_pods.keys().all(is_gone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_of_reports_is_limited_in_count_and_in_bytes() {
        let frame_lengths = |count: usize, status_bytes: usize| {
            let report = PodReport {
                namespace: "n".into(),
                name: "p".into(),
                uid: "u".into(),
                status: vec![b' '; status_bytes].into(),
                gone: false,
            };
            let frames = split_into_frames(vec![report; count]);
            frames.iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert_eq!(frame_lengths(REPORTS_MAX + 1, 10), [REPORTS_MAX, 1]);
        assert_eq!(frame_lengths(4, REPORTS_FRAME_BYTES / 2), [2, 2]);
    }
}
