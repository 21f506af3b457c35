//! Gives the agent an assignment: the pods that the leader wants this node to run, and the objects that they read.

use std::net::IpAddr;
use std::sync::Arc;

use actix::prelude::*;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, Pod, Secret};
use kagero_agent::{Data, DefinitionRoom, Desired, Input, LeaderTerm, Refusal, Uid};
use kagero_interfaces::worker_threads::catch_panic;
use kagero_protocol::node_messages::{AssignPods, AssignRefused, WireMap, WirePod};
use kagero_resource::cache::reads::ReadTarget;
use serde_json::from_slice;
use tokio::task::yield_now;
use tracing::{debug, error, warn};

use super::NodeAgent;

impl Handler<AssignPods> for NodeAgent {
    type Result = ResponseActFuture<Self, Result<(), AssignRefused>>;

    fn handle(&mut self, mut assign: AssignPods, _: &mut Self::Context) -> Self::Result {
        let leader_term = LeaderTerm {
            epoch: assign.epoch,
            term: assign.term,
        };
        let full = assign.full;
        if let Err(refused) = self.check_assignment(leader_term, full) {
            return Box::pin(fut::ready(Err(refused)));
        }
        let orders = super::storage::take_orders(&mut assign);
        let is_compact = |uid: &str| self.agent.is_compact(uid);
        let (upsert, skipped) = self.known_pods.split(&assign, is_compact);
        let uids: Vec<Uid> = upsert.iter().map(|pod| pod.uid.clone()).collect();
        let room = self.agent.definition_room(&uids, full);
        let decoding = decode(std::mem::take(&mut assign.maps), upsert, room);
        Box::pin(decoding.into_actor(self).map(move |decoded, agent, ctx| {
            let (decoded, addresses) = decoded;
            // Another leader may have sent an assignment meanwhile.
            agent.check_assignment(leader_term, full)?;
            let mut desired = Desired {
                leader_term,
                full,
                remove: assign.remove.clone(),
                ..decoded
            };
            if full {
                agent.runtime.note_listed_addresses(addresses);
            }
            agent.known_pods.record(assign, &desired.unreadable);
            desired.unreadable.extend(skipped);
            let now = agent.clock.wall_time();
            agent.tokens.add_pod_data_to(&mut desired, now);
            agent.set_orders(orders, ctx);
            agent.step(Input::Desired(desired), ctx);
            agent.ask_for_tokens(ctx);
            Ok(())
        }))
    }
}

impl NodeAgent {
    /// Checks whether the agent would accept an assignment. `full` is true if the assignment lists all pods, and false
    /// if it lists only changes.
    fn check_assignment(&self, leader_term: LeaderTerm, full: bool) -> Result<(), AssignRefused> {
        match self.agent.check_leader(leader_term, full) {
            Ok(()) => Ok(()),
            Err(Refusal::Superseded { seen }) => {
                debug!(
                    ?leader_term,
                    ?seen,
                    "refused an assignment of an earlier leader"
                );
                let LeaderTerm { epoch, term } = seen;
                Err(AssignRefused::Superseded { epoch, term })
            }
            Err(refusal @ Refusal::FullSetWanted) => {
                warn!(%refusal, "refused an assignment");
                Err(AssignRefused::FullSetWanted)
            }
        }
    }
}

/// Yields before each object, because all together may take many seconds, in which polls and leases must be served.
/// Also returns the first address in each pod's status.
async fn decode(
    maps: Vec<WireMap>,
    pods: Vec<WirePod>,
    mut room: DefinitionRoom,
) -> (Desired, Vec<IpAddr>) {
    let (mut desired, mut addresses) = (Desired::default(), Vec::new());
    for WireMap { target, object } in maps {
        yield_now().await;
        let data = object.map(|json| guarded(|| decode_data(&target, &json)));
        let data = data.transpose().unwrap_or_else(|error| {
            error!(object = ?target, %error, "cannot decode a ConfigMap or Secret; pods do not see it");
            None
        });
        desired.maps.push((target, data.map(Arc::new)));
    }
    for wire in pods {
        yield_now().await;
        let admit = || {
            let pod: Pod = from_slice(&wire.pod)?;
            let address = pod.status.as_ref().and_then(|it| it.pod_ip.as_deref());
            addresses.extend(address.and_then(|it| it.parse::<IpAddr>().ok()));
            Ok(room.admit(pod, &wire.pod, wire.never_ran))
        };
        match guarded(admit) {
            Ok(pod) => desired.upsert.push(pod),
            // Skip only this pod, so that the node stays Ready. If the whole node failed, all its pods would be
            // evicted, and the unreadable pod would then make the next node fail too.
            Err(error) => {
                error!(uid = wire.uid, %error, "an assigned pod cannot be read");
                desired.unreadable.push(wire.uid);
            }
        }
    }
    (desired, addresses)
}

/// An object that causes a panic counts as unreadable.
fn guarded<T>(decode: impl FnOnce() -> serde_json::Result<T>) -> serde_json::Result<T> {
    catch_panic(decode).unwrap_or_else(|panicked| Err(serde::de::Error::custom(panicked)))
}

fn decode_data(target: &ReadTarget, json: &[u8]) -> serde_json::Result<Data> {
    Ok(match target {
        ReadTarget::ConfigMap(_) => from_slice::<ConfigMap>(json)?.into(),
        ReadTarget::Secret(_) | ReadTarget::NodeGenerated(_) => from_slice::<Secret>(json)?.into(),
        ReadTarget::Claim(_) => from_slice::<PersistentVolume>(json)?.into(),
    })
}
