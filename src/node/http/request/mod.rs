//! The parts of a request: path, query, headers and body.

pub(crate) mod accept;
pub(crate) mod body;
pub(crate) mod call;
pub(crate) mod query;
pub(crate) mod route;
pub(crate) mod selection;
