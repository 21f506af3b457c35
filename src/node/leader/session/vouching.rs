//! Passes a node's [`Voucher`] on to the controllers, once the store has the reports that came before it.

use jiff::Timestamp;
use kagero_protocol::node_messages::NodeDescription;
use kagero_resource::cache::trial::Voucher;
use kagero_store::Revision;

use super::NodeSession;

/// The times for which the node has vouched, by how far the reports before them have got.
#[derive(Default)]
pub(super) struct Vouching {
    received: Option<Timestamp>,
    in_flight: Option<Timestamp>,
    stored: Option<Timestamp>,
    /// That of the session's last write.
    revision: Revision,
}

impl Vouching {
    pub(super) fn on_description(&mut self, description: &NodeDescription) {
        let ms = description
            .wall_ms
            .filter(|_| description.problem.is_none());
        let until = ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());
        self.received = until.or(self.received);
    }

    /// A batch with all reports that were left is being written.
    pub(super) fn on_last_batch(&mut self) {
        self.in_flight = self.received.take();
    }

    pub(super) fn on_written(&mut self, revision: Option<Revision>, is_whole: bool) {
        self.revision = self.revision.max(revision.unwrap_or_default());
        self.stored = self.in_flight.take().filter(|_| is_whole);
    }
}

impl NodeSession {
    pub(super) fn publish_voucher(&mut self) {
        let is_idle = !self.is_writing && self.pending_reports.is_empty();
        let (revision, vouching) = (self.vouching.revision, &mut self.vouching);
        let newest = vouching.received.take_if(|_| is_idle);
        if let Some(until) = newest.or(vouching.stored.take()) {
            let voucher = Voucher {
                until,
                received: self.deps.clock.wall_time(),
                revision,
            };
            self.deps.vouchers.send_modify(|all| {
                all.insert(self.target.name.clone(), voucher);
            });
        }
    }
}
