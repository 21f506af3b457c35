//! [`Duty`]: work that the leader does through the API, by code that is not part of a node.

use std::cell::RefCell;
use std::collections::BTreeSet;

use async_trait::async_trait;
use tokio::sync::Notify;

use crate::Api;

/// It starts on each new leader, and is dropped anywhere when that stops leading.
#[async_trait(?Send)]
pub trait Duty {
    /// The name under which a change of this key in the store is reported; `None` if it does not matter.
    fn subject_of<'a>(&self, key: &'a str) -> Option<&'a str>;

    /// Does the work. `api` has all rights, reads its own writes, and takes them only while this node leads.
    async fn run(&self, api: &dyn Api, changes: &Changes);
}

/// The subjects that have changed since a duty last asked.
#[derive(Default)]
pub struct Changes {
    subjects: RefCell<BTreeSet<String>>,
    arrival: Notify,
}

impl Changes {
    /// Reports a change.
    pub fn add(&self, subject: &str) {
        self.subjects.borrow_mut().insert(subject.to_owned());
        self.arrival.notify_one();
    }

    /// Waits for changes. Cancelling it loses none.
    pub async fn take(&self) -> BTreeSet<String> {
        self.arrival.notified().await;
        self.subjects.take()
    }
}
