//! Tests of [`StoreService`]: when a node counts as a replica, and what happens to writes that no leader accepts.

mod cancellation;
mod feeds;
mod locks;
mod window;

use std::sync::Arc;
use std::time::Duration;

use kagero_interfaces::network::Listener;
use kagero_interfaces::testing::network::TestNet;
use kagero_protocol::dial::{AcceptedConnection, receive_hello};
use kagero_protocol::messages::WATCH_BACKLOG_BYTES_MAX;
use kagero_protocol::testing::{contact, peer_address};
use kagero_protocol::wire::{Answer, Call, FromDialler, FromListener, Identity};
use kagero_raft::{ClusterId, Configuration, PeerId, Role};
use kagero_replica::raft::peer::{Published, SoftState, StartRaft};
use kagero_replica::testing::host::env;
use kagero_replica::testing::peer::{recorded_peer, silent_peer};
use kagero_replica::testing::seed::serve_identity;
use kagero_resource::{Deletion, Options, ResourceName, Verb};
use kagero_store::{
    Command, Event, Operation, Outcome, ProposalId, Record, Store, Transaction, View,
};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::source::*;
use super::*;

fn service(net: &TestNet) -> (Addr<StoreService>, watch::Receiver<Option<ClusterView>>) {
    start_service_with_peer(net, silent_peer())
}

fn start_service_with_peer(
    net: &TestNet,
    peer: Addr<RaftPeer>,
) -> (Addr<StoreService>, watch::Receiver<Option<ClusterView>>) {
    let (publisher, cluster_view) = watch::channel(None);
    let rpc_client = RpcClient::new(net.network()).start();
    let service = StoreService::new(PeerId(1), publisher, peer, rpc_client, &env(net, 1), 3);
    (service.start(), cluster_view)
}

/// The message that peer 1 publishes with these members and this leader.
fn published(members: &[u16], leader: Option<u64>) -> Published {
    let contacts = members
        .iter()
        .map(|number| (PeerId((*number).into()), contact(*number).encode()));
    let configuration = Configuration {
        contacts: contacts.collect(),
        ..Configuration::default()
    };
    Published {
        view: Store::new().view(),
        events: Arc::default(),
        restored: false,
        soft_state: SoftState {
            cluster: ClusterId { id: 1, epoch: 0 },
            id: PeerId(1),
            role: Role::Follower,
            term: 1,
            leader: leader.map(PeerId),
            configuration: Arc::new(configuration),
            is_leading: false,
        },
    }
}

/// A state with one ConfigMap.
fn view_at_revision_one() -> View {
    let mut store = Store::new();
    put(
        &mut store,
        1,
        r#"{"metadata":{"name":"a","namespace":"default"}}"#.into(),
    );
    store.view()
}

/// Writes the ConfigMap `a`.
fn put(store: &mut Store, sequence: u64, value: bytes::Bytes) {
    let put = Operation::Put {
        key: "configmaps/default/a".into(),
        value,
    };
    store.apply(&Command {
        id: ProposalId {
            origin: 1,
            sequence,
        },
        time_ms: 0,
        transaction: Transaction {
            operations: vec![put],
            ..Transaction::default()
        },
    });
}

fn create_request() -> Request {
    Request {
        resource: ResourceName::new("", "v1", "namespaces"),
        namespace: None,
        name: None,
        subresource: None,
        verb: Verb::Create(serde_json::json!({ "metadata": { "name": "a" } })),
        options: Options::default(),
        user: "test".into(),
        groups: Vec::new(),
    }
}

#[actix::test]
async fn only_a_member_holds_a_replica() {
    let (service, cluster_view) = service(&TestNet::default());
    let cases: [(&[u16], bool); 4] = [(&[], false), (&[1, 2], true), (&[2], false), (&[1], true)];
    for (members, has_replica) in cases {
        service.send(published(members, None)).await.unwrap();
        assert_eq!(cluster_view.borrow().is_some(), has_replica, "{members:?}");
    }
}

#[actix::test]
async fn a_removed_node_ends_its_watches() {
    let (service, _) = service(&TestNet::default());
    service.send(published(&[1, 2], None)).await.unwrap();
    let watch = Watch {
        prefix: "pods/".into(),
        after: 0,
    };
    let mut watch = service.send(watch).await.unwrap().unwrap();
    service.send(published(&[2], None)).await.unwrap();
    assert!(watch.events.recv().await.is_none());
}

/// Unread batches stay in memory, so a watcher that reads nothing must be dropped. A watcher whose prefix has no
/// changes is not behind, and stays.
#[actix::test]
async fn a_watcher_that_is_too_many_bytes_behind_is_dropped() {
    const BYTES: usize = 1 << 20;
    let (service, _) = service(&TestNet::default());
    service.send(published(&[1, 2], None)).await.unwrap();
    let watch = async |prefix: &str| {
        let prefix = prefix.to_owned();
        let watch = service.send(Watch { prefix, after: 0 }).await;
        watch.unwrap().unwrap().events
    };
    let publish_change = async |key: &str, revision| {
        let record = Record {
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            value: vec![0; BYTES].into(),
        };
        let mut publication = published(&[1, 2], None);
        publication.events = Arc::new(vec![Event {
            revision,
            key: key.into(),
            previous: None,
            current: Some(record),
        }]);
        service.send(publication).await.unwrap();
    };
    let (mut reading_watch, mut stuck_watch, mut unaffected_watch) = (
        watch("configmaps/").await,
        watch("secrets/").await,
        watch("pods/").await,
    );
    publish_change("secrets/a/b", 1).await;
    let revisions = 2 * WATCH_BACKLOG_BYTES_MAX / BYTES as u64;
    for revision in 2..revisions {
        publish_change("configmaps/a/b", revision).await;
        assert_eq!(reading_watch.recv().await.unwrap()[0].revision, revision);
    }
    assert!(
        stuck_watch.recv().await.is_some(),
        "the queued batch should arrive"
    );
    assert!(
        stuck_watch.recv().await.is_none(),
        "the watch should be closed"
    );
    let received = unaffected_watch.try_recv();
    assert_eq!(received, Err(mpsc::error::TryRecvError::Empty));
}

#[actix::test]
async fn a_write_fails_at_its_deadline_if_the_known_leader_is_unreachable() {
    tokio::time::pause();
    let (service, _) = service(&TestNet::default());
    service.send(published(&[1, 2], Some(2))).await.unwrap();
    let start = Instant::now();
    let submitted = timeout(
        Duration::from_secs(60),
        service.send(Submit(vec![create_request()])),
    );
    let replies = submitted
        .await
        .expect("the write should end in time")
        .unwrap();
    assert_eq!(replies[0].as_ref().unwrap_err().code, 503);
    assert!(start.elapsed() < Duration::from_secs(12));
}

/// A node that lost leadership without noticing may have a stale state. So it may reject an invalid request (400), but
/// it must not report that an object does not exist (it answers 503, not 404).
#[actix::test]
async fn an_unconfirmed_leader_does_not_answer_from_its_own_state() {
    tokio::time::pause();
    let (service, _) = service(&TestNet::default());
    let mut leader_state = published(&[1, 2], Some(1));
    leader_state.soft_state.is_leading = true;
    service.send(leader_state).await.unwrap();
    let mut delete_missing_object = create_request();
    delete_missing_object.name = Some("none".into());
    delete_missing_object.verb = Verb::Delete(Deletion::default());
    let mut invalid_request = create_request();
    invalid_request.verb = Verb::Create(serde_json::json!([]));
    let submitted = service.send(Submit(vec![delete_missing_object, invalid_request]));
    let replies = timeout(Duration::from_secs(60), submitted).await;
    let codes = replies
        .expect("the write should end in time")
        .unwrap()
        .into_iter();
    let codes: Vec<_> = codes.map(|reply| reply.unwrap_err().code).collect();
    assert_eq!(codes, [503, 400]);
}

/// Accepts a node's connection. Returns the connection, the id of the first call on it, and that call.
async fn accept_call(leader: &mut Box<dyn Listener>) -> (AcceptedConnection, u64, Call) {
    let stream = leader.accept().await.unwrap().0;
    let mut node = receive_hello(stream).await.unwrap();
    match node.inbox.next().await {
        Some(Ok(FromDialler::Call { id, call })) => (node, id, call),
        other => panic!("{other:?}"),
    }
}

/// The ids of the calls that arrive until the node sends nothing more.
async fn calls_until_silence(node: &mut AcceptedConnection) -> Vec<u64> {
    let mut ids = Vec::new();
    while let Ok(Some(Ok(FromDialler::Call { id, .. }))) =
        timeout(Duration::from_millis(200), node.inbox.next()).await
    {
        ids.push(id);
    }
    ids
}

#[actix::test]
async fn a_write_with_a_lost_response_is_not_retried_with_the_same_leader() {
    tokio::time::pause();
    let net = TestNet::default();
    let mut leader = net.network().listen(&contact(2).address).await.unwrap();
    let (service, _) = service(&net);
    service.send(published(&[1, 2], Some(2))).await.unwrap();
    let submitted = tokio::task::spawn_local(service.send(Submit(vec![create_request()])));
    drop(accept_call(&mut leader).await);
    let reconnect = timeout(Duration::from_secs(30), leader.accept()).await;
    assert!(reconnect.is_err(), "the write should not be sent again");
    let replies = submitted.await.unwrap().unwrap();
    assert_eq!(replies[0].as_ref().unwrap_err().code, 504);
}

#[actix::test]
async fn an_unanswered_transaction_is_sent_to_the_next_leader_with_the_same_id() {
    tokio::time::pause();
    let net = TestNet::default();
    let listen = async |number| net.network().listen(&contact(number).address).await;
    let (mut first_leader, mut second_leader) =
        (listen(2).await.unwrap(), listen(3).await.unwrap());
    let (service, _) = service(&net);
    service.send(published(&[1, 2, 3], Some(2))).await.unwrap();
    let submitted = tokio::task::spawn_local(service.send(Submit(vec![create_request()])));
    let (_unanswered_connection, _, call) = accept_call(&mut first_leader).await;
    let Call::Commit(original) = call else {
        panic!("{call:?}");
    };
    assert_eq!((original.term, original.retry_planned_at), (1, None));
    let mut next_term = published(&[1, 2, 3], None);
    next_term.soft_state.term = 2;
    service.send(next_term.clone()).await.unwrap();
    next_term.soft_state.leader = Some(PeerId(3));
    service.send(next_term).await.unwrap();
    let (node, id, call) = accept_call(&mut second_leader).await;
    let Call::Commit(retry) = call else {
        panic!("{call:?}");
    };
    assert_eq!((retry.term, retry.retry_planned_at), (2, Some(0)));
    assert_eq!(retry.transactions, original.transactions);
    let outcome = Outcome::Committed { revision: 7 };
    let answer = Ok(Answer::Committed(vec![Ok(outcome)]));
    (node.outbox.send(&FromListener::Answer { id, answer })).unwrap();
    let reply = submitted.await.unwrap().unwrap().remove(0).unwrap();
    assert_eq!((reply.code, reply.revision), (201, 7));
    let created: serde_json::Value = serde_json::from_slice(&reply.body).unwrap();
    assert_eq!(created["metadata"]["resourceVersion"], "7");
}

/// The leader receives only transactions. So a request that could crash a process is parsed only on the node that
/// received it.
#[actix::test]
async fn invalid_request_never_reaches_the_leader() {
    tokio::time::pause();
    let net = TestNet::default();
    let mut leader = net.network().listen(&contact(2).address).await.unwrap();
    let (service, _) = service(&net);
    service.send(published(&[1, 2], Some(2))).await.unwrap();
    let mut invalid_request = create_request();
    invalid_request.verb = Verb::Create(serde_json::json!([]));
    let replies = service.send(Submit(vec![invalid_request])).await.unwrap();
    assert_eq!(replies[0].as_ref().unwrap_err().code, 400);
    let connection = timeout(Duration::from_secs(30), leader.accept()).await;
    assert!(connection.is_err());
}

/// Regression test: thousands of small requests became large objects, and each kept its object while it waited.
#[actix::test]
async fn large_planned_objects_are_refused_while_too_many_wait_for_the_leader() {
    tokio::time::pause();
    let net = TestNet::default();
    let (shortage, set_short) = Memory::for_test();
    set_short(true);
    let (publisher, _cluster_view) = watch::channel(None);
    let rpc_client = RpcClient::new(net.network()).start();
    let env = env(&net, 1);
    let service = StoreService::new(PeerId(1), publisher, silent_peer(), rpc_client, &env, 3);
    let service = service.with_shortage(shortage).start();
    service.send(published(&[1, 2], Some(2))).await.unwrap();
    let is_refused = async |(bytes, dry_run): (usize, bool)| {
        let metadata = serde_json::json!({"name": "a", "annotations": {"a": "x".repeat(bytes)}});
        let mut request = create_request();
        request.verb = Verb::Create(serde_json::json!({ "metadata": metadata }));
        request.options.dry_run = dry_run;
        let replies = service.send(Submit(vec![request])).await.unwrap();
        let error = replies[0].as_ref().unwrap_err();
        error.code == 429 && error.message.contains("large objects")
    };
    // The second round shows that the first has released its memory.
    for dry_run in [false, true] {
        // 38 of the large objects fit into 8 MiB, because their first 32 KiB are not counted.
        let mut writes = vec![(250_000, dry_run); 40];
        writes.push((1_000, dry_run));
        let refused = futures::future::join_all(writes.into_iter().map(&is_refused)).await;
        assert_eq!(refused.iter().filter(|refused| **refused).count(), 2);
        assert_eq!(refused.last(), Some(&false));
    }
    // The writes of one message are planned a few at a time, so they fit.
    let mut large = create_request();
    let metadata =
        serde_json::json!({"generateName": "a", "annotations": {"a": "x".repeat(250_000)}});
    large.verb = Verb::Create(serde_json::json!({ "metadata": metadata }));
    let replies = service.send(Submit(vec![large; 40])).await.unwrap();
    assert_eq!(replies[0].as_ref().unwrap_err().code, 503);
}

/// On a stale copy of the state, the selector would miss objects whose creation was already acknowledged. No
/// precondition would detect that.
#[actix::test]
async fn deleting_a_collection_needs_an_up_to_date_state() {
    tokio::time::pause();
    let net = TestNet::default();
    let mut leader = net.network().listen(&contact(2).address).await.unwrap();
    let (service, _) = service(&net);
    let mut publication = published(&[1, 2], Some(2));
    publication.view = view_at_revision_one();
    service.send(publication).await.unwrap();
    let mut delete_request = create_request();
    delete_request.resource = ResourceName::new("", "v1", "configmaps");
    delete_request.namespace = Some("default".into());
    delete_request.verb = Verb::DeleteCollection {
        label_selector: String::new(),
        field_selector: String::new(),
        deletion: Deletion::default(),
    };
    // No leader confirms that this state is the newest.
    let replies = service.send(Submit(vec![delete_request])).await.unwrap();
    assert_eq!(replies[0].as_ref().unwrap_err().code, 503);
    let connection = timeout(Duration::from_secs(1), leader.accept()).await;
    assert!(connection.is_err(), "the leader should not be contacted");
}

#[actix::test]
async fn a_write_fails_with_the_leaders_name_if_the_leader_runs_an_older_version() {
    tokio::time::pause();
    let (service, _) = service(&TestNet::default());
    let mut publication = published(&[1, 2], Some(2));
    let old_version_contact = kagero_protocol::wire::Contact {
        supports_commit: false,
        ..contact(2)
    };
    let configuration = Arc::make_mut(&mut publication.soft_state.configuration);
    configuration
        .contacts
        .insert(PeerId(2), old_version_contact.encode());
    service.send(publication).await.unwrap();
    let replies = service.send(Submit(vec![create_request()])).await.unwrap();
    let error = replies[0].as_ref().unwrap_err();
    assert_eq!(error.code, 503);
    assert!(
        error
            .message
            .contains("the leader n2 runs an older version"),
        "{error}"
    );
}

#[actix::test]
async fn writes_of_the_leaders_own_actors_are_never_forwarded() {
    tokio::time::pause();
    let net = TestNet::default();
    let mut successor = net.network().listen(&contact(2).address).await.unwrap();
    let (service, _) = service(&net);
    service.send(published(&[1, 2], Some(2))).await.unwrap();
    let replies = service
        .send(SubmitIfLeading(vec![create_request(), create_request()]))
        .await
        .unwrap();
    let reasons = replies.into_iter().map(|reply| reply.unwrap_err().reason);
    assert_eq!(reasons.collect::<Vec<_>>(), ["NotLeader", "NotLeader"]);
    let forwarded = timeout(Duration::from_secs(30), successor.accept()).await;
    assert!(forwarded.is_err());
}

/// The identity that node `number` reports. The node names `leader` as its leader. `members` is empty unless the node
/// is the leader itself.
fn identity(number: u16, leader: u16, members: &[u16]) -> Identity {
    Identity {
        id: PeerId(number.into()),
        contact: contact(number),
        cluster: Some(published(&[1], None).soft_state.cluster),
        leader: Some(peer_address(leader)),
        contacted_by_leader: false,
        is_bootstrapping: false,
        api_addresses: vec![contact(1).api; members.len()],
        peer_addresses: Vec::new(),
        standing: None,
        members: members.iter().map(|n| PeerId((*n).into())).collect(),
    }
}

/// Node 1 knows only the members 2 and 3, which have been replaced. Node 2 refers node 1 to the new leader, node 4. All
/// members report the same API address, so only their ids distinguish them.
#[actix::test]
async fn a_node_learns_of_its_removal_from_the_leader_that_other_nodes_report() {
    tokio::time::pause();
    let cases: [(&str, &[u16], bool); 2] = [
        ("the node was replaced", &[4, 5, 6], true),
        ("the node is still a member", &[1, 4, 5], false),
    ];
    for (case, members, removed) in cases {
        let net = TestNet::default();
        serve_identity(&net, identity(2, 4, &[]));
        serve_identity(&net, identity(4, 4, members));
        let (service, cluster_view) = service(&net);
        service.send(published(&[1, 2, 3], None)).await.unwrap();
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(cluster_view.borrow().is_none(), removed, "{case}");
    }
}

/// A removed node must stop its elections, or it would keep requesting votes from every peer that it ever knew.
#[actix::test]
async fn a_removed_node_asks_for_no_votes() {
    tokio::time::pause();
    let (peer, sent) = recorded_peer();
    let soft_state = published(&[1, 2, 3], None).soft_state;
    let (cluster, id) = (soft_state.cluster, soft_state.id);
    let configuration = Configuration {
        voters: soft_state.configuration.contacts.keys().copied().collect(),
        ..(*soft_state.configuration).clone()
    };
    let bootstrap = Some(configuration);
    peer.send(StartRaft { cluster, bootstrap }).await.unwrap();
    let (service, _) = start_service_with_peer(&TestNet::default(), peer);
    service.send(published(&[1, 2, 3], None)).await.unwrap();
    for removed in [false, true] {
        let removal_check = RemovalChecked {
            cluster,
            id,
            removed,
        };
        service.send(removal_check).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        let before = sent.envelopes.get();
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(sent.envelopes.get() == before, removed);
    }
}

/// A follower's list of members may be out of date.
#[actix::test]
async fn a_followers_answer_does_not_prove_a_removal() {
    tokio::time::pause();
    let net = TestNet::default();
    serve_identity(&net, identity(2, 3, &[]));
    let (service, cluster_view) = service(&net);
    service.send(published(&[1, 2, 3], None)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert!(cluster_view.borrow().is_some());
}

/// A removal from the previous epoch (generation of the cluster) does not apply to the current epoch.
#[actix::test]
async fn a_late_removal_does_not_affect_the_next_epoch() {
    let (service, cluster_view) = service(&TestNet::default());
    let mut current = published(&[1, 2], None);
    current.soft_state.cluster.epoch = 1;
    service.send(current.clone()).await.unwrap();
    for (epoch, keeps_replica) in [(0, true), (1, false)] {
        let cluster = ClusterId {
            epoch,
            ..current.soft_state.cluster
        };
        let (id, removed) = (PeerId(1), true);
        let removal_check = RemovalChecked {
            cluster,
            id,
            removed,
        };
        service.send(removal_check).await.unwrap();
        assert_eq!(cluster_view.borrow().is_some(), keeps_replica);
    }
}

#[test]
fn every_change_of_leadership_is_logged_once() {
    let soft_state = |leader, role, is_leading| SoftState {
        role,
        is_leading,
        ..published(&[1, 2, 3], leader).soft_state
    };
    let steps = [
        (soft_state(None, Role::Follower, false), vec![]),
        (
            soft_state(None, Role::PreCandidate, false),
            vec!["no leader heard; standing for election"],
        ),
        (soft_state(None, Role::Candidate, false), vec![]),
        // An elected node does not count as leading before it has committed an entry of its own term.
        (soft_state(Some(1), Role::Leader, false), vec![]),
        (
            soft_state(Some(1), Role::Leader, true),
            vec!["became leader"],
        ),
        (soft_state(Some(1), Role::Leader, true), vec![]),
        (
            soft_state(Some(2), Role::Follower, false),
            vec!["lost leadership", "following leader n2"],
        ),
        (
            soft_state(Some(3), Role::Follower, false),
            vec!["following leader n3"],
        ),
        (soft_state(Some(3), Role::Follower, false), vec![]),
    ];
    let mut before = None;
    for (now, lines) in steps {
        assert_eq!(
            leadership_log_lines(before.as_ref(), &now),
            lines,
            "{now:?}"
        );
        before = Some(now);
    }
}
