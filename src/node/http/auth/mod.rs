//! Who sends a request, what the sender may do, and the record of it.

pub(crate) mod access_control;
pub(crate) mod audit;
pub(crate) mod identity;
pub(crate) mod login;
pub(crate) mod policy_cache;
pub(crate) mod reviews;
pub(crate) mod token_cache;
pub(crate) mod tokens;
