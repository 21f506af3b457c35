//! Sends the nodes their orders for storage drivers, and detaches the disks whose leases have ended
//! (`src/docs/drivers.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actix::prelude::*;
use bytes::Bytes;
use k8s_openapi::api::core::v1::{Node, Pod, Secret};
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use kagero_csi::attachment::Attachment;
use kagero_csi::orders::{self, Orders};
use kagero_csi::volumes::DriverVolume;
use kagero_protocol::messages::Submit;
use kagero_protocol::node_messages::WireMap;
use kagero_resource::cache::reads::ReadTarget;
use kagero_resource::cache::{Cached, Change, Partial};
use kagero_resource::{Cache, ObjectKey};

use super::failover::has_ended;
use super::{Dispatcher, LeaderState, is_stored_as_ready};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// What the dispatcher knows about drivers, in one term.
#[derive(Default)]
pub(super) struct Drivers {
    /// For each node that has orders: what it was sent last, and the Secrets in that.
    sent: BTreeMap<String, (Bytes, BTreeSet<ObjectKey>)>,
    /// The node and the claim of each attachment, which are still needed when it is gone.
    attachments: BTreeMap<ObjectKey, (String, Option<ObjectKey>)>,
    /// The leaving attachments that have a lease.
    expiring: BTreeSet<ObjectKey>,
    is_timer_set: bool,
}

/// Whether pods of the node run under the lease of a disk.
pub(super) fn has_leased_disk(cache: &Cache, node: &str) -> bool {
    Attachment::on_node(cache, node).any(|it| it.lease_seconds().is_some())
}

impl LeaderState {
    /// Follows a change. Returns the nodes whose orders it may alter, apart from those whose pods or claims it changes.
    pub(super) fn follow_drivers(&mut self, change: &Change) -> Vec<String> {
        let (key, drivers) = (&change.key, &mut self.drivers);
        match change.kind_prefix.as_str() {
            Node::KIND_PREFIX => vec![key.name.clone()],
            CSIDriver::KIND_PREFIX => drivers.sent.keys().cloned().collect(),
            Partial::<Secret>::KIND_PREFIX => {
                let readers = drivers
                    .sent
                    .iter()
                    .filter(|(_, (_, secrets))| secrets.contains(key));
                readers.map(|(node, _)| node.clone()).collect()
            }
            VolumeAttachment::KIND_PREFIX => {
                let attachment = Attachment::get(&self.cache, key);
                drivers.expiring.remove(key);
                if attachment.is_some_and(|it| it.awaits_proof() && it.lease_seconds().is_some()) {
                    drivers.expiring.insert(key.clone());
                }
                let before = drivers.attachments.remove(key);
                let now = attachment.map(|it| {
                    (
                        it.node().to_owned(),
                        it.volume(&self.cache).and_then(DriverVolume::claim),
                    )
                });
                drivers
                    .attachments
                    .extend(now.clone().map(|now| (key.clone(), now)));
                let mut nodes = Vec::new();
                for (node, claim) in before.into_iter().chain(now) {
                    nodes.push(node);
                    if let Some(claim) = claim {
                        nodes.extend(
                            self.readers
                                .nodes_reading(&ReadTarget::Claim(claim))
                                .cloned(),
                        );
                    }
                }
                nodes
            }
            _ => Vec::new(),
        }
    }

    /// A node's orders, if they differ from what it has. With `is_full`, it has none.
    pub(super) fn orders_update(&mut self, node: &str, is_full: bool) -> Option<WireMap> {
        let keys = self.cache.pod_summaries_on(node, None).map(|(key, _)| key);
        let keys = keys.filter(|key| {
            self.placed_pods
                .get(*key)
                .is_some_and(|pod| pod.may_use_drivers)
        });
        let orders = Orders::of(
            &self.cache,
            node,
            keys.filter_map(|key| Some(&**self.cache.get::<Pod>(key)?)),
        );
        let orders = orders.map(|(orders, secrets)| {
            (
                Bytes::from(
                    serde_json::to_vec(&orders).expect("texts and numbers can be serialised"),
                ),
                secrets,
            )
        });
        let object = orders.as_ref().map(|(json, _)| json.clone());
        let before = match orders {
            Some(orders) => self.drivers.sent.insert(node.to_owned(), orders),
            None => self.drivers.sent.remove(node),
        };
        let before = before.filter(|_| !is_full).map(|(json, _)| json);
        (before != object).then(|| WireMap {
            target: orders::address(),
            object,
        })
    }
}

impl Dispatcher {
    /// Sets the timer while a disk waits for the end of its lease.
    pub(super) fn watch_disk_leases(&mut self, ctx: &mut Context<Self>) {
        let Some(LeaderState { drivers, term, .. }) = &mut self.leading else {
            return;
        };
        if drivers.expiring.is_empty() || std::mem::replace(&mut drivers.is_timer_set, true) {
            return;
        }
        let term = *term;
        ctx.run_later(
            kagero_interfaces::timers::delay(CHECK_INTERVAL),
            move |this, ctx| {
                let Some(leading) = this.leading.as_mut().filter(|leading| leading.term == term)
                else {
                    return;
                };
                leading.drivers.is_timer_set = false;
                let (cache, now) = (&leading.cache, this.clock.now());
                // Each later grant follows the orders that take the disk back, and so renews none of its pods.
                let is_fenced = |it: &Attachment<'_>| {
                    let silence = leading.leases.time_since_grant(it.node(), now);
                    !is_stored_as_ready(cache, it.node())
                        && it
                            .enforced_lease(cache)
                            .is_some_and(|lease| has_ended(lease, silence))
                };
                let expiring = leading
                    .drivers
                    .expiring
                    .iter()
                    .filter_map(|key| Attachment::get(cache, key));
                for attachment in expiring.filter(is_fenced) {
                    tracing::warn!(
                        volume = attachment.unique_name(),
                        node = attachment.node(),
                        "detaching a disk whose lease has ended"
                    );
                    // If this fails, the next check repeats it.
                    this.submit.do_send(Submit(vec![attachment.detach()]));
                }
                this.watch_disk_leases(ctx);
            },
        );
    }
}
