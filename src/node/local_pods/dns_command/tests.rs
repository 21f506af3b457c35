//! Tests when the program runs, on a paused clock.

use std::cell::{Cell, RefCell};
use std::io;

use actix::Actor;
use async_trait::async_trait;
use kagero_interfaces::testing::network::TestNet;
use kagero_protocol::registration::register;
use kagero_protocol::testing::contact;
use kagero_raft::{PeerId, Role};
use kagero_replica::testing::host::env;
use kagero_replica::testing::secured::WriteRecorder;
use kagero_replica::testing::store::{published, write};
use kagero_resource::cache::nodes::{INCARNATION, TERMINATION_NOTICE};
use kagero_resource::{Request, Verb};
use kagero_store::Store;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::*;

const FIRST: &str = "10.0.0.1 fd00::1|10.0.0.1|fd00::1";
const SECOND: &str = "10.0.0.2 fd00::2|10.0.0.2|fd00::2";
const BOTH: &str = "10.0.0.1 10.0.0.2 fd00::1 fd00::2|10.0.0.1 10.0.0.2|fd00::1 fd00::2";
const NONE: [&str; 0] = [];

#[derive(Default)]
struct FakeHook {
    seconds: Cell<u64>,
    fails: Cell<bool>,
    /// The variables of the runs that came to their end.
    runs: RefCell<Vec<String>>,
}

#[async_trait(?Send)]
impl Hook for FakeHook {
    async fn run(&self, variables: &[(&str, String)]) -> io::Result<()> {
        sleep(Duration::from_secs(self.seconds.get())).await;
        let values: Vec<_> = variables.iter().map(|(_, value)| &**value).collect();
        self.runs.borrow_mut().push(values.join("|"));
        if self.fails.get() {
            return Err(io::Error::other("exit status: 3"));
        }
        Ok(())
    }
}

/// The node n1, in a cluster with n2.
struct Cluster {
    store: Store,
    view: watch::Sender<Option<ClusterView>>,
    hook: Rc<FakeHook>,
    events: mpsc::UnboundedReceiver<Request>,
}

impl Cluster {
    fn start() -> Self {
        tokio::time::pause();
        let (env, hook) = (env(&TestNet::default(), 1), Rc::<FakeHook>::default());
        let (view, cluster_view) = watch::channel(None);
        let (writes, events) = mpsc::unbounded_channel();
        let warnings = NodeWarnings {
            node: "n1".to_owned(),
            replica: Replica::new(cluster_view.clone(), env.workers.clone()),
            submit: WriteRecorder(writes).start().recipient(),
            clock: env.clock,
            entropy: env.entropy,
        };
        let command = DnsCommand {
            hook: hook.clone(),
            cluster_view,
            workers: env.workers,
            warnings,
        };
        kagero_interfaces::task::spawn(command.run());
        let mut cluster = Self {
            store: Store::new(),
            view,
            hook,
            events,
        };
        cluster.set(1, "ready");
        cluster.set(2, "ready");
        cluster
    }

    fn set(&mut self, number: u8, state: &str) {
        let Verb::Create(mut node) = register(None, PeerId(1), &contact(1)).verb else {
            panic!("expected a create request");
        };
        let addresses = ["10.0.0.", "fd00::"]
            .map(|prefix| json!({"type": "InternalIP", "address": format!("{prefix}{number}")}));
        let ready = if state == "down" { "Unknown" } else { "True" };
        node["status"] =
            json!({"addresses": addresses, "conditions": [{"type": "Ready", "status": ready}]});
        if state == "noticed" {
            let annotations = &mut node["metadata"]["annotations"];
            let notice = json!({"incarnation": annotations[INCARNATION], "since": "2026-01-01T00:00:00Z", "deadline": "2026-01-01T00:00:30Z"});
            annotations[TERMINATION_NOTICE] = notice.to_string().into();
        }
        write(
            &mut self.store,
            &format!("nodes//n{number}"),
            Some(&node.to_string()),
        );
    }

    /// The runs that end while n1 has this role for some seconds.
    async fn runs(&self, role: Role, seconds: u64) -> Vec<String> {
        self.view
            .send_replace(Some(published(&self.store, PeerId(1), role)));
        sleep(Duration::from_secs(seconds)).await;
        self.hook.runs.take()
    }

    fn assert_one_event(&mut self, text: &str) {
        let event = format!("{:?}", self.events.try_recv().unwrap());
        assert!(
            event.contains("DnsCommandFailed") && event.contains(text),
            "{event}"
        );
        assert!(self.events.is_empty());
    }
}

#[actix::test]
async fn the_leader_publishes_when_it_takes_office_and_at_each_change_but_never_nothing() {
    let mut cluster = Cluster::start();
    for _ in 0..2 {
        assert_eq!(cluster.runs(Role::Follower, 100).await, NONE);
        assert_eq!(cluster.runs(Role::Leader, 1).await, [BOTH]);
    }
    cluster.set(2, "ready");
    assert_eq!(cluster.runs(Role::Leader, 1_000).await, NONE);
    cluster.set(1, "noticed");
    assert_eq!(cluster.runs(Role::Leader, 1).await, [SECOND]);
    cluster.set(2, "down");
    assert_eq!(cluster.runs(Role::Leader, 100).await, NONE);
    cluster.set(1, "ready");
    assert_eq!(cluster.runs(Role::Leader, 1).await, [FIRST]);
}

#[actix::test]
async fn a_failure_is_reported_and_retried_and_a_change_ends_the_pause() {
    let mut cluster = Cluster::start();
    cluster.hook.fails.set(true);
    assert_eq!(cluster.runs(Role::Leader, 20).await, [BOTH; 5]);
    cluster.assert_one_event("exit status: 3");
    cluster.hook.fails.set(false);
    cluster.set(2, "noticed");
    assert_eq!(cluster.runs(Role::Leader, 1).await, [FIRST]);
    assert_eq!(cluster.runs(Role::Leader, 100).await, NONE);
}

#[actix::test]
async fn a_program_that_hangs_is_ended_and_retried() {
    let mut cluster = Cluster::start();
    cluster.hook.seconds.set(40);
    assert_eq!(cluster.runs(Role::Leader, 29).await, NONE);
    cluster.hook.seconds.set(0);
    assert_eq!(cluster.runs(Role::Leader, 100).await, [BOTH]);
    cluster.assert_one_event("killed after 30 s");
}

#[actix::test]
async fn a_run_outlasts_a_change_but_not_the_term() {
    let mut cluster = Cluster::start();
    cluster.hook.seconds.set(5);
    assert_eq!(cluster.runs(Role::Leader, 1).await, NONE);
    cluster.set(2, "down");
    assert_eq!(cluster.runs(Role::Leader, 20).await, [BOTH, FIRST]);
    cluster.set(2, "ready");
    assert_eq!(cluster.runs(Role::Leader, 1).await, NONE);
    assert_eq!(cluster.runs(Role::Follower, 100).await, NONE);
}
