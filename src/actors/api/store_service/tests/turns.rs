//! Tests that requests to the [`StoreService`] leave the thread to other tasks in between.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

use futures::future::join_all;

use super::*;

/// A clock that advances by 20 ms whenever it is read, so that all work seems slow.
struct JumpingClock(Cell<u32>);

impl Clock for JumpingClock {
    fn now(&self) -> Duration {
        self.0.set(self.0.get() + 1);
        Duration::from_millis(20) * self.0.get()
    }

    fn wall_time(&self) -> jiff::Timestamp {
        jiff::Timestamp::UNIX_EPOCH
    }

    fn since_boot(&self) -> Duration {
        self.now()
    }
}

/// Counts how often other tasks ran while `work` was in progress.
async fn count_turns_during(work: impl Future<Output = ()>) -> usize {
    let turns = Rc::new(Cell::new(0));
    let shared_turns = turns.clone();
    let counting_task = tokio::task::spawn_local(poll_fn::<(), _>(move |cx| {
        shared_turns.set(shared_turns.get() + 1);
        cx.waker().wake_by_ref();
        Poll::Pending
    }));
    work.await;
    counting_task.abort();
    turns.get()
}

/// Waits for the writes, and checks that each is refused as invalid.
async fn all_are_invalid<F>(writes: impl Iterator<Item = F>)
where
    F: Future<Output = Result<Vec<Result<Reply, Status>>, MailboxError>>,
{
    for replies in join_all(writes).await {
        assert_eq!(replies.unwrap()[0].as_ref().unwrap_err().code, 400);
    }
}

/// Regression test: a burst of requests used to be handled before any other task could run, including Raft.
#[actix::test]
async fn other_actors_run_between_the_requests_of_many_clients() {
    const CLIENTS: usize = 90;
    let net = TestNet::default();
    let env = Env {
        clock: Rc::new(JumpingClock(Cell::default())),
        ..env(&net, 1)
    };
    let rpc_client = RpcClient::new(net.network()).start();
    let (publisher, _cluster_view) = watch::channel(None);
    let service =
        StoreService::new(PeerId(1), publisher, silent_peer(), rpc_client, &env, 3).start();
    service.send(published(&[1, 2], Some(2))).await.unwrap();
    let invalid_request = Request {
        verb: Verb::Create(serde_json::json!([])),
        ..create_request()
    };
    let writes = (0..CLIENTS).map(|_| service.send(Submit(vec![invalid_request.clone()])));
    let turns = count_turns_during(all_are_invalid(writes)).await;
    assert!(turns >= CLIENTS, "{turns} turns between writes");
    let watches = (0..CLIENTS).map(|_| {
        service.send(Watch {
            prefix: "pods/".into(),
            after: 0,
        })
    });
    let watches = async {
        for watch in join_all(watches).await {
            watch.unwrap().unwrap();
        }
    };
    let turns = count_turns_during(watches).await;
    assert!(turns >= CLIENTS, "{turns} turns between history reads");
    let mut leading = published(&[1, 2], Some(1));
    leading.soft_state.is_leading = true;
    service.send(leading).await.unwrap();
    let writes = (0..CLIENTS).map(|_| service.send(SubmitIfLeading(vec![invalid_request.clone()])));
    let turns = count_turns_during(all_are_invalid(writes)).await;
    assert!(
        turns >= CLIENTS,
        "{turns} turns between the leader's own writes"
    );
}
