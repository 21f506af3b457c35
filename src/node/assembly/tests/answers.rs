//! Tests of writes whose leader fails before the commit, or between commit and response. The client must learn whether
//! its write was committed.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use async_trait::async_trait;
use kagero_client::client::{Client, ClientError};
use kagero_interfaces::network::{BoxStream, Listener, Network};
use kagero_interfaces::testing::network::TestNet;
use kagero_protocol::testing::peer_address;
use kagero_replica::testing::host::{env, eventually, retry_until_ok};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::Duration;

use crate::tests::host::{Host, options};

/// The leader's limit. With the default, the clients of one node could not reach it (`commit_window.rs`).
const UNCOMMITTED_BYTES_MAX: usize = 1 << 20;
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// The client's timeout. It is longer than the time for which a node retries a write.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Faults that a test injects into a machine's outgoing connections. A faulty connection hangs, but stays open.
#[derive(Default)]
struct Faults {
    /// The machine receives nothing from these addresses.
    blocked_senders: RefCell<BTreeSet<String>>,
    /// Nothing that the machine sends arrives.
    is_sending_blocked: Cell<bool>,
}

/// The network of a machine with faults.
struct FaultyNetwork {
    net: TestNet,
    faults: Rc<Faults>,
}

struct FaultyStream {
    inner: BoxStream,
    address: String,
    faults: Rc<Faults>,
}

#[async_trait(?Send)]
impl Network for FaultyNetwork {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.net.listen(address).await
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        Ok(Box::new(FaultyStream {
            inner: self.net.connect(address).await?,
            address: address.to_owned(),
            faults: self.faults.clone(),
        }))
    }
}

impl AsyncRead for FaultyStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.faults.blocked_senders.borrow().contains(&self.address) {
            return Poll::Pending;
        }
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl AsyncWrite for FaultyStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.faults.is_sending_blocked.get() {
            return Poll::Pending;
        }
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

/// A cluster of three nodes. The entry node receives the client's requests, and forwards writes to the leader. The test
/// reads the state through the third node, the observer.
struct TestCluster {
    net: TestNet,
    leader: Host,
    leader_faults: Rc<Faults>,
    entry: Host,
    /// After a call of this function, the entry node receives nothing from the leader.
    block_leader_responses: Box<dyn Fn()>,
    observer: Host,
}

impl TestCluster {
    async fn start(random_seed: u64) -> Self {
        let net = TestNet::default();
        let mut hosts = Vec::new();
        for number in 1..=3 {
            let faults = Rc::<Faults>::default();
            let mut node_env = env(&net, random_seed + u64::from(number));
            node_env.network = Rc::new(FaultyNetwork {
                net: net.clone(),
                faults: faults.clone(),
            });
            let mut options = options(number);
            options.consensus.uncommitted_bytes_max = UNCOMMITTED_BYTES_MAX;
            let host = Host::start_in(node_env, options).await;
            hosts.push((host, faults, number));
        }
        let is_leading = |(host, ..): &(Host, _, _)| host.is_leading();
        eventually("a leader", || hosts.iter().any(is_leading)).await;
        let leader_index = hosts.iter().position(is_leading).unwrap();
        let (leader, leader_faults, leader_number) = hosts.remove(leader_index);
        let (entry, entry_faults, _) = hosts.remove(0);
        let (observer, ..) = hosts.remove(0);
        let cluster = Self {
            net,
            leader,
            leader_faults,
            entry,
            block_leader_responses: Box::new(move || {
                entry_faults
                    .blocked_senders
                    .borrow_mut()
                    .insert(peer_address(leader_number));
            }),
            observer,
        };
        // After this write the entry node has a connection to the leader.
        let first = json!({ "metadata": { "name": "first" } });
        let client = cluster.client();
        retry_until_ok("a write", || client.post(CONFIG_MAPS, &first)).await;
        cluster
    }

    /// A client of the entry node.
    fn client(&self) -> Client {
        self.entry.client(&self.net).with_timeout(TIMEOUT)
    }

    fn spawn_create(&self) -> JoinHandle<Result<Value, ClientError>> {
        let client = self.client();
        let object = json!({ "metadata": { "generateName": "made-" }, "data": { "a": "b" } });
        spawn_local(async move { client.post(CONFIG_MAPS, &object).await })
    }

    /// All objects that [`Self::spawn_create`] has created so far, read through the observer.
    async fn created_objects(&self) -> Vec<Value> {
        let client = self.observer.client(&self.net);
        let list = retry_until_ok("a list", || client.get(CONFIG_MAPS)).await;
        let mut items = list["items"].as_array().unwrap().clone();
        let name = |item: &Value| item["metadata"]["name"].as_str().unwrap().to_owned();
        items.retain(|item| name(item).starts_with("made-"));
        items
    }

    /// Starts a create request, and waits until it is committed. The leader's response does not reach the entry node.
    async fn commit_create_without_response(&self) -> JoinHandle<Result<Value, ClientError>> {
        (self.block_leader_responses)();
        let create_task = self.spawn_create();
        retry_until_ok("the commit", async || {
            match self.created_objects().await.len() {
                1 => Ok(()),
                count => Err(count),
            }
        })
        .await;
        assert!(
            !create_task.is_finished(),
            "the request should still be waiting"
        );
        create_task
    }

    /// Checks that exactly one object was created, and that the client received that object.
    async fn assert_created_once(&self, create_task: JoinHandle<Result<Value, ClientError>>) {
        let response = create_task.await.unwrap().unwrap();
        let created_objects = self.created_objects().await;
        assert_eq!(created_objects.len(), 1, "{created_objects:?}");
        for field in ["name", "uid", "resourceVersion", "creationTimestamp"] {
            assert_eq!(
                response["metadata"][field],
                created_objects[0]["metadata"][field]
            );
        }
        assert_eq!(
            (&response["kind"], &response["data"]["a"]),
            (&json!("ConfigMap"), &json!("b"))
        );
    }
}

/// With one of these random seeds, the entry node wins the next election. With the other seed, the observer wins.
const RANDOM_SEEDS: [u64; 2] = [10, 20];

#[actix::test]
async fn a_create_is_answered_if_its_leader_dies_before_responding() {
    tokio::time::pause();
    for random_seed in RANDOM_SEEDS {
        let mut cluster = TestCluster::start(random_seed).await;
        let create_task = cluster.commit_create_without_response().await;
        // Kill the leader by dropping its `Host`. A new node replaces it.
        let other = Host::start(&cluster.net, options(4), 4).await;
        drop(std::mem::replace(&mut cluster.leader, other));
        cluster.assert_created_once(create_task).await;
    }
}

#[actix::test]
async fn a_create_is_answered_if_leadership_is_transferred_before_the_response() {
    tokio::time::pause();
    for random_seed in RANDOM_SEEDS {
        let mut cluster = TestCluster::start(random_seed).await;
        let create_task = cluster.commit_create_without_response().await;
        assert!(
            cluster
                .leader
                .node
                .transfer_leadership(Duration::from_secs(1))
                .await
        );
        cluster.assert_created_once(create_task).await;
    }
}

#[actix::test]
async fn the_next_leader_commits_a_create_that_the_old_leader_could_not_commit() {
    tokio::time::pause();
    for random_seed in RANDOM_SEEDS {
        let cluster = TestCluster::start(random_seed).await;
        (cluster.block_leader_responses)();
        cluster.leader_faults.is_sending_blocked.set(true);
        let create_task = cluster.spawn_create();
        cluster.assert_created_once(create_task).await;
        assert!(!cluster.leader.is_leading());
    }
}

#[actix::test]
async fn a_committed_delete_reports_success_after_a_leader_change() {
    tokio::time::pause();
    let mut cluster = TestCluster::start(30).await;
    (cluster.block_leader_responses)();
    let (client, path) = (cluster.client(), format!("{CONFIG_MAPS}/first"));
    let delete_task = spawn_local({
        let path = path.clone();
        async move { client.delete(&path).await }
    });
    let observer = cluster.observer.client(&cluster.net);
    retry_until_ok("the commit", async || match observer.get(&path).await {
        Err(error) if error.code() == Some(404) => Ok(()),
        other => Err(other),
    })
    .await;
    assert!(
        !delete_task.is_finished(),
        "the request should still be waiting"
    );
    assert!(
        cluster
            .leader
            .node
            .transfer_leadership(Duration::from_secs(1))
            .await
    );
    let response = delete_task.await.unwrap().unwrap();
    assert_eq!(response["status"], "Success", "{response}");
}

/// Posts a ConfigMap, and returns the raw HTTP response with its headers.
async fn post_raw(net: &TestNet, api: &str, object: &Value) -> String {
    let mut stream = net.network().connect(api).await.unwrap();
    let body = object.to_string();
    let head = format!(
        "POST {CONFIG_MAPS} HTTP/1.1\r\nHost: {api}\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(body.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

/// The size of a large write. Five of them fit into [`UNCOMMITTED_BYTES_MAX`].
const LARGE_BYTES: usize = 200_000;

#[actix::test]
async fn a_partitioned_leader_rejects_writes_beyond_its_uncommitted_limit() {
    tokio::time::pause();
    let cluster = TestCluster::start(40).await;
    cluster.leader_faults.is_sending_blocked.set(true);
    let large = "x".repeat(LARGE_BYTES);
    let mut writes = Vec::new();
    for number in 0..100 {
        let (net, api) = (cluster.net.clone(), cluster.leader.api.clone());
        let name = format!("large-{number}");
        let object = json!({ "metadata": { "name": name }, "data": { "a": large } });
        writes.push(spawn_local(
            async move { post_raw(&net, &api, &object).await },
        ));
    }
    let refused_count = || writes.iter().filter(|write| write.is_finished()).count();
    eventually("a refused write", || refused_count() > 0).await;
    assert!(
        cluster.leader.is_leading(),
        "the leader should not have noticed the partition yet"
    );
    assert_eq!(refused_count(), 95, "only 5 of 100 writes should fit");
    for write in writes {
        if !write.is_finished() {
            write.abort();
            continue;
        }
        let answer = write.await.unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 429 "), "{head}");
        assert!(head.to_lowercase().contains("\r\nretry-after: 1"), "{head}");
        let status: Value = serde_json::from_str(body).unwrap();
        assert_eq!(status["reason"], "TooManyRequests");
        assert_eq!(status["message"], "too many writes wait for replication");
    }
}
