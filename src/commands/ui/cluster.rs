//! [`Cluster`]: whom the server asks, and about what.

use std::cell::Cell;

use kagero_client::client::Client;

/// The cluster that a page shows.
pub struct Cluster {
    /// Never empty.
    clients: Vec<Client>,
    turn: Cell<usize>,
    /// The namespace that the user chose.
    pub(crate) only: Option<String>,
}

impl Cluster {
    /// Takes one client that finds other members by itself, or a plain one for each node. Plain ones send nothing while no
    /// tab is open. The page shows what they may read, or `only` one namespace of it.
    pub fn new(clients: Vec<Client>, only: Option<String>) -> Self {
        assert!(!clients.is_empty(), "a cluster has a node");
        let turn = Cell::new(0);
        Self {
            clients,
            turn,
            only,
        }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.clients[self.turn.get() % self.clients.len()]
    }

    /// Goes on with the next client, unless another tab has done so already.
    pub(crate) fn leave(&self, failed: &Client) {
        if failed.address() == self.client().address() {
            self.turn.update(|turn| turn + 1);
        }
    }
}
