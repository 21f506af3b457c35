//! [`GetCurrentLeader`]: asks this node's session which leader it is connected to.

use actix::Message;

use crate::raft::ClusterId;

/// Get the leader of this node's session; `None` if no leader has sent a message recently.
#[derive(Message)]
#[rtype(result = "Option<CurrentLeader>")]
pub struct GetCurrentLeader;

/// The leader of this node's session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CurrentLeader {
    /// Its cluster and epoch.
    pub cluster: ClusterId,
    /// Its peer address; "" if it did not send one.
    pub address: String,
}
