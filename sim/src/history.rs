//! [`History`]: records, in order, the clients' requests with their answers, and the events that watchers received.
//! Checkers examine the history after a run.

pub mod applied;
pub mod epochs;

use std::collections::BTreeMap;

use kagero_store::Revision;

use crate::history::applied::Content;

/// A logical timestamp. Moments are numbered in the order in which things happened, and each number is used once.
pub type Moment = u64;

/// A client's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// POST.
    Create {
        /// The content to write.
        content: Content,
    },
    /// PUT, which succeeds only if the object is still at the revision `base`.
    Update {
        /// The content to write.
        content: Content,
        /// `metadata.resourceVersion` of the object that it replaces.
        base: Revision,
    },
    /// A merge patch that sets one key of `data`.
    Patch {
        /// The key.
        key: String,
        /// The new value.
        value: String,
        /// `metadata.resourceVersion` of the object that it changes, if the patch names one.
        base: Option<Revision>,
    },
    /// DELETE.
    Delete,
    /// DELETE of all objects with this label.
    DeleteAll {
        /// The label's key.
        label: String,
        /// The label's value.
        value: String,
    },
    /// Linearizable GET.
    Get,
    /// Linearizable list.
    List,
}

/// The answer to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Written at this revision; the object now has this content.
    Written(Revision, Content),
    /// Deleted.
    Deleted,
    /// The object last changed at this revision and has this content.
    Found(Revision, Content),
    /// HTTP 404.
    Missing,
    /// HTTP 409 to a POST.
    Exists,
    /// HTTP 409 to anything else.
    Conflict,
    /// The list's revision, and its objects as (name, revision, content).
    Listed(Revision, Vec<(String, Revision, Content)>),
    /// No answer: the request may have taken effect, may take effect later, or may never do so.
    Unknown,
}

/// One request with its answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The number that identifies the client.
    pub client: usize,
    /// The node that was asked.
    pub node: String,
    /// Name of the object; empty for a list and for `DeleteAll`.
    pub name: String,
    /// The moment just before the request was sent.
    pub called: Moment,
    /// The moment after the answer was read, or the client gave up.
    pub returned: Moment,
    /// The request.
    pub request: Request,
    /// The answer.
    pub answer: Answer,
}

/// One event of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchEvent {
    /// ADDED: the object's name, revision and content.
    Added(String, Revision, Content),
    /// MODIFIED: the object's name, revision and content.
    Modified(String, Revision, Content),
    /// DELETED: the object's name, the revision of its deletion, and its last content.
    Deleted(String, Revision, Content),
    /// BOOKMARK: all changes up to this revision were sent.
    Bookmark(Revision),
    /// The BOOKMARK that ends the initial objects.
    InitialEnd(Revision),
}

/// The part of a watch that came over one connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Connection {
    /// The node that was asked.
    pub node: String,
    /// The watcher asked for the changes after this revision; `None` if the watcher asked for the initial objects.
    pub after: Option<Revision>,
    /// The events that it received.
    pub events: Vec<WatchEvent>,
    /// Set if the server refused the watch with 410 Gone. The server has only the changes after this revision. The
    /// value is 0 if the response named no revision.
    pub compacted_up_to: Option<Revision>,
}

/// A watch over several connections: each connection continues where the previous one ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watch {
    /// The number that identifies the watcher.
    pub watcher: usize,
    /// The key and value of the watcher's label selector, if it has one.
    pub selector: Option<(String, String)>,
    /// Its connections, in order.
    pub connections: Vec<Connection>,
}

/// The progress of a watcher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatcherPosition {
    /// The key and value of the watcher's label selector, if it has one.
    pub selector: Option<(String, String)>,
    /// The watcher has received all changes up to this revision.
    pub revision: Revision,
}

/// Everything that the clients of one run recorded.
#[derive(Debug, Default)]
pub struct History {
    last_moment: Moment,
    /// Requests in the order of their answers.
    pub operations: Vec<Operation>,
    /// Watches that have ended, because the run ended or the server answered 410 Gone.
    pub watches: Vec<Watch>,
    /// The progress of each watcher, by its number.
    pub positions: BTreeMap<usize, WatcherPosition>,
}

impl History {
    /// Returns the next moment.
    pub fn next_moment(&mut self) -> Moment {
        self.last_moment += 1;
        self.last_moment
    }
}
