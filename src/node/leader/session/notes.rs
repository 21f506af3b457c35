//! Writes the Events that a node sends about its pods. An Event is lost if the leader changes before the Event is
//! written. The loss is acceptable, because an Event is only a hint for people.

use actix::prelude::*;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::{EventSource, Level, event};
use kagero_protocol::messages::{SUBMIT_REQUESTS_MAX, Submit};
use kagero_protocol::node_messages::PodEvent;

use super::NodeSession;

impl NodeSession {
    /// Writes the Events. They are rate-limited for each pod, and Events above the limit are dropped. So are those
    /// that would pile up while the store does not answer.
    pub(super) fn write_events(&mut self, pod_events: Vec<PodEvent>, ctx: &mut Context<Self>) {
        let wall_time = self.deps.clock.wall_time();
        let mut events = Vec::new();
        for pod_event in pod_events
            .into_iter()
            .take(SUBMIT_REQUESTS_MAX - self.events_in_flight)
        {
            let meta = ObjectMeta {
                name: Some(pod_event.name),
                namespace: Some(pod_event.namespace),
                uid: Some(pod_event.uid),
                ..ObjectMeta::default()
            };
            let source = EventSource::core("kubelet", "Pod", &meta);
            let level = if pod_event.is_warning {
                Level::Warning
            } else {
                Level::Normal
            };
            let entropy = &mut self.deps.entropy;
            events.push(event(
                source,
                level,
                &pod_event.reason,
                &pod_event.message,
                wall_time,
                entropy,
            ));
        }
        let events = self
            .event_filter
            .retain_allowed(events, self.deps.clock.now());
        if !events.is_empty() {
            let count = events.len();
            self.events_in_flight += count;
            let written = self.deps.submit.send(Submit(events)).into_actor(self);
            ctx.spawn(written.map(move |_, session, _| session.events_in_flight -= count));
        }
    }
}
