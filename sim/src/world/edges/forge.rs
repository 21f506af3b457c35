//! [`Forge`]: the repository that a cluster follows. It outlives all machines.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kagero_apply::manifests::source::{FetchError, Source};
use kagero_apply::manifests::tree::Tree;

/// An answer has the commit that was the newest when the request began.
const FETCH_TIME: Duration = Duration::from_millis(300);

/// Clones share their state.
#[derive(Clone, Default)]
pub struct Forge(Rc<RefCell<Vec<Arc<Tree>>>>);

impl Forge {
    /// Makes a commit with exactly these files, and returns its id.
    pub fn push(&self, files: BTreeMap<String, Vec<u8>>) -> String {
        let mut commits = self.0.borrow_mut();
        // Messages show only the beginning of an id.
        let commit = format!("{:07}{:033}", commits.len() + 1, 0);
        commits.push(Arc::new(Tree {
            commit: commit.clone(),
            files,
            unread: Vec::new(),
        }));
        commit
    }
}

#[async_trait(?Send)]
impl Source for Forge {
    fn name(&self) -> String {
        "https://forge.invalid/main.tar.gz".to_owned()
    }

    async fn fetch(&self) -> Result<Arc<Tree>, FetchError> {
        let newest = self.0.borrow().last().cloned();
        tokio::time::sleep(FETCH_TIME).await;
        newest.ok_or_else(|| "the repository has no commit".to_owned().into())
    }
}
