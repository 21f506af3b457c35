//! [`WriterLock`]: if several nodes share a machine, this lock decides which node writes the machine's nftables rules
//! and routes.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};

/// The lock for writing a machine's rules. The lock is released on drop, or when the process ends in any way.
///
/// The lock is a Unix socket with an abstract name. The lock therefore has the same scope as the rules: one network
/// namespace. An abstract socket leaves no file that would need to be removed.
#[derive(Debug)]
pub(super) struct WriterLock(
    #[expect(dead_code, reason = "it only has to stay open")] UnixListener,
);

impl WriterLock {
    /// Takes the lock. Returns `None` if another process holds the lock.
    pub(super) fn try_acquire(name: &str) -> io::Result<Option<Self>> {
        let address = SocketAddr::from_abstract_name(name)?;
        match UnixListener::bind_addr(&address) {
            Ok(socket) => Ok(Some(Self(socket))),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => Ok(None),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_is_exclusive_until_it_is_dropped() {
        let name = format!("kagero-test-{}", std::process::id());
        let first = WriterLock::try_acquire(&name).unwrap().unwrap();
        assert!(WriterLock::try_acquire(&name).unwrap().is_none());
        drop(first);
        assert!(WriterLock::try_acquire(&name).unwrap().is_some());
    }
}
