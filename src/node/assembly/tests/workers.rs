//! Tests of workers, which are nodes that run pods without the cluster's secret. An attacker who controls a worker must
//! get only the data of that worker's pods.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use actix::Actor;
use kagero_client::client::Client;
use kagero_epochs::archive::ListedNode;
use kagero_epochs::membership::workers::WorkerService;
use kagero_interfaces::clock::{Clock, SystemClock};
use kagero_interfaces::network::{Network, PeerRole};
use kagero_interfaces::testing::network::TestNet;
use kagero_protocol::blob_sharing::{
    BlobRequest, Grant, Holder, ToAsker, TurnRequest, request_blobs,
};
use kagero_protocol::commit::Commit;
use kagero_protocol::dial::{Connection, dial, dial_node, receive_hello};
use kagero_protocol::images::{ImageCall, PushedImage};
use kagero_protocol::messages::{LogOptions, OpenLog};
use kagero_protocol::recovery::{BeginEpoch, MakePromise, Promise};
use kagero_protocol::standing::{AskBacking, Backing, HandOver};
use kagero_protocol::streams::ToPod;
use kagero_protocol::testing::{contact, peer_address};
use kagero_protocol::wire::{Answer, Call, FromDialler, FromListener, Identity, ToNode};
use kagero_protocol::workers::{
    CertificateRequest, PodCertificateCall, PodName, Topic, TopicRequest,
};
use kagero_raft::{ClusterId, Configuration, PeerId};
use kagero_replica::rpc::{RpcClient, RpcError, RpcRequest};
use kagero_replica::testing::host::{env, eventually, retry_until_ok};
use kagero_resource::cache::nodes::INCARNATION;
use kagero_resource::{ResourceName, Status, Writer};
use kagero_trust::{
    ClusterSecret, JoinRequest, JoinTokenIssuer, TokenScope, WorkerCertificate, WorkerKey,
};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::tests::host::{Host, options};

pub(super) const PODS: &str = "/api/v1/namespaces/default/pods";

pub(super) fn secret() -> ClusterSecret {
    ClusterSecret::parse(&"0123456789abcdef".repeat(2)).unwrap()
}

fn token_scope() -> TokenScope {
    TokenScope {
        token: "spot".to_owned(),
        nodes: vec!["n4".to_owned()],
        labels: BTreeMap::from([("pool".to_owned(), "spot".to_owned())]),
        expires_at: None,
    }
}

/// The certified identity of the worker n4 that [`start_member_and_worker`] starts.
pub(super) fn worker() -> PeerRole {
    worker_identity_with_key(1)
}

/// The certified identity of a process of the worker n4. Each `number` gives a different process, with its own key.
pub(super) fn worker_identity_with_key(number: u8) -> PeerRole {
    let request = JoinRequest {
        node: "n4".to_owned(),
        labels: BTreeMap::new(),
    };
    let now = SystemTime::from(SystemClock::new().wall_time());
    let key = WorkerKey::new([number; 32]);
    let chain = JoinTokenIssuer::new(&secret()).certify(
        (&token_scope(), &request),
        (&key.public, None),
        now,
        [2; 32],
    );
    PeerRole::Worker(Rc::new(
        WorkerCertificate::parse(&chain.unwrap()[0]).unwrap(),
    ))
}

/// Starts a cluster that has one member (n1) and one worker (n4).
pub(super) async fn start_member_and_worker(net: &TestNet) -> (Host, Host) {
    let start = async |number: u16, peer_role: PeerRole| {
        let mut node_env = env(net, number.into());
        node_env.network = net.network_as(peer_role.clone(), &secret());
        let mut options = options(number);
        options.seeds = vec![peer_address(1)];
        options.init = peer_role == PeerRole::Member;
        options.labels = BTreeMap::from([("pool".to_owned(), "database".to_owned())]);
        if peer_role != PeerRole::Member {
            options.pod_cidr = "192.0.2.0/24".to_owned();
        }
        Host::start_in(node_env, options).await
    };
    let member = start(1, PeerRole::Member).await;
    eventually("a leader", || member.is_leading()).await;
    let worker = start(4, worker()).await;
    (member, worker)
}

pub(super) async fn wait_for_worker_node(client: &Client) -> Value {
    retry_until_ok("the worker is ready", async || {
        let node = client.get("/api/v1/nodes/n4").await;
        let node = node.map_err(|error| error.to_string())?;
        let ready = node["status"]["conditions"][0]["status"] == "True";
        ready
            .then_some(node.clone())
            .ok_or_else(|| node.to_string())
    })
    .await
}

/// Creates a pod on a node. All these pods use the same ServiceAccount.
async fn create_pod(client: &Client, name: &str, node: &str) -> PodName {
    let pod = json!({
        "metadata": {"name": name},
        "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}]},
    });
    let created = retry_until_ok("a pod", || client.post(PODS, &pod)).await;
    PodName {
        namespace: "default".to_owned(),
        name: name.to_owned(),
        uid: created["metadata"]["uid"].as_str().unwrap().to_owned(),
    }
}

/// Sends a call to the member n1, and returns the answer.
pub(super) async fn ask_member(network: &dyn Network, call: Call) -> Result<Answer, Status> {
    let (outbox, mut inbox) = dial(network, &peer_address(1), None).await.unwrap();
    outbox.send(&FromDialler::Call { id: 1, call }).unwrap();
    match inbox.next().await {
        Some(Ok(FromListener::Answer { answer, .. })) => answer,
        other => panic!("{other:?}"),
    }
}

/// The names of an enum's variants. They are parsed from the error that serde returns for an unknown variant.
fn variant_names<T: serde::de::DeserializeOwned>() -> BTreeSet<String> {
    let error = serde_json::from_value::<T>(json!("?")).err().unwrap();
    let error = error.to_string();
    let (_, names) = error.split_once("expected one of ").unwrap();
    let names = names.split('`').skip(1).step_by(2);
    names.map(str::to_owned).collect()
}

fn variant_name(value: &impl serde::Serialize) -> String {
    match serde_json::to_value(value).unwrap() {
        Value::String(name) => name,
        Value::Object(fields) => fields.into_iter().next().unwrap().0,
        other => panic!("{other}"),
    }
}

fn pod_certificate_call(pod: PodName) -> Call {
    let (source, stub) = (0, bytes::Bytes::new());
    Call::GetPodCertificate(Box::new(PodCertificateCall { pod, source, stub }))
}

/// One example of every call, with the status code that a worker should get. The code 0 means success. `foreign_pod` is
/// a pod of another node.
fn calls_with_expected_codes(foreign_pod: PodName) -> Vec<(Call, u16)> {
    let cluster = ClusterId { id: 1, epoch: 1 };
    let certificate = |node: &str| {
        Call::GetCertificate(Box::new(CertificateRequest {
            token: "none".to_owned(),
            join_request: JoinRequest {
                node: node.to_owned(),
                labels: BTreeMap::new(),
            },
            public_key: WorkerKey::new([1; 32]).public.into(),
        }))
    };
    let join = |number: u16| Call::Join {
        id: PeerId(9),
        contact: contact(number),
        is_rejoin: false,
        forward: true,
    };
    let promise = Promise {
        epoch: 2,
        winner: PeerId(4),
    };
    let make_promise = MakePromise {
        cluster: 1,
        promise,
        to: None,
    };
    let begin = BeginEpoch {
        cluster,
        term: 9,
        survivors: BTreeMap::new(),
        record: Vec::new(),
    };
    let commit = Commit {
        term: 1,
        time_ms: 0,
        retry_planned_at: None,
        transactions: Vec::new(),
    };
    let image = PushedImage {
        image: "app:1".to_owned(),
        digest: kagero_images::Digest::of(b""),
        blobs: String::new(),
        node: "n4".to_owned(),
    };
    let ask_backing = AskBacking {
        to: PeerId(1),
        replaces: None,
        backing: Backing {
            epoch: 2,
            founder: PeerId(4),
            node: ListedNode::default(),
        },
    };
    let hand_over = HandOver {
        stopping: BTreeSet::new(),
        voters: BTreeSet::new(),
    };
    let secrets = ResourceName::new("", "v1", "secrets");
    let write =
        Writer { user: "admin" }.create(secrets, "default", json!({"metadata": {"name": "a"}}));
    vec![
        (Call::GetIdentity, 0),
        (Call::Write(Box::new(write)), 403),
        (Call::Back(Box::new(ask_backing)), 403),
        (Call::HandOver(hand_over), 403),
        (certificate("n4"), 0),
        (certificate("n1"), 403),
        (join(1), 403),
        (pod_certificate_call(foreign_pod.clone()), 404),
        (Call::GetTokens(foreign_pod), 404),
        (
            Call::Bootstrap {
                cluster,
                configuration: Configuration::default(),
            },
            403,
        ),
        (Call::Commit(Box::new(commit)), 403),
        (Call::Image(ImageCall::Resolve("app:1".to_owned())), 404),
        (Call::Image(ImageCall::Tag(image)), 403),
        (Call::GetClusterStatus, 403),
        (Call::GetUsage, 403),
        (
            Call::GetHistory {
                of: PeerId(1),
                after: 0,
            },
            403,
        ),
        (Call::GetRecoveryReport, 403),
        (Call::Promise(make_promise), 403),
        (Call::BeginEpoch(begin), 403),
    ]
}

/// One example of every frame except `Call`, and whether a worker should get an answer to that frame.
fn frames_with_expected_answers() -> Vec<(FromDialler, bool)> {
    let log = OpenLog {
        node: "n1".to_owned(),
        namespace: "default".to_owned(),
        pod: "other".to_owned(),
        uid: "u".to_owned(),
        container: "c".to_owned(),
        options: LogOptions::default(),
    };
    let open = ToNode::Open {
        cluster: ClusterId { id: 1, epoch: 9 },
        term: 9,
        to: PeerId(1),
        leader: String::new(),
        pod_range: None,
    };
    let topic = TopicRequest {
        topic: Topic::Volumes,
        node: "n1".to_owned(),
        cluster: 1,
    };
    vec![
        (FromDialler::Subscribe(topic), false),
        (FromDialler::Raft(Vec::new()), false),
        (FromDialler::Session(open), false),
        (FromDialler::ReadLog(log), false),
        (FromDialler::LogAck(1), false),
        (FromDialler::Stream(ToPod::InputEnded), false),
        (FromDialler::WatchState, true),
    ]
}

async fn is_answered((outbox, mut inbox): Connection, frame: &FromDialler) -> bool {
    outbox.send(frame).unwrap();
    matches!(inbox.next().await, Some(Ok(_)))
}

#[actix::test]
async fn a_compromised_worker_reads_only_what_its_pods_may_read() {
    tokio::time::pause();
    let net = TestNet::default();
    let (member, _worker) = start_member_and_worker(&net).await;
    let client = member.client(&net);
    let node = wait_for_worker_node(&client).await;
    assert_eq!(
        node["metadata"]["labels"]["pool"], "spot",
        "the label should come from the join token"
    );
    let (own, other) = (
        create_pod(&client, "own", "n4").await,
        create_pod(&client, "other", "n1").await,
    );
    let attacker = net.network_as(worker(), &secret());
    let Ok(Answer::Tokens(tokens)) = ask_member(&*attacker, Call::GetTokens(own)).await else {
        panic!("a worker must get its own pod's tokens");
    };
    assert_eq!(tokens.len(), 1);
    let calls = calls_with_expected_codes(other);
    let tested: BTreeSet<_> = calls.iter().map(|(call, _)| variant_name(call)).collect();
    assert_eq!(
        tested,
        variant_names::<Call>(),
        "every call should be tested"
    );
    for (call, expected) in calls {
        let answer = ask_member(&*attacker, call.clone()).await;
        let code = answer.as_ref().map_or_else(|status| status.code, |_| 0);
        assert_eq!(code, expected, "{call:?}: {answer:?}");
        let unauthenticated = net.network_as(PeerRole::Unauthenticated, &secret());
        let answer = ask_member(&*unauthenticated, call.clone()).await;
        assert_eq!(answer.unwrap_err().code, 403, "{call:?}");
    }
    let frames = frames_with_expected_answers();
    let tested = frames.iter().map(|(frame, _)| variant_name(frame));
    let tested: BTreeSet<_> = tested.chain(["Call".to_owned()]).collect();
    assert_eq!(
        tested,
        variant_names::<FromDialler>(),
        "every frame should be tested"
    );
    for (frame, expected) in frames {
        let connection = dial(&*attacker, &peer_address(1), None).await.unwrap();
        assert_eq!(is_answered(connection, &frame).await, expected, "{frame:?}");
    }
}

#[actix::test]
async fn a_worker_reads_no_cache_itself_and_announces_blobs_only_as_itself() {
    tokio::time::pause();
    let net = TestNet::default();
    let (member, _worker) = start_member_and_worker(&net).await;
    wait_for_worker_node(&member.client(&net)).await;
    let ask = async |role, request| {
        let (network, address) = (net.network_as(role, &secret()), peer_address(1));
        let (_outbox, mut inbox) = request_blobs(&*network, &address, request).await.ok()?;
        inbox.next().await?.ok()
    };
    let holder = |node: &str, address: &str| Holder {
        node: node.to_owned(),
        address: address.to_owned(),
    };
    let blob = kagero_images::Digest::of(b"layer");
    let read = BlobRequest::Read(blob.clone());
    let announce = BlobRequest::Announce(holder("n1", "127.0.0.1:22"), vec![blob.clone()]);
    let turn = BlobRequest::Turn(TurnRequest {
        asker: holder("n2", &peer_address(2)),
        registry: "https://a.example".to_owned(),
        blob,
        size: 5,
        failed_holder: None,
    });
    for (role, request, is_answered) in [
        (PeerRole::Member, &read, true),
        (worker(), &read, false),
        (PeerRole::Unauthenticated, &turn, false),
        (worker_identity_with_key(2), &announce, false),
        (worker(), &announce, true),
    ] {
        let answer = ask(role.clone(), request.clone()).await;
        assert_eq!(answer.is_some(), is_answered, "{role:?}: {request:?}");
    }
    let Some(ToAsker::Grant(Grant::Neighbour { holder: named, .. })) =
        ask(PeerRole::Member, turn).await
    else {
        panic!("the worker's announcement should count");
    };
    assert_eq!(named, holder("n4", &peer_address(4)));
}

/// An attacker has a join token that is valid for the worker's node name, and pretends to be the worker's machine.
#[actix::test]
async fn a_stolen_token_gives_no_access_to_a_living_workers_data() {
    tokio::time::pause();
    let net = TestNet::default();
    let (member, worker) = start_member_and_worker(&net).await;
    let client = member.client(&net);
    wait_for_worker_node(&client).await;
    let own = create_pod(&client, "own", "n4").await;
    let attacker = net.network_as(worker_identity_with_key(2), &secret());
    let refused = ask_member(&*attacker, Call::GetTokens(own))
        .await
        .unwrap_err();
    assert_eq!(refused.code, 404, "expected no tokens: {refused:?}");
    let renewal = Call::GetCertificate(Box::new(CertificateRequest {
        token: "none".to_owned(),
        join_request: JoinRequest {
            node: "n4".to_owned(),
            labels: BTreeMap::new(),
        },
        public_key: WorkerKey::new([3; 32]).public.into(),
    }));
    let refused = ask_member(&*attacker, renewal).await.unwrap_err();
    assert_eq!(refused.code, 403, "expected no renewal: {refused:?}");
    let worker_id = || worker.node.id.to_string();
    for (number, address) in [(5, peer_address(4)), (6, peer_address(6))] {
        let mut node_env = env(&net, number.into());
        node_env.network = net.network_as(worker_identity_with_key(2), &secret());
        let mut options = options(number);
        (options.name, options.machine_id) = ("n4".to_owned(), "machine-4".to_owned());
        (options.seeds, options.advertise) = (vec![peer_address(1)], Some(address.clone()));
        options.pod_cidr = "192.0.2.0/24".to_owned();
        let _attacker = Host::start_in(node_env, options).await;
        for _ in 0..20 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let node = client.get("/api/v1/nodes/n4").await.unwrap();
            let registered_process_id = &node["metadata"]["annotations"][INCARNATION];
            assert_eq!(
                *registered_process_id,
                worker_id(),
                "an attacker at {address} took the name"
            );
        }
    }
    assert_eq!(*worker.node.exit_reason.borrow(), None);
}

/// If a worker could choose the IP range of its pods, the other nodes would send all packets for that range to the
/// worker.
#[actix::test]
async fn a_worker_does_not_choose_the_range_of_its_pods() {
    tokio::time::pause();
    let net = TestNet::default();
    let (member, _worker) = start_member_and_worker(&net).await;
    let node = wait_for_worker_node(&member.client(&net)).await;
    let range = node["spec"]["podCIDR"].as_str().unwrap();
    assert!(range.starts_with("10.42."), "{range}");
}

#[actix::test]
async fn revoked_worker_is_cut_off_within_seconds() {
    tokio::time::pause();
    let net = TestNet::default();
    let (member, _worker) = start_member_and_worker(&net).await;
    let client = member.client(&net);
    wait_for_worker_node(&client).await;
    let attacker = net.network_as(worker(), &secret());
    let (outbox, mut inbox) = dial(&*attacker, &peer_address(1), None).await.unwrap();
    outbox.send(&FromDialler::WatchState).unwrap();
    assert!(matches!(
        inbox.next().await,
        Some(Ok(FromListener::StateUpdate(_)))
    ));
    let revocation = json!({"metadata": {"name": "kagero-revoked"}, "data": {"tokens": "spot"}});
    let config_maps = "/api/v1/namespaces/kube-system/configmaps";
    retry_until_ok("the revocation", || client.post(config_maps, &revocation)).await;
    let until_closed = async { while let Some(Ok(_)) = inbox.next().await {} };
    timeout(Duration::from_secs(5), until_closed).await.unwrap();
    assert_eq!(
        ask_member(&*attacker, Call::GetIdentity)
            .await
            .unwrap_err()
            .code,
        403
    );
    let renewal = CertificateRequest {
        token: JoinTokenIssuer::new(&secret()).sign(&token_scope()),
        join_request: JoinRequest {
            node: "n4".to_owned(),
            labels: BTreeMap::new(),
        },
        public_key: WorkerKey::new([1; 32]).public.into(),
    };
    let unauthenticated = net.network_as(PeerRole::Unauthenticated, &secret());
    let refused = ask_member(&*unauthenticated, Call::GetCertificate(Box::new(renewal))).await;
    assert!(refused.unwrap_err().message.contains("was revoked"));
}

#[actix::test]
async fn a_large_frame_from_an_unauthenticated_client_is_not_read() {
    tokio::time::pause();
    let net = TestNet::default();
    let _hosts = start_member_and_worker(&net).await;
    let unauthenticated = net.network_as(PeerRole::Unauthenticated, &secret());
    let (outbox, mut inbox) = dial(&*unauthenticated, &peer_address(1), None)
        .await
        .unwrap();
    let call = Call::GetTokens(PodName {
        namespace: "a".repeat(40 << 10),
        name: String::new(),
        uid: String::new(),
    });
    outbox.send(&FromDialler::Call { id: 1, call }).unwrap();
    let answer = inbox.next().await;
    assert!(!matches!(answer, Some(Ok(_))), "{answer:?}");
}

/// If the leader did not check who answers at an address, a worker could register a member's address. The leader would
/// then send the worker's list of pods to that member, and the member would stop its own pods.
#[actix::test]
async fn dialling_a_node_checks_its_registered_identity() {
    tokio::time::pause();
    let net = TestNet::default();
    let _hosts = start_member_and_worker(&net).await;
    let leader = net.network_as(PeerRole::Member, &secret());
    for (machine, name, token, should_connect) in [
        (1, "n1", None, true),
        (4, "n4", Some("spot"), true),
        (1, "n4", Some("spot"), false),
        (4, "n4", Some("another"), false),
        (4, "n4", None, false),
    ] {
        let dialled = dial_node(&*leader, &peer_address(machine), name, token).await;
        assert_eq!(
            dialled.is_ok(),
            should_connect,
            "{name} with {token:?} at machine {machine}"
        );
    }
}

#[test]
fn oversized_contact_data_from_a_worker_is_rejected() {
    let mut worker_contact = contact(4);
    assert!(WorkerService::trusted_contact(&worker(), worker_contact.clone(), &contact(1)).is_ok());
    worker_contact.boot_id = "a".repeat(1 << 20);
    assert!(WorkerService::trusted_contact(&worker(), worker_contact, &contact(1)).is_err());
}

/// A new cluster's first Raft configuration is built from the answers of the seeds (the founding nodes). A worker may
/// listen at a seed's address, so a worker's answer must not be trusted.
#[test]
fn a_worker_cannot_make_itself_a_voter_or_set_the_state_quota() {
    let mut contact = contact(4);
    (contact.may_vote, contact.state_quota) = (true, 1);
    let answer = Answer::Identity(Identity {
        id: PeerId(4),
        contact,
        cluster: None,
        leader: None,
        members: Vec::new(),
        contacted_by_leader: false,
        is_bootstrapping: false,
        api_addresses: Vec::new(),
        peer_addresses: Vec::new(),
        standing: None,
    });
    let Some(Answer::Identity(identity)) = answer.trusted_part(&worker()) else {
        panic!("the worker's own name must be accepted");
    };
    assert_eq!(
        (identity.contact.may_vote, identity.contact.state_quota),
        (false, 0)
    );
}

#[actix::test]
async fn a_worker_that_sends_an_unrequested_answer_is_disconnected() {
    tokio::time::pause();
    let (net, address) = (TestNet::default(), peer_address(4));
    let network = net.network_as(worker(), &secret());
    let mut listener = network.listen(&address).await.unwrap();
    let client = RpcClient::new(net.network_as(PeerRole::Member, &secret())).start();
    let response = client.send(RpcRequest {
        address,
        call: Call::GetIdentity,
        deadline: Instant::now() + Duration::from_secs(60),
    });
    let unrequested_answer = async {
        let connection = receive_hello(listener.accept().await.unwrap().0)
            .await
            .unwrap();
        let answer = Ok(Answer::Bootstrapped);
        let sent = connection
            .outbox
            .send(&FromListener::Answer { id: 999, answer });
        sent.unwrap();
        connection
    };
    let (response, _open_connection) = tokio::join!(
        timeout(Duration::from_secs(2), response),
        unrequested_answer
    );
    assert!(matches!(response, Ok(Ok(Err(RpcError::Lost(_))))));
}
