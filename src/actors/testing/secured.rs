//! Test doubles for tasks that sign something: a network with a secret, and an actor that receives the writes.

use std::io;

use actix::prelude::*;
use async_trait::async_trait;
use kagero_trust::ClusterSecret;
use tokio::sync::mpsc;

use crate::actors::protocol::messages::Submit;
use crate::env::network::{BoxStream, Listener, Network};
use crate::resource::{Reply, Request, Status};

/// A network that provides a cluster secret, but can neither listen nor connect.
pub(crate) struct Secured;

#[async_trait(?Send)]
impl Network for Secured {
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
pub(crate) struct Writes(pub(crate) mpsc::UnboundedSender<Request>);

impl Actor for Writes {
    type Context = Context<Self>;
}

impl Handler<Submit> for Writes {
    type Result = MessageResult<Submit>;

    fn handle(&mut self, Submit(requests): Submit, _ctx: &mut Self::Context) -> Self::Result {
        for request in requests {
            let _ = self.0.send(request);
        }
        MessageResult(Vec::<Result<Reply, Status>>::new())
    }
}
