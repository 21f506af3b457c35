//! [`RpcClient`] sends requests to other nodes. It keeps one connection per address. Many calls share the connection,
//! and each call has a deadline.
//!
//! The error says whether a call was certainly not sent (safe to retry on another node) or may have been executed.
//!
//! Connections are authenticated with the cluster's secret. A connection is closed when its secret is removed
//! (`wire/transport/tls/recheck.rs`). The unanswered calls on that connection would be lost. So while the secret is being rotated,
//! the client opens a new connection every second and sends new calls there. The old connection stays open until its
//! calls are answered.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use futures::future::{Either, LocalBoxFuture};
use kagero_interfaces::frames::{
    ConnectionError, Inbox, Incompatibility, Outbox, SendError, probe_first_version,
};
use kagero_interfaces::network::{Network, PeerRole};
use kagero_protocol::commit::{Commit, Committed};
pub use kagero_protocol::dial::RECONNECT_INTERVAL;
use kagero_protocol::dial::{CallConnection, DialError, dial_for_calls};
use kagero_protocol::retired;
use kagero_protocol::wire::{self, Answer, Call, FromDialler, ToCaller};
use kagero_resource::Status;
use kagero_trust::ClusterSecret;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::periodic::every;

/// The maximum number of calls waiting for one node. Further calls fail at once, because the node is overloaded.
const CALLS_WAITING_MAX: usize = 4_096;
/// A call is *abandoned* if its caller has given up. Abandoned calls are not removed while fewer than this many calls
/// are in flight.
const CLEANUP_CALLS_MIN: usize = 64;
/// A connection is closed after one or two such periods without a call. Each costs heartbeats, and a member may have
/// thousands of callers.
const IDLE_PERIOD: Duration = Duration::from_secs(8);

/// The `reason` of the refusal by a node of an incompatible version.
const INCOMPATIBLE_REASON: &str = "IncompatibleVersion";

/// Send a request to the node at an address.
#[derive(Message)]
#[rtype(result = "Result<Answer, RpcError>")]
pub struct RpcRequest {
    /// The `host:port` at which the node listens for other nodes.
    pub address: String,
    /// The request.
    pub call: Call,
    /// The time after which the caller no longer needs the answer.
    pub deadline: Instant,
}

/// Send transactions to the leader. Unlike an [`RpcRequest`], it also gives the leader's warning.
#[derive(Message)]
#[rtype(result = "Result<Committed, RpcError>")]
pub struct CommitRequest {
    /// The `host:port` at which the leader listens for other nodes.
    pub address: String,
    /// The transactions.
    pub commit: Box<Commit>,
    /// The time after which the caller no longer needs the answer.
    pub deadline: Instant,
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum RpcError {
    /// The other node refused.
    #[error(transparent)]
    Refused(Status),
    /// The request does not fit into a frame; it was not sent.
    #[error("a request of {bytes} bytes cannot be passed on to the leader")]
    TooLarge {
        /// The size of the encoded request.
        bytes: usize,
    },
    /// The request was certainly not received.
    #[error("not sent: {0}")]
    NotSent(String),
    /// The request may have been received and executed.
    #[error("no answer: {0}")]
    Lost(String),
}

impl RpcError {
    /// Whether a Kagero of an incompatible version answers at the address. That node is alive, and may have a cluster.
    /// It has not executed the request.
    pub fn is_incompatible(&self) -> bool {
        matches!(self, Self::Refused(status) if status.reason == INCOMPATIBLE_REASON)
    }

    /// The error for calls to an incompatible node. The first one is logged, because most callers just try again.
    fn incompatible(address: &str, incompatibility: &Incompatibility) -> Self {
        incompatibility.log_once(address);
        let message = format!("{address}: {incompatibility}");
        Self::Refused(Status::new(505, INCOMPATIBLE_REASON, message))
    }
}

impl From<SendError> for RpcError {
    fn from(error: SendError) -> Self {
        match error {
            SendError::TooLarge { bytes } => Self::TooLarge { bytes },
            error => Self::NotSent(error.to_string()),
        }
    }
}

/// An answer, with its warning.
type Reply = Result<(Answer, Option<String>), RpcError>;
type ReplySender = oneshot::Sender<Reply>;

/// A call that is sent once the connection is open.
struct QueuedCall {
    call: Call,
    reply: ReplySender,
    deadline: Instant,
}

/// The connection to one address, open or being opened.
struct Channel {
    /// `None` until the connection is open.
    outbox: Option<Outbox<FromDialler>>,
    /// The role of the remote node, once the connection is open.
    peer_role: PeerRole,
    /// Calls made while connecting.
    queued: Vec<QueuedCall>,
    /// Calls that were sent and have no answer yet, by id.
    in_flight: BTreeMap<u64, ReplySender>,
    /// `remove_abandoned_calls` runs when `in_flight` has this many calls.
    cleanup_threshold: usize,
    /// The number of this connection attempt. It is used to ignore late messages from an earlier connection to the same
    /// address.
    attempt: u64,
    /// The secrets that this node had when it began to connect.
    secrets: SecretFingerprints,
    /// When `secrets` was last compared with this node's current secrets.
    compared_at: Instant,
    /// Whether a call was made in the current [`IDLE_PERIOD`].
    is_used: bool,
}

/// The fingerprints of a node's cluster secrets. A member has one secret, or two during a rotation. A worker (a node
/// that joined with a token) has none.
type SecretFingerprints = Vec<String>;

fn secret_fingerprints(network: &dyn Network) -> SecretFingerprints {
    let all = network.secret().map(|secret| secret.split());
    all.iter()
        .flatten()
        .map(ClusterSecret::fingerprint)
        .collect()
}

impl Channel {
    fn new(attempt: u64, secrets: SecretFingerprints) -> Self {
        Self {
            secrets,
            compared_at: Instant::now(),
            is_used: true,
            outbox: None,
            peer_role: PeerRole::Unauthenticated,
            queued: Vec::new(),
            in_flight: BTreeMap::new(),
            cleanup_threshold: CLEANUP_CALLS_MIN,
            attempt,
        }
    }

    /// Whether the connection may depend on a secret that will soon be removed. Checks at most once per second.
    fn is_outdated(&mut self, own_secrets: impl FnOnce() -> SecretFingerprints) -> bool {
        if self.compared_at.elapsed() < RECONNECT_INTERVAL {
            return false;
        }
        self.compared_at = Instant::now();
        self.secrets.len() > 1 || self.secrets != own_secrets()
    }

    /// Whether a caller still waits for an answer.
    fn has_waiting_caller(&self) -> bool {
        self.in_flight.values().any(|reply| !reply.is_closed())
    }

    /// Removes the calls whose callers have given up. Does the work only if the number of calls has doubled since the
    /// last time.
    fn remove_abandoned_calls(&mut self) {
        if self.in_flight.len() >= self.cleanup_threshold {
            self.in_flight.retain(|_, reply| !reply.is_closed());
            self.cleanup_threshold = CLEANUP_CALLS_MIN.max(2 * self.in_flight.len());
        }
    }
}

/// The client actor. Invariants:
///
/// - Each entry of `channels` has a connection or is connecting.
/// - `last_attempt` only grows, and all channels take their numbers from it. So a late message for a removed channel is
///   never mistaken for a message for a later channel.
pub struct RpcClient {
    network: Rc<dyn Network>,
    channels: BTreeMap<String, Channel>,
    /// Outdated channels that accept no new calls but still have unanswered calls, by their attempt number.
    draining_channels: BTreeMap<u64, Channel>,
    last_call_id: u64,
    last_attempt: u64,
}

/// The answer to a call has arrived.
#[derive(Message)]
#[rtype(result = "()")]
struct Answered {
    address: String,
    attempt: u64,
    frame: wire::Answered,
}

/// A connection ended.
#[derive(Message)]
#[rtype(result = "()")]
struct Disconnected {
    address: String,
    attempt: u64,
    /// The error for the calls that have no answer.
    error: RpcError,
}

impl RpcClient {
    /// A client without connections.
    pub fn new(network: Rc<dyn Network>) -> Self {
        Self {
            network,
            channels: BTreeMap::new(),
            draining_channels: BTreeMap::new(),
            last_call_id: 0,
            last_attempt: 0,
        }
    }

    fn connect(&mut self, address: &str, attempt: u64, ctx: &mut Context<Self>) {
        let (network, address) = (self.network.clone(), address.to_owned());
        let connecting = async move {
            let result = dial_for_calls(network.as_ref(), &address).await;
            let result = result.map_err(|error| match error {
                DialError::Connection(ConnectionError::Incompatible(incompatibility)) => {
                    RpcError::incompatible(&address, &incompatibility)
                }
                error => RpcError::NotSent(format!("cannot reach {address}: {error}")),
            });
            (address, attempt, result)
        };
        // A connection belongs to this thread and cannot be sent in a message, so the future calls a method instead.
        let connected =
            connecting
                .into_actor(self)
                .map(|(address, attempt, result), rpc_client, ctx| {
                    rpc_client.on_connected(address, attempt, result, ctx);
                });
        ctx.spawn(connected);
    }

    /// Sends a call, or queues it until the connection is open.
    fn send_or_queue(channel: &mut Channel, id: u64, queued: QueuedCall) {
        let Some(outbox) = &channel.outbox else {
            channel.queued.push(queued);
            return;
        };
        // The caller's deadline may have passed while the call was queued; then the answer is of no use.
        if queued.reply.is_closed() || queued.deadline <= Instant::now() {
            return;
        }
        if !queued.call.may_be_sent_to(&channel.peer_role) {
            let cause = "this call is for members only, but that node has no cluster secret";
            let refused = Err(RpcError::NotSent(cause.to_owned()));
            drop(queued.reply.send(refused));
            return;
        }
        match outbox.send(&FromDialler::Call {
            id,
            call: queued.call,
        }) {
            Ok(()) => {
                channel.in_flight.insert(id, queued.reply);
            }
            Err(error) => drop(queued.reply.send(Err(error.into()))),
        }
    }

    fn on_connected(
        &mut self,
        address: String,
        attempt: u64,
        result: Result<(CallConnection, PeerRole), RpcError>,
        ctx: &mut Context<Self>,
    ) {
        let first_id = self.last_call_id + 1;
        let Some(channel) = self.channel(&address, attempt) else {
            return;
        };
        let queued = std::mem::take(&mut channel.queued);
        match result {
            Err(error) => {
                self.channels.remove(&address);
                for queued in queued {
                    // The caller may have given up.
                    let _ = queued.reply.send(Err(error.clone()));
                }
            }
            Ok(((outbox, inbox), peer_role)) => {
                (channel.outbox, channel.peer_role) = (Some(outbox), peer_role);
                let count = queued.len() as u64;
                for (id, queued) in (first_id..).zip(queued) {
                    Self::send_or_queue(channel, id, queued);
                }
                self.last_call_id += count;
                ctx.spawn(forward_answers(inbox, address, attempt, ctx.address()).into_actor(self));
            }
        }
    }

    /// The current or draining channel of this connection attempt.
    fn channel(&mut self, address: &str, attempt: u64) -> Option<&mut Channel> {
        let current = self.channels.get_mut(address);
        let current = current.filter(|channel| channel.attempt == attempt);
        current.or_else(|| self.draining_channels.get_mut(&attempt))
    }

    /// Moves the open channel for `address` to `draining_channels` if it is outdated. Also closes the draining channels
    /// on which no caller waits for an answer.
    fn drain_if_outdated(&mut self, address: &str) {
        let open = self
            .channels
            .get_mut(address)
            .filter(|channel| channel.outbox.is_some());
        if open.is_some_and(|channel| channel.is_outdated(|| secret_fingerprints(&*self.network))) {
            let channel = self.channels.remove(address);
            self.draining_channels
                .extend(channel.map(|channel| (channel.attempt, channel)));
        }
        self.draining_channels
            .retain(|_, channel| channel.has_waiting_caller());
    }
}

impl Actor for RpcClient {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        every(ctx, IDLE_PERIOD, |client, ctx| {
            client.channels.retain(|_, channel| {
                std::mem::take(&mut channel.is_used)
                    || channel.outbox.is_none()
                    || channel.has_waiting_caller()
            });
            // The timer alone must not keep this actor alive.
            if !ctx.connected() && client.channels.is_empty() {
                ctx.stop();
            }
        });
    }
}

impl Handler<RpcRequest> for RpcClient {
    type Result = LocalBoxFuture<'static, Result<Answer, RpcError>>;

    fn handle(&mut self, request: RpcRequest, ctx: &mut Self::Context) -> Self::Result {
        let reply = self.call(request, ctx);
        Box::pin(async { Ok(reply.await?.0) })
    }
}

impl Handler<CommitRequest> for RpcClient {
    type Result = LocalBoxFuture<'static, Result<Committed, RpcError>>;

    fn handle(&mut self, request: CommitRequest, ctx: &mut Self::Context) -> Self::Result {
        let count = request.commit.transactions.len();
        let request = RpcRequest {
            address: request.address,
            call: Call::Commit(request.commit),
            deadline: request.deadline,
        };
        let reply = self.call(request, ctx);
        Box::pin(async move {
            match reply.await? {
                (Answer::Committed(outcomes), warning) if outcomes.len() >= count => {
                    let mut committed = Committed { outcomes, warning };
                    retired::take_warning_from_outcomes(&mut committed, count);
                    Ok(committed)
                }
                (other, _) => Err(RpcError::Refused(Status::internal(format!(
                    "the leader sent an unexpected answer: {other:?}"
                )))),
            }
        })
    }
}

impl RpcClient {
    fn call(
        &mut self,
        RpcRequest {
            address,
            call,
            deadline,
        }: RpcRequest,
        ctx: &mut Context<Self>,
    ) -> impl Future<Output = Reply> + use<> {
        let (reply, answer) = oneshot::channel();
        self.drain_if_outdated(&address);
        let is_new = !self.channels.contains_key(&address);
        if is_new {
            self.last_attempt += 1;
            self.connect(&address, self.last_attempt, ctx);
        }
        let attempt = self.last_attempt;
        let channel = self.channels.entry(address.clone());
        let channel =
            channel.or_insert_with(|| Channel::new(attempt, secret_fingerprints(&*self.network)));
        channel.is_used = true;
        channel.remove_abandoned_calls();
        if channel.in_flight.len() + channel.queued.len() >= CALLS_WAITING_MAX {
            let reason = format!("{CALLS_WAITING_MAX} calls wait for {address} already");
            return Either::Left(std::future::ready(Err(RpcError::NotSent(reason))));
        }
        // Without TLS, a node of the first version closes the connection only after dialling has succeeded. Joining
        // nodes must tell it from a dead node.
        let may_probe = matches!(call, Call::GetIdentity) && self.network.fingerprint().is_none();
        let probe_network = may_probe.then(|| self.network.clone());
        self.last_call_id += 1;
        Self::send_or_queue(
            channel,
            self.last_call_id,
            QueuedCall {
                call,
                reply,
                deadline,
            },
        );
        Either::Right(async move {
            let answer = timeout_at(deadline, answer).await;
            if let (Ok(Ok(Err(RpcError::Lost(_)))), Some(network)) = (&answer, probe_network)
                && let Some(incompatibility) = probe_first_version(&*network, &address).await
            {
                return Err(RpcError::incompatible(&address, &incompatibility));
            }
            match answer {
                Ok(Ok(answer)) => answer,
                Ok(Err(_)) => Err(RpcError::NotSent("the node is stopping".to_owned())),
                Err(_) => Err(RpcError::Lost(format!("{address} did not answer in time"))),
            }
        })
    }
}

/// Passes each answer to the client actor, until the connection ends.
async fn forward_answers(
    mut inbox: Inbox<ToCaller>,
    address: String,
    attempt: u64,
    rpc_client: Addr<RpcClient>,
) {
    let error = loop {
        match inbox.next().await {
            Some(Ok(ToCaller::Answer(frame))) => {
                rpc_client.do_send(Answered {
                    address: address.clone(),
                    attempt,
                    frame,
                });
            }
            Some(Err(ConnectionError::Incompatible(incompatibility))) => {
                break RpcError::incompatible(&address, &incompatibility);
            }
            Some(Err(error)) => break RpcError::Lost(error.to_string()),
            None => break RpcError::Lost("connection closed".to_owned()),
        }
    };
    rpc_client.do_send(Disconnected {
        address,
        attempt,
        error,
    });
}

impl Handler<Answered> for RpcClient {
    type Result = ();

    fn handle(
        &mut self,
        Answered {
            address,
            attempt,
            frame,
        }: Answered,
        ctx: &mut Self::Context,
    ) {
        let Some(channel) = self.channel(&address, attempt) else {
            return;
        };
        if let Some(reply) = channel.in_flight.remove(&frame.id) {
            let answer = frame.answer.map_err(RpcError::Refused);
            let trusted = answer.and_then(|answer| {
                let trusted = answer.trusted_part(&channel.peer_role);
                trusted.ok_or_else(|| RpcError::Lost(format!("{address} sent an untrusted answer")))
            });
            // The caller's deadline may have passed.
            let _ = reply.send(trusted.map(|answer| (answer, frame.warning)));
        } else if channel.peer_role != PeerRole::Member {
            // Disconnect. Otherwise a worker could send unrequested answers, and keep this thread busy decoding them.
            let error = RpcError::Lost("the node sent an answer that matches no call".to_owned());
            ctx.notify(Disconnected {
                address,
                attempt,
                error,
            });
        }
    }
}

impl Handler<Disconnected> for RpcClient {
    type Result = ();

    fn handle(
        &mut self,
        Disconnected {
            address,
            attempt,
            error,
        }: Disconnected,
        _: &mut Self::Context,
    ) {
        let Some(channel) = self.channel(&address, attempt) else {
            return;
        };
        for (_, reply) in std::mem::take(&mut channel.in_flight) {
            // The caller's deadline may have passed.
            let _ = reply.send(Err(error.clone()));
        }
        // Channels to machines that no longer exist must not accumulate.
        if self.draining_channels.remove(&attempt).is_none() {
            self.channels.remove(&address);
        }
    }
}

#[cfg(test)]
mod tests {
    use kagero_interfaces::clock::SystemClock;
    use kagero_interfaces::entropy::Entropy;
    use kagero_interfaces::frames::{self, read_hello};
    use kagero_interfaces::network::BoxStream;
    use kagero_interfaces::testing::network::TestNet;
    use kagero_interfaces::tls::{ServerNames, TlsNetwork};
    use serde_json::{Value, json};
    use tokio::io::AsyncReadExt;

    use super::*;

    const ADDRESS: &str = "10.0.0.1:7443";

    /// Serves a connection as release f685bcdf does: it closes the connection at any preamble but its own.
    async fn first_version(mut stream: BoxStream) {
        let mut preamble = [0; 8];
        stream.read_exact(&mut preamble).await.unwrap();
        if preamble != *b"\xffkagero\x01" {
            return;
        }
        let mut hello = vec![0; stream.read_u32().await.unwrap() as usize];
        stream.read_exact(&mut hello).await.unwrap();
        let (outbox, mut inbox) = frames::open::<Value, Value>(stream);
        let question = inbox.next().await.unwrap().unwrap();
        assert_eq!(question, json!({"Call": {"id": 1, "call": "Who"}}));
        outbox.send(&json!({"Answer": {"id": 1}})).unwrap();
        while let Some(Ok(_)) = inbox.next().await {}
    }

    async fn later_version(mut stream: BoxStream) {
        read_hello::<Value>(&mut stream).await.unwrap();
        Incompatibility::of_messages(1, 7).refuse(&mut stream).await;
    }

    /// Closes each connection, like a process that is ending. It must not take a probe for a node of another version.
    async fn same_version(mut stream: BoxStream) {
        let hello = read_hello::<Value>(&mut stream).await;
        assert!(!hello.is_err_and(|error| error.is_incompatible()));
    }

    /// Asks a node for its identity, which must fail. `serve` handles the node's connections.
    async fn error_from<F: Future<Output = ()>>(
        serve: impl Fn(BoxStream) -> F,
        has_secret: bool,
    ) -> RpcError {
        let mut network = TestNet::default().network();
        let mut listener = network.listen(ADDRESS).await.unwrap();
        if has_secret {
            let secret = ClusterSecret::parse(&"0123456789abcdef".repeat(2)).unwrap();
            let (names, clock) = (ServerNames::default(), Rc::new(SystemClock::new()));
            let tls = TlsNetwork::new(network, &secret, names, clock, Entropy::from_seed(1));
            network = Rc::new(tls.unwrap());
        }
        let rpc_client = RpcClient::new(network).start();
        let answer = rpc_client.send(RpcRequest {
            address: ADDRESS.to_owned(),
            call: Call::GetIdentity,
            deadline: Instant::now() + Duration::from_secs(5),
        });
        let node = async {
            while let Ok((stream, _)) = listener.accept().await {
                serve(stream).await;
            }
        };
        tokio::select! {
            answer = answer => answer.unwrap().unwrap_err(),
            () = node => panic!("the listener has failed"),
        }
    }

    #[actix::test]
    async fn an_incompatible_node_is_told_from_one_that_is_ending() {
        tokio::time::pause();
        for (error, version) in [
            (error_from(first_version, false).await, "version 1 "),
            (error_from(first_version, true).await, "version 1 "),
            (error_from(later_version, false).await, "version 2.7 "),
        ] {
            assert!(error.is_incompatible(), "{error}");
            for part in [ADDRESS, version, "this node version 2", "upgrade.md"] {
                assert!(error.to_string().contains(part), "{error}");
            }
        }
        for has_secret in [false, true] {
            let error = error_from(same_version, has_secret).await;
            assert!(!error.is_incompatible(), "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_renewed_during_and_after_a_secret_rotation() {
        let secrets = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        // Each case is (the secrets when connecting, the secrets now, whether the connection is outdated).
        let cases: [(&[&str], &[&str], bool); 6] = [
            (&[], &[], false),
            (&["old"], &["old"], false),
            (&["old"], &["new", "old"], true),
            (&["new", "old"], &["new", "old"], true),
            (&["new", "old"], &["new"], true),
            (&["old"], &["new"], true),
        ];
        for (at_connect, now, should_be_outdated) in cases {
            let mut channel = Channel::new(1, secrets(at_connect));
            assert!(
                !channel.is_outdated(|| secrets(now)),
                "a new connection is never outdated"
            );
            tokio::time::advance(RECONNECT_INTERVAL).await;
            assert_eq!(
                channel.is_outdated(|| secrets(now)),
                should_be_outdated,
                "secrets when connecting: {at_connect:?}, secrets now: {now:?}"
            );
        }
    }
}
