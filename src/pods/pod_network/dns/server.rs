//! The DNS server's loop. It answers queries for cluster names directly. For any other query it starts a task that
//! forwards the query upstream, to the host's name servers. The number of tasks is limited.

#![expect(
    clippy::disallowed_types,
    reason = "this crate speaks to the real network; a simulation replaces all of it"
)]

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::records::{Answer, DnsRecords, Referral, reply_to};
use super::upstream::{HEADER_BYTES, Transport, Upstream, read_message, write_message};

/// The maximum size of a query. A name has at most 255 bytes, so real queries are shorter.
const QUERY_BYTES_MAX: usize = 4096;
/// The maximum size of an answer by UDP. Longer answers are truncated, and the client retries over TCP. This size
/// avoids fragmentation (dnsflagday.net/2020).
const UDP_ANSWER_BYTES_MAX: usize = 1232;
/// The maximum number of forwarded queries and TCP connections at once. Each of them is a task that takes one or two
/// file descriptors.
const TASKS_MAX: usize = 256;
/// The maximum number of tasks for one pod, so that other pods are still served.
const TASKS_PER_CLIENT_MAX: usize = 64;
/// Each pod may have this many tasks even when [`TASKS_MAX`] is reached. Otherwise four busy pods could block all others.
const TASKS_PER_CLIENT_MIN: usize = 4;
/// The absolute maximum number of tasks, including the extra tasks that [`TASKS_PER_CLIENT_MIN`] allows. It is enough
/// for a node with 256 pods.
const TASKS_HARD_MAX: usize = TASKS_MAX + 256 * TASKS_PER_CLIENT_MIN;
/// The idle timeout of a TCP connection.
const TCP_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a socket error. If memory or file descriptors have run out, retrying at once would only waste CPU.
const ERROR_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Why a DNS server cannot listen.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen for DNS at {address}: {source}{}", hint(.source))]
pub struct BindError {
    /// The address that could not be bound.
    pub address: SocketAddr,
    /// The operating system's error.
    pub source: io::Error,
}

fn hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            " (ports below 1024 need root, or the capability CAP_NET_BIND_SERVICE)"
        }
        io::ErrorKind::AddrInUse => {
            " (another program of this machine listens there, perhaps on all addresses)"
        }
        io::ErrorKind::AddrNotAvailable => {
            " (`PodNetwork::open` gives the machine its gateway's address)"
        }
        _ => "",
    }
}

/// A DNS server for a node's pods.
#[derive(Debug)]
pub struct DnsServer {
    resolver: Arc<Resolver>,
    tcp: TcpListener,
}

/// The state that the server's loop shares with its tasks.
#[derive(Debug)]
struct Resolver {
    address: SocketAddr,
    udp: UdpSocket,
    records: Arc<RwLock<DnsRecords>>,
    upstream: Upstream,
}

impl DnsServer {
    /// Listens by UDP and TCP, usually at [`DNS_SERVER_PORT`](crate::DNS_SERVER_PORT) of
    /// [`PodNetwork::gateway`](crate::PodNetwork::gateway).
    ///
    /// `records` may be changed at any time. The server holds the lock only while it looks up one query.
    pub async fn bind(
        address: SocketAddr,
        records: Arc<RwLock<DnsRecords>>,
        upstream: Upstream,
    ) -> Result<Self, BindError> {
        let bind_error = |source| BindError { address, source };
        let udp = UdpSocket::bind(address).await.map_err(bind_error)?;
        let tcp = TcpListener::bind(address).await.map_err(bind_error)?;
        Ok(Self {
            resolver: Arc::new(Resolver {
                address,
                udp,
                records,
                upstream,
            }),
            tcp,
        })
    }

    /// Answers queries until this future is dropped.
    pub async fn run(self) {
        let mut tasks = Tasks::default();
        let mut buffer = vec![0; QUERY_BYTES_MAX];
        loop {
            let result = tokio::select! {
                received = self.resolver.udp.recv_from(&mut buffer) => match received {
                    Ok((size, client)) => {
                        self.resolver.clone().answer_by_udp(&buffer[..size], client, &mut tasks).await;
                        Ok(())
                    }
                    Err(error) => Err(error),
                },
                accepted = self.tcp.accept() => accepted.map(|(stream, client)| {
                    // If a task limit is reached, the connection is closed.
                    tasks.start(client.ip(), self.resolver.clone().answer_by_tcp(stream, client.ip()));
                }),
                () = tasks.join_next() => Ok(()),
            };
            if let Err(error) = result {
                tracing::warn!(%error, "the DNS server cannot receive a query");
                tokio::time::sleep(ERROR_RETRY_DELAY).await;
            }
        }
    }
}

/// A client's query that cannot be answered until an upstream server has been asked.
struct PendingQuery {
    /// The client's query.
    query: Message,
    referral: Box<Referral>,
}

impl Resolver {
    /// Sends the answer, or starts a task that forwards the query. Sends SERVFAIL if a task limit is reached.
    async fn answer_by_udp(self: Arc<Self>, bytes: &[u8], client: SocketAddr, tasks: &mut Tasks) {
        let answer = match self.answer(bytes, client.ip(), Transport::Udp) {
            None => return,
            Some(Ok(answer)) => answer,
            Some(Err(pending_query)) => {
                let busy_reply = server_failure(&pending_query.query, Transport::Udp);
                let (resolver, bytes) = (self.clone(), bytes.to_vec());
                let forward = async move {
                    let answer = resolver
                        .forward_upstream(pending_query, &bytes, Transport::Udp)
                        .await;
                    resolver.send(&answer, client).await;
                };
                if tasks.start(client.ip(), forward) {
                    return;
                }
                busy_reply
            }
        };
        self.send(&answer, client).await;
    }

    async fn send(&self, answer: &[u8], client: SocketAddr) {
        if let Err(error) = self.udp.send_to(answer, client).await {
            tracing::debug!(%client, %error, "cannot send a DNS answer to the client");
        }
    }

    async fn answer_by_tcp(self: Arc<Self>, mut stream: TcpStream, client: IpAddr) {
        while let Ok(Ok(query)) = timeout(TCP_IDLE_TIMEOUT, read_message(&mut stream)).await {
            let answer = match self.answer(&query, client, Transport::Tcp) {
                None => return,
                Some(Ok(answer)) => answer,
                Some(Err(pending_query)) => {
                    self.forward_upstream(pending_query, &query, Transport::Tcp)
                        .await
                }
            };
            let written = timeout(TCP_IDLE_TIMEOUT, write_message(&mut stream, &answer)).await;
            if !matches!(written, Ok(Ok(()))) {
                return;
            }
        }
    }

    /// Answers a query from the cluster's records. Returns `Some(Err(_))` if the query must be forwarded upstream.
    ///
    /// Returns `None` for a message that is not a query. Such a message gets no reply, because two servers could otherwise
    /// send each other errors forever.
    fn answer(
        &self,
        bytes: &[u8],
        client: IpAddr,
        transport: Transport,
    ) -> Option<Result<Vec<u8>, PendingQuery>> {
        const RESPONSE_FLAG: u8 = 0x80;
        let header = bytes
            .get(..HEADER_BYTES)
            .filter(|header| header[2] & RESPONSE_FLAG == 0)?;
        // A query by TCP can have 64 KiB, and its compressed names could make it slow to decode.
        let decoded = (bytes.len() <= QUERY_BYTES_MAX).then(|| Message::from_vec(bytes));
        let Some(Ok(query)) = decoded else {
            let id = u16::from_be_bytes([header[0], header[1]]);
            let malformed = Message::error_msg(id, OpCode::Query, ResponseCode::FormErr);
            return Some(Ok(encode_reply(malformed, &Message::query(), transport)));
        };
        // The lock is released before the reply is encoded, because the node's main thread may wait for it.
        let answer = self
            .records
            .read()
            .expect("a thread panicked while it changed the records")
            .answer(&query, client);
        Some(match answer {
            Answer::Complete(answer) => Ok(encode_reply(*answer, &query, transport)),
            Answer::Outside(referral) => Err(PendingQuery { query, referral }),
        })
    }

    /// Asks the name servers, and returns the encoded reply for the client. `bytes` is the client's encoded
    /// query.
    async fn forward_upstream(
        &self,
        pending_query: PendingQuery,
        bytes: &[u8],
        transport: Transport,
    ) -> Vec<u8> {
        let PendingQuery { query, referral } = pending_query;
        let Referral {
            aliases,
            name,
            shown_name,
            servers,
        } = *referral;
        let stub_servers = (!servers.is_empty()).then_some(Upstream::Servers(servers));
        let upstream = stub_servers.as_ref().unwrap_or(&self.upstream);
        let own_address = self.address.ip();
        if aliases.is_empty() && name == shown_name {
            let answer = upstream.ask(own_address, bytes, transport).await;
            return answer.unwrap_or_else(|| server_failure(&query, transport));
        }
        let mut upstream_query = Message::new(query.metadata.id, MessageType::Query, OpCode::Query);
        upstream_query.metadata.recursion_desired = true;
        upstream_query.add_queries(
            query
                .queries
                .iter()
                .map(|question| Query::query(name.clone(), question.query_type())),
        );
        let answer = upstream
            .ask(own_address, &encode(&upstream_query), transport)
            .await;
        let Some(mut answer) = answer.and_then(|answer| Message::from_vec(&answer).ok()) else {
            return server_failure(&query, transport);
        };
        for record in &mut answer.answers {
            if record.name == name {
                record.name = shown_name.clone();
            }
        }
        let mut reply = reply_to(&query);
        reply.metadata.response_code = answer.metadata.response_code;
        reply.metadata.truncation = answer.metadata.truncation;
        reply.add_answers(aliases.into_iter().chain(answer.answers));
        reply.add_authorities(answer.authorities);
        encode_reply(reply, &query, transport)
    }
}

/// Builds a SERVFAIL reply, for a query that could not be forwarded or got no answer upstream.
fn server_failure(query: &Message, transport: Transport) -> Vec<u8> {
    let mut reply = reply_to(query);
    reply.metadata.response_code = ResponseCode::ServFail;
    encode_reply(reply, query, transport)
}

/// Encodes a message, or returns a SERVFAIL reply if that fails. Encoding can fail because the message contains
/// untrusted data from pods and outside servers.
fn encode(message: &Message) -> Vec<u8> {
    message.to_vec().unwrap_or_else(|_| {
        let error_reply =
            Message::error_msg(message.metadata.id, OpCode::Query, ResponseCode::ServFail);
        error_reply.to_vec().expect("a header alone always fits")
    })
}

/// Encodes a reply. If the reply is too long, it is marked as truncated but keeps as many answers as fit. The partial
/// answer helps clients that do not retry over TCP (musl before 1.2.4).
fn encode_reply(mut reply: Message, query: &Message, transport: Transport) -> Vec<u8> {
    let limit = match transport {
        Transport::Udp => usize::from(query.max_payload()).min(UDP_ANSWER_BYTES_MAX),
        Transport::Tcp => usize::from(u16::MAX),
    };
    let mut bytes = encode(&reply);
    // Additional records are optional, so their loss is no truncation (RFC 2181, section 9).
    if bytes.len() > limit && !reply.additionals.is_empty() {
        reply.additionals.clear();
        bytes = encode(&reply);
    }
    while bytes.len() > limit && !reply.answers.is_empty() {
        reply.metadata.truncation = true;
        let fitting_count = reply.answers.len() * limit / bytes.len();
        reply
            .answers
            .truncate(fitting_count.min(reply.answers.len() - 1));
        bytes = encode(&reply);
    }
    bytes
}

/// The running tasks, with a count for each client. Invariant: `count_by_client` counts exactly these tasks.
#[derive(Debug, Default)]
struct Tasks {
    tasks: JoinSet<IpAddr>,
    count_by_client: BTreeMap<IpAddr, usize>,
}

impl Tasks {
    /// Starts a task for a client. Returns false if a limit is reached.
    fn start(&mut self, client: IpAddr, work: impl Future<Output = ()> + Send + 'static) -> bool {
        let client_tasks = self
            .count_by_client
            .get(&client)
            .copied()
            .unwrap_or_default();
        let limit = if client_tasks < TASKS_PER_CLIENT_MIN {
            TASKS_HARD_MAX
        } else {
            TASKS_MAX
        };
        if self.tasks.len() >= limit || client_tasks >= TASKS_PER_CLIENT_MAX {
            return false;
        }
        self.count_by_client.insert(client, client_tasks + 1);
        self.tasks.spawn(async move {
            work.await;
            client
        });
        true
    }

    /// Waits until a task has ended. Never returns if there are no tasks.
    async fn join_next(&mut self) {
        let Some(ended) = self.tasks.join_next().await else {
            return std::future::pending().await;
        };
        let client = ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        let client_tasks = self.count_by_client.entry(client).or_default();
        *client_tasks -= 1;
        if *client_tasks == 0 {
            self.count_by_client.remove(&client);
        }
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::{Name, RecordType};

    use super::*;

    #[tokio::test]
    async fn a_pod_gets_a_few_tasks_even_if_other_pods_use_up_the_limit() {
        let mut tasks = Tasks::default();
        // Tries to start 100 tasks for one pod, and returns how many were started.
        let mut start_tasks = |last_octet: u8| {
            let client = IpAddr::from([10, 42, 1, last_octet]);
            let started = (0..100).filter(|_| tasks.start(client, std::future::pending()));
            started.count()
        };
        // The first four pods together reach `TASKS_MAX`. The fifth pod still gets `TASKS_PER_CLIENT_MIN`.
        assert_eq!([2, 3, 4, 5, 6].map(&mut start_tasks), [64, 64, 64, 64, 4]);
    }

    #[test]
    fn a_query_with_too_many_questions_gets_a_short_reply() {
        let mut query = Message::new(7, MessageType::Query, OpCode::Query);
        for id in 0..2_000 {
            let label = format!("{id:060}");
            let name = Name::from_ascii(format!("{label}.{label}.")).unwrap();
            query.add_query(Query::query(name, RecordType::A));
        }
        for bytes in [encode(&query), server_failure(&query, Transport::Udp)] {
            assert!(bytes.len() < 512, "{}", bytes.len());
            let reply = Message::from_vec(&bytes).unwrap();
            assert_eq!(reply.metadata.response_code, ResponseCode::ServFail);
        }
    }
}
