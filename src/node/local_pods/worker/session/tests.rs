//! Tests of a node's session with the leader: which leaders the node accepts, and which messages it sends to them.
//!
//! An *epoch* is a generation of the cluster; a recovery begins a new one. *Held* pods are pods from an earlier epoch
//! that the node still has. A *description* is the node's reply to a poll.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use kagero_agent::NodeInfo;
use kagero_epochs::membership::joiner::JoinerConfig;
use kagero_interfaces::checkpoint::{Checkpoint, MemoryCheckpoint, NoCheckpoint};
use kagero_interfaces::clock::SystemClock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::runtime::IdleRuntime;
use kagero_protocol::testing::contact;
use kagero_replica::rpc::RpcClient;
use kagero_replica::testing::peer::silent_peer;
use kagero_resource::ObjectKey;
use kagero_resource::cache::reads::ReadTarget;

use super::*;
use crate::worker::agent::LeaseStore;

const OWN_ID: PeerId = PeerId(1);

/// Starts the node's side of a session. The node's container engine answers after `delay`.
fn session(delay: &Rc<Cell<Duration>>) -> Addr<LeaderSession> {
    session_and_agent(delay).0
}

fn session_and_agent(delay: &Rc<Cell<Duration>>) -> (Addr<LeaderSession>, Addr<NodeAgent>) {
    session_with_checkpoint(delay, Rc::new(NoCheckpoint))
}

fn session_with_checkpoint(
    delay: &Rc<Cell<Duration>>,
    checkpoint: Rc<dyn Checkpoint>,
) -> (Addr<LeaderSession>, Addr<NodeAgent>) {
    let entropy = Entropy::from_seed(1);
    let joiner_config = JoinerConfig {
        id: OWN_ID,
        contact: contact(1),
        seeds: Vec::new(),
        init: false,
        voters_wanted: 1,
    };
    let rpc_client = RpcClient::new(TestNet::default().network()).start();
    let peer = silent_peer().recipient();
    let joiner = Joiner::new(joiner_config, rpc_client, peer, entropy.clone()).start();
    let info = NodeInfo {
        name: "n1".into(),
        addresses: Vec::new(),
        cpu_millis: 1,
        memory_bytes: 1,
        pods_max: 110,
        runtime: "idle",
        services: kagero_agent::ServiceLinks::default(),
    };
    let runtime = Rc::new(IdleRuntime::new(delay.clone()));
    let mut started_agent = None;
    let session = LeaderSession::create(|ctx| {
        let (reports, clock) = (ctx.address().recipient(), Rc::new(SystemClock::new()));
        let agent = NodeAgent::new(info, runtime, clock.clone(), entropy, reports);
        let lease_store = LeaseStore::new(checkpoint, "boot".to_owned());
        let agent = agent.with_leases(lease_store).start();
        started_agent = Some(agent.clone());
        LeaderSession::new(OWN_ID, clock, agent, joiner)
    });
    (session, started_agent.unwrap())
}

/// Opens a session to the node process `to`, as a leader of epoch 0. Returns the session's id, and a receiver for the
/// node's messages.
async fn open(
    session: &Addr<LeaderSession>,
    cluster: u64,
    term: Term,
    to: PeerId,
) -> (SessionId, mpsc::Receiver<ToLeader>) {
    let cluster = ClusterId {
        id: cluster,
        epoch: 0,
    };
    open_with_cluster(session, cluster, term, to).await
}

async fn open_with_cluster(
    session: &Addr<LeaderSession>,
    cluster: ClusterId,
    term: Term,
    to: PeerId,
) -> (SessionId, mpsc::Receiver<ToLeader>) {
    let (outbox, from_node) = mpsc::channel(OUTBOX_CAPACITY);
    let opened = SessionOpened {
        pod_range: None,
        leader: String::new(),
        cluster,
        term,
        to,
        outbox,
    };
    (session.send(opened).await.unwrap(), from_node)
}

#[actix::test]
async fn only_the_newest_leader_of_the_nodes_cluster_is_accepted() {
    tokio::time::pause();
    let session = session(&Rc::default());
    // Each case has a name, the cluster's id, the term, the addressed process, and whether the node accepts it.
    let cases = [
        ("the first leader", 1, 5, OWN_ID, true),
        ("an older leader", 1, 4, OWN_ID, false),
        ("for another process", 1, 6, PeerId(2), false),
        ("from another cluster", 2, 6, OWN_ID, false),
        ("the same leader again", 1, 5, OWN_ID, true),
        ("a newer leader", 1, 6, OWN_ID, true),
    ];
    for (case, cluster, term, to, is_accepted) in cases {
        let (_, mut from_node) = open(&session, cluster, term, to).await;
        let answer = from_node.recv().await;
        assert_eq!(
            matches!(answer, Some(ToLeader::Opened(_))),
            is_accepted,
            "{case}"
        );
        if !is_accepted {
            assert!(matches!(answer, Some(ToLeader::Refused(_))), "{case}");
            assert!(
                from_node.recv().await.is_none(),
                "{case}: the connection should end"
            );
        }
    }
}

/// A leader of a later epoch wins over a leader of an earlier epoch, even if the earlier leader has a higher term.
#[actix::test]
async fn a_later_epoch_is_accepted_and_an_earlier_epoch_is_refused() {
    tokio::time::pause();
    let session = session(&Rc::default());
    let cases = [(0, 9, true), (1, 2, true), (0, 99, false), (1, 1, false)];
    for (epoch, term, is_accepted) in cases {
        let cluster = ClusterId { id: 1, epoch };
        let (_, mut from_node) = open_with_cluster(&session, cluster, term, OWN_ID).await;
        let answer = from_node.recv().await;
        let opened = matches!(answer, Some(ToLeader::Opened(_)));
        assert_eq!(opened, is_accepted, "epoch {epoch}, term {term}");
    }
}

/// The agent's report about a pod. `gone` means that the pod was deleted and its containers are removed.
fn report(uid: &str, gone: bool) -> PodReport {
    PodReport {
        namespace: "default".into(),
        name: uid.into(),
        uid: uid.into(),
        status: format!("status of {uid}").into(),
        gone,
    }
}

fn assignment(uid: &str) -> WirePod {
    WirePod {
        uid: uid.into(),
        pod: format!("pod {uid}").into(),
        never_ran: false,
        signature: bytes::Bytes::new(),
    }
}

/// Opens a session as a leader of `epoch`. Returns the session's id, and the held pods that the node reports.
async fn open_and_read_held(
    session: &Addr<LeaderSession>,
    epoch: u64,
) -> (SessionId, Vec<HeldPod>) {
    let cluster = ClusterId { id: 1, epoch };
    let (session_id, mut from_node) = open_with_cluster(session, cluster, 1, OWN_ID).await;
    let mut held = Vec::new();
    loop {
        match from_node.recv().await {
            Some(ToLeader::HeldPods(pods)) => held.extend(pods),
            Some(ToLeader::Opened(_)) => return (session_id, held),
            other => panic!("{other:?}"),
        }
    }
}

/// A message in which a leader assigns its full set of pods.
fn assign(session_id: SessionId, uids: &[&str]) -> ReceivedFromLeader {
    ReceivedFromLeader {
        session_id,
        message: ToNode::Assign {
            full: true,
            upsert: uids.iter().map(|uid| assignment(uid)).collect(),
            remove: Vec::new(),
        },
    }
}

/// A later epoch may begin with a state from before a pod was deleted. In that epoch, the pod still exists.
#[actix::test]
async fn an_old_gone_report_is_not_sent_to_a_later_epoch() {
    tokio::time::pause();
    for (epoch, expect_gone) in [(0, true), (1, false)] {
        let session = session(&Rc::default());
        let (session_id, _) = open_and_read_held(&session, 0).await;
        session
            .send(assign(session_id, &["a", "gone"]))
            .await
            .unwrap();
        let reports = vec![report("a", false), report("gone", true)];
        session.send(PodReports(reports)).await.unwrap();
        let cluster = ClusterId { id: 1, epoch };
        let (session_id, mut from_node) = open_with_cluster(&session, cluster, 2, OWN_ID).await;
        session
            .send(assign(session_id, &["a", "gone"]))
            .await
            .unwrap();
        let sent_reports: Vec<PodReport> = loop {
            match from_node.recv().await {
                Some(ToLeader::Reports(reports)) => break reports,
                Some(ToLeader::Opened(_) | ToLeader::HeldPods(_)) => {}
                other => panic!("{other:?}"),
            }
        };
        let gone = sent_reports.iter().any(|report| report.gone);
        assert_eq!(gone, expect_gone, "epoch {epoch}: {sent_reports:?}");
    }
}

/// A recovered store may lack pods that this node runs. The node reports these "held" pods to every leader of the new
/// epoch, until a leader has sent an assignment.
#[actix::test]
async fn held_pods_are_reported_until_the_later_epoch_sends_an_assignment() {
    tokio::time::pause();
    let session = session(&Rc::default());
    let (session_id, held) = open_and_read_held(&session, 0).await;
    assert!(held.is_empty());
    session
        .send(assign(session_id, &["a", "b", "gone"]))
        .await
        .unwrap();
    let reports = vec![report("a", false), report("gone", true)];
    session.send(PodReports(reports)).await.unwrap();
    let (_, held) = open_and_read_held(&session, 0).await;
    assert!(held.is_empty(), "expected no held pods in the same epoch");
    for _ in 0..2 {
        let (_, held) = open_and_read_held(&session, 1).await;
        let expected = HeldPod {
            uid: "a".into(),
            pod: "pod a".into(),
            status: "status of a".into(),
            signature: bytes::Bytes::new(),
        };
        assert_eq!(
            held,
            [expected],
            "a pod that is gone or has no report should not be held"
        );
    }
    let (session_id, _) = open_and_read_held(&session, 1).await;
    session.send(assign(session_id, &["a"])).await.unwrap();
    let (_, held) = open_and_read_held(&session, 1).await;
    assert!(held.is_empty());
}

/// If the agent refuses an assignment, the leader still assumes that the node has the pods. So the node ends the
/// session, which makes the leader send all pods again.
#[actix::test]
async fn a_refused_assignment_ends_the_session_and_is_not_recorded() {
    tokio::time::pause();
    let (session, agent) = session_and_agent(&Rc::default());
    let assign = |term| AssignPods {
        epoch: 0,
        term,
        full: true,
        maps: Vec::new(),
        upsert: vec![assignment("a")],
        remove: Vec::new(),
    };
    agent.send(assign(2)).await.unwrap().unwrap();
    // The agent has seen term 2, so it refuses the following assignment from term 1.
    let (session_id, mut from_node) = open(&session, 1, 1, OWN_ID).await;
    assert!(matches!(from_node.recv().await, Some(ToLeader::Opened(_))));
    let AssignPods {
        full,
        upsert,
        remove,
        ..
    } = assign(1);
    let message = ToNode::Assign {
        full,
        upsert,
        remove,
    };
    session
        .send(ReceivedFromLeader {
            session_id,
            message,
        })
        .await
        .unwrap();
    session
        .send(PodReports(vec![report("a", false)]))
        .await
        .unwrap();
    assert!(
        from_node.recv().await.is_none(),
        "the connection should end"
    );
    let (_, held) = open_and_read_held(&session, 1).await;
    assert!(held.is_empty(), "refused pods should not be held");
}

#[actix::test]
async fn an_assignment_with_too_many_pods_ends_the_session() {
    tokio::time::pause();
    let session = session(&Rc::default());
    let (session_id, mut from_node) = open(&session, 1, 1, OWN_ID).await;
    assert!(matches!(from_node.recv().await, Some(ToLeader::Opened(_))));
    for _ in 0..=PODS_MAX / 1_000 {
        let message = ToNode::AssignPart(vec![assignment("a"); 1_000]);
        session
            .send(ReceivedFromLeader {
                session_id,
                message,
            })
            .await
            .unwrap();
    }
    assert!(from_node.recv().await.is_none());
}

#[actix::test]
async fn a_new_session_closes_the_connection_of_the_old_session() {
    tokio::time::pause();
    let session = session(&Rc::default());
    let (_, mut older) = open(&session, 1, 1, OWN_ID).await;
    assert!(matches!(older.recv().await, Some(ToLeader::Opened(_))));
    let (_, mut newer) = open(&session, 1, 1, OWN_ID).await;
    assert!(matches!(newer.recv().await, Some(ToLeader::Opened(_))));
    assert!(older.recv().await.is_none());
}

#[actix::test]
async fn a_delayed_description_does_not_arrive_after_a_newer_one() {
    tokio::time::pause();
    let delay = Rc::new(Cell::new(Duration::ZERO));
    let session = session(&delay);
    let (session_id, mut from_node) = open(&session, 1, 1, OWN_ID).await;
    assert!(matches!(from_node.recv().await, Some(ToLeader::Opened(_))));
    let poll = || ReceivedFromLeader {
        session_id,
        message: ToNode::Poll,
    };
    // The first request hangs until the agent's timeout. The engine would answer later requests at once.
    delay.set(Duration::from_secs(3_600));
    session.send(poll()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    delay.set(Duration::ZERO);
    session.send(poll()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    session.send(poll()).await.unwrap();
    let mut has_problem = Vec::new();
    tokio::time::sleep(Duration::from_secs(10)).await;
    while let Ok(ToLeader::Alive(description)) = from_node.try_recv() {
        has_problem.push(description.problem.is_some());
    }
    assert_eq!(has_problem, [true, false]);
}

#[actix::test]
async fn every_leader_receives_a_termination_notice_and_its_withdrawal() {
    tokio::time::pause();
    let session = session(&Rc::default());
    let deadline = Instant::now() + Duration::from_secs(30);
    session
        .send(TerminationNotice(Some(deadline)))
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    for term in 1..=2 {
        let (_, mut from_node) = open(&session, 1, term, OWN_ID).await;
        match from_node.recv().await {
            Some(ToLeader::TerminationNotice(Some(millis))) => {
                assert!(millis.abs_diff(20_000) < 100, "{millis}");
            }
            other => panic!("{other:?}"),
        }
    }
    let (_, mut from_node) = open(&session, 1, 3, OWN_ID).await;
    assert!(matches!(
        from_node.recv().await,
        Some(ToLeader::TerminationNotice(Some(_)))
    ));
    assert!(matches!(from_node.recv().await, Some(ToLeader::Opened(_))));
    session.send(TerminationNotice(None)).await.unwrap();
    assert!(matches!(
        from_node.recv().await,
        Some(ToLeader::TerminationNotice(None))
    ));
    let (_, mut from_node) = open(&session, 1, 4, OWN_ID).await;
    assert!(matches!(
        from_node.recv().await,
        Some(ToLeader::TerminationNotice(None))
    ));
}

/// A lease is a temporary permission to run a StatefulSet's pod. The leader grants it by acknowledging a description,
/// and that acknowledgement may arrive very late. The node must stop the pod before the leader starts it on another
/// node. So the node counts the lease from the moment at which it sent the description.
#[actix::test]
async fn a_lease_starts_when_the_description_is_sent_not_when_it_is_acknowledged() {
    tokio::time::pause();
    // The agent saves each valid lease here.
    let checkpoint = Rc::new(MemoryCheckpoint::default());
    let (session, _) = session_with_checkpoint(&Rc::default(), checkpoint.clone());
    let (session_id, mut from_node) = open(&session, 1, 1, OWN_ID).await;
    let deliver = async |message| {
        let received = ReceivedFromLeader {
            session_id,
            message,
        };
        session.send(received).await.unwrap();
    };
    let description_number = |reply| match reply {
        Some(ToLeader::Opened(node) | ToLeader::Alive(node)) => node.number,
        other => panic!("{other:?}"),
    };
    let owner =
        r#"{"apiVersion":"apps/v1","kind":"StatefulSet","name":"db","uid":"s","controller":true}"#;
    let meta =
        format!(r#"{{"name":"db-0","namespace":"default","uid":"u","ownerReferences":[{owner}]}}"#);
    let pod = format!(r#"{{"metadata":{meta},"spec":{{"containers":[{{"name":"c"}}]}}}}"#);
    let unique_pod = WirePod {
        pod: pod.into(),
        ..assignment("u")
    };
    deliver(ToNode::Assign {
        full: true,
        upsert: vec![unique_pod],
        remove: Vec::new(),
    })
    .await;
    let first = description_number(from_node.recv().await);
    tokio::time::sleep(LEASE + Duration::from_secs(1)).await;
    let start = true;
    let late_lease = ToNode::Lease {
        number: first,
        start,
    };
    deliver(late_lease).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(checkpoint.get(), None, "an expired lease was saved");
    deliver(ToNode::Poll).await;
    let second = loop {
        if let Some(ToLeader::Alive(node)) = from_node.recv().await {
            break node.number;
        }
    };
    let unknown_lease = ToNode::Lease {
        number: second + 1,
        start,
    };
    deliver(unknown_lease).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(checkpoint.get(), None, "an unknown lease was saved");
    deliver(ToNode::Poll).await;
    let third = loop {
        if let Some(ToLeader::Alive(node)) = from_node.recv().await {
            break node.number;
        }
    };
    deliver(ToNode::Lease {
        number: third,
        start,
    })
    .await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(checkpoint.get().is_some());
}

/// Polls must be answered, because a leader that receives nothing for 8 s closes the session and sends the same
/// assignment again.
#[actix::test]
async fn polls_are_answered_but_other_messages_wait_while_an_assignment_is_decoded() {
    let (session, _) = session_with_checkpoint(&Rc::default(), Rc::new(NoCheckpoint));
    let (session_id, mut from_node) = open(&session, 1, 1, OWN_ID).await;
    assert!(matches!(from_node.recv().await, Some(ToLeader::Opened(_))));
    let deliver = async |message| {
        let received = ReceivedFromLeader {
            session_id,
            message,
        };
        session.send(received).await.unwrap();
    };
    let pod = |uid: &str| {
        WirePod {
        pod: format!(
            r#"{{"metadata":{{"name":"{uid}","uid":"{uid}"}},"spec":{{"containers":[{{"name":"c"}}]}}}}"#
        )
        .into(),
        ..assignment(uid)
    }
    };
    let map = |number: u32| WireMap {
        target: ReadTarget::ConfigMap(ObjectKey::new("default", number.to_string())),
        object: Some("{}".into()),
    };
    deliver(ToNode::Maps((0..100).map(map).collect())).await;
    let assign = |full, uid| ToNode::Assign {
        full,
        upsert: vec![pod(uid)],
        remove: Vec::new(),
    };
    deliver(assign(true, "a")).await;
    // If this partial assignment overtook the full assignment, the agent would refuse it, and the session would close.
    deliver(assign(false, "b")).await;
    let mut active_counts = Vec::new();
    while active_counts.last() != Some(&2) {
        deliver(ToNode::Poll).await;
        match from_node.recv().await {
            Some(ToLeader::Alive(node)) => active_counts.push(node.active_pods),
            Some(ToLeader::Reports(_)) => {}
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(
        active_counts[0], 0,
        "a poll should be answered during decoding"
    );
}
