//! Calls the seeds that have no session, such as one whose Node was deleted.
//!
//! A seed that is installed again remembers nothing, and may have only itself as a seed. Without a call, it would found a
//! second cluster. While each seed is a Node, there is no call and no timer.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::prelude::*;
use kagero_interfaces::network::{Network, PeerRole};
use kagero_protocol::dial::dial_any_role;
use kagero_protocol::wire::{Answer, Call, FromDialler, FromListener, Identity, ToNode};
use kagero_raft::{ClusterId, PeerId, Term};
use tokio::time::{sleep, timeout};

use super::Dispatcher;
use super::sessions::SessionHandle;

/// The shortest time from one call's start to the next. A seed waits for 3 s before it founds a cluster.
const CALL_INTERVAL: Duration = Duration::from_secs(1);
/// The limit for a whole call: a dial and two answers.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// An address in `--seeds`.
pub(super) struct Seed {
    address: String,
    /// The node and the process that were last found there. The node may advertise another address.
    occupant: Option<(String, PeerId)>,
    is_being_called: bool,
}

impl Seed {
    /// Whether a session already dials this seed.
    fn find_session(&mut self, sessions: &BTreeMap<String, SessionHandle>) -> bool {
        if let Some((name, id)) = &self.occupant
            && let Some(session) = sessions.get(name)
            && (session.address == self.address || (session.id == *id && session.ready))
        {
            return true;
        }
        let found = sessions.iter().find(|(_, it)| it.address == self.address);
        self.occupant = found.map(|(name, session)| (name.clone(), session.id));
        self.occupant.is_some()
    }
}

impl Dispatcher {
    /// Sets the addresses that this node keeps calling while it leads.
    #[doc(hidden)]
    #[must_use]
    pub fn with_seeds(self, addresses: Vec<String>) -> Self {
        let seeds = addresses.into_iter().map(|address| Seed {
            address,
            occupant: None,
            is_being_called: false,
        });
        Self {
            seeds: seeds.collect(),
            ..self
        }
    }

    /// Starts a call to each seed that needs one. The end of each call comes back here.
    pub(super) fn call_seeds(&mut self, ctx: &mut Context<Self>) {
        let Some(leading) = &self.leading else {
            return;
        };
        let Some(cluster) = leading.cluster else {
            return;
        };
        for (index, seed) in self.seeds.iter_mut().enumerate() {
            if seed.is_being_called
                || seed.address == leading.leader_address
                || seed.find_session(&leading.sessions)
            {
                continue;
            }
            seed.is_being_called = true;
            let (network, address) = (self.network.clone(), seed.address.clone());
            let (term, leader) = (leading.term, leading.leader_address.clone());
            let calling = actix::fut::wrap_future::<_, Self>(async move {
                let call = Box::pin(call(&*network, &address, cluster, term, leader));
                let (answer, ()) =
                    futures::join!(timeout(CALL_TIMEOUT, call), sleep(CALL_INTERVAL));
                answer.ok().flatten()
            });
            ctx.spawn(calling.map(move |occupant, this, ctx| {
                let seed = &mut this.seeds[index];
                (seed.occupant, seed.is_being_called) = (occupant, false);
                this.call_seeds(ctx);
            }));
        }
    }
}

/// Asks who is at `address`, and tells it of the cluster if it looks for one. `None` if nobody answers.
async fn call(
    network: &dyn Network,
    address: &str,
    cluster: ClusterId,
    term: Term,
    leader: String,
) -> Option<(String, PeerId)> {
    let dialled = dial_any_role(network, address, None).await;
    let dialled =
        dialled.inspect_err(|error| tracing::debug!(address, %error, "cannot reach a seed"));
    let ((outbox, mut inbox), role) = dialled.ok()?;
    let call = Call::GetIdentity;
    outbox.send(&FromDialler::Call { id: 0, call }).ok()?;
    let FromListener::Answer {
        answer: Ok(Answer::Identity(identity)),
        ..
    } = inbox.next().await?.ok()?
    else {
        return None;
    };
    if role == PeerRole::Member && is_free_for(&identity, cluster) {
        // A process refuses a session that is meant for another one, and then asks the caller for admission.
        let open = ToNode::Open {
            cluster,
            term,
            to: PeerId(!identity.id.0),
            leader,
            pod_range: None,
        };
        outbox.send(&FromDialler::Session(open)).ok()?;
        inbox.next().await?.ok()?;
    }
    Some((identity.contact.name, identity.id))
}

/// Whether a process is in no cluster, and has no copy of another one, whose restore a call would hold up.
fn is_free_for(identity: &Identity, cluster: ClusterId) -> bool {
    let memory = identity.standing.as_ref().and_then(|it| it.memory.as_ref());
    let copied = memory.and_then(|memory| memory.copy.and(memory.remembered.cluster));
    identity.cluster.is_none() && copied.is_none_or(|id| id == cluster.id)
}
