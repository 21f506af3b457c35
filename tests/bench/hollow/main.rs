//! Hollow nodes: workers that speak the real protocol over TLS, and run no containers.
//!
//! Each gets a certificate for its token, joins, answers the leader's session (`session.rs`), and follows the pods'
//! network and its volumes on two more connections. It decodes the frames of these two, and drops the objects.
//! The program prints the number of connections that have their whole state, once a second.

mod session;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, bail};
use kagero_interfaces::clock::SystemClock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::network::Network;
use kagero_interfaces::task::spawn;
use kagero_interfaces::tcp::Tcp;
use kagero_interfaces::tls::{TlsNetwork, WorkerCredentials};
use kagero_peer_port::membership::certificate::get_certificate;
use kagero_peer_port::protocol::dial::dial;
use kagero_peer_port::protocol::wire::{Answer, Call, FromDialler, FromListener};
use kagero_peer_port::protocol::workers::{CertificateRequest, Topic, TopicRequest};
use kagero_raft::PeerId;
use kagero_trust::{ChainAndKey, JoinRequest, JoinToken, WorkerKey};
use rand::Rng;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::sleep;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "usage: hollow-nodes FIRST COUNT MEMBER,… TOKEN_FILE…";
/// A node listens at this address plus its number.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);
/// The nodes share one thread, so only this many join at once, and only this many dial.
const AT_ONCE_MAX: usize = 8;
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// What the nodes of this process share.
struct Fleet {
    members: Vec<String>,
    clock: Rc<SystemClock>,
    entropy: Entropy,
    /// Has no certificate. The nodes share it and their key, because making keys would take most of a join.
    anonymous: TlsNetwork,
    key: WorkerKey,
    joins: Semaphore,
    dials: Semaphore,
    following_count: Cell<usize>,
}

struct Node {
    fleet: Rc<Fleet>,
    name: String,
    ip: Ipv4Addr,
    network: TlsNetwork,
}

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Some(([first, count, members], files @ [_, ..])) = arguments.split_first_chunk() else {
        bail!(USAGE);
    };
    let first: u32 = first.parse::<u16>().context(USAGE)?.into();
    let count: u32 = count.parse::<u16>().context(USAGE)?.into();
    let mut tokens = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(file).with_context(|| format!("reading {file}"))?;
        tokens.push(JoinToken::parse(&text)?);
    }
    actix_rt::System::new().block_on(async {
        kagero_interfaces::timers::align();
        let (clock, entropy) = (Rc::new(SystemClock::new()), Entropy::from_system());
        let credentials = WorkerCredentials {
            own: None,
            authorities: vec![tokens[0].authority.clone()],
        };
        let fleet = Rc::new(Fleet {
            members: members.split(',').map(str::to_owned).collect(),
            anonymous: TlsNetwork::for_worker(
                Rc::new(Tcp),
                &credentials,
                clock.clone(),
                entropy.clone(),
            )?,
            key: WorkerKey::new(entropy.bytes()),
            clock,
            entropy,
            joins: Semaphore::new(AT_ONCE_MAX),
            dials: Semaphore::new(AT_ONCE_MAX),
            following_count: Cell::new(0),
        });
        for number in first..first + count {
            let (fleet, token) = (
                fleet.clone(),
                tokens[number as usize % tokens.len()].clone(),
            );
            spawn(async move {
                if let Err(error) = Node::run(fleet, number, token).await {
                    eprintln!("node {number} ends the program: {error:#}");
                    std::process::exit(1);
                }
            });
        }
        loop {
            println!("{}", fleet.following_count.get());
            sleep(Duration::from_secs(1)).await;
        }
    })
}

impl Fleet {
    /// Asks members at random until one attempt succeeds.
    async fn retry<T>(&self, attempt: impl AsyncFn(&str) -> anyhow::Result<T>) -> T {
        let (members, mut entropy) = (&self.members, self.entropy.clone());
        loop {
            match attempt(&members[entropy.random_range(0..members.len())]).await {
                Ok(result) => return result,
                Err(error) => eprintln!("{error:#}"),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn get_certificate(
        &self,
        member: &str,
        name: &str,
        token: &JoinToken,
    ) -> anyhow::Result<WorkerCredentials> {
        let key = &self.key;
        let request = CertificateRequest {
            token: token.text.clone(),
            join_request: JoinRequest {
                node: name.to_owned(),
                labels: BTreeMap::new(),
            },
            public_key: key.public.clone().into(),
        };
        let issued = get_certificate(&self.anonymous, member, request).await?;
        let chain = issued.chain.into_iter().map(Vec::from).collect();
        Ok(WorkerCredentials {
            own: Some(ChainAndKey {
                chain,
                key: key.private.clone(),
            }),
            authorities: issued.authorities.into_iter().map(Vec::from).collect(),
        })
    }
}

impl Node {
    async fn run(fleet: Rc<Fleet>, number: u32, token: JoinToken) -> anyhow::Result<()> {
        let turn = fleet.joins.acquire().await?;
        let name = format!("hollow-{number:05}");
        let credentials = fleet
            .retry(async |member| fleet.get_certificate(member, &name, &token).await)
            .await;
        let node = Rc::new(Self {
            fleet: fleet.clone(),
            name,
            ip: Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + number),
            network: TlsNetwork::for_worker(
                Rc::new(Tcp),
                &credentials,
                fleet.clock.clone(),
                fleet.entropy.clone(),
            )?,
        });
        let mut listener = node.network.listen(&node.address()).await?;
        let id = PeerId(fleet.entropy.clone().random());
        let cluster = node
            .fleet
            .retry(async |member| node.join(member, id).await)
            .await;
        drop(turn);
        let volumes = TopicRequest {
            topic: Topic::Volumes,
            node: node.name.clone(),
            cluster,
        };
        for topic in [None, Some(volumes)] {
            let node = node.clone();
            spawn(async move {
                node.fleet
                    .retry(async |member| node.follow(member, topic.clone()).await)
                    .await;
            });
        }
        let pods = Rc::default();
        loop {
            let (stream, _) = listener.accept().await?;
            let (node, pods) = (node.clone(), Rc::clone(&pods));
            spawn(async move {
                if let Err(error) = session::serve(&node, &pods, stream).await {
                    eprintln!("{}: session: {error:#}", node.name);
                }
            });
        }
    }

    fn address(&self) -> String {
        format!("{}:7443", self.ip)
    }

    /// Returns the cluster's id.
    async fn join(&self, member: &str, id: PeerId) -> anyhow::Result<u64> {
        let contact = serde_json::from_value(json!({
            "name": self.name, "address": self.address(), "api": format!("{}:6443", self.ip),
            "machineId": format!("{id}{id}"), "bootId": format!("{id}{id}"), "mayVote": false, "labels": {},
        }))?;
        let call = Call::Join {
            id,
            contact,
            is_rejoin: false,
            forward: true,
        };
        let (outbox, mut inbox) = dial(&self.network, member, None).await?;
        outbox.send(&FromDialler::Call { id: 1, call })?;
        match inbox.next().await {
            Some(Ok(FromListener::Answer {
                answer: Ok(Answer::Joined(cluster)),
                ..
            })) => Ok(cluster.id),
            other => bail!("joining: {other:?}"),
        }
    }

    /// Follows a topic, or the pods' network, until the connection fails.
    async fn follow(&self, member: &str, topic: Option<TopicRequest>) -> anyhow::Result<()> {
        let turn = self.fleet.dials.acquire().await?;
        let (outbox, mut inbox) = match topic {
            None => kagero_protocol::dial::dial_to_follow(&self.network, member).await?,
            Some(_) => dial(&self.network, member, None).await?,
        };
        drop(turn);
        outbox.relax();
        outbox.send(&FromDialler::WatchState)?;
        if let Some(topic) = topic {
            outbox.send(&FromDialler::Subscribe(topic))?;
        }
        let (count, mut has_state) = (&self.fleet.following_count, false);
        loop {
            let is_last = match inbox.next().await {
                Some(Ok(FromListener::StateUpdate(part))) => part.is_last,
                Some(Ok(FromListener::TopicUpdate { part, .. })) => part.is_last,
                other => {
                    count.set(count.get() - usize::from(has_state));
                    bail!("following: {other:?}");
                }
            };
            count.set(count.get() + usize::from(is_last && !has_state));
            has_state |= is_last;
        }
    }
}
