//! A condition *marks* the Node of a member whose disk fails. The gate for restarts and the other members read it.

use k8s_openapi::api::core::v1::Node;
use kagero_interfaces::timers;
use kagero_protocol::gate::STATE_UNSAVED;
use kagero_protocol::messages::Submit;
use kagero_protocol::registration::decode_registered_node;
use kagero_replica::replica::StoreHandle;
use kagero_resource::cache::nodes::condition;
use kagero_resource::{ObjectKey, Writer};
use kagero_store::{Revision, View};
use serde_json::json;
use tokio::time::Instant;

use super::copy_writer::CopyWriter;

const WRITER: Writer = Writer {
    user: "system:kagero:snapshots",
};

/// What the client of a write is told.
pub(super) fn warning(node: &str) -> String {
    format!(
        "node {node} cannot write to its disk, so a reboot may undo this change: make room there (see `kagero status`)"
    )
}

/// `None` without a Node.
fn is_marked(view: &View, name: &str) -> Option<bool> {
    let (node, ..) = decode_registered_node(&view.get(&format!("nodes//{name}"))?.value)?;
    Some(condition(&node, STATE_UNSAVED).is_some())
}

/// The last look at the Nodes. Neither an idle cluster nor each write of a busy one causes another.
#[derive(Default)]
pub(super) struct Marks {
    next_look: Option<Instant>,
    seen: (Revision, bool),
}

impl Marks {
    /// Brings this node's mark up to date, and the warning about the other voters.
    pub(super) fn exchange(&mut self, copy_writer: &CopyWriter) {
        if self.next_look > Some(Instant::now()) {
            return;
        }
        let is_failing = copy_writer.disk.link.troubles().unkept.is_some();
        let current = copy_writer.cluster_view.newest();
        let Some(current) = current.filter(|it| (it.view.revision(), is_failing) != self.seen)
        else {
            return;
        };
        let (view, voters) = (&current.view, &current.soft_state.configuration.voters);
        self.next_look = Some(Instant::now() + timers::GRID / 2);
        self.seen = (view.revision(), is_failing);
        let mut voters = voters.iter().filter_map(|id| current.contact(*id));
        let failing = voters
            .find(|it| it.name != copy_writer.node && is_marked(view, &it.name) == Some(true));
        copy_writer.disk.link.troubles().unkept_elsewhere = failing.map(|it| warning(&it.name));
        let mark = match is_marked(view, &copy_writer.node) {
            Some(false) if is_failing => {
                json!({"type": STATE_UNSAVED, "status": "True", "reason": "LocalSnapshotFailed"})
            }
            Some(true) if !is_failing => json!({"type": STATE_UNSAVED, "$patch": "delete"}),
            _ => return,
        };
        let key = ObjectKey::new("", &copy_writer.node);
        let patch = WRITER.merge_status::<Node>(&key, json!({"conditions": [mark]}));
        copy_writer.submit.do_send(Submit(vec![patch]));
    }
}
