//! Tests of the limit on the bytes that wait for the leader (`commit_window.rs`).

use kagero_resource::request::INTERNAL_USER_PREFIX;

use super::*;

/// Eight writes of this size fill the window for large writes.
pub(super) const LARGE_BYTES: usize = 260_000;

/// Creates a namespace of about this size.
pub(super) fn write_of(user: &str, bytes: usize) -> Submit {
    let metadata = serde_json::json!({"name": "a", "annotations": {"a": "x".repeat(bytes)}});
    Submit(vec![Request {
        verb: Verb::Create(serde_json::json!({ "metadata": metadata })),
        user: user.to_owned(),
        ..create_request()
    }])
}

/// A follower, and its connection as the leader sees it.
pub(super) async fn follower() -> (Addr<StoreService>, AcceptedConnection) {
    tokio::time::pause();
    let net = TestNet::default();
    let mut leader = net.network().listen(&contact(2).address).await.unwrap();
    let (service, _) = service(&net);
    service.send(published(&[1, 2], Some(2))).await.unwrap();
    service.do_send(Submit(vec![create_request()]));
    (service, accept_call(&mut leader).await.0)
}

/// Regression test: a small write waited for seconds behind 64 MiB of another client's writes.
#[actix::test]
async fn only_a_few_large_writes_are_ahead_of_a_small_one() {
    let (service, mut node) = follower().await;
    (0..20).for_each(|_| service.do_send(write_of("busy", LARGE_BYTES)));
    assert_eq!(calls_until_silence(&mut node).await.len(), 8);
    (0..100).for_each(|_| service.do_send(write_of("busy", 15_000)));
    let medium_writes = calls_until_silence(&mut node).await.len();
    assert!((30..35).contains(&medium_writes), "{medium_writes}");
    service.do_send(write_of("busy", 3_000));
    service.do_send(write_of(INTERNAL_USER_PREFIX, LARGE_BYTES));
    assert_eq!(calls_until_silence(&mut node).await.len(), 2);

    let replies = service.send(write_of("busy", LARGE_BYTES)).await.unwrap();
    assert_eq!(replies[0].as_ref().unwrap_err().code, 429);
    assert!(calls_until_silence(&mut node).await.is_empty());
}

#[actix::test]
async fn waiting_writes_of_different_users_take_turns() {
    assert_overtakes(write_of("quiet", LARGE_BYTES), |_| "busy".into()).await;
}

#[actix::test]
async fn waiting_writes_of_different_sizes_take_turns() {
    assert_overtakes(write_of("quiet", 20_000), |n| format!("busy-{n}")).await;
}

/// Sends `write` after 30 large writes, and checks that it does not wait for all of them.
async fn assert_overtakes(write: Submit, user_of: fn(usize) -> String) {
    let (service, mut node) = follower().await;
    (0..30).for_each(|n| service.do_send(write_of(&user_of(n), LARGE_BYTES)));
    let mut ids = calls_until_silence(&mut node).await;
    let replies = tokio::task::spawn_local(service.send(write));
    assert!(calls_until_silence(&mut node).await.is_empty());
    // The leader commits two windows, which is only about half of all writes.
    for _ in 0..2 {
        for id in ids {
            let committed = Ok(Outcome::Committed { revision: 1 });
            let answer = Ok(Answer::Committed(vec![committed]));
            (node.outbox.send(&FromListener::Answer { id, answer })).unwrap();
        }
        ids = calls_until_silence(&mut node).await;
    }
    replies.await.unwrap().unwrap().remove(0).unwrap();
}
