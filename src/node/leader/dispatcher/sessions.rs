//! Keeps one session (the leader's connection to a node) for each registered node. A node is *registered* if its Node
//! object has the Raft id and the address of the node's process. Only nodes whose Node object has changed are checked.

use actix::prelude::*;
use k8s_openapi::api::core::v1::Node;
use kagero_protocol::dial::slowdown_for;
use kagero_protocol::registration::read_registration;
use kagero_protocol::wire::Contact;
use kagero_raft::PeerId;
use kagero_resource::ObjectKey;
use kagero_resource::ReportedVersion;
use kagero_resource::cache::nodes::termination_notice_of;

use super::readers::SentObjects;
use super::{Dispatcher, is_stored_as_ready};
use crate::node_status::Machine;
use crate::session::readiness::StoredReadinessChanged;
use crate::session::{CloseSession, NodeSession, NoticeKind, SessionDependencies, SessionTarget};

/// The dispatcher's handle to one session.
pub(super) struct SessionHandle {
    pub(super) session: Addr<NodeSession>,
    /// The Raft id of the node's process.
    pub(super) id: PeerId,
    pub(super) address: String,
    node_pod_cidrs: Option<String>,
    /// Whether the Node object is ready. This is the value that the session received last.
    pub(super) ready: bool,
    /// The ConfigMaps, Secrets and volumes that were sent to the node.
    pub(super) sent_objects: SentObjects,
}

impl Dispatcher {
    /// Opens and closes sessions for the Node objects that have changed.
    pub(super) fn update_sessions(&mut self, ctx: &mut Context<Self>) {
        if let Some(leading) = &self.leading {
            self.version.set(ReportedVersion::in_cache(&leading.cache));
        }
        while let Some(leading) = &mut self.leading
            && leading.cluster.is_some()
            && let Some(name) = leading.changed_nodes.pop_first()
        {
            self.slowdown.set(slowdown_for(leading.sessions.len()));
            self.update_session(name, ctx);
        }
        self.call_seeds(ctx);
    }

    /// Opens a session with the process that the Node object names. If the existing session has another Raft id,
    /// address or pod range, closes that session first.
    fn update_session(&mut self, name: String, ctx: &mut Context<Self>) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        let Some(cluster) = leading.cluster else {
            return;
        };
        let node = leading.cache.get::<Node>(&ObjectKey::new("", &name));
        let registration = node.and_then(|node| read_registration(node));
        let node_pod_cidrs = node.and_then(|node| pod_cidrs_of(node));
        let ready = is_stored_as_ready(&leading.cache, &name);
        if let Some(handle) = leading.sessions.get_mut(&name) {
            let matches_session = |(id, contact): &(PeerId, Contact)| {
                *id == handle.id
                    && contact.address == handle.address
                    && node_pod_cidrs == handle.node_pod_cidrs
            };
            if registration.as_ref().is_some_and(matches_session) {
                if std::mem::replace(&mut handle.ready, ready) != ready {
                    handle.session.do_send(StoredReadinessChanged(ready));
                }
                return;
            }
            handle.session.do_send(CloseSession);
            leading.sessions.remove(&name);
        }
        let Some((id, contact)) = registration else {
            return;
        };
        let address = contact.address;
        let target = SessionTarget {
            name: name.clone(),
            id,
            address: address.clone(),
            token: contact.token,
            node_pod_cidrs: node_pod_cidrs.clone(),
            cluster_pod_cidrs: contact.pod_cidr,
            machine: Machine {
                id: contact.machine_id,
                boot_id: contact.boot_id,
            },
            cluster,
            term: leading.term,
            leader_address: leading.leader_address.clone(),
            ready,
            needs_lease: leading.needs_lease(&name),
            terminates_at: node.and_then(|node| {
                Some((termination_notice_of(node)?.deadline, NoticeKind::of(node)))
            }),
        };
        let deps = SessionDependencies {
            network: self.network.clone(),
            clock: self.clock.clone(),
            entropy: self.entropy.clone(),
            submit: self.submit.clone(),
            on_ready: ctx.address().recipient(),
            on_reply: ctx.address().recipient(),
            last_contact: self.last_contact.clone(),
            queues: self.queues.clone(),
            slowdown: self.slowdown.clone(),
            version: self.version.clone(),
            metrics: self.metrics.clone(),
            vouchers: self.vouchers.clone(),
        };
        let handle = SessionHandle {
            session: NodeSession::new(target, deps).start(),
            id,
            address,
            node_pod_cidrs,
            ready,
            sent_objects: SentObjects::default(),
        };
        leading.sessions.insert(name, handle);
    }
}

/// The address ranges of a node's pods, separated by commas.
fn pod_cidrs_of(node: &Node) -> Option<String> {
    let spec = node.spec.as_ref()?;
    let joined = spec.pod_cidrs.as_ref().map(|cidrs| cidrs.join(","));
    joined.or_else(|| spec.pod_cidr.clone())
}
