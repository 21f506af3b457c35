//! A second check of linearizability that does not rely on the order of revisions. For each object, the crate
//! `porcupine-rs` searches for an order of the requests that explains all answers. (The algorithm is Wing and Gong's
//! search with Lowe's memoization.)
//!
//! This check is weaker than `linearizable.rs`. It ignores lists, treats objects separately, and gives up on an object
//! if the search takes too long.

use std::collections::BTreeSet;
use std::time::Duration;

use kagero_store::Revision;
use porcupine_rs::{CheckResult, Model, Operation as SearchOperation, check_operations_timeout};

use super::linearizable::mark;
use crate::history::applied::{AppliedHistory, Content};
use crate::history::{Answer, Operation, Request};

/// Time limit of the search for one object, in real time. If the search takes longer, the object stays unchecked and is
/// counted in [`SearchCounts::timed_out`]. It is long, since `tests/run` gives the simulation the lowest priority.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);

/// No order of an object's requests explains their answers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "second opinion: no order of the requests for {name} explains their answers: {requests:#?}"
)]
pub struct NoOrder {
    /// The object.
    pub name: String,
    /// Its requests.
    pub requests: Vec<Operation>,
}

/// One object, modelled as a register with compare-and-set. Revisions are compared only for equality here, never for
/// order.
#[derive(Clone)]
struct ObjectModel;

/// The revision and content of an object; `None` if it does not exist.
type ObjectState = Option<(Revision, Content)>;

impl Model for ObjectModel {
    /// The set of all possible states. There can be several, because a deletion without an answer may have happened or
    /// not.
    type State = BTreeSet<ObjectState>;
    type Op = (Request, Answer);
    type Metadata = ();

    fn init() -> Self::State {
        BTreeSet::from([None])
    }

    fn step(states: &Self::State, (request, answer): &Self::Op) -> (bool, Self::State) {
        let mut next: Self::State = states
            .iter()
            .filter_map(|previous| next_state(previous, request, answer))
            .collect();
        if *answer == Answer::Unknown {
            next.extend(states.iter().cloned());
        }
        (!next.is_empty(), next)
    }
}

/// The object's state after this request and answer; `None` if the answer is impossible in the state `previous`.
fn next_state(previous: &ObjectState, request: &Request, answer: &Answer) -> Option<ObjectState> {
    let is_at_revision = |base: Revision| {
        previous
            .as_ref()
            .is_some_and(|(revision, _)| *revision == base)
    };
    let content = previous.as_ref().map(|(_, content)| content);
    // Each arm gives: whether the answer is possible in the state `previous`, and the state after the request.
    let (is_possible, next) = match (request, answer) {
        (Request::DeleteAll { label, value }, _) => {
            let has_label = |content: &Content| content.labels.get(label) == Some(value);
            let remaining = previous.clone().filter(|(_, content)| !has_label(content));
            (true, remaining)
        }
        (Request::Delete, Answer::Unknown) => (true, None),
        (Request::Create { content }, Answer::Written(revision, written)) => {
            let is_possible = previous.is_none() && content == written;
            (is_possible, Some((*revision, written.clone())))
        }
        (Request::Update { base, .. }, Answer::Written(revision, written)) => {
            (is_at_revision(*base), Some((*revision, written.clone())))
        }
        (Request::Patch { key, value, base }, Answer::Written(revision, written)) => {
            let has_right_revision = base.is_none_or(is_at_revision);
            let is_patched = content.is_some_and(|content| {
                let mut content = content.clone();
                content.data.insert(key.clone(), value.clone());
                content == *written
            });
            (
                has_right_revision && is_patched,
                Some((*revision, written.clone())),
            )
        }
        (_, Answer::Found(revision, found)) => (
            is_at_revision(*revision) && content == Some(found),
            previous.clone(),
        ),
        (_, Answer::Deleted) => (previous.is_some(), None),
        (_, Answer::Missing) => (previous.is_none(), None),
        (_, Answer::Exists) => (previous.is_some(), previous.clone()),
        (
            Request::Update { base, .. }
            | Request::Patch {
                base: Some(base), ..
            },
            _,
        ) => (!is_at_revision(*base), previous.clone()),
        _ => (false, None),
    };
    is_possible.then_some(next)
}

/// How many searches ended with each result. There is one search per object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SearchCounts {
    /// The number of objects for which an order was found.
    pub orders_found: u64,
    /// The number of objects for which the search timed out.
    pub timed_out: u64,
}

/// Checks all objects.
pub fn check(
    operations: &[Operation],
    applied_history: &AppliedHistory,
) -> Result<SearchCounts, NoOrder> {
    let names: BTreeSet<&str> = operations
        .iter()
        .map(|operation| operation.name.as_str())
        .filter(|name| !name.is_empty())
        .collect();
    let mut counts = SearchCounts::default();
    for name in names {
        let requests: Vec<&Operation> = operations
            .iter()
            .filter(|operation| operation.name == name || concerns_all_objects(operation))
            .collect();
        let search_operations: Vec<SearchOperation<ObjectModel>> = requests
            .iter()
            .filter_map(|operation| to_search_operation(operation, applied_history))
            .collect();
        match check_operations_timeout(&search_operations, SEARCH_TIMEOUT) {
            CheckResult::Ok => counts.orders_found += 1,
            CheckResult::Unknown => counts.timed_out += 1,
            CheckResult::Illegal => {
                return Err(NoOrder {
                    name: name.to_owned(),
                    requests: requests.into_iter().cloned().collect(),
                });
            }
        }
    }
    Ok(counts)
}

fn concerns_all_objects(operation: &Operation) -> bool {
    matches!(operation.request, Request::DeleteAll { .. })
}

/// Prepares a request for the search. A request without an answer may have taken effect at any later time, so it gets
/// the latest possible end time. For an unanswered write, the answer is looked up in the replicas' history. If the
/// write is not in that history, the result is `None`, and the search omits the request.
fn to_search_operation(
    operation: &Operation,
    applied_history: &AppliedHistory,
) -> Option<SearchOperation<ObjectModel>> {
    let to_search_time = |at: u64| i64::try_from(at).expect("the times of a run fit into an i64");
    let (mut answer, mut returned) = (operation.answer.clone(), to_search_time(operation.returned));
    if answer == Answer::Unknown {
        returned = i64::MAX;
        match &operation.request {
            Request::Delete | Request::DeleteAll { .. } => {}
            request => {
                // A request's mark is a text that no other request writes.
                answer = find_write_answer(&operation.name, mark(request)?, applied_history)?;
            }
        }
    }
    Some(SearchOperation {
        client_id: u32::try_from(operation.client).ok(),
        call_time: to_search_time(operation.called),
        return_time: returned,
        op: (operation.request.clone(), answer),
        metadata: None,
    })
}

/// Finds the change that wrote `mark` into an object, and returns the answer that the writer would have received. A
/// mark is a text that only one request writes.
fn find_write_answer(name: &str, mark: &str, applied_history: &AppliedHistory) -> Option<Answer> {
    let has_mark = |content: &Content| content.data.values().any(|value| value == mark);
    let mut changes = applied_history
        .all_changes()
        .filter(|change| change.name == name);
    changes.find_map(|change| {
        let written = change.current.as_ref()?;
        has_mark(&written.content)
            .then(|| Answer::Written(written.revision, (*written.content).clone()))
    })
}

#[cfg(test)]
#[path = "order_search_tests.rs"]
mod tests;
