//! What Raft's lane shares with the task that writes the disk (`epochs/disk/copy_writer.rs`), and when it waits for that.

use std::collections::BTreeSet;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use kagero_control::machines::{LEDGER_NAME, LEDGER_NAMESPACE};
use kagero_protocol::gate::TOLERANT_VOTERS_MIN;
use kagero_protocol::wire::Contact;
use kagero_raft::{Configuration, PeerId};
use kagero_resource::cache::last_words::LAST_WORDS_PREFIX;
use kagero_resource::kinds::registry;
use tokio::sync::Notify;

/// The key of the list in `raft/peer/dead_voters.rs`.
pub const DEAD_VOTERS_KEY: &str = "kagero-dead-voters/";

/// Whether a running cluster writes this key by itself, and can write it again or do without it after a restore. It causes no disk write.
pub fn is_bookkeeping(key: &str) -> bool {
    match key.split_once('/') {
        Some(("events" | "leases.coordination.k8s.io", _)) => true,
        Some(("configmaps", name)) => name.split_once('/') == Some((LEDGER_NAMESPACE, LEDGER_NAME)),
        _ => key.starts_with(LAST_WORDS_PREFIX) || key == DEAD_VOTERS_KEY,
    }
}

/// Whether the cluster can work out the status of this object again, so that a change of it causes no disk write. That
/// holds only for built-in kinds: an operator keeps decisions in a custom resource's status, such as which database leads.
pub fn has_derived_status(key: &str) -> bool {
    static BUILT_IN: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
        let kinds = registry::kinds().iter();
        kinds.map(|kind| kind.key_prefix(None)).collect()
    });
    key.find('/')
        .is_some_and(|end| BUILT_IN.contains(&key[..=end]))
}

/// When a change is on a voter's disk before the voter acknowledges it (`--sync-writes`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SyncWrites {
    /// With fewer than three living voters, and on the way there.
    #[default]
    Auto,
    /// With any number of voters.
    Always,
    /// With no number of voters.
    Never,
}

impl SyncWrites {
    /// Whether changes wait for the disk under this configuration, from which the caller takes the dead voters.
    pub fn applies(self, configuration: &Configuration) -> bool {
        let is_small = |voters: &BTreeSet<PeerId>| (1..TOLERANT_VOTERS_MIN).contains(&voters.len());
        match self {
            Self::Auto => is_small(&configuration.voters) || is_small(&configuration.outgoing),
            Self::Always => true,
            Self::Never => false,
        }
    }
}

/// The sets of machines whose majorities decide: one, or two during a change. A voter has them on its disk before it
/// acknowledges them. A new process in the place of another changes nothing here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VotingNodes(BTreeSet<BTreeSet<String>>);

impl VotingNodes {
    /// Those of `configuration`.
    pub fn of(configuration: &Configuration) -> Self {
        let machine = |id: &PeerId| {
            let contact = configuration.contacts.get(id);
            let contact = contact.and_then(|bytes| Contact::decode(bytes).ok());
            let place = |it: Contact| format!("{} {} {}", it.name, it.address, it.machine_id);
            contact.map_or_else(|| id.to_string(), place)
        };
        let sets = [&configuration.voters, &configuration.outgoing];
        let sets = sets.into_iter().filter(|voters| !voters.is_empty());
        Self(
            sets.map(|voters| voters.iter().map(machine).collect())
                .collect(),
        )
    }

    /// Whether votes are moving between machines.
    pub fn is_changing(&self) -> bool {
        self.0.len() > 1
    }
}

/// What keeps a member from keeping writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Troubles {
    /// The disk takes no new file. What is left of the reserved room is for deletions.
    pub is_disk_full: bool,
    /// The warning for clients while changes, or new voters, do not reach this node's disk.
    pub unkept: Option<String>,
    /// The same, while the Node of another voter says so of its disk.
    pub unkept_elsewhere: Option<String>,
    /// The warning for clients while there is no journal.
    pub unjournaled: Option<String>,
    /// Why there is no journal.
    pub journal: Option<String>,
}

/// One for each node.
#[derive(Debug, Default)]
pub struct DiskLink {
    /// Notified while the peer holds an acknowledgement back.
    pub awaited: Notify,
    troubles: Mutex<Troubles>,
}

impl DiskLink {
    /// The gravest warning for the client of a write, if any.
    pub fn warning(&self) -> Option<String> {
        let troubles = self.troubles();
        let warnings = [
            &troubles.unkept,
            &troubles.unkept_elsewhere,
            &troubles.unjournaled,
        ];
        warnings.into_iter().find_map(Clone::clone)
    }

    /// Reads or changes the troubles.
    pub fn troubles(&self) -> MutexGuard<'_, Troubles> {
        self.troubles.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
