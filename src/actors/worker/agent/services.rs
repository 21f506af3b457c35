//! Passes the list of Services to the agent, which puts them into the containers' environment variables.

use actix::prelude::*;

use super::NodeAgent;
use crate::agent::ServiceLinks;

/// These are all Services that have an address now.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ServicesChanged(pub ServiceLinks);

impl Handler<ServicesChanged> for NodeAgent {
    type Result = ();

    fn handle(&mut self, ServicesChanged(services): ServicesChanged, _: &mut Self::Context) {
        self.agent.set_services(services);
    }
}
