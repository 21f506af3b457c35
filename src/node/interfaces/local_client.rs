//! Identifies the local process at the other end of a loopback TCP connection, by searching the kernel's socket tables.

use std::net::SocketAddr;

use procfs::process::{FDTarget, Process};

use super::volumes::run_blocking;

/// The kind of local process that has connected to this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalClient {
    /// Another process that runs as root, or as the same user as this process.
    Owner,
    /// This process itself. It connects on behalf of others: for probes, webhooks, Ingresses and `kubectl
    /// port-forward`.
    ThisProcess,
    /// A process of another user, or a process that could not be identified.
    Stranger,
}

impl LocalClient {
    /// Identifies the client of the connection from `from` to `to`.
    pub async fn identify(from: SocketAddr, to: SocketAddr) -> Self {
        run_blocking(move || Self::find(from, to))
            .await
            .unwrap_or(Self::Stranger)
    }

    fn find(from: SocketAddr, to: SocketAddr) -> Option<Self> {
        // Read this process's file descriptors first, and the socket tables second. In the opposite order, this process
        // could close its socket between the two reads. It would then be reported as `Owner` instead of `ThisProcess`.
        let own_files: Vec<_> = Process::myself().ok()?.fd().ok()?.flatten().collect();
        let canonical = |address: SocketAddr| (address.ip().to_canonical(), address.port());
        // If a table changes while it is read, a socket may be skipped. So each table is read up to three times.
        let table_readers = [procfs::net::tcp, procfs::net::tcp6].repeat(3);
        let mut sockets = table_readers
            .into_iter()
            .flat_map(|read_table| read_table().unwrap_or_default());
        // Skip closed sockets (inode 0), because the kernel lists them as owned by root.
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
    use crate::network::Network;
    use crate::tcp::Tcp;

    #[actix::test]
    async fn neither_this_process_nor_a_closed_socket_counts_as_the_owner() {
        let mut listener = Tcp.listen("127.0.0.1:0").await.unwrap();
        let to = listener.local_addr().unwrap();
        let client = Tcp.connect(&to.to_string()).await.unwrap();
        let (_server_end, from) = listener.accept().await.unwrap();
        assert_eq!(
            LocalClient::identify(from.address, to).await,
            LocalClient::ThisProcess
        );
        drop(client);
        assert_eq!(
            LocalClient::identify(from.address, to).await,
            LocalClient::Stranger
        );
    }
}
