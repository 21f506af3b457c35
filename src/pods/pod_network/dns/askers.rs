//! [`Askers`]: the pods of a node that look names up as Docker's containers do.
//!
//! Each has a file in the node's run directory, which is in memory. So the DNS server knows a pod before its first query,
//! and also after a restart of the node without a leader.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::ServiceName;

/// What the answers for one pod depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asker {
    /// The Service that has the pod's lasting address.
    pub own: ServiceName,
    /// The domains in which its bare names are, after that of its namespace.
    pub domains: Vec<String>,
}

/// The askers, by their addresses in the node's first range.
#[derive(Clone, Debug)]
pub struct Askers(PathBuf);

impl Askers {
    /// Those of the node with this run directory.
    pub fn of_node(run_dir: &Path) -> Self {
        Self(run_dir.join("askers"))
    }

    /// Call it for each pod that gets an address, since the last pod's entry may still be there.
    pub fn set(&self, address: IpAddr, asker: Option<&Asker>) -> io::Result<()> {
        let path = self.0.join(address.to_string());
        let Some(Asker { own, domains }) = asker else {
            return match fs::remove_file(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            };
        };
        fs::create_dir_all(&self.0)?;
        let (namespace, service) = (&own.namespace, &own.service);
        fs::write(path, format!("{namespace} {service} {}", domains.join(" ")))
    }

    pub(super) fn get(&self, address: IpAddr) -> Option<Asker> {
        let text = match fs::read_to_string(self.0.join(address.to_string())) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            Err(error) => {
                tracing::debug!(%address, %error, "cannot read a pod's search domains");
                return None;
            }
        };
        let mut words = text.split_whitespace();
        Some(Asker {
            own: ServiceName::new(words.next()?, words.next()?),
            domains: words.map(str::to_owned).collect(),
        })
    }
}
