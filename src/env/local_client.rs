//! Identifies the local process at the other end of a loopback TCP connection, from the kernel's socket table.

use std::net::SocketAddr;

use procfs::process::{FDTarget, Process};

use super::volumes::run_blocking;

/// A program of this machine that has connected to this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalClient {
    /// Another process that runs as root, or as the same user as this process.
    Owner,
    /// This process. It connects on behalf of others: for probes, webhooks, Ingresses and `kubectl port-forward`.
    ThisProcess,
    /// A process of another user, or an unknown one.
    Stranger,
}

impl LocalClient {
    /// Identifies the client of the connection from `from` to `to`.
    pub async fn of(from: SocketAddr, to: SocketAddr) -> Self {
        run_blocking(move || Self::find(from, to))
            .await
            .unwrap_or(Self::Stranger)
    }

    fn find(from: SocketAddr, to: SocketAddr) -> Option<Self> {
        // This process's own files are read first: a socket that is still open afterwards was open all the time.
        let own_files: Vec<_> = Process::myself().ok()?.fd().ok()?.flatten().collect();
        let canonical = |address: SocketAddr| (address.ip().to_canonical(), address.port());
        // A table that changes while it is read may leave a line out, so it is read again.
        let tables = [procfs::net::tcp, procfs::net::tcp6].repeat(3);
        let mut sockets = tables
            .into_iter()
            .flat_map(|read| read().unwrap_or_default());
        // A socket that was closed has no inode, and seems to be root's.
        let socket = sockets.find(|socket| {
            socket.inode != 0
                && canonical(socket.local_address) == canonical(from)
                && canonical(socket.remote_address) == canonical(to)
        })?;
        if own_files
            .iter()
            .any(|file| matches!(file.target, FDTarget::Socket(inode) if inode == socket.inode))
        {
            return Some(Self::ThisProcess);
        }
        [0, rustix::process::geteuid().as_raw()]
            .contains(&socket.uid)
            .then_some(Self::Owner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::network::Network;
    use crate::env::tcp::Tcp;

    #[actix::test]
    async fn neither_this_process_nor_a_closed_socket_counts_as_the_owner() {
        let mut listener = Tcp.listen("127.0.0.1:0").await.unwrap();
        let to = listener.local_addr().unwrap();
        let client = Tcp.connect(&to.to_string()).await.unwrap();
        let (_open, from) = listener.accept().await.unwrap();
        assert_eq!(
            LocalClient::of(from.address, to).await,
            LocalClient::ThisProcess
        );
        drop(client);
        assert_eq!(
            LocalClient::of(from.address, to).await,
            LocalClient::Stranger
        );
    }
}
