//! Tests of the messages that the informer sends to its *readers*, the actors that use its cache.

use std::rc::Rc;

use bytes::Bytes;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kagero_interfaces::machine::FakeMachine;
use kagero_resource::ObjectKey;
use kagero_resource::cache::Partial;
use kagero_store::{Command, Operation, ProposalId, Store, Transaction};
use serde_json::json;
use tokio::sync::mpsc;

use super::*;

/// A message that a reader has received. Each `usize` is the number of changes in the message.
#[derive(Debug)]
enum ReaderMessage {
    Grew(usize),
    Completed(Cache),
    Changed(Cache, usize),
    Ended,
}

/// A reader that forwards its messages to the test.
struct ForwardingReader(mpsc::UnboundedSender<ReaderMessage>);

impl ForwardingReader {
    fn start() -> (CacheReader, mpsc::UnboundedReceiver<ReaderMessage>) {
        let (sender, received) = mpsc::unbounded_channel();
        (CacheReader::of(&Self(sender).start()), received)
    }
}

impl Actor for ForwardingReader {
    type Context = Context<Self>;
}

impl Handler<CacheGrew> for ForwardingReader {
    type Result = ();
    fn handle(&mut self, message: CacheGrew, _: &mut Self::Context) {
        assert_eq!(message.cache.revision(), message.view.revision());
        self.0
            .send(ReaderMessage::Grew(message.changes.len()))
            .unwrap();
    }
}

impl Handler<CacheCompleted> for ForwardingReader {
    type Result = ();
    fn handle(&mut self, CacheCompleted { cache, .. }: CacheCompleted, _: &mut Self::Context) {
        self.0.send(ReaderMessage::Completed(cache)).unwrap();
    }
}

impl Handler<CacheChanged> for ForwardingReader {
    type Result = ();
    fn handle(&mut self, message: CacheChanged, _: &mut Self::Context) {
        let received = ReaderMessage::Changed(message.cache, message.changes.len());
        self.0.send(received).unwrap();
    }
}

impl Handler<CacheEnded> for ForwardingReader {
    type Result = ();
    fn handle(&mut self, _: CacheEnded, _: &mut Self::Context) {
        self.0.send(ReaderMessage::Ended).unwrap();
    }
}

/// Applies an operation to the store. Returns the message that tells the informer about it.
fn apply(store: &mut Store, operation: Operation) -> Applied {
    let id = ProposalId {
        origin: 1,
        sequence: store.revision() + 1,
    };
    let transaction = Transaction {
        compare: Vec::new(),
        operations: vec![operation],
    };
    let command = Command {
        id,
        time_ms: 0,
        transaction,
    };
    let events = Arc::new(store.apply(&command).events);
    Applied {
        view: store.view(),
        events,
    }
}

fn put(store: &mut Store, key: &str, value: &'static str) -> Applied {
    let operation = Operation::Put {
        key: key.to_owned(),
        value: Bytes::from_static(value.as_bytes()),
    };
    apply(store, operation)
}

fn config_map_names(cache: &Cache) -> Vec<&str> {
    let maps = cache.list::<Partial<ConfigMap>>();
    maps.map(|(key, _)| key.name.as_str()).collect()
}

#[actix::test]
async fn readers_share_decoded_objects_and_old_caches_do_not_change() {
    let mut store = Store::new();
    put(
        &mut store,
        "configmaps/default/a",
        r#"{"metadata":{"name":"a"}}"#,
    );
    let ((reader, mut received), (other_reader, mut other_received)) =
        (ForwardingReader::start(), ForwardingReader::start());
    let informer = Informer::of(vec![reader, other_reader]).start();

    let change_before_leading = put(
        &mut store,
        "configmaps/default/b",
        r#"{"metadata":{"name":"b"}}"#,
    );
    informer.send(change_before_leading).await.unwrap();
    let view = store.view();
    informer.send(BecameLeader { term: 1, view }).await.unwrap();
    let mut first_caches = Vec::new();
    for received in [&mut received, &mut other_received] {
        assert!(
            matches!(received.recv().await, Some(ReaderMessage::Grew(2))),
            "the first message should be `CacheGrew` with both objects"
        );
        let Some(ReaderMessage::Completed(cache)) = received.recv().await else {
            panic!("a small cache should be complete after one batch");
        };
        first_caches.push(cache);
    }
    let key = ObjectKey::new("default", "a");
    let object = first_caches[0].get::<Partial<ConfigMap>>(&key).unwrap();
    assert!(Arc::ptr_eq(object, first_caches[1].get(&key).unwrap()));

    let new_object_change = put(
        &mut store,
        "configmaps/default/c",
        r#"{"metadata":{"name":"c"}}"#,
    );
    informer.send(new_object_change).await.unwrap();
    let unreadable_object_change = put(&mut store, "configmaps/default/d", r#"{"metadata":1}"#);
    informer.send(unreadable_object_change).await.unwrap();
    informer.send(LostLeadership).await.unwrap();
    let Some(ReaderMessage::Changed(cache, 1)) = received.recv().await else {
        panic!("expected one change");
    };
    assert_eq!(config_map_names(&cache), ["a", "b", "c"]);
    assert!(Arc::ptr_eq(object, cache.get(&key).unwrap()));
    assert_eq!(
        config_map_names(&first_caches[0]),
        ["a", "b"],
        "an old cache should not change"
    );
    let Some(ReaderMessage::Changed(cache, 0)) = received.recv().await else {
        panic!("an unreadable object should not be reported as a change");
    };
    assert_eq!(config_map_names(&cache), ["a", "b", "c"]);
    assert_eq!(cache.revision(), store.revision());
    assert!(matches!(received.recv().await, Some(ReaderMessage::Ended)));
}

/// Other tasks run between two batches. The cache must contain the changes
/// that these tasks commit.
#[actix::test]
async fn a_large_state_is_read_in_batches_while_it_changes() {
    let mut store = Store::new();
    for index in 0..2_000 {
        put(
            &mut store,
            &format!("configmaps/default/{index:04}"),
            r#"{"metadata":{"name":"m"}}"#,
        );
    }
    let (reader, mut received) = ForwardingReader::start();
    let informer = Informer::of(vec![reader]).start();
    let view = store.view();
    informer.send(BecameLeader { term: 1, view }).await.unwrap();
    // Delete one object that the informer has already read, and one that it has not. Then create a Namespace, a kind
    // that the informer reads after the ConfigMaps.
    for name in ["0000", "1999"] {
        let key = format!("configmaps/default/{name}");
        let deletion = apply(&mut store, Operation::Delete { key });
        informer.send(deletion).await.unwrap();
    }
    let new_namespace = put(
        &mut store,
        "namespaces//late",
        r#"{"metadata":{"name":"late"}}"#,
    );
    informer.send(new_namespace).await.unwrap();
    let mut batch_sizes = Vec::new();
    let cache = loop {
        match received.recv().await.unwrap() {
            ReaderMessage::Grew(changes) => batch_sizes.push(changes),
            ReaderMessage::Completed(cache) => break cache,
            received => panic!("{received:?}"),
        }
    };
    assert!(
        batch_sizes.len() >= 20 && batch_sizes.iter().all(|changes| *changes <= 100),
        "{batch_sizes:?}"
    );
    assert_eq!(cache.list::<Partial<ConfigMap>>().count(), 1_998);
    assert_eq!(cache.list::<Namespace>().count(), 1);
    assert_eq!(cache.revision(), store.revision());
}

/// Stores six ConfigMaps with this JSON in a field, and changes them all at once. Asserts that the changes reach the reader two at
/// a time, and returns the size of the cache after each batch.
async fn cache_sizes_after_batches(
    field: serde_json::Value,
    change: fn(String, Bytes) -> Operation,
) -> Vec<usize> {
    let mut store = Store::new();
    let keys = (0..6).map(|index| format!("configmaps/default/m{index}"));
    let value = Bytes::from(format!(r#"{{"metadata":{{}},"a":{field}}}"#));
    for key in keys.clone() {
        let value = value.clone();
        apply(&mut store, Operation::Put { key, value });
    }
    let (reader, mut received) = ForwardingReader::start();
    let informer = Informer::of(vec![reader]).start();
    let view = store.view();
    informer.do_send(BecameLeader { term: 1, view });
    while !matches!(received.recv().await.unwrap(), ReaderMessage::Completed(_)) {}
    let mut events: Vec<Event> = Vec::new();
    for key in keys {
        events.extend_from_slice(&apply(&mut store, change(key, value.clone())).events);
    }
    let (view, events) = (store.view(), Arc::new(events));
    informer.do_send(Applied { view, events });
    let mut sizes = Vec::new();
    for _ in 0..3 {
        let Some(ReaderMessage::Changed(cache, 2)) = received.recv().await else {
            panic!("each batch should have two changes");
        };
        sizes.push(cache.len());
    }
    sizes
}

#[actix::test]
async fn deletions_of_large_objects_reach_the_readers_in_batches() {
    let delete = |key, _| Operation::Delete { key };
    let sizes = cache_sizes_after_batches(json!("x".repeat(300_000)), delete).await;
    assert_eq!(sizes, [4, 2, 0]);
}

/// Regression test: the leader decoded dozens of updated pods of 500 KB without a break, and lost its leadership.
#[actix::test]
async fn updates_of_large_objects_reach_the_readers_in_batches() {
    let update = |key, value| Operation::Put { key, value };
    let sizes = cache_sizes_after_batches(json!("x".repeat(300_000)), update).await;
    assert_eq!(sizes, [6, 6, 6]);
}

/// Starts a leader's informer that has applied a large ConfigMap, and must yield before a second change.
async fn informer_with_a_large_change(
    store: &mut Store,
) -> (
    Addr<Informer>,
    CacheLag,
    mpsc::UnboundedReceiver<ReaderMessage>,
) {
    let (reader, mut received) = ForwardingReader::start();
    let informer = Informer::of(vec![reader]);
    let (lag, informer, view) = (informer.lag(), informer.start(), store.view());
    informer.do_send(BecameLeader { term: 1, view });
    while !matches!(received.recv().await.unwrap(), ReaderMessage::Completed(_)) {}
    let object = json!({"metadata": {}, "data": {"a": "x".repeat(600_000)}});
    let (key, value) = ("configmaps/default/large".into(), object.to_string().into());
    informer.do_send(apply(store, Operation::Put { key, value }));
    informer.do_send(put(store, "configmaps/default/a", r#"{"metadata":{}}"#));
    (informer, lag, received)
}

#[actix::test]
async fn changes_that_wait_behind_a_large_one_come_in_one_batch() {
    let mut store = Store::new();
    let (informer, _, mut received) = informer_with_a_large_change(&mut store).await;
    informer.do_send(put(
        &mut store,
        "configmaps/default/b",
        r#"{"metadata":{}}"#,
    ));
    for (size, change_count) in [(1, 1), (3, 2)] {
        let Some(ReaderMessage::Changed(cache, count)) = received.recv().await else {
            panic!("the reader should get a batch");
        };
        assert_eq!((cache.len(), count), (size, change_count));
    }
}

/// Asks the informer, in the order of its mailbox, whether it reports a change that waits.
#[derive(Message)]
#[rtype(result = "bool")]
struct IsWaiting;

impl Handler<IsWaiting> for Informer {
    type Result = bool;
    fn handle(&mut self, _: IsWaiting, _: &mut Self::Context) -> bool {
        self.lag.waiting_since().is_some()
    }
}

#[actix::test]
async fn the_informer_reports_a_change_until_the_cache_contains_it() {
    let (informer, lag, mut received) = informer_with_a_large_change(&mut Store::new()).await;
    assert!(informer.send(IsWaiting).await.unwrap());
    received.recv().await.unwrap();
    received.recv().await.unwrap();
    assert_eq!(lag.waiting_since(), None);
}

#[actix::test]
async fn a_waiting_change_is_forgotten_when_leadership_is_lost() {
    let (informer, lag, mut received) = informer_with_a_large_change(&mut Store::new()).await;
    informer.do_send(LostLeadership);
    received.recv().await.unwrap();
    assert!(matches!(received.recv().await, Some(ReaderMessage::Ended)));
    assert_eq!(lag.waiting_since(), None);
}

/// Regression test: one request changed many dense ReplicaSets, and the leader's memory grew by over 200 MB.
#[actix::test]
async fn updates_of_dense_objects_reach_the_readers_in_batches() {
    let update = |key, value| Operation::Put { key, value };
    let sizes = cache_sizes_after_batches(json!(vec![json!({}); 20_000]), update).await;
    assert_eq!(sizes, [6, 6, 6]);
}

#[actix::test]
async fn filling_the_cache_stops_when_leadership_is_lost() {
    let mut store = Store::new();
    for index in 0..1_000 {
        put(
            &mut store,
            &format!("configmaps/default/{index:04}"),
            r#"{"metadata":{"name":"m"}}"#,
        );
    }
    let (reader, mut received) = ForwardingReader::start();
    let informer = Informer::of(vec![reader]).start();
    for term in [1, 2] {
        let view = store.view();
        informer.do_send(BecameLeader { term, view });
        informer.send(LostLeadership).await.unwrap();
        // Only the first batch is read, which has 100 objects.
        assert!(matches!(
            received.recv().await,
            Some(ReaderMessage::Grew(100))
        ));
        assert!(matches!(received.recv().await, Some(ReaderMessage::Ended)));
    }
    tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    assert!(received.try_recv().is_err());
}

#[actix::test]
async fn an_idle_leader_drops_its_decoded_pods_and_reserves_their_memory() {
    tokio::time::pause();
    let mut store = Store::new();
    for index in 0..1_200 {
        put(
            &mut store,
            &format!("pods/default/p{index}"),
            r#"{"metadata":{}}"#,
        );
    }
    let (reader, mut received) = ForwardingReader::start();
    let shortage = Memory::new(Rc::new(FakeMachine::default()), 1 << 30);
    let informer = Informer::of(vec![reader]);
    let informer = informer.with_shortage(shortage.clone()).start();
    let view = store.view();
    informer.send(BecameLeader { term: 1, view }).await.unwrap();
    let pod_count_once_none_is_decoded = async {
        loop {
            if let ReaderMessage::Changed(cache, 0) = received.recv().await.unwrap()
                && cache.decoded_pod_count() == 0
            {
                return cache.len();
            }
        }
    };
    let pod_count = tokio::time::timeout(
        3 * PodRelease::SWEEP_INTERVAL,
        pod_count_once_none_is_decoded,
    )
    .await;
    assert_eq!(pod_count, Ok(1_200));

    let reserved_bytes = || {
        shortage.forget_reading();
        shortage.usage().resident
    };
    let pod_bytes = reserved_bytes() / 1_200;
    assert!(pod_bytes > 1_000, "{pod_bytes}");
    let key = "pods/default/p0".to_owned();
    let deleted = apply(&mut store, Operation::Delete { key });
    informer.send(deleted).await.unwrap();
    assert_eq!(reserved_bytes(), 1_199 * pod_bytes);
    informer.send(LostLeadership).await.unwrap();
    assert_eq!(reserved_bytes(), 0);
}
