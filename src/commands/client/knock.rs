//! Whether this machine reaches a TCP port. A refusal shows that the way is open.

use std::io::ErrorKind;
use std::time::Duration;

use futures::future::join_all;
use kagero_transport::network::Network;
use kagero_transport::tcp::Tcp;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

/// TCP repeats a lost first packet after one and after three seconds.
const TIMEOUT: Duration = Duration::from_secs(4);

/// What became of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// A program listens.
    Accepted,
    /// No program listens, or a firewall pretends that.
    Refused,
    /// The packets are dropped, or there is no way to the address.
    Silence,
}

/// Tries `host:port`.
pub async fn at(address: &str) -> Answer {
    match timeout(TIMEOUT, Tcp.connect(address)).await {
        Ok(Ok(_)) => Answer::Accepted,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Answer::Refused,
        _ => Answer::Silence,
    }
}

/// Tries all at once, and answers in their order.
pub async fn all(addresses: &[String]) -> Vec<Answer> {
    join_all(addresses.iter().map(|address| at(address))).await
}
