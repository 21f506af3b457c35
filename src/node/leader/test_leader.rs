//! [`TestLeader`] commits submitted requests to a real store through the real write path, and notifies the subscribed
//! actors.
//!
//! It does not run Raft. Tests can inject faults: reject or delay requests, delay replies, or withhold changes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use kagero_protocol::messages::{Applied, BecameLeader, LostLeadership, Submit};
use kagero_replica::epoch::initial_state::{EpochTransition, initial_state_writes};
use kagero_resource::cache::nodes::REGISTRAR;
use kagero_resource::cache::split_key;
use kagero_resource::kinds::registry::kinds;
use kagero_resource::{
    Deletion, Options, PatchType, PlanInputs, PodSecurity, Reply, Request, Status, Verb, plan,
};
use kagero_store::{Command, Event, Outcome, ProposalId, Store};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::Value;
use tokio::sync::oneshot;

use crate::informer::{CacheChanged, CacheCompleted, CacheEnded, CacheGrew, CacheReader, Informer};

/// How long a test waits for an expected result.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

type Replies = Vec<Result<Reply, Status>>;

/// A fake leader for tests of actors that run only on the leader's node.
pub(crate) struct TestLeader {
    store: Store,
    entropy: StdRng,
    subscribers: Vec<Subscriber>,
    /// Requests submitted so far.
    submitted: Vec<Request>,
    /// One entry for each of the next requests: true means that the request is refused.
    planned_refusals: VecDeque<bool>,
    hold_replies: bool,
    held_replies: Vec<(oneshot::Sender<Replies>, Replies)>,
    withhold_changes: bool,
    /// Changes that the subscribers have not received yet.
    unpublished_events: Vec<Event>,
    hold_writes: bool,
    held_writes: Vec<(oneshot::Sender<Replies>, Vec<Request>)>,
}

struct Subscriber {
    became_leader: Recipient<BecameLeader>,
    lost_leadership: Recipient<LostLeadership>,
    applied: Recipient<Applied>,
}

impl TestLeader {
    pub(crate) fn new() -> Self {
        Self {
            store: Store::new(),
            entropy: StdRng::seed_from_u64(11),
            subscribers: Vec::new(),
            submitted: Vec::new(),
            planned_refusals: VecDeque::new(),
            hold_replies: false,
            held_replies: Vec::new(),
            withhold_changes: false,
            unpublished_events: Vec::new(),
            hold_writes: false,
            held_writes: Vec::new(),
        }
    }

    fn commit_all(&mut self, requests: Vec<Request>) -> Replies {
        let replies = requests.iter().map(|r| self.commit(r)).collect();
        self.submitted.extend(requests);
        self.publish();
        replies
    }

    fn commit(&mut self, request: &Request) -> Result<Reply, Status> {
        if self.planned_refusals.pop_front() == Some(true) {
            return Err(Status::unavailable("refused by the test"));
        }
        let mut inputs = PlanInputs {
            now: "2026-01-01T00:00:00Z".parse().unwrap(),
            entropy: &mut self.entropy,
            pod_security: PodSecurity::default(),
        };
        let view = self.store.view();
        let planned = plan(&view, request, &mut inputs)?;
        let mut last_revision = view.revision();
        for transaction in planned.transactions {
            let applied = self.store.apply(&Command {
                id: ProposalId {
                    origin: 1,
                    sequence: last_revision + 1,
                },
                time_ms: 0,
                transaction,
            });
            let Outcome::Committed { revision } = applied.outcome else {
                panic!("the commit failed, although no other write ran after the plan");
            };
            last_revision = revision;
            self.unpublished_events.extend(applied.events);
        }
        Ok(planned.reply.finish(last_revision))
    }

    fn publish(&mut self) {
        if self.withhold_changes || self.unpublished_events.is_empty() {
            return;
        }
        let message = Applied {
            view: self.store.view(),
            events: Arc::new(std::mem::take(&mut self.unpublished_events)),
        };
        for subscriber in &self.subscribers {
            subscriber.applied.do_send(message.clone());
        }
    }
}

impl Actor for TestLeader {
    type Context = Context<Self>;
}

impl Handler<Submit> for TestLeader {
    type Result = ResponseFuture<Replies>;

    fn handle(&mut self, Submit(requests): Submit, _: &mut Context<Self>) -> Self::Result {
        let (sender, receiver) = oneshot::channel();
        if self.hold_writes {
            self.held_writes.push((sender, requests));
            return Box::pin(async { receiver.await.unwrap() });
        }
        let replies = self.commit_all(requests);
        if !self.hold_replies {
            return Box::pin(async { replies });
        }
        self.held_replies.push((sender, replies));
        Box::pin(async { receiver.await.unwrap() })
    }
}

/// Runs a closure on the leader.
#[derive(Message)]
#[rtype(result = "()")]
struct RunClosure(Box<dyn FnOnce(&mut TestLeader) + Send>);

impl Handler<RunClosure> for TestLeader {
    type Result = ();

    fn handle(&mut self, RunClosure(closure): RunClosure, _: &mut Context<Self>) {
        closure(self);
    }
}

/// A handle on a started leader.
pub(crate) struct LeaderHandle(pub(crate) Addr<TestLeader>);

impl LeaderHandle {
    pub(crate) fn start() -> Self {
        Self(TestLeader::new().start())
    }

    /// Runs a closure on the leader and returns its result.
    pub(crate) async fn run<R: Send + 'static>(
        &self,
        closure: impl FnOnce(&mut TestLeader) -> R + Send + 'static,
    ) -> R {
        let (sender, receiver) = oneshot::channel();
        let run = RunClosure(Box::new(move |leader| {
            let _ = sender.send(closure(leader));
        }));
        self.0.send(run).await.unwrap();
        receiver.await.unwrap()
    }

    /// Connects an actor to this leader through a new informer, as if the actor ran on the leader's node.
    pub(crate) async fn connect<A>(&self, subscriber: &Addr<A>)
    where
        A: Actor<Context = Context<A>>
            + Handler<CacheGrew>
            + Handler<CacheCompleted>
            + Handler<CacheChanged>
            + Handler<CacheEnded>,
    {
        let informer = Informer::of(vec![CacheReader::of(subscriber)]).start();
        let subscriber = Subscriber {
            became_leader: informer.clone().recipient(),
            lost_leadership: informer.clone().recipient(),
            applied: informer.recipient(),
        };
        self.run(|leader| {
            let view = leader.store.view();
            subscriber
                .became_leader
                .do_send(BecameLeader { term: 1, view });
            leader.subscribers.push(subscriber);
        })
        .await;
    }

    /// Tells the subscribers that this node lost the leadership and was elected again. The state stays the same.
    pub(crate) async fn re_elect(&self) {
        self.run(|leader| {
            leader.unpublished_events.clear();
            for subscriber in &leader.subscribers {
                subscriber.lost_leadership.do_send(LostLeadership);
                let view = leader.store.view();
                subscriber
                    .became_leader
                    .do_send(BecameLeader { term: 2, view });
            }
        })
        .await;
    }

    /// Creates an object as a client would.
    pub(crate) async fn create(&self, prefix: &'static str, mut object: Value) {
        let kind = kinds()
            .iter()
            .find(|kind| kind.qualified_plural() == prefix)
            .unwrap();
        object["apiVersion"] = kind.api_version().into();
        object["kind"] = kind.kind.into();
        let request = Request {
            resource: kind.resource_name(),
            namespace: object["metadata"]["namespace"].as_str().map(str::to_owned),
            name: None,
            subresource: None,
            verb: Verb::Create(object),
            options: Options::default(),
            // Only this user may write a Node's registration.
            user: REGISTRAR.into(),
            groups: Vec::new(),
        };
        self.run(move |leader| {
            leader.commit(&request).unwrap();
            leader.publish();
        })
        .await;
    }

    /// Changes an object by a merge patch, as a client would. `key` is its key in the store.
    pub(crate) async fn patch(&self, key: &str, patch: Value) {
        let (prefix, key) = split_key(key).unwrap();
        let kind = kinds()
            .iter()
            .find(|kind| kind.qualified_plural() == prefix)
            .unwrap();
        let request = Request {
            resource: kind.resource_name(),
            namespace: Some(key.namespace),
            name: Some(key.name),
            subresource: None,
            verb: Verb::Patch(PatchType::Merge, patch),
            options: Options::default(),
            user: "test".into(),
            groups: Vec::new(),
        };
        self.run(move |leader| {
            leader.commit(&request).unwrap();
            leader.publish();
        })
        .await;
    }

    /// Deletes an object as a client would.
    pub(crate) async fn delete(&self, prefix: &str, namespace: &str, name: &str) {
        let kind = kinds()
            .iter()
            .find(|kind| kind.qualified_plural() == prefix)
            .unwrap();
        let request = Request {
            resource: kind.resource_name(),
            namespace: Some(namespace.to_owned()),
            name: Some(name.to_owned()),
            subresource: None,
            verb: Verb::Delete(Deletion::default()),
            options: Options::default(),
            user: REGISTRAR.into(),
            groups: Vec::new(),
        };
        self.run(move |leader| {
            leader.commit(&request).unwrap();
            leader.publish();
        })
        .await;
    }

    /// Adds a ready Node with free resources, as if the node had reported its status to the leader.
    pub(crate) async fn add_node(&self, name: &'static str) {
        let metadata = serde_json::json!({ "name": name });
        self.create("nodes", serde_json::json!({ "metadata": metadata }))
            .await;
        let status = serde_json::json!({"status": {
            "allocatable": {"cpu": "8", "memory": "32Gi", "pods": "110"},
            "conditions": [{"type": "Ready", "status": "True"}],
        }});
        let request = Request {
            resource: kagero_resource::ResourceName::new("", "v1", "nodes"),
            namespace: None,
            name: Some(name.into()),
            subresource: Some("status".into()),
            verb: Verb::Patch(PatchType::Merge, status),
            options: Options::default(),
            // Only this user may write a Node's registration.
            user: REGISTRAR.into(),
            groups: Vec::new(),
        };
        self.run(move |leader| {
            leader.commit(&request).unwrap();
            leader.publish();
        })
        .await;
    }

    /// Begins the next epoch (generation of the cluster) with the current state, as a recovery from a lost majority
    /// does.
    pub(crate) async fn begin_epoch(&self) {
        self.run(|leader| {
            let view = leader.store.view();
            let transition = EpochTransition {
                epoch: 1,
                committed: view.revision(),
                tail: &[],
                state: &view,
            };
            let operations = initial_state_writes(&transition);
            leader.store.begin_epoch(1, &operations);
        })
        .await;
    }

    /// The objects whose store keys begin with this prefix.
    pub(crate) async fn objects(&self, prefix: &'static str) -> Vec<Value> {
        self.run(move |leader| {
            let view = leader.store.view();
            let records = view.range(prefix);
            records
                .map(|(_, record)| serde_json::from_slice(&record.value).unwrap())
                .collect()
        })
        .await
    }

    /// The number of submitted create requests for this resource.
    pub(crate) async fn create_count(&self, plural: &'static str) -> usize {
        self.run(move |leader| {
            let creates = leader.submitted.iter();
            let creates = creates.filter(|r| matches!(r.verb, Verb::Create(_)));
            creates.filter(|r| r.resource.plural == plural).count()
        })
        .await
    }

    /// Sets which of the next requests are refused: one entry for each request, and true means refused.
    pub(crate) async fn refuse(&self, planned_refusals: Vec<bool>) {
        self.run(|leader| leader.planned_refusals = planned_refusals.into())
            .await;
    }

    /// While `withhold` is true, the subscribers receive no changes. With false, they receive all missed changes.
    pub(crate) async fn withhold_changes(&self, withhold: bool) {
        self.run(move |leader| {
            leader.withhold_changes = withhold;
            leader.publish();
        })
        .await;
    }

    /// While `hold` is true, requests are queued and not committed. Each call commits the requests queued so far.
    pub(crate) async fn hold_writes(&self, hold: bool) {
        self.run(move |leader| {
            leader.hold_writes = hold;
            for (sender, requests) in std::mem::take(&mut leader.held_writes) {
                let replies = leader.commit_all(requests);
                // The waiter may have stopped waiting.
                let _ = sender.send(replies);
            }
        })
        .await;
    }

    /// The number of submissions that are held uncommitted.
    pub(crate) async fn held_writes(&self) -> usize {
        self.run(|leader| leader.held_writes.len()).await
    }

    /// While `hold` is true, requests are committed but not answered. Each call sends the replies held so far.
    pub(crate) async fn hold_replies(&self, hold: bool) {
        self.run(move |leader| {
            leader.hold_replies = hold;
            for (sender, replies) in leader.held_replies.drain(..) {
                // The waiter may have stopped waiting.
                let _ = sender.send(replies);
            }
        })
        .await;
    }

    /// Waits until exactly `count` objects under a prefix match `predicate`; panics after [`TIMEOUT`].
    pub(crate) async fn wait_for(
        &self,
        prefix: &'static str,
        count: usize,
        predicate: impl Fn(&Value) -> bool,
    ) -> Vec<Value> {
        self.wait_until(prefix, |match_count| match_count == count, predicate)
            .await
    }

    /// Counts the objects under a prefix that match `predicate`, and waits until `is_expected_count` accepts the count.
    pub(crate) async fn wait_until(
        &self,
        prefix: &'static str,
        is_expected_count: impl Fn(usize) -> bool,
        predicate: impl Fn(&Value) -> bool,
    ) -> Vec<Value> {
        let mut waited = Duration::ZERO;
        loop {
            let objects = self.objects(prefix).await;
            if is_expected_count(objects.iter().filter(|o| predicate(o)).count()) {
                return objects;
            }
            assert!(
                waited < TIMEOUT,
                "timed out waiting for {prefix}: {objects:#?}"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
            waited += POLL_INTERVAL;
        }
    }
}
