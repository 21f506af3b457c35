//! Pagination of lists: continue tokens, and the views that keep the pages of a list consistent.
//!
//! A view is a snapshot of the store. It only uses memory for the values that have changed since it was taken. A node
//! keeps the last few views for which it has issued tokens. If a token's view is gone or is on another node, it is
//! rebuilt from the watch history (`list_start.rs`). If that fails too, or the token is too old, the response is 410, as
//! in Kubernetes after a compaction. That response has a new token, which continues from the newest state.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kagero_resource::Status;
use kagero_resource::limits::CONTINUE_BYTES_MAX;
use kagero_store::{Revision, View};
use serde::{Deserialize, Serialize};

/// How long after its first page a list can be continued in an older state. Kubernetes compacts at this interval.
pub(crate) const TOKEN_SECONDS_MAX: i64 = 300;
/// How long a view is kept after it was last used (kubectl reads 500 objects per page).
const VIEW_TTL: Duration = Duration::from_secs(60);
/// The most views that are kept at once.
const VIEWS_MAX: usize = 8;
/// The most memory that old values in the views may use, in bytes. Without this limit, each view could hold a whole old
/// state. If a view exceeds the limit, it is dropped, and its list can only continue from the newest state.
const OLD_BYTES_MAX: u64 = 32 << 20;

/// Where a list continues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContinueToken {
    /// The version of the format; tokens of other versions are refused.
    v: String,
    /// The resource version (revision) of the list; 0 for the newest state.
    pub(crate) rv: Revision,
    /// The first key of the next page.
    pub(crate) start: String,
    /// When the token expires, as Unix time. Earlier releases do not set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) expires: Option<i64>,
}

impl ContinueToken {
    /// A token for the page that starts at a key.
    pub(crate) fn new(revision: Revision, start: String, expires: Option<i64>) -> Self {
        Self {
            v: "kagero.dev/v1".to_owned(),
            rv: revision,
            start,
            expires,
        }
    }

    /// Encodes the token for a query string.
    pub(crate) fn encode(&self) -> String {
        let json = serde_json::to_vec(self).expect("strings and numbers can always be serialized");
        URL_SAFE_NO_PAD.encode(json)
    }

    /// Decodes a token. `prefix` is the prefix of all keys in the requested list. A token that points to another key is
    /// refused, so that a client cannot forge a token to read other objects.
    pub(crate) fn decode(text: &str, prefix: &str) -> Result<Self, Status> {
        if text.len() > CONTINUE_BYTES_MAX {
            return Err(Status::bad_request(format!(
                "continue: Too long: may have at most {CONTINUE_BYTES_MAX} bytes"
            )));
        }
        let bytes = URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok();
        let token: Option<Self> = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        token
            .filter(|token| token.v == "kagero.dev/v1" && token.start.starts_with(prefix))
            .ok_or_else(|| Status::bad_request("continue key is not valid"))
    }
}

struct StoredView {
    expires_at: Duration,
    view: View,
}

/// The views for which tokens were issued and may still be used. The oldest view comes first.
#[derive(Default)]
pub(crate) struct ViewCache(RefCell<VecDeque<StoredView>>);

impl ViewCache {
    /// Stores a view. If the view is already stored, its expiry is delayed.
    pub(crate) fn insert(&self, view: &View, now: Duration) {
        let mut views = self.0.borrow_mut();
        views.retain(|stored| stored.expires_at > now && stored.view.revision() != view.revision());
        if views.len() == VIEWS_MAX {
            views.pop_front();
        }
        views.push_back(StoredView {
            expires_at: now + VIEW_TTL,
            view: view.clone(),
        });
    }

    /// The view of exactly this revision, if it is still kept. Drops expired views.
    pub(crate) fn find(&self, revision: Revision, now: Duration) -> Option<View> {
        let mut views = self.0.borrow_mut();
        views.retain(|stored| stored.expires_at > now);
        let found = views
            .iter()
            .find(|stored| stored.view.revision() == revision);
        found.map(|stored| stored.view.clone())
    }

    /// Whether no view is kept.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// Drops expired views, so that an idle server does not hold old states forever. Also drops views that hold too many
    /// values that are no longer in the newest state.
    pub(crate) fn expire(&self, newest: &View, now: Duration) {
        let is_within_limit =
            |stored: &StoredView| newest.bytes_replaced_since(&stored.view) <= OLD_BYTES_MAX;
        (self.0.borrow_mut()).retain(|stored| stored.expires_at > now && is_within_limit(stored));
    }
}

#[cfg(test)]
mod tests {
    use kagero_store::{Command, Operation, ProposalId, Store, Transaction};

    use super::*;

    #[test]
    fn a_token_round_trips_and_is_refused_for_another_prefix() {
        let token = ContinueToken::new(7, "pods/default/web-1\0".to_owned(), Some(9));
        let text = token.encode();
        assert_eq!(
            ContinueToken::decode(&text, "pods/default/").unwrap(),
            token
        );
        assert_eq!(
            ContinueToken::decode(&text, "secrets/").unwrap_err().code,
            400
        );
        assert_eq!(
            ContinueToken::decode("nonsense", "pods/").unwrap_err().code,
            400
        );
    }

    #[test]
    fn a_view_is_dropped_once_it_holds_too_many_old_values() {
        let mut store = Store::new();
        let mut put = |sequence| {
            let value = vec![0; 1 << 20].into();
            let key = "configmaps/a/b".to_owned();
            let id = ProposalId {
                origin: 1,
                sequence,
            };
            let operations = vec![Operation::Put { key, value }];
            let transaction = Transaction {
                operations,
                ..Transaction::default()
            };
            let time_ms = 0;
            store.apply(&Command {
                id,
                time_ms,
                transaction,
            });
            store.view()
        };
        let (views, now) = (ViewCache::default(), Duration::ZERO);
        views.insert(&put(1), now);
        // Each write replaces 1 MiB.
        let rewrites_max = OLD_BYTES_MAX >> 20;
        for sequence in 2..=rewrites_max + 1 {
            views.expire(&put(sequence), now);
            assert!(!views.is_empty(), "{sequence}");
        }
        views.expire(&put(rewrites_max + 2), now);
        assert!(views.is_empty());
    }

    #[test]
    fn views_expire() {
        let views = ViewCache::default();
        views.insert(&View::default(), Duration::from_secs(1));
        assert!(views.find(0, Duration::from_secs(60)).is_some());
        assert!(views.find(1, Duration::from_secs(60)).is_none());
        assert!(views.find(0, Duration::from_secs(61)).is_none());
    }
}
