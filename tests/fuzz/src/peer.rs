//! Fuzz target `peer`: the input is data from another node, or from the archive in an object store such as S3. The
//! first byte says which kind of data follows.
//!
//! The archive holds snapshots, lists of the cluster's nodes, and claims. A claim gives one node the right to start a
//! new epoch (generation) of the cluster. `Store` is something else: the key-value state that Raft replicates.

use std::cell::OnceCell;
use std::fmt::Debug;
use std::rc::Rc;

use actix_rt::SystemRunner;
use async_trait::async_trait;
use bytes::Bytes;
use kagero_interfaces::frames::{self, Inbox, Outbox};
use kagero_interfaces::objects::{Objects, ObjectsError};
use kagero_peer_port::archive::{self, Archive};
use kagero_peer_port::protocol::dial::receive_hello;
use kagero_peer_port::protocol::wire::{FromDialler, FromListener};
use kagero_store::{Command, Operation, ProposalId, Store, Transaction, checksum};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncWriteExt, DuplexStream, duplex};

/// The id of the cluster whose node lists are read from the archive.
const CLUSTER_ID: u64 = 0xab;

/// Parses data as a node does when a peer or the object store sends it.
pub fn run(data: &[u8]) {
    let Some((kind_byte, rest)) = data.split_first() else {
        return;
    };
    match kind_byte {
        // Everything that is sent over a connection, beginning with the greeting.
        b'c' => fuzz_connection(rest),
        // One message, from the node that opened the connection (`d`) or from the node that accepted it (`l`).
        b'd' => fuzz_message::<FromDialler>(rest),
        b'l' => fuzz_message::<FromListener>(rest),
        // The payload of a log entry.
        b'e' => fuzz_log_entry(rest),
        // A snapshot of a `Store`. `fuzz_snapshot` appends the correct checksum.
        b's' => fuzz_snapshot(rest),
        // An object of the archive.
        b'o' => fuzz_archive_object(rest),
        _ => {}
    }
}

/// How many times `block_on` yields at the end, so that the tasks of a closed connection can finish. Otherwise these
/// tasks would accumulate.
const CLEANUP_YIELDS: usize = 4;

/// Runs a future on the thread's event loop.
fn block_on<T>(work: impl Future<Output = T>) -> T {
    let work = async {
        let output = work.await;
        for _ in 0..CLEANUP_YIELDS {
            tokio::task::yield_now().await;
        }
        output
    };
    thread_local! {
        static SYSTEM: OnceCell<SystemRunner> = const { OnceCell::new() };
    }
    SYSTEM.with(|system| system.get_or_init(actix_rt::System::new).block_on(work))
}

/// The local end of a connection whose other end has sent these pieces and was then closed.
async fn stream_that_delivers(pieces: &[&[u8]]) -> DuplexStream {
    let bytes = pieces.iter().map(|piece| piece.len()).sum::<usize>();
    // The buffer holds all pieces, so writing them does not block.
    let (local, mut remote) = duplex(bytes + 1);
    for piece in pieces {
        remote
            .write_all(piece)
            .await
            .expect("the buffer holds all pieces");
    }
    local
}

fn fuzz_connection(written_bytes: &[u8]) {
    block_on(async {
        let stream = stream_that_delivers(&[written_bytes]).await;
        if let Ok(connection) = receive_hello(Box::new(stream)).await {
            assert_messages_round_trip(connection.outbox, connection.inbox).await;
        }
    });
}

fn fuzz_message<M: Serialize + DeserializeOwned + Debug>(body: &[u8]) {
    block_on(async {
        let length_prefix = (body.len() as u32).to_be_bytes();
        let stream = stream_that_delivers(&[&length_prefix, body]).await;
        let (outbox, inbox) = frames::open::<(), M>(Box::new(stream));
        assert_messages_round_trip(outbox, inbox).await;
    });
}

/// Checks that each message is the same after it was encoded and decoded again.
async fn assert_messages_round_trip<S, M>(_outbox: Outbox<S>, mut inbox: Inbox<M>)
where
    M: Serialize + DeserializeOwned + Debug,
{
    while let Some(Ok(message)) = inbox.next().await {
        let encoded = rmp_serde::to_vec_named(&message).expect("the message should encode");
        let decoded: M = rmp_serde::from_slice(&encoded).expect("encoded data should decode");
        let encoded_again =
            rmp_serde::to_vec_named(&decoded).expect("the message was encoded before");
        assert_eq!(encoded_again, encoded, "{message:?}");
    }
}

fn fuzz_log_entry(payload: &[u8]) {
    let Ok(command) = Command::decode(payload) else {
        return;
    };
    let decoded = Command::decode(&command.encode()).expect("encoded data should decode");
    assert_eq!(decoded.encode(), command.encode(), "{command:?}");
    let mut store = Store::new();
    store.apply(&command);
    assert_snapshot_round_trip(&store);
}

fn fuzz_snapshot(body: &[u8]) {
    let snapshot = [body, &checksum(body).to_le_bytes()].concat();
    if let Ok(store) = Store::restore(&snapshot) {
        assert_accepts_a_write(store);
    }
}

/// Checks that a restored store accepts a write, because a node that starts from a snapshot must apply later writes.
fn assert_accepts_a_write(mut store: Store) {
    assert_snapshot_round_trip(&store);
    let keys: Vec<String> = store
        .view()
        .range("")
        .map(|(key, _)| key.to_owned())
        .collect();
    let put = |key: String| Operation::Put {
        key,
        value: Bytes::from_static(b"{}"),
    };
    let transaction = Transaction {
        compare: Vec::new(),
        operations: keys
            .into_iter()
            .chain(["new".to_owned()])
            .map(put)
            .collect(),
    };
    let id = ProposalId {
        origin: u64::MAX,
        sequence: u64::MAX,
    };
    store.apply(&Command {
        id,
        time_ms: 0,
        transaction,
    });
    assert_snapshot_round_trip(&store);
}

/// Checks that a store is the same after encoding and restoring its snapshot.
fn assert_snapshot_round_trip(store: &Store) {
    let snapshot = store.snapshot().encode();
    let decoded = Store::restore(&snapshot).expect("encoded data should decode");
    assert_eq!(decoded.view().digest(), store.view().digest());
    assert_eq!(decoded.snapshot().encode(), snapshot);
}

/// An object store with a single object, which it returns for every name.
struct SingleObjectStore {
    name: String,
    content: Bytes,
}

#[async_trait(?Send)]
impl Objects for SingleObjectStore {
    fn url(&self) -> &'static str {
        "fuzz://"
    }

    async fn create(&self, _: &str, _: Vec<Bytes>) -> Result<bool, ObjectsError> {
        Ok(false)
    }

    async fn read(&self, _: &str, _: u64) -> Result<Option<Bytes>, ObjectsError> {
        Ok(Some(self.content.clone()))
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, ObjectsError> {
        let found = self.name.starts_with(folder).then(|| self.name.clone());
        Ok(found.into_iter().collect())
    }

    async fn delete(&self, _: &str) -> Result<(), ObjectsError> {
        Ok(())
    }
}

/// Reads an object of the archive; the first line of the data is its name.
fn fuzz_archive_object(data: &[u8]) {
    let end = data.iter().position(|byte| *byte == b'\n');
    let (name, content) = data.split_at(end.unwrap_or(data.len()));
    let content = Bytes::copy_from_slice(content.get(1..).unwrap_or_default());
    if let Ok((header, body)) = archive::decode(&content) {
        let encoded = archive::encode(&header, body.clone()).concat();
        let decoded = archive::decode(&encoded.into()).expect("encoded data should decode");
        assert_eq!(decoded, (header, body));
    }
    let name = String::from_utf8_lossy(name).into_owned();
    let archive = Archive::new(Rc::new(SingleObjectStore { name, content }));
    block_on(async {
        let _ = archive.epoch_claims().await;
        let first_epoch = 0;
        let _ = archive.claim_of(first_epoch).await;
        let _ = archive.newest_node_list(CLUSTER_ID).await;
        if let Ok(Some(found)) = archive.newest_snapshot(None).await {
            assert_accepts_a_write(found.store);
        }
    });
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use kagero_peer_port::archive::{EpochClaim, Header, NodeList};
    use serde_json::{Value, json};

    use super::*;

    /// Writes one input of the corpus.
    fn write_input(name: &str, kind_byte: u8, content: &[u8]) {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus/peer");
        std::fs::write(corpus.join(name), [&[kind_byte], content].concat()).unwrap();
    }

    fn encode_as<M: Serialize + DeserializeOwned>(message: Value) -> Vec<u8> {
        rmp_serde::to_vec_named(&serde_json::from_value::<M>(message).unwrap()).unwrap()
    }

    // In the samples below, `[123, 125]` is the text `{}` as bytes.

    /// A Raft membership configuration.
    fn configuration() -> Value {
        json!({"voters": [1, 2], "outgoing": [1], "learners": [3], "contacts": {"1": [123, 125], "2": [], "3": []}})
    }

    /// What a node tells other nodes about itself.
    fn contact() -> Value {
        json!({"name": "n1", "address": "a:1", "api": "a:2", "machineId": "m", "bootId": "b", "mayVote": true,
               "labels": {"zone": "a"}, "takesCommits": true, "stateQuota": 1})
    }

    fn command() -> Value {
        json!({"id": {"origin": 1, "sequence": 2}, "time_ms": 3, "transaction": {
            "compare": [{"key": "pods/default/a", "mod_revision": 0}],
            "operations": [{"Put": {"key": "pods/default/a", "value": [123, 125]}}, {"Delete": {"key": "b"}}]}})
    }

    fn node_description() -> Value {
        json!({"container_runtime_version": "docker://20", "kernel_version": "6.1", "os_image": "Debian", "cpu_millis": 2000,
               "memory_bytes": 1024, "pods_max": 110, "addresses": ["10.0.0.1", "::1"], "problem": null, "active_pods": 1,
               "running_pods": 1, "unclaimed_pods": 0, "usage": [], "number": 7})
    }

    /// Sample messages from the node that opened the connection, each with its file name in the corpus.
    fn dialler_messages() -> Vec<(&'static str, Value)> {
        let cluster = json!({"id": 7, "epoch": 1});
        let raft = |message: Value| json!({"Raft": [{"cluster": cluster, "from": 1, "to": 2, "term": 3, "message": message}]});
        let call = |call: Value| json!({"Call": {"id": 1, "call": call}});
        let entry =
            |index: u64, payload: Value| json!({"index": index, "term": 3, "payload": payload});
        let entries = json!([
            entry(2, json!("Empty")),
            entry(3, json!({"Command": [1, 2]})),
            entry(4, json!({"Configuration": configuration()}))
        ]);
        let pod = json!({"uid": "u", "pod": [123, 125], "fresh": true});
        let read = json!({"ConfigMap": {"namespace": "default", "name": "settings"}});
        let config_map = json!({"read": read, "object": [123, 125]});
        let transaction = &command()["transaction"];
        let planned = json!({"term": 4, "time_ms": 3, "asked_before": 3,
                             "transactions": [[{"origin": 1, "sequence": 2}, transaction]]});
        vec![
            (
                "vote",
                raft(json!({"Vote": {"last": 1, "last_term": 1, "transfer": false}})),
            ),
            (
                "append",
                raft(
                    json!({"Append": {"prev": 1, "prev_term": 1, "commit": 1, "round": 9, "entries": entries}}),
                ),
            ),
            (
                "chunk",
                raft(
                    json!({"Chunk": {"index": 4, "term": 3, "configuration": configuration(), "total": 3, "offset": 0, "data": [1, 2, 3]}}),
                ),
            ),
            ("who", call(json!("Who"))),
            (
                "form",
                call(json!({"Form": {"cluster": cluster, "configuration": configuration()}})),
            ),
            (
                "join",
                call(
                    json!({"Join": {"id": 1, "contact": contact(), "again": false, "forward": true}}),
                ),
            ),
            ("commit", call(json!({"Commit": planned}))),
            (
                "open",
                json!({"Link": {"Open": {"cluster": cluster, "term": 3, "to": 1, "leader": "a:1"}}}),
            ),
            ("maps", json!({"Link": {"Maps": [config_map]}})),
            (
                "assign",
                json!({"Link": {"Assign": {"full": true, "upsert": [pod], "remove": ["v"]}}}),
            ),
        ]
    }

    /// Sample messages from the node that accepted the connection, each with its file name in the corpus.
    fn listener_messages() -> Vec<(&'static str, Value)> {
        let answer = |answer: Value| json!({"Answer": {"id": 1, "answer": answer}});
        let status = json!({"code": 404, "reason": "NotFound", "message": "no", "details": ""});
        let identity = json!({"id": 1, "contact": contact(), "cluster": null, "leader": "a:1", "members": [1, 2],
                              "called": false, "bootstraps": true, "apis": ["a:2"]});
        let report = json!({"namespace": "default", "name": "a", "uid": "u", "status": [123, 125], "gone": false});
        vec![
            ("identity", answer(json!({"Ok": {"Who": identity}}))),
            (
                "committed",
                answer(
                    json!({"Ok": {"Committed": [{"Ok": {"Committed": {"revision": 9}}}, {"Err": "Unknown"}]}}),
                ),
            ),
            ("refused", answer(json!({"Err": status}))),
            ("opened", json!({"Link": {"Opened": node_description()}})),
            ("reports", json!({"Link": {"Reports": [report]}})),
            ("log", json!({"Log": [104, 105]})),
        ]
    }

    /// Run this after a message type has changed, and commit the new files.
    #[test]
    #[ignore = "rewrites the initial inputs of the corpus"]
    fn write_sample_messages_to_the_corpus() {
        let mut connection_bytes = encode_as::<Value>(json!({"protocol": 1, "from": null}));
        connection_bytes = [
            b"\xffkagero\x02".as_slice(),
            &(connection_bytes.len() as u32).to_be_bytes(),
            &connection_bytes,
        ]
        .concat();
        for (name, message) in dialler_messages() {
            let body = encode_as::<FromDialler>(message);
            connection_bytes.extend((body.len() as u32).to_be_bytes());
            connection_bytes.extend(&body);
            write_input(name, b'd', &body);
        }
        write_input("connection", b'c', &connection_bytes);
        for (name, message) in listener_messages() {
            write_input(name, b'l', &encode_as::<FromListener>(message));
        }
        let command: Command = serde_json::from_value(command()).unwrap();
        write_input("entry", b'e', &command.encode());
        let mut store = Store::new();
        store.apply(&command);
        let snapshot = store.snapshot().encode();
        write_input(
            "snapshot",
            b's',
            &snapshot[..snapshot.len() - size_of::<u64>()],
        );
        let header = json!({"cluster": CLUSTER_ID, "generation": 0, "term": 3, "index": 4, "revision": store.revision(),
                            "timeMs": 5, "node": "n1"});
        let header: Header = serde_json::from_value(header).unwrap();
        let object = archive::encode(&header, snapshot).concat();
        let with_name = |name: &str, content: &[u8]| [name.as_bytes(), b"\n", content].concat();
        write_input(
            "kept-snapshot",
            b'o',
            &with_name(&header.name().path(), &object),
        );
        let claim = json!({"cluster": CLUSTER_ID, "generation": 0, "purpose": "formation", "founder": 1, "node": "n1",
                           "address": "a:1", "machine": "m", "seeds": ["a:1"], "time": "2026-01-01T00:00:00Z"});
        serde_json::from_value::<EpochClaim>(claim.clone()).unwrap();
        write_input(
            "claim",
            b'o',
            &with_name(
                "generations/00000000000000000000.json",
                claim.to_string().as_bytes(),
            ),
        );
        let node_list = json!({"cluster": CLUSTER_ID, "generation": 0, "term": 3, "index": 4, "node": "n1",
                            "nodes": {"0000000000000001": {"name": "n1", "address": "a:1"}}});
        let name = serde_json::from_value::<NodeList>(node_list.clone())
            .unwrap()
            .name();
        write_input(
            "node-list",
            b'o',
            &with_name(&name.path(), node_list.to_string().as_bytes()),
        );
    }
}
