//! Writes an Event for each note (a short message about a pod) that a node sends. A note is lost if the leader changes
//! before the Event is written. The loss is acceptable, because an Event is only a hint for people.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::NodeSession;
use crate::actors::protocol::messages::{SUBMIT_REQUESTS_MAX, Submit};
use crate::actors::protocol::node_messages::PodNote;
use crate::control::{EventSource, Level, event};

impl NodeSession {
    /// Writes an Event for each note. Skips the note if its pod has already had too many Events.
    pub(super) fn write_events(&mut self, notes: Vec<PodNote>) {
        let wall = self.deps.clock.wall();
        let mut events = Vec::new();
        for note in notes.into_iter().take(SUBMIT_REQUESTS_MAX) {
            let meta = ObjectMeta {
                name: Some(note.name),
                namespace: Some(note.namespace),
                uid: Some(note.uid),
                ..ObjectMeta::default()
            };
            let source = EventSource {
                component: "kubelet",
                api_version: "v1",
                kind: "Pod",
                meta: &meta,
            };
            let level = if note.is_warning {
                Level::Warning
            } else {
                Level::Normal
            };
            let entropy = &mut self.deps.entropy;
            events.push(event(
                source,
                level,
                &note.reason,
                &note.message,
                wall,
                entropy,
            ));
        }
        let events = self
            .event_filter
            .retain_allowed(events, self.deps.clock.now());
        if !events.is_empty() {
            self.deps.submit.do_send(Submit(events));
        }
    }
}
