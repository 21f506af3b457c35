//! [`GetCurrentLeader`]: asks this node's session which leader it is connected to.

use actix::Message;

use crate::raft::ClusterId;

/// Get the leader that this node hears; `None` if it has heard none for a while.
#[derive(Message)]
#[rtype(result = "Option<CurrentLeader>")]
pub struct GetCurrentLeader;

/// A leader that this node has heard in its session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CurrentLeader {
    /// Its cluster and epoch.
    pub cluster: ClusterId,
    /// Its peer address; "" if it did not send one.
    pub address: String,
}
