//! Tests of requests whose client disconnects.

use super::window::{LARGE_BYTES, follower, write_of};
use super::*;

fn answer_committed(node: &AcceptedConnection, id: u64, revision: Revision) {
    let answer = Ok(Answer::Committed(vec![Ok(Outcome::Committed { revision })]));
    (node.outbox.send(&FromListener::Answer { id, answer })).unwrap();
}

/// Regression test: abandoned writes went on, but the API's limits no longer counted them.
#[actix::test]
async fn a_cancelled_write_is_dropped_unless_it_is_in_the_commit_window() {
    let (service, mut node) = follower().await;
    let clients: Vec<_> = (0..20)
        .map(|_| service.send(write_of("gone", LARGE_BYTES)))
        .collect();
    let sent = calls_until_silence(&mut node).await;
    assert_eq!(sent.len(), 8);
    drop(clients);
    service.do_send(write_of("next", LARGE_BYTES));
    let further = calls_until_silence(&mut node).await;
    assert!(further.is_empty(), "the sent writes still fill the window");
    for id in sent {
        answer_committed(&node, id, 1);
    }
    assert_eq!(calls_until_silence(&mut node).await.len(), 1);
}

/// Otherwise a client could exceed a kind's limit by disconnecting after each write.
#[actix::test]
async fn a_write_queued_behind_a_cancelled_one_waits_until_that_is_applied() {
    let (service, mut node) = follower().await;
    let create = |name: &str| {
        Submit(vec![Request {
            resource: ResourceName::new("scheduling.k8s.io", "v1", "priorityclasses"),
            verb: Verb::Create(serde_json::json!({"metadata": {"name": name}, "value": 1})),
            ..create_request()
        }])
    };
    let client = service.send(create("a"));
    let sent = calls_until_silence(&mut node).await;
    drop(client);
    service.do_send(create("b"));
    assert!(calls_until_silence(&mut node).await.is_empty());
    answer_committed(&node, sent[0], 1);
    assert!(calls_until_silence(&mut node).await.is_empty());
    service.do_send(Published {
        view: view_at_revision_one(),
        ..published(&[1, 2], Some(2))
    });
    assert_eq!(calls_until_silence(&mut node).await.len(), 1);
}

#[actix::test]
async fn a_request_for_a_future_revision_ends_with_its_client() {
    tokio::time::pause();
    let net = TestNet::default();
    let (publisher, _) = watch::channel(None);
    let rpc_client = RpcClient::new(net.network()).start();
    let (peer, env) = (silent_peer(), env(&net, 1));
    let service =
        StoreService::new(PeerId(1), publisher.clone(), peer, rpc_client, &env, 3).start();
    let when_idle = publisher.receiver_count();
    let (prefix, after) = ("pods/".into(), 9);
    let clients = (
        service.send(Watch { prefix, after }),
        service.send(GetView(Consistency::AtLeast(after))),
    );
    // The clock advances only when all tasks wait.
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_ne!(publisher.receiver_count(), when_idle);
    drop(clients);
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(publisher.receiver_count(), when_idle);
}
