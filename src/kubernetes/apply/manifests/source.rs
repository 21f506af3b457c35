//! [`Source`]: the repository or folder that a cluster follows.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::checkout::Checkout;
use super::tree::Tree;

/// Where the files come from.
#[async_trait(?Send)]
pub trait Source {
    /// The URL, without credentials.
    fn name(&self) -> String;
    /// Gets the newest files, within a limit of time and of size.
    async fn fetch(&self) -> Result<Arc<Tree>, FetchError>;
    /// Like [`Self::fetch`], with the other files that Kustomize and Helm need.
    #[doc(hidden)]
    async fn fetch_checkout(&self) -> Result<Arc<Checkout>, FetchError> {
        Ok(Arc::new(Checkout::of(self.fetch().await?)))
    }
}

/// Why a [`Source`] has no files.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct FetchError {
    /// The cause and the remedy, without credentials.
    pub message: String,
    /// For how long the server wants no request.
    pub retry_after: Duration,
}

impl From<String> for FetchError {
    fn from(message: String) -> Self {
        Self {
            message,
            retry_after: Duration::ZERO,
        }
    }
}
