//! [`LocalNetwork`]: the Ethernet in which this machine holds addresses that move between machines.

use std::io;

pub use kagero_pod_network::moving::{
    Claim, Failures, Heard, Held, Holdings, LIFETIME_SECONDS, Said, Tenure,
};
use kagero_pod_network::moving::{MovingAddresses, Subnet};

use super::writer_lock::WriterLock;

/// No method waits for the network, and messages may be lost.
pub trait LocalNetwork {
    /// Has exactly these addresses for the next [`LIFETIME_SECONDS`], even if the process ends.
    fn hold(&mut self, holdings: &Holdings) -> Failures;
    /// Sends to the other machines.
    fn say(&mut self, said: &Said) -> io::Result<()>;
    /// What has arrived since the last call.
    fn listen(&mut self) -> io::Result<Heard>;
}

/// The real machine's network.
#[derive(Debug)]
pub struct KernelNetwork {
    addresses: MovingAddresses,
    _lock: WriterLock,
}

impl KernelNetwork {
    /// Prepares to hold addresses of these subnets. The error says what to do.
    pub fn open(node: &str, subnets: Vec<Subnet>) -> io::Result<Self> {
        let lock = WriterLock::try_acquire("kagero-addresses")?.ok_or_else(|| {
            io::Error::other("another node on this machine holds addresses: leave that to one node")
        })?;
        let addresses = MovingAddresses::open(node, subnets).map_err(|error| {
            io::Error::other(format!(
                "cannot change this machine's network: {error}. It takes root, or CAP_NET_ADMIN and CAP_NET_RAW"
            ))
        })?;
        Ok(Self {
            addresses,
            _lock: lock,
        })
    }
}

impl LocalNetwork for KernelNetwork {
    fn hold(&mut self, holdings: &Holdings) -> Failures {
        self.addresses.hold(holdings)
    }

    fn say(&mut self, said: &Said) -> io::Result<()> {
        self.addresses.say(said)
    }

    fn listen(&mut self) -> io::Result<Heard> {
        self.addresses.listen()
    }
}
