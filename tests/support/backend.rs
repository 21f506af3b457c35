//! [`Backend`]: takes the place of the Raft cluster in tests of the API. It is one actor that uses the real store and
//! the real code for writes. A test can clear the backend's watch history, and set the container logs that the backend
//! serves.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::*;
use async_trait::async_trait;
use bytes::Bytes;
use kagero_api::admission::Admission;
use kagero_api::webhooks::Webhooks;
use kagero_http::State;
use kagero_interfaces::clock::{Clock, SystemClock};
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::exec::{Exec, ExecOutput};
use kagero_interfaces::memory_shortage::MemoryShortage;
use kagero_interfaces::network::{BoxStream, Listener, Network, Remote};
use kagero_interfaces::signer::Signer;
use kagero_interfaces::tcp::Tcp;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::messages::{
    ClusterStatus, DescribeCluster, GetQuestions, GetView, LogStream, MeasureCluster, MemberStatus,
    OpenLog, Recover, Recovery, SUBMIT_REQUESTS_MAX, Submit, SubmitAuthenticated, Subscription,
    WATCH_BATCHES_MAX, Watch,
};
use kagero_protocol::streams::{OpenStream, StreamTarget};
use kagero_resource::cache::usage::{ClusterUsage, NodeUsage, ResourceUsage};
use kagero_resource::external_calls::Question;
use kagero_resource::plan::Batch;
use kagero_resource::{AuthenticatedRequest, Plan, PlanInputs, PodSecurity, Reply, Status};
use kagero_store::{Command, Event, Outcome, ProposalId, Revision, Store, View};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

/// A single node without consensus.
pub struct Backend {
    store: Store,
    /// The sequence number of the last command that was applied to the store.
    sequence: u64,
    clock: SystemClock,
    entropy: Entropy,
    history: Vec<Event>,
    /// Watches from before this revision get 410 Gone.
    history_starts_after: Revision,
    /// The key prefix and the channel of each watch.
    watchers: Vec<(String, mpsc::Sender<Arc<Vec<Event>>>)>,
    /// Each container's log, as the chunks in which it is sent. The key is `namespace/pod/container`.
    logs: BTreeMap<String, Vec<Bytes>>,
    /// `Some` after [`KeepLogsOpen`]. Holds the sender of each log stream with `follow`, so that the stream stays open.
    open_log_senders: Option<Vec<mpsc::Sender<Result<Bytes, Status>>>>,
    saved_state: Bytes,
}

/// Saves the current state.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SaveState;

/// Restores the saved state. Writes that were made after [`SaveState`] are lost.
#[derive(Message)]
#[rtype(result = "()")]
pub struct RestoreState;

/// Drops the watch history.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ForgetHistory;

/// Ends all watches, as a node does after it has installed a snapshot.
#[derive(Message)]
#[rtype(result = "()")]
pub struct EndWatches;

/// Sets a container's log. The fields are `namespace/pod/container` and the chunks of the log.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SetLog(pub String, pub Vec<Bytes>);

/// From now on, a log stream with `follow` (as in `kubectl logs -f`) stays open after its last chunk.
#[derive(Message)]
#[rtype(result = "()")]
pub struct KeepLogsOpen;

impl Backend {
    /// Starts a backend with an empty store.
    pub fn start_new() -> Addr<Self> {
        Self {
            store: Store::new(),
            sequence: 0,
            clock: SystemClock::new(),
            entropy: Entropy::from_seed(1),
            history: Vec::new(),
            history_starts_after: 0,
            watchers: Vec::new(),
            logs: BTreeMap::new(),
            open_log_senders: None,
            saved_state: Bytes::new(),
        }
        .start()
    }

    fn write(&mut self, request: &AuthenticatedRequest) -> Result<Reply, Status> {
        let view = self.store.view();
        let mut inputs = PlanInputs {
            now: self.clock.wall_time(),
            entropy: &mut self.entropy,
            pod_security: PodSecurity::default(),
        };
        let Plan {
            transactions,
            reply,
            ..
        } = Batch::new(&view, view.revision()).plan_authenticated(request, &mut inputs)?;
        drop(view);
        for transaction in transactions {
            self.sequence += 1;
            let applied = self.store.apply(&Command {
                id: ProposalId {
                    origin: 1,
                    sequence: self.sequence,
                },
                time_ms: self.clock.wall_time().as_millisecond(),
                transaction,
            });
            self.publish(applied.events);
            if let Outcome::Conflict { key, .. } = applied.outcome {
                panic!("{key} has a conflict, although there is no other writer");
            }
        }
        Ok(reply.finish(self.store.view().revision()))
    }

    /// Adds the events to the history, and sends them to the watchers.
    fn publish(&mut self, events: Vec<Event>) {
        self.history.extend(events.iter().cloned());
        self.watchers.retain(|(prefix, watcher)| {
            let matching = events.iter().filter(|e| e.key.starts_with(prefix.as_str()));
            let matching: Vec<Event> = matching.cloned().collect();
            // Drop a watcher whose channel is closed or full.
            matching.is_empty() && !watcher.is_closed()
                || watcher.try_send(Arc::new(matching)).is_ok()
        });
    }
}

impl Actor for Backend {
    type Context = Context<Self>;
}

impl Handler<Submit> for Backend {
    type Result = MessageResult<Submit>;

    fn handle(&mut self, submit: Submit, _: &mut Self::Context) -> Self::Result {
        assert!(submit.0.len() <= SUBMIT_REQUESTS_MAX);
        MessageResult(
            submit
                .0
                .into_iter()
                .map(|request| self.write(&request.into()))
                .collect(),
        )
    }
}

impl Handler<SubmitAuthenticated> for Backend {
    type Result = Result<Reply, Status>;

    fn handle(&mut self, submit: SubmitAuthenticated, _: &mut Self::Context) -> Self::Result {
        self.write(&submit.0)
    }
}

impl Handler<GetQuestions> for Backend {
    type Result = Result<Vec<Question>, Status>;

    fn handle(
        &mut self,
        GetQuestions(request, _): GetQuestions,
        _: &mut Self::Context,
    ) -> Self::Result {
        let mut inputs = PlanInputs {
            now: self.clock.wall_time(),
            entropy: &mut self.entropy,
            pod_security: PodSecurity::default(),
        };
        let view = self.store.view();
        request.questions(&view, &mut inputs)
    }
}

impl Handler<GetView> for Backend {
    type Result = Result<View, Status>;

    fn handle(&mut self, _: GetView, _: &mut Self::Context) -> Self::Result {
        Ok(self.store.view())
    }
}

impl Handler<Watch> for Backend {
    type Result = Result<Subscription, Status>;

    fn handle(&mut self, watch: Watch, _: &mut Self::Context) -> Self::Result {
        if watch.after < self.history_starts_after {
            return Err(Status::expired(format!(
                "too old resource version: {} ({})",
                watch.after, self.history_starts_after
            )));
        }
        let later_events = self.history.iter().filter(|e| e.revision > watch.after);
        let backlog = later_events
            .filter(|e| e.key.starts_with(&watch.prefix))
            .cloned()
            .collect();
        let (sender, events) = mpsc::channel(WATCH_BATCHES_MAX);
        self.watchers.push((watch.prefix, sender));
        Ok(Subscription {
            backlog,
            revision: self.store.view().revision(),
            events,
        })
    }
}

impl Handler<OpenLog> for Backend {
    type Result = Result<LogStream, Status>;

    fn handle(&mut self, request: OpenLog, _: &mut Self::Context) -> Self::Result {
        let key = format!(
            "{}/{}/{}",
            request.namespace, request.pod, request.container
        );
        let chunks = self.logs.get(&key).cloned().unwrap_or_default();
        let skip_count = match request.options.tail_lines {
            Some(lines) => chunks.len().saturating_sub(lines as usize),
            None => 0,
        };
        let (sender, receiver) = mpsc::channel(chunks.len().max(1));
        for chunk in chunks.into_iter().skip(skip_count) {
            sender
                .try_send(Ok(chunk))
                .expect("the channel has room for every chunk");
        }
        let follows = request.options.follow;
        if let Some(senders) = self.open_log_senders.as_mut().filter(|_| follows) {
            senders.push(sender);
        }
        Ok(receiver)
    }
}

impl Handler<KeepLogsOpen> for Backend {
    type Result = ();

    fn handle(&mut self, _: KeepLogsOpen, _: &mut Self::Context) {
        self.open_log_senders = Some(Vec::new());
    }
}

/// This backend has no containers (`tests/cluster/streams.rs` uses real ones). Instead, each port of a pod is an
/// HTTP server that echoes the request. The exceptions are [`CLOSED_PORT`], and the ports that are forwarded to this
/// machine ([`HOST_PORTS_MIN`] and higher).
impl Handler<OpenStream> for Backend {
    type Result = Result<Exec, Status>;

    fn handle(&mut self, request: OpenStream, _: &mut Self::Context) -> Self::Result {
        match request.target {
            StreamTarget::Port(port @ HOST_PORTS_MIN..) => Ok(forward_to_host_port(port)),
            StreamTarget::Port(port) if port != CLOSED_PORT => Ok(echo_server(request.pod, port)),
            target => Err(Status::internal(format!("{target:?} of {}", request.pod))),
        }
    }
}

/// A port on which no pod listens.
pub const CLOSED_PORT: u16 = 1;

/// Pod ports with this number or a higher one are forwarded to the same port of this machine.
const HOST_PORTS_MIN: u16 = 10_000;

/// Connects to a port of this machine. The returned `Exec` carries the connection's bytes as its input and output.
fn forward_to_host_port(port: u16) -> Exec {
    let (stdin, mut input) = mpsc::channel::<Bytes>(1);
    let (output_sender, output) = mpsc::channel(1);
    actix_rt::spawn(async move {
        let stream = Tcp.connect(&format!("127.0.0.1:{port}")).await.unwrap();
        let (mut reader, mut writer) = tokio::io::split(stream);
        let copy_input = async {
            while let Some(chunk) = input.recv().await {
                writer.write_all(&chunk).await.unwrap();
            }
        };
        // The end of this future closes the output.
        let copy_output = async move {
            let mut chunk = vec![0; 16 << 10];
            while let Ok(length @ 1..) = reader.read(&mut chunk).await {
                let chunk = Bytes::copy_from_slice(&chunk[..length]);
                if output_sender.send(ExecOutput::Stdout(chunk)).await.is_err() {
                    return;
                }
            }
        };
        tokio::join!(copy_input, copy_output);
    });
    Exec {
        stdin: Some(stdin),
        size: None,
        output,
    }
}

/// Answers one HTTP request with a page that contains `POD:PORT METHOD PATH BODY` and a link.
fn echo_server(pod: String, port: u16) -> Exec {
    let (stdin, mut input) = mpsc::channel::<Bytes>(1);
    let (output_sender, output) = mpsc::channel(1);
    actix_rt::spawn(async move {
        let mut request = Vec::new();
        let text = loop {
            request.extend(input.recv().await.unwrap());
            // A request that is not text is a TLS handshake. This server has no TLS, so it closes the connection.
            let Ok(text) = String::from_utf8(request.clone()) else {
                return;
            };
            let received_body_length = text.split_once("\r\n\r\n").map(|(_, body)| body.len());
            let lowercase = text.to_lowercase();
            let content_length = lowercase
                .split_once("content-length: ")
                .map_or(0, |(_, rest)| {
                    rest.split("\r\n").next().unwrap().parse().unwrap()
                });
            if received_body_length == Some(content_length) {
                break text;
            }
        };
        assert!(!text.to_lowercase().contains("authorization"), "{text}");
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        let request_line = head.split(" HTTP/").next().unwrap();
        let page = format!("{pod}:{port} {request_line} {body}<a href=\"/next\">");
        let length = page.len();
        let response_body = if request_line.starts_with("HEAD") {
            ""
        } else {
            &page
        };
        let response_head =
            format!("HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: {length}");
        let response = Bytes::from(format!("{response_head}\r\n\r\n{response_body}"));
        output_sender
            .send(ExecOutput::Stdout(response))
            .await
            .unwrap();
        // Keep the connection open until the client closes it.
        output_sender.closed().await;
    });
    Exec {
        stdin: Some(stdin),
        size: None,
        output,
    }
}

/// Reports one node, `n1`, that runs all pods. Each pod has one container, `c`. The node and each container use half a
/// CPU and 64 MiB.
impl Handler<MeasureCluster> for Backend {
    type Result = Result<ClusterUsage, Status>;

    fn handle(&mut self, _: MeasureCluster, _: &mut Self::Context) -> Self::Result {
        let fixed_usage = ResourceUsage {
            cpu_nanos: 500_000_000,
            memory_bytes: 64 << 20,
        };
        let view = self.store.view();
        let pods = view.range("pods/").filter_map(|(_, record)| {
            let pod: serde_json::Value = serde_json::from_slice(&record.value).ok()?;
            let uid = pod["metadata"]["uid"].as_str()?.to_owned();
            Some((uid, BTreeMap::from([("c".to_owned(), fixed_usage)])))
        });
        let usage = NodeUsage {
            at_ms: 1_767_225_600_000, // 2026-01-01T00:00:00Z
            window_ms: 15_000,
            machine: Some(fixed_usage),
            pods: pods.collect(),
        };
        Ok([("n1".to_owned(), Arc::new(usage))].into_iter().collect())
    }
}

/// Reports a healthy cluster whose only member is `n1`.
impl Handler<DescribeCluster> for Backend {
    type Result = Result<ClusterStatus, Status>;

    fn handle(&mut self, _: DescribeCluster, _: &mut Self::Context) -> Self::Result {
        let view = self.store.view();
        Ok(ClusterStatus {
            cluster_id: "00000000000000aa".into(),
            epoch: 0,
            term: 1,
            leader: "n1".into(),
            voters_wanted: 1,
            revision: view.revision(),
            keys: view.len() as u64,
            recovery: None,
            restore: None,
            snapshots: None,
            at_risk: None,
            quota: None,
            members: vec![MemberStatus {
                name: "n1".into(),
                incarnation: "0000000000000001".into(),
                address: "127.0.0.1:7443".into(),
                api: "127.0.0.1:6443".into(),
                role: "leader".into(),
                matched: view.revision(),
                lag: 0,
                silent_ms: 0,
            }],
        })
    }
}

impl Handler<Recover> for Backend {
    type Result = Result<Recovery, Status>;

    fn handle(&mut self, _: Recover, _: &mut Self::Context) -> Self::Result {
        Err(Status::new(409, "Conflict", "nothing to recover"))
    }
}

impl Handler<SaveState> for Backend {
    type Result = ();

    fn handle(&mut self, _: SaveState, _: &mut Self::Context) {
        self.saved_state = self.store.snapshot().encode();
    }
}

impl Handler<RestoreState> for Backend {
    type Result = ();

    fn handle(&mut self, _: RestoreState, ctx: &mut Self::Context) {
        if !self.saved_state.is_empty() {
            self.store =
                Store::restore(&self.saved_state).expect("the saved state is a valid snapshot");
            self.handle(ForgetHistory, ctx);
            self.handle(EndWatches, ctx);
        }
    }
}

impl Handler<ForgetHistory> for Backend {
    type Result = ();

    fn handle(&mut self, _: ForgetHistory, _: &mut Self::Context) {
        self.history.clear();
        self.history_starts_after = self.store.view().revision();
    }
}

impl Handler<EndWatches> for Backend {
    type Result = ();

    fn handle(&mut self, _: EndWatches, _: &mut Self::Context) {
        self.watchers.clear();
    }
}

impl Handler<SetLog> for Backend {
    type Result = ();

    fn handle(&mut self, SetLog(key, chunks): SetLog, _: &mut Self::Context) {
        self.logs.insert(key, chunks);
    }
}

/// Builds the state that the HTTP handlers share. It sends all their messages to this backend.
pub fn state(backend: &Addr<Backend>) -> State {
    let (clock, workers) = (Rc::new(SystemClock::new()), WorkerThreads::with_threads());
    let streams = backend.clone().recipient();
    let webhooks = Webhooks::new(
        Rc::new(Tcp),
        streams,
        backend.clone().recipient(),
        workers.clone(),
    );
    State {
        submit: backend.clone().recipient(),
        admission: Admission::authenticated(
            backend.clone().recipient(),
            backend.clone().recipient(),
            webhooks,
            clock.clone(),
            Entropy::from_seed(3),
        ),
        get_view: backend.clone().recipient(),
        watch: backend.clone().recipient(),
        logs: backend.clone().recipient(),
        streams: backend.clone().recipient(),
        cluster: backend.clone().recipient(),
        usage: backend.clone().recipient(),
        recovery: backend.clone().recipient(),
        registry: prometheus::Registry::new(),
        clock,
        entropy: Entropy::from_seed(2),
        newest_view: Rc::new(|| None),
        readiness: Rc::new(|| Ok(())),
        workers,
        signer: Signer::new(Rc::new(Tcp)),
        connections_max: 100,
        memory_shortage: MemoryShortage::default(),
        server_address: "127.0.0.1:6443".into(),
        audit: None,
        backups: None,
        login: None,
    }
}

/// A TCP listener on a free loopback port.
#[expect(
    clippy::disallowed_types,
    reason = "tests are outside of the simulation"
)]
pub struct LoopbackListener(tokio::net::TcpListener);

impl LoopbackListener {
    /// Opens the listener.
    #[expect(
        clippy::disallowed_types,
        reason = "tests are outside of the simulation"
    )]
    pub async fn bind() -> Self {
        Self(tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap())
    }
}

#[async_trait(?Send)]
impl Listener for LoopbackListener {
    fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.0.local_addr()
    }

    async fn accept(&mut self) -> std::io::Result<(BoxStream, Remote)> {
        let (stream, peer) = self.0.accept().await?;
        stream.set_nodelay(true)?;
        Ok((Box::new(stream), peer.into()))
    }
}

/// Serves the API for a backend; returns its address.
pub async fn serve(backend: &Addr<Backend>) -> SocketAddr {
    let listener = LoopbackListener::bind().await;
    let address = listener.local_addr().unwrap();
    actix_rt::spawn(kagero_http::serve(Box::new(listener), state(backend)));
    address
}
