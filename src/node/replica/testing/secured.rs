//! Test doubles for tasks that sign tokens or certificates: a network that provides the cluster's secret, and an actor
//! that receives the task's writes.

use std::io;

use actix::prelude::*;
use async_trait::async_trait;
use kagero_interfaces::network::{BoxStream, Listener, Network};
use kagero_protocol::messages::Submit;
use kagero_resource::{Reply, Request, Status};
use kagero_trust::ClusterSecret;
use tokio::sync::mpsc;

/// A network that provides a cluster secret, but can neither listen nor connect.
pub struct SecretOnlyNetwork;

#[async_trait(?Send)]
impl Network for SecretOnlyNetwork {
    async fn listen(&self, _address: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, _address: &str) -> io::Result<BoxStream> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn secret(&self) -> Option<ClusterSecret> {
        ClusterSecret::parse("one 0123456789abcdefghijklmnopqrstuv").ok()
    }
}

/// Forwards the submitted writes to a test.
pub struct WriteRecorder(pub mpsc::UnboundedSender<Request>);

impl Actor for WriteRecorder {
    type Context = Context<Self>;
}

impl Handler<Submit> for WriteRecorder {
    type Result = MessageResult<Submit>;

    fn handle(&mut self, Submit(requests): Submit, _ctx: &mut Self::Context) -> Self::Result {
        for request in requests {
            let _ = self.0.send(request);
        }
        MessageResult(Vec::<Result<Reply, Status>>::new())
    }
}
