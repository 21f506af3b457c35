//! Passes the list of Services to the agent. When the agent starts a container, it puts the Services' addresses into
//! the container's environment variables.

use actix::prelude::*;
use kagero_agent::ServiceLinks;

use super::NodeAgent;

/// The Services have changed. The message contains all Services that have a cluster IP.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ServicesChanged(pub ServiceLinks);

impl Handler<ServicesChanged> for NodeAgent {
    type Result = ();

    fn handle(&mut self, ServicesChanged(services): ServicesChanged, _: &mut Self::Context) {
        self.agent.set_services(services);
    }
}
