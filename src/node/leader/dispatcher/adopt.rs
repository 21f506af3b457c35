//! Adopts the pods that a node runs but the store has lost: writes them back, and reports the result in Events.

use actix::prelude::*;
use kagero_control::{EventSource, Level, event};
use kagero_protocol::messages::Submit;
use kagero_replica::raft::peer::Propose;
use kagero_replica::raft::state_quota::WriteOrigin;
use kagero_resource::request::time;

use super::{AdoptionFinished, Dispatcher};
use crate::adoption::{Adoption, adoptions, missing_namespace_writes};
use crate::session::notifications::SessionReady;

impl Dispatcher {
    /// Writes the pods that a node has but the store does not, and then sends the node all its pods.
    pub(super) fn adopt(&mut self, ready: SessionReady, ctx: &mut Context<Self>) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        let epoch = leading.cluster.map_or(0, |cluster| cluster.epoch);
        let initial_pods = leading.initial_state.of_node(&ready.name);
        let cache = &leading.cache;
        let adoptions = adoptions(cache, &ready.name, epoch, &ready.held, &initial_pods);
        if adoptions.is_empty() {
            return leading.assign_all(&ready.name);
        }
        let (term, now) = (leading.term, self.clock.wall_time());
        let now_text = time::text(now);
        // The pods' namespaces may have been lost too, so they are written first.
        let mut transactions =
            missing_namespace_writes(cache, &adoptions, &now_text, &mut self.entropy);
        let namespace_writes = transactions.len();
        transactions.extend(adoptions.iter().map(|a| a.transaction.clone()));
        let proposed = self.peer.send(Propose {
            time_ms: now.as_millisecond(),
            term: None,
            retry_planned_at: None,
            origin: WriteOrigin::Leader,
            transactions: transactions.into_iter().map(|t| (None, t)).collect(),
        });
        let me = ctx.address();
        let writing = async move {
            // No answer means that the node is stopping.
            if let Ok(mut outcomes) = proposed.await {
                outcomes.drain(..namespace_writes);
                me.do_send(AdoptionFinished {
                    term,
                    ready,
                    adoptions,
                    outcomes,
                });
            }
        };
        ctx.spawn(writing.into_actor(self));
    }

    /// Sends all pods to the nodes whose adopted pods have arrived in the cache.
    pub(super) fn finish_adoptions(&mut self) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        let cache_revision = leading.cache.revision();
        let (in_cache, still_pending) = std::mem::take(&mut leading.pending_adoptions)
            .into_iter()
            .partition(|(_, pending)| pending.revision <= cache_revision);
        leading.pending_adoptions = still_pending;
        for (name, pending) in &in_cache {
            let handle = leading.sessions.get(name);
            if handle.is_some_and(|handle| handle.id == pending.id) {
                leading.assign_all(name);
            }
        }
        for (name, pending) in in_cache {
            self.report_adoptions(&name, &pending.adoptions);
        }
    }

    /// Writes an Event for each pod, saying whether the pod was adopted. This is read from the cache, not from the
    /// write's result, because a retry may conflict with a first attempt that did succeed.
    fn report_adoptions(&mut self, node: &str, adoptions: &[Adoption]) {
        let Some(leading) = &self.leading else { return };
        let now = self.clock.wall_time();
        let mut events = Vec::new();
        for adoption in adoptions {
            let lost_part = adoption.lost_part;
            let (level, reason, message) = if adoption.is_stored(&leading.cache) {
                let message = format!(
                    "ran here, but its {lost_part} was lost with the majority; it was written again"
                );
                (Level::Normal, "Adopted", message)
            } else {
                let message = format!(
                    "ran here, but its {lost_part} was lost and another write came first; it is stopped"
                );
                (Level::Warning, "NotAdopted", message)
            };
            tracing::warn!(pod = %adoption.key.name, node, reason, "found a pod of an earlier epoch");
            let source = EventSource::core("kagero-recovery", "Pod", &adoption.pod.metadata);
            events.push(event(
                source,
                level,
                reason,
                &message,
                now,
                &mut self.entropy,
            ));
        }
        // If these Events are lost, an annotation on the pods still records the adoption.
        self.submit.do_send(Submit(events));
    }
}
