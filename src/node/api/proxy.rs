//! [`ApiProxy`] serves the API on a node that has no replica (no copy of the store), such as a worker, which only runs
//! pods. The proxy forwards each client connection to a node that has a replica.
//!
//! In this way, clients can use the API on every node, and a worker needs no second implementation of reads and
//! watches. The proxy only copies bytes; it does not parse HTTP.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use async_trait::async_trait;
use kagero_epochs::membership::joiner::Joiner;
use kagero_epochs::membership::joiner::apis::FindApiAddresses;
use kagero_interfaces::connection_limiter::ConnectionLimiter;
use kagero_interfaces::network::{BoxStream, Listener, Network, Remote};
use kagero_raft::ClusterId;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use tokio::time::timeout;

/// A replica that cannot be reached within this time is skipped.
const CONNECT_TIMEOUT_MS: u64 = 1_000;

/// How long a client may stay connected after the server has sent everything.
const CLOSE_TIMEOUT_MS: u64 = 5_000;

/// The maximum number of forwarded connections, equal to the API server's own limit. At this limit, a new connection
/// causes an existing connection to be closed.
const CLIENTS_MAX: usize = 4_096;

/// A listener that returns only the connections that this node can serve itself, and forwards the others.
pub struct ApiProxy {
    listener: Box<dyn Listener>,
    network: Rc<dyn Network>,
    cluster_view: watch::Receiver<Option<ClusterView>>,
    cluster_id: watch::Receiver<Option<ClusterId>>,
    /// The actor that joins the cluster. It knows the API addresses of the replicas.
    joiner: Addr<Joiner>,
    /// Limits the number of forwarded connections.
    limiter: ConnectionLimiter,
}

impl ApiProxy {
    /// Wraps a listener. A node that has not joined a cluster yet (`cluster_id` is `None`) serves connections itself,
    /// because it must answer health checks. A node that has joined serves connections itself only while it has a
    /// replica (`cluster_view` is `Some`).
    pub fn new(
        listener: Box<dyn Listener>,
        network: Rc<dyn Network>,
        cluster_view: watch::Receiver<Option<ClusterView>>,
        cluster_id: watch::Receiver<Option<ClusterId>>,
        joiner: Addr<Joiner>,
    ) -> Self {
        let limiter = ConnectionLimiter::new(CLIENTS_MAX);
        Self {
            listener,
            network,
            cluster_view,
            cluster_id,
            joiner,
            limiter,
        }
    }
}

#[async_trait(?Send)]
impl Listener for ApiProxy {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, Remote)> {
        loop {
            let (stream, remote) = self.listener.accept().await?;
            // Do not await from here on: the caller may drop this future, and the connection would be dropped with it.
            if self.cluster_view.has_replica() || self.cluster_id.borrow().is_none() {
                return Ok((stream, remote));
            }
            let forwarding = forward(stream, self.joiner.clone(), self.network.clone());
            kagero_interfaces::task::spawn(self.limiter.admit(remote.address.ip(), forwarding));
        }
    }
}

/// Connects a client to the first replica that answers.
async fn forward(mut client: BoxStream, joiner: Addr<Joiner>, network: Rc<dyn Network>) {
    // The joiner fails to answer only while the node is stopping.
    for api in joiner.send(FindApiAddresses).await.unwrap_or_default() {
        let connect_result = timeout(
            Duration::from_millis(CONNECT_TIMEOUT_MS),
            network.connect_without_tls(&api),
        )
        .await;
        let Ok(Ok(mut server)) = connect_result else {
            continue;
        };
        if let Err(error) = copy_both_ways(&mut client, &mut server).await {
            tracing::debug!(api, %error, "a forwarded connection ended");
        }
        return;
    }
    tracing::warn!("no replica's API can be reached; disconnected a client");
}

/// Copies both ways until the server has sent everything. The client then has [`CLOSE_TIMEOUT_MS`] to finish reading
/// and close. The timeout exists because a client that never closes must not count towards [`CLIENTS_MAX`] forever.
async fn copy_both_ways(client: &mut BoxStream, server: &mut BoxStream) -> io::Result<()> {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_server, mut to_server) = tokio::io::split(server);
    let upload = async {
        tokio::io::copy(&mut from_client, &mut to_server).await?;
        to_server.shutdown().await
    };
    let download = async {
        tokio::io::copy(&mut from_server, &mut to_client).await?;
        to_client.shutdown().await
    };
    let (mut upload, mut download) = (std::pin::pin!(upload), std::pin::pin!(download));
    tokio::select! {
        download_result = &mut download => {
            download_result?;
            let upload_result = timeout(Duration::from_millis(CLOSE_TIMEOUT_MS), upload).await;
            upload_result.unwrap_or(Ok(()))
        }
        upload_result = &mut upload => {
            upload_result?;
            download.await
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, duplex};

    use super::*;

    #[actix::test]
    async fn a_client_that_never_closes_is_dropped_after_the_server_closes() {
        tokio::time::pause();
        // The test acts on `client_end` and `server_end`. The proxy copies between `client` and `server`.
        let (mut client_end, client) = duplex(64);
        let (server, mut server_end) = duplex(64);
        let (mut client, mut server): (BoxStream, BoxStream) = (Box::new(client), Box::new(server));
        let forwarding =
            tokio::task::spawn_local(async move { copy_both_ways(&mut client, &mut server).await });
        client_end.write_all(b"ask").await.unwrap();
        let mut request_bytes = [0; 3];
        server_end.read_exact(&mut request_bytes).await.unwrap();
        server_end.write_all(b"answer").await.unwrap();
        drop(server_end);
        let mut response = String::new();
        client_end.read_to_string(&mut response).await.unwrap();
        assert_eq!((&request_bytes, response.as_str()), (b"ask", "answer"));
        forwarding.await.unwrap().unwrap();
        client_end.write_all(b"more").await.unwrap_err();
    }
}
