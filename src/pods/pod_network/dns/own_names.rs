//! [`OwnNames`]: what an operator adds to the cluster's DNS.

use std::fmt::Debug;
use std::net::{IpAddr, SocketAddr};
use std::panic::RefUnwindSafe;

/// Fixed addresses, rewritten names and stub domains. All names are in lower case, and end with a dot.
pub trait OwnNames: Debug + Send + Sync + RefUnwindSafe {
    /// The name to look up in place of `name`, if any, and where to find it.
    fn find(&self, name: &str) -> (Option<String>, NameSource);

    /// The names that have this fixed address.
    fn names_of(&self, address: IpAddr) -> Vec<String>;
}

/// Where the records of a name come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameSource {
    /// These addresses, and the seconds for which clients may keep them, if not the usual time.
    Addresses(Vec<IpAddr>, Option<u32>),
    /// The cluster, or else these name servers. If the list is empty, the host's.
    Servers(Vec<SocketAddr>),
    /// The cluster. If it lacks the name, the name does not exist.
    ClusterOnly,
}
