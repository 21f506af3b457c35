//! [`PullPort`]: where this node's container runtime pulls the images of `kagero image push`.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use actix::prelude::*;
use kagero_interfaces::lanes::OnLane;
use kagero_interfaces::network::{Listener, Network};
use tokio::sync::OnceCell;

use super::NodeAgent;

/// Gives the agent its node's port.
#[derive(Message)]
#[rtype(result = "()")]
pub struct UsePullPort(pub OnLane<PullPort>);

/// A port on loopback that opens when the first pod needs it. The kernel chooses it, so no other user can take it first.
pub struct PullPort {
    network: Rc<dyn Network>,
    serve: Box<dyn Fn(Box<dyn Listener>)>,
    address: OnceCell<SocketAddr>,
}

impl PullPort {
    /// `serve` starts the registry's server.
    pub fn new(network: Rc<dyn Network>, serve: impl Fn(Box<dyn Listener>) + 'static) -> Self {
        Self {
            network,
            serve: Box::new(serve),
            address: OnceCell::new(),
        }
    }

    pub(in crate::worker) async fn open(self: Rc<Self>) -> io::Result<SocketAddr> {
        let listen = async || {
            let listener = self.network.listen_for_clients("127.0.0.1:0").await?;
            let address = listener.local_addr()?;
            (self.serve)(listener);
            Ok(address)
        };
        self.address.get_or_try_init(listen).await.copied()
    }
}

impl Handler<UsePullPort> for NodeAgent {
    type Result = ();

    fn handle(&mut self, UsePullPort(port): UsePullPort, _: &mut Self::Context) {
        self.pull_port = Some(port);
    }
}
