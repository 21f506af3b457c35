//! [`TokenLimit`] limits how many workers (nodes without the cluster's secret) can join with one join token. A token
//! with the name pattern `*` allows any number of node names. Without a limit, a stolen token could overload the
//! leader, which keeps a connection to each node.
//!
//! This module does no I/O. A worker whose Node object already exists is never refused here, so it can always restart.

use std::collections::BTreeMap;
use std::rc::Rc;

use kagero_protocol::wire::Contact;
use kagero_resource::Status;
use kagero_store::View;

use super::known_nodes::KnownNodes;

/// The maximum number of Nodes per token. A larger cluster uses several tokens.
const NODES_MAX: usize = 500;

/// While a reservation exists, it counts as one Node towards the limit of its token.
pub(super) type Reservation = Rc<()>;

/// Counts, for each token, the workers that are joining but whose Node is not stored yet. Each such worker has a clone
/// of its token's [`Reservation`], so the reference count gives the number of these workers.
#[derive(Default)]
pub(super) struct TokenLimit(BTreeMap<String, Reservation>);

impl TokenLimit {
    /// Reserves a place for a worker's new Node. Returns `None` if the node is not a worker, or if its Node exists
    /// already. The caller keeps the reservation until the Node is written.
    pub(super) fn reserve(
        &mut self,
        nodes: &KnownNodes,
        view: &View,
        contact: &Contact,
    ) -> Result<Option<Reservation>, Status> {
        let is_new = view.get(&format!("nodes//{}", contact.name)).is_none();
        let Some(token) = contact.token.as_ref().filter(|_| is_new) else {
            return Ok(None);
        };
        let stored_nodes = nodes
            .iter()
            .filter(|node| node.contact.token == contact.token);
        self.0
            .retain(|_, reservation| Rc::strong_count(reservation) > 1);
        let reservation = self.0.entry(token.clone()).or_default();
        // The map itself holds one reference.
        let joining_count = Rc::strong_count(reservation) - 1;
        if stored_nodes.count() + joining_count >= NODES_MAX {
            let reason = format!(
                "the token {token:?} has {NODES_MAX} Nodes, the most that one token may have: remove those of machines that \
                 are gone with `kubectl delete node`, or make a token with another name with `kagero token`"
            );
            return Err(Status::new(403, "Forbidden", reason));
        }
        Ok(Some(Rc::clone(reservation)))
    }
}

#[cfg(test)]
mod tests {
    use kagero_protocol::registration::register;
    use kagero_protocol::testing::contact;
    use kagero_raft::PeerId;
    use kagero_replica::testing::store::write;
    use kagero_resource::Verb;
    use kagero_store::Store;

    use super::*;

    fn worker(name: &str, token: &str) -> Contact {
        Contact {
            name: name.to_owned(),
            token: Some(token.to_owned()),
            ..contact(4)
        }
    }

    #[test]
    fn a_token_has_a_limited_number_of_nodes() {
        let mut store = Store::new();
        for number in 1..NODES_MAX {
            let name = format!("w{number}");
            let request = register(None, PeerId(number as u64), &worker(&name, "spot"));
            let Verb::Create(node) = request.verb else {
                panic!("expected a create request");
            };
            write(
                &mut store,
                &format!("nodes//{name}"),
                Some(&node.to_string()),
            );
        }
        let view = store.view();
        let nodes = KnownNodes::of(&view);
        let mut limit = TokenLimit::default();
        let mut reserve = |node: Contact| limit.reserve(&nodes, &view, &node);
        let last_reservation = reserve(worker("last", "spot")).unwrap();
        let refused = reserve(worker("more", "spot")).unwrap_err();
        assert!(refused.message.contains("kubectl delete node"));
        assert!(
            reserve(worker("w1", "spot")).is_ok(),
            "an existing worker may restart"
        );
        assert!(reserve(worker("more", "other")).is_ok());
        assert!(reserve(contact(1)).is_ok(), "members have no limit");
        drop(last_reservation);
        assert!(
            reserve(worker("more", "spot")).is_ok(),
            "a dropped reservation frees its place"
        );
    }
}
