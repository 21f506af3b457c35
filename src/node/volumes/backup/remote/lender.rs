//! [`Lender`] lends a member's depot to other nodes, and a [`Loan`] is what one connection has of it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use kagero_interfaces::repositories::{Failure, Files};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_trust::WorkerCertificate;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::{Ask, Replied, Reply};
use crate::backup::depot::{Comparison, Depot, Fetched, MemberDepot};
use kagero_epochs::membership::workers::owns_node_name;

/// With this much memory, a member has one turn of each kind.
const MEMORY_BYTES_PER_TURN: u64 = 512 << 20;
const TURNS_MAX: u64 = 8;
/// A backup is sent in parts of about this size, one in each round trip.
const PART_BYTES: usize = 2 << 20;

/// A node's own permit, and one of the member's.
pub(super) type Turn = [OwnedSemaphorePermit; 2];

/// Limits one kind of work. A node has one turn at a time, so no other waits behind all of its requests.
struct Turns {
    all: Arc<Semaphore>,
    by_node: RefCell<BTreeMap<String, Arc<Semaphore>>>,
}

impl Turns {
    fn new(count: usize) -> Self {
        Self {
            all: Arc::new(Semaphore::new(count)),
            by_node: RefCell::default(),
        }
    }

    async fn take(&self, node: &str) -> Turn {
        let own = {
            let mut by_node = self.by_node.borrow_mut();
            by_node.retain(|_, own| Arc::strong_count(own) > 1);
            let own = by_node.entry(node.to_owned());
            own.or_insert_with(|| Arc::new(Semaphore::new(1))).clone()
        };
        let permits = [
            own.acquire_owned().await,
            self.all.clone().acquire_owned().await,
        ];
        permits.map(|permit| permit.expect("nothing closes the semaphores"))
    }
}

/// A member's depot, and the limits on what other nodes may have it do.
pub struct Lender {
    depot: Option<MemberDepot>,
    cluster_view: watch::Receiver<Option<ClusterView>>,
    /// For calls that need only the state. They must not wait for the store.
    questions: Turns,
    /// Each holds a file or a listing in memory.
    transfers: Turns,
    /// Each of these and of the commits runs the engine.
    fetches: Turns,
    commits: Turns,
}

impl Lender {
    /// `depot` is `None` without an object store.
    pub fn new(
        depot: Option<MemberDepot>,
        cluster_view: watch::Receiver<Option<ClusterView>>,
        process_memory_bytes: u64,
    ) -> Self {
        let count = (process_memory_bytes / MEMORY_BYTES_PER_TURN).clamp(1, TURNS_MAX) as usize;
        Self {
            depot,
            cluster_view,
            questions: Turns::new(8 * count),
            transfers: Turns::new(2 * count),
            fetches: Turns::new(count),
            commits: Turns::new(count),
        }
    }
}

/// The state of one connection.
pub(super) struct Loan {
    lender: Rc<Lender>,
    node: String,
    worker: Option<WorkerCertificate>,
    files: RefCell<Option<Rc<dyn Files>>>,
    /// These two last only until the next request.
    reserved: RefCell<Option<Turn>>,
    fetched: RefCell<Option<(Fetched, Turn)>>,
}

fn out_of_order() -> Failure {
    Failure::Refused("the requests about backups came in a wrong order".to_owned())
}

impl Loan {
    pub(super) fn new(lender: Rc<Lender>, node: String, worker: Option<WorkerCertificate>) -> Self {
        Self {
            lender,
            node,
            worker,
            files: RefCell::default(),
            reserved: RefCell::default(),
            fetched: RefCell::default(),
        }
    }

    /// Also returns the turn that must be held until the reply is sent.
    pub(super) async fn answer(
        self: Rc<Self>,
        ask: Ask,
        file: Vec<Bytes>,
    ) -> (Replied, Option<Turn>) {
        let lender = &self.lender;
        let reserved = self
            .reserved
            .take()
            .filter(|_| matches!(ask, Ask::Write(_)));
        let fetched = self.fetched.take().filter(|_| matches!(ask, Ask::Continue));
        let (fetched, fetching) = fetched.unzip();
        let turns = match ask {
            Ask::Source(_) | Ask::NoteFailure(..) => Some(&lender.questions),
            Ask::Compare(_)
            | Ask::Confirm(..)
            | Ask::Open(_)
            | Ask::List(_)
            | Ask::Read(..)
            | Ask::Reserve => Some(&lender.transfers),
            Ask::Fetch(..) => Some(&lender.fetches),
            Ask::Commit(..) => Some(&lender.commits),
            Ask::Greet { .. } | Ask::Continue | Ask::Write(_) | Ask::Piece(_) => None,
        };
        let mut turn = match turns {
            Some(turns) => Some(turns.take(&self.node).await),
            None => reserved.or(fetching),
        };
        let replied = self.perform(ask, file, fetched, &mut turn).await;
        (
            replied.unwrap_or_else(|failure| (Reply::Failed(failure), Vec::new())),
            turn,
        )
    }

    async fn perform(
        &self,
        ask: Ask,
        file: Vec<Bytes>,
        fetched: Option<Fetched>,
        turn: &mut Option<Turn>,
    ) -> Result<Replied, Failure> {
        let (cluster_view, mut parts) = (&self.lender.cluster_view, Vec::new());
        let Some(depot) = &self.lender.depot else {
            let is_leading = cluster_view.is_leading();
            return Ok((Reply::NoStore { is_leading }, parts));
        };
        // A token may give a certificate for a name that another machine has.
        let worker = self.worker.as_ref();
        if !cluster_view.is(|state| worker.is_none_or(|worker| owns_node_name(&state.view, worker)))
        {
            let text = format!("it does not know this process as the node {}", self.node);
            return Err(Failure::Machine(text));
        }
        let depot = depot.for_node(&self.node);
        let files = self.files.borrow().clone().ok_or_else(out_of_order);
        let reply = match ask {
            Ask::Greet { .. } => Reply::Done,
            Ask::Source(claim) => Reply::Source(Box::new(depot.source(&claim).await?)),
            Ask::Compare(holding) => match depot.compare(&holding).await? {
                Comparison::Behind(later) if holding.last_backup.is_some() => Reply::Behind(later),
                comparison => Reply::Backup(comparison.current()?),
            },
            Ask::Confirm(holding, backup) => {
                depot.confirm(&holding, &backup).await?;
                Reply::Done
            }
            Ask::Commit(holding, new) => Reply::Backup(Some(depot.commit(&holding, new).await?)),
            Ask::NoteFailure(holding, failure) => {
                depot.note_failure(&holding, failure).await?;
                Reply::Done
            }
            Ask::Fetch(claim, object) => {
                // The claim's user may choose any backup of the namespace. Its node may not.
                if !depot.is_asked_for(&claim, &object).await? {
                    return Err(Failure::Refused(
                        "the claim does not ask for this backup".to_owned(),
                    ));
                }
                let mut fetched = depot.fetch(&claim, &object).await?;
                fetched.content = fetched.content.fuse().boxed_local();
                let bytes = fetched.bytes;
                self.fetched.replace(Some(fetched).zip(turn.take()));
                Reply::Fetching { bytes }
            }
            Ask::Continue => {
                let (mut fetched, mut bytes) = (fetched.ok_or_else(out_of_order)?, 0);
                while bytes < PART_BYTES
                    && let Some(part) = fetched.content.try_next().await?
                {
                    bytes += part.len();
                    parts.push(part);
                }
                let progress = fetched.progress.get();
                self.fetched.replace(Some(fetched).zip(turn.take()));
                Reply::Progress(progress)
            }
            Ask::Open(holding) => {
                let repository = depot.open(&holding).await?;
                self.files.replace(Some(repository.files));
                Reply::Opened {
                    name: repository.name,
                    password: repository.password,
                }
            }
            Ask::List(folder) => {
                let listed = serde_json::to_vec(&files?.list(&folder).await?);
                parts.push(listed.expect("names and numbers are JSON").into());
                Reply::Done
            }
            Ask::Read(name, part) => {
                parts.extend(files?.read(&name, part).await?);
                if parts.is_empty() {
                    Reply::Missing
                } else {
                    Reply::Done
                }
            }
            Ask::Reserve if files.is_ok() => {
                self.reserved.replace(turn.take());
                Reply::Done
            }
            Ask::Write(name) if turn.is_some() => {
                files?.write(&name, file).await?;
                Reply::Done
            }
            Ask::Reserve | Ask::Write(_) | Ask::Piece(_) => return Err(out_of_order()),
        };
        Ok((reply, parts))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_node_has_one_turn_and_all_have_as_many_as_the_member() {
        let turns = Turns::new(2);
        let take = |node: &str| turns.take(node).now_or_never();
        let first = take("n4").unwrap();
        assert!(take("n4").is_none());
        let _second = take("n5").unwrap();
        assert!(take("n6").is_none());
        drop(first);
        assert!(take("n6").is_some());
    }
}
