//! A process that runs only Kagero's replicated store, for the benchmark. Such a member consists of the real Raft peer,
//! store and peer transport, and a server for the benchmark's requests.
//!
//! The member has no Kubernetes API, no scheduler and no agent, because it is compared with etcd, which has none of
//! them either. Clients may have many requests in flight on one connection.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::*;
use anyhow::{Context as _, Result};
use bytes::Bytes;
use kagero::actors::metrics::RaftMetrics;
use kagero::actors::protocol::dial::{PeerIntroduction, receive_hello};
use kagero::actors::protocol::messages::WATCH_BATCHES_MAX;
use kagero::actors::protocol::wire::{Contact, FromDialler};
use kagero::actors::raft::peer::{
    EnvelopesReceived, PeerListeners, Propose, Published, RaftPeer, ReadIndex, StartRaft,
};
use kagero::actors::raft::state_quota::WriteOrigin;
use kagero::actors::raft::transport::RaftTransport;
use kagero::env::clock::{Clock, SystemClock};
use kagero::env::entropy::Entropy;
use kagero::env::frames::{self, Inbox, Outbox};
use kagero::env::network::{BoxStream, Network};
use kagero::env::tcp::Tcp;
use kagero::raft::{ClusterId, Config, Configuration, PeerId};
use kagero::store::{Event, Operation, Outcome, Transaction};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

/// The cluster's id, which is fixed because there is only one cluster.
const CLUSTER: ClusterId = ClusterId {
    id: 0xbe_9c,
    epoch: 0,
};

/// A request of the benchmark's client.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// Unique on the connection.
    pub id: u64,
    /// The request itself.
    pub ask: RequestKind,
}

/// The kinds of requests.
#[derive(Debug, Serialize, Deserialize)]
pub enum RequestKind {
    /// Asks whether this member is the leader and has applied all committed writes.
    Leads,
    /// Writes a value; answered when it is committed and applied on the leader.
    Put(String, Bytes),
    /// Reads a value linearizably.
    Get(String),
    /// Opens a watch. The member then sends every change as a reply with this request's id.
    Watch,
}

/// A message from the member to the client: an answer, and the id of the request that it belongs to.
#[derive(Debug, Serialize, Deserialize)]
pub struct Reply {
    /// The request's id.
    pub id: u64,
    /// The answer.
    pub answer: Answer,
}

/// The kinds of answers.
#[derive(Debug, Serialize, Deserialize)]
pub enum Answer {
    /// The answer to `Leads`.
    Leads(bool),
    /// The answer to `Put`: the revision of the write.
    Put(u64),
    /// The answer to `Get`: the value, if the key exists.
    Found(Option<Bytes>),
    /// The answer to `Watch`: the watch is open.
    Watching,
    /// A change: key, revision, value.
    Changed(String, u64, Bytes),
    /// The request failed, with the reason.
    Failed(String),
}

/// Runs a member until it is killed. `contacts` has the peer addresses of all members; the first address belongs to the
/// member with id 1.
pub async fn serve(member_id: u64, contacts: &[String], client_address: &str) -> Result<()> {
    let network: Rc<dyn Network> = Rc::new(Tcp);
    let configuration = configuration(contacts);
    let address = contacts
        .get(member_id as usize - 1)
        .context("--member has no address in --contacts")?;
    let mut peer_listener = network.listen(address).await?;
    let mut client_listener = network.listen(client_address).await?;
    let clock: Rc<dyn Clock> = Rc::new(SystemClock::new());
    let watch_hub = WatchHub::default().start();
    let id = PeerId(member_id);
    let introduction = PeerIntroduction {
        id,
        contact: configuration.contacts[&id].clone(),
    };
    let metrics = RaftMetrics::new(&prometheus::Registry::new())?;
    let (publish_recipient, entropy) = (watch_hub.clone().recipient(), Entropy::from_system());
    let peer = RaftPeer::create(|ctx| {
        let disconnect_recipient = ctx.address().recipient();
        let listeners = PeerListeners {
            send: RaftTransport::new(introduction, network, entropy.clone(), disconnect_recipient)
                .start()
                .recipient(),
            published: publish_recipient,
            leader_listeners: Vec::new(),
        };
        RaftPeer::new(id, Config::default(), clock, entropy, listeners, metrics)
    });
    peer.do_send(StartRaft {
        cluster: CLUSTER,
        bootstrap: Some(configuration),
    });
    loop {
        tokio::select! {
            accepted = peer_listener.accept() => {
                tokio::task::spawn_local(receive_from_peer(accepted?.0, peer.clone()));
            }
            accepted = client_listener.accept() => {
                let (outbox, inbox) = frames::open(accepted?.0);
                tokio::task::spawn_local(serve_client(outbox, inbox, peer.clone(), watch_hub.clone()));
            }
        }
    }
}

/// A configuration of all voters with their addresses.
fn configuration(contacts: &[String]) -> Configuration {
    let contact = |address: &String| Contact {
        name: address.clone(),
        address: address.clone(),
        api: String::new(),
        machine_id: String::new(),
        boot_id: String::new(),
        may_vote: true,
        labels: BTreeMap::default(),
        supports_commit: true,
        supports_idle: true,
        keeps_copy: false,
        state_quota: 0,
        pod_cidr: None,
        pod_gateway: None,
        token: None,
        process: None,
        api_at_gateway: false,
        pod_network: kagero::env::data_plane::mode::PodNetworkInfo::default(),
    };
    let ids = (1..).map(PeerId);
    let voters: BTreeSet<PeerId> = ids.clone().take(contacts.len()).collect();
    Configuration {
        voters,
        contacts: ids
            .zip(contacts.iter().map(|c| contact(c).encode()))
            .collect(),
        ..Configuration::default()
    }
}

/// Forwards another member's Raft messages (envelopes) to the local Raft peer.
async fn receive_from_peer(stream: BoxStream, peer: Addr<RaftPeer>) {
    let Ok(mut connection) = receive_hello(stream).await else {
        return;
    };
    while let Some(Ok(FromDialler::Raft(envelopes))) = connection.inbox.next().await {
        if peer.send(EnvelopesReceived(envelopes)).await.is_err() {
            return;
        }
    }
}

/// Answers the requests of one connection, each in a task of its own.
async fn serve_client(
    outbox: Outbox<Reply>,
    mut inbox: Inbox<Request>,
    peer: Addr<RaftPeer>,
    watch_hub: Addr<WatchHub>,
) {
    let outbox = Rc::new(outbox);
    while let Some(Ok(Request { id, ask })) = inbox.next().await {
        let (outbox, peer, watch_hub) = (outbox.clone(), peer.clone(), watch_hub.clone());
        tokio::task::spawn_local(async move {
            let answer = match ask {
                RequestKind::Leads => is_leader(&watch_hub).await,
                RequestKind::Put(key, value) => put(&peer, key, value).await,
                RequestKind::Get(key) => get(&peer, &key).await,
                RequestKind::Watch => watch(&watch_hub, id, outbox.clone()).await,
            };
            let answer = answer.unwrap_or_else(Answer::Failed);
            // If this fails, the client has disconnected.
            drop(outbox.send(&Reply { id, answer }));
        });
    }
}

async fn is_leader(watch_hub: &Addr<WatchHub>) -> Result<Answer, String> {
    let is_leading = watch_hub.send(IsLeader).await.map_err(|e| e.to_string())?;
    Ok(Answer::Leads(is_leading))
}

async fn put(peer: &Addr<RaftPeer>, key: String, value: Bytes) -> Result<Answer, String> {
    let transaction = Transaction {
        compare: Vec::new(),
        operations: vec![Operation::Put { key, value }],
    };
    let outcomes = peer
        .send(Propose {
            time_ms: 0,
            term: None,
            retry_planned_at: None,
            origin: WriteOrigin::Client,
            transactions: vec![(None, transaction)],
        })
        .await
        .map_err(|error| error.to_string())?;
    match outcomes.into_iter().next() {
        Some(Ok(Outcome::Committed { revision })) => Ok(Answer::Put(revision)),
        other => Err(format!("{other:?}")),
    }
}

async fn get(peer: &Addr<RaftPeer>, key: &str) -> Result<Answer, String> {
    let view = peer.send(ReadIndex).await.map_err(|e| e.to_string())?;
    let view = view.map_err(|error| error.to_string())?;
    Ok(Answer::Found(
        view.get(key).map(|record| record.value.clone()),
    ))
}

/// Opens a watch, which lasts as long as the connection.
async fn watch(
    watch_hub: &Addr<WatchHub>,
    id: u64,
    outbox: Rc<Outbox<Reply>>,
) -> Result<Answer, String> {
    let (sender, mut batches) = mpsc::channel::<Arc<Vec<Event>>>(WATCH_BATCHES_MAX);
    let subscribed = watch_hub.send(Subscribe(sender)).await;
    subscribed.map_err(|error| error.to_string())?;
    tokio::task::spawn_local(async move {
        while let Some(batch) = batches.recv().await {
            for event in batch.iter() {
                let value = event.current.as_ref().map(|record| record.value.clone());
                let answer = Answer::Changed(
                    event.key.to_string(),
                    event.revision,
                    value.unwrap_or_default(),
                );
                if outbox.send_when_ready(&Reply { id, answer }).await.is_err() {
                    return;
                }
            }
        }
    });
    Ok(Answer::Watching)
}

/// Receives what the Raft peer publishes. Forwards the changes to the watchers, and remembers whether this member is
/// the leader.
#[derive(Default)]
struct WatchHub {
    is_leading: bool,
    watchers: Vec<mpsc::Sender<Arc<Vec<Event>>>>,
}

/// Adds a watcher.
#[derive(Message)]
#[rtype(result = "()")]
struct Subscribe(mpsc::Sender<Arc<Vec<Event>>>);

/// Asks whether this member is the leader.
#[derive(Message)]
#[rtype(result = "bool")]
struct IsLeader;

impl Actor for WatchHub {
    type Context = Context<Self>;
}

impl Handler<IsLeader> for WatchHub {
    type Result = bool;

    fn handle(&mut self, _: IsLeader, _: &mut Self::Context) -> bool {
        self.is_leading
    }
}

impl Handler<Subscribe> for WatchHub {
    type Result = ();

    fn handle(&mut self, Subscribe(watcher): Subscribe, _: &mut Self::Context) {
        self.watchers.push(watcher);
    }
}

impl Handler<Published> for WatchHub {
    type Result = ();

    fn handle(&mut self, published: Published, _: &mut Self::Context) {
        self.is_leading = published.soft_state.is_leading;
        if published.events.is_empty() {
            return;
        }
        // A watcher that is too slow loses its watch, as in Kagero itself. The benchmark then counts too few changes.
        self.watchers
            .retain(|watcher| watcher.try_send(published.events.clone()).is_ok());
    }
}
