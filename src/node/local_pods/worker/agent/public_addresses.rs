//! Finds the machine's public addresses. The agent reports them to the leader, which makes them the Node's `ExternalIP`.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use kagero_backoff::Backoff;
use kagero_interfaces::cloud::Cloud;
use kagero_interfaces::timers;

use super::NodeAgent;

/// How often the cloud is asked. An address can be attached to a running machine.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// The first pause. It doubles up to [`POLL_INTERVAL`], because metadata services often fail just after a boot.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(FIRST_PAUSE, POLL_INTERVAL);

#[derive(Message)]
#[rtype(result = "()")]
struct PublicAddressesFound(Vec<IpAddr>);

impl Handler<PublicAddressesFound> for NodeAgent {
    type Result = ();

    fn handle(&mut self, found: PublicAddressesFound, _: &mut Self::Context) {
        self.public_addresses = Some(found.0);
    }
}

/// Tells the agent the `configured` addresses, or else those that the cloud names. While the cloud does not answer, the
/// last ones stay.
pub async fn follow(configured: Option<Vec<IpAddr>>, cloud: Rc<dyn Cloud>, agent: Addr<NodeAgent>) {
    if let Some(addresses) = configured {
        return agent.do_send(PublicAddressesFound(addresses));
    }
    let (mut has_failed, mut has_reported, mut pause) = (false, false, FIRST_PAUSE);
    while let Some(answer) = cloud.public_addresses().await.transpose() {
        let had_failed = std::mem::replace(&mut has_failed, answer.is_err());
        match answer {
            Ok(addresses) => {
                // On a machine without a public address, an `ExternalIP` is the operator's.
                has_reported |= !addresses.is_empty();
                if has_reported {
                    agent.do_send(PublicAddressesFound(addresses));
                }
            }
            Err(_) if had_failed => {}
            Err(error) => {
                tracing::warn!(%error, "this machine's public address is unknown; --public-address sets it");
            }
        }
        timers::sleep(pause).await;
        pause = BACKOFF.after(pause);
    }
}
