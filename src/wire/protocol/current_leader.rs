//! [`GetCurrentLeader`] asks the `LeaderSession` actor which leader this node is connected to.

use actix::Message;
use kagero_raft::ClusterId;

/// Asks for the leader that has a session (an open connection) with this node. The answer is `None` if no leader has
/// sent a message recently.
#[derive(Message)]
#[rtype(result = "Option<CurrentLeader>")]
pub struct GetCurrentLeader;

/// The leader of this node's session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CurrentLeader {
    /// The leader's cluster, including its epoch (the generation of the cluster).
    pub cluster: ClusterId,
    /// The address at which other nodes reach the leader; "" if the leader did not send an address.
    pub address: String,
}
