//! [`Visit`]: what the proxy finds out about a request while it answers it.

use std::sync::Arc;

use crate::site::{Responder, Site};

/// Filling it allocates nothing.
#[derive(Debug, Default)]
pub(crate) struct Visit {
    /// The site of the rule that has matched.
    pub(crate) site: Option<Arc<Site>>,
    pub(crate) responder: Responder,
}
