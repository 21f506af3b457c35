//! [`Visit`]: what the proxy finds out about a request while it answers it.

use std::net::IpAddr;
use std::sync::Arc;

use crate::site::{Responder, Site};

/// Filling it allocates nothing.
#[derive(Debug)]
pub(crate) struct Visit {
    /// Behind a trusted proxy, this and `is_tls` describe its visitor.
    pub(crate) address: IpAddr,
    pub(crate) is_tls: bool,
    /// The site of the rule that has matched.
    pub(crate) site: Option<Arc<Site>>,
    /// The request's endpoints, and the index of the last that was tried.
    pub(crate) endpoint: Option<(Arc<[String]>, usize)>,
    pub(crate) responder: Responder,
}

impl Visit {
    pub(crate) fn new(address: IpAddr, is_tls: bool) -> Self {
        Self {
            address,
            is_tls,
            site: None,
            endpoint: None,
            responder: Responder::default(),
        }
    }
}
