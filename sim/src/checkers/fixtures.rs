//! Builds small histories for the checkers' own tests. A "mark" is a short text that identifies an object's content.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use kagero_agent::PodRef;
use kagero_raft::{ClusterId, PeerId, Role, Term};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::raft::peer::SoftState;
use kagero_store::{
    Command, Event, Operation as StoreOperation, ProposalId, Record, Revision, Store, Transaction,
};
use serde_json::json;

use crate::clients::contenders::{MARK_KEY, POOL_LABEL};
use crate::history::applied::{AppliedHistory, Content, InitialState, ObjectState, WATCHED_PREFIX};
use crate::history::{Answer, Moment, Operation, Request};
use crate::world::edges::VolumeWriter;

/// One change: (revision, object name, previous revision and mark, new mark). The previous state is `None` for a
/// creation, and the new mark is `None` for a deletion.
pub(super) type TestChange<'a> = (
    Revision,
    &'a str,
    Option<(Revision, &'a str)>,
    Option<&'a str>,
);

/// The content of an object with this mark. The mark appears in the object's data, and as the value of the label
/// `side`.
pub(super) fn content(mark: &str) -> Content {
    let pair = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    Content {
        labels: BTreeMap::from([pair(POOL_LABEL), pair(("side", mark))]),
        data: BTreeMap::from([pair((MARK_KEY, mark))]),
    }
}

/// The store's record of an object with this mark.
pub(super) fn record(revision: Revision, mark: &str) -> Record {
    let Content { labels, data } = content(mark);
    let object = json!({ "metadata": { "labels": labels }, "data": data });
    Record {
        create_revision: revision,
        mod_revision: revision,
        version: 1,
        value: Bytes::from(object.to_string()),
    }
}

/// A history with these changes. Changes of the same revision must be adjacent.
pub(super) fn history_with_changes(changes: &[TestChange<'_>]) -> AppliedHistory {
    let mut applied_history = AppliedHistory::default();
    let event = |(revision, name, previous, current): &TestChange<'_>| Event {
        revision: *revision,
        key: Arc::from(format!("{WATCHED_PREFIX}{name}")),
        previous: previous.map(|(previous_revision, mark)| record(previous_revision, mark)),
        current: current.map(|mark| record(*revision, mark)),
    };
    for changes_of_one_revision in changes.chunk_by(|one, next| one.0 == next.0) {
        let events: Vec<Event> = changes_of_one_revision.iter().map(event).collect();
        applied_history
            .add("n1", &events)
            .expect("each revision is added once");
    }
    applied_history
}

/// The state with which the cluster begins a new epoch, after a recovery or a restore. Each object is given as (name,
/// revision of its last change, mark).
pub(super) fn initial_state(objects: &[(&str, Revision, &str)]) -> InitialState {
    let object = |(name, revision, mark): &(&str, Revision, &str)| {
        let state = ObjectState {
            revision: *revision,
            content: Rc::new(content(mark)),
        };
        ((*name).to_owned(), state)
    };
    objects.iter().map(object).collect()
}

/// A request for the object `name`, with its answer. The request was sent at the moment `called`, and answered at the
/// moment `returned`.
pub(super) fn operation(
    name: &str,
    called: Moment,
    returned: Moment,
    request: Request,
    answer: Answer,
) -> Operation {
    Operation {
        client: 0,
        node: "n1".to_owned(),
        name: name.to_owned(),
        called,
        returned,
        request,
        answer,
    }
}

/// A store in which these (key, value) pairs were written, one per revision.
pub(super) fn store(objects: &[(&str, &str)]) -> Store {
    let mut store = Store::new();
    for (sequence, (key, value)) in (1..).zip(objects) {
        let put = StoreOperation::Put {
            key: (*key).to_owned(),
            value: Bytes::from((*value).to_owned()),
        };
        let applied = store.apply(&Command {
            id: ProposalId {
                origin: 1,
                sequence,
            },
            time_ms: 0,
            transaction: Transaction {
                compare: Vec::new(),
                operations: vec![put],
            },
        });
        assert_eq!(applied.events.len(), 1, "each put should change one key");
    }
    store
}

/// The state that a node would publish if it had this Raft id, term, role and store.
pub(super) fn cluster_view(id: u64, term: Term, role: Role, store: &Store) -> ClusterView {
    let soft_state = SoftState {
        cluster: ClusterId { id: 7, epoch: 0 },
        id: PeerId(id),
        role,
        term,
        leader: None,
        configuration: Arc::default(),
        is_leading: role == Role::Leader,
    };
    let view = store.view();
    ClusterView { view, soft_state }
}

/// A container that writes to this claim.
pub(super) fn volume_writer(claim: &str) -> VolumeWriter {
    VolumeWriter {
        pod: PodRef {
            namespace: "default".to_owned(),
            name: format!("{claim}-0"),
            uid: "u".to_owned(),
            unique: true,
        },
        claim: claim.to_owned(),
        folder: format!("pvc-{claim}"),
    }
}
