//! Tests of the list of problems and its messages, in a cluster whose leader dies.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use async_trait::async_trait;
use jiff::SignedDuration;
use kagero_client::client::Patch;
use kagero_interfaces::receiver::{Call, Receiver, Undelivered};
use kagero_interfaces::testing::network::TestNet;
use kagero_leader::monitor::{Notify, Receivers};
use kagero_problems::notify::Format;
use kagero_records::problems::{Overview, PATH, TRIAL_PATH};
use kagero_replica::replica::StoreHandle;
use kagero_replica::testing::host::{env, eventually, retry_until_ok};
use serde_json::{Value, json};
use tokio::time::{Duration, sleep};

use super::host::{Host, PausedClock, options};
use crate::{Parts, Watching};

const SERVICES: &str = "/api/v1/namespaces/default/services";
const DELAY: Duration = Duration::from_secs(40);

/// The nodes' clock, and their receiver.
#[derive(Default)]
struct Outside {
    net: TestNet,
    clock: Rc<PausedClock>,
    starts: Cell<u64>,
    is_hanging: Cell<bool>,
    messages: RefCell<Vec<Value>>,
    heartbeats: Cell<usize>,
}

#[async_trait(?Send)]
impl Receiver for Outside {
    fn host(&self) -> &'static str {
        "phone.test"
    }

    async fn call(&self, call: Call) -> Result<(), Undelivered> {
        if self.is_hanging.get() {
            sleep(Duration::from_secs(10)).await;
            let (cause, retry_after) = ("no answer".to_owned(), None);
            return Err(Undelivered { cause, retry_after });
        }
        match call.body {
            Some(body) => self.messages.borrow_mut().push(body.parse().unwrap()),
            None => self.heartbeats.update(|count| count + 1),
        }
        Ok(())
    }
}

impl Outside {
    async fn start(self: &Rc<Self>, number: u16) -> Host {
        self.starts.update(|count| count + 1);
        let mut env = env(&self.net, self.starts.get());
        env.clock = self.clock.clone();
        let notify = Notify {
            receiver: self.clone(),
            format: Format::Json,
            delay: SignedDuration::try_from(DELAY).unwrap(),
        };
        let receivers = Receivers {
            notify: Some(notify),
            heartbeat: Some(self.clone()),
        };
        let parts = Parts {
            watching: Some(Watching {
                receivers,
                ..Watching::default()
            }),
            ..Parts::default()
        };
        let options = options(number);
        let api = options.api.clone();
        Host::run(api, crate::start_parts(env, options, parts)).await
    }

    async fn reasons(&self, host: &Host) -> Vec<String> {
        let client = host.client(&self.net);
        let answer = retry_until_ok("the list", || client.get(PATH)).await;
        let overview: Overview = serde_json::from_value(answer).unwrap();
        overview
            .problems
            .into_iter()
            .map(|problem| problem.reason)
            .collect()
    }

    /// For each message, the reason of its first problem that began, and of the first that ended.
    fn news(&self) -> Value {
        let messages = self.messages.borrow();
        messages
            .iter()
            .map(|it| json!([it["began"][0]["reason"], it["ended"][0]["reason"]]))
            .collect()
    }
}

#[actix::test]
async fn a_broken_site_gives_one_message_and_its_repair_another_although_the_leader_dies() {
    tokio::time::pause();
    let outside = Rc::new(Outside::default());
    let mut hosts = Vec::new();
    for number in 1..=3 {
        hosts.push(outside.start(number).await);
    }
    eventually("a leader", || hosts.iter().any(Host::is_leading)).await;
    let leader = hosts.iter().position(Host::is_leading).unwrap();
    let follower = (leader + 1) % 3;
    let client = hosts[follower].client(&outside.net);
    let client = client.with_timeout(Duration::from_secs(30));
    sleep(Duration::from_secs(10)).await;
    let revision = |hosts: &[Host]| hosts[follower].node.cluster_view.view().unwrap().revision();
    let before = revision(&hosts);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(outside.reasons(&hosts[follower]).await, [""; 0]);
    assert_eq!(
        (revision(&hosts), outside.heartbeats.get()),
        (before, 2),
        "an idle cluster writes nothing"
    );

    let class = json!({"metadata": {"name": "other"}, "spec": {"controller": "example.com/other"}});
    client
        .post("/apis/networking.k8s.io/v1/ingressclasses", &class)
        .await
        .unwrap();
    let spec = json!({"ingressClassName": "other", "defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}});
    let ingress = json!({"metadata": {"name": "web"}, "spec": spec});
    client
        .post(
            "/apis/networking.k8s.io/v1/namespaces/default/ingresses",
            &ingress,
        )
        .await
        .unwrap();
    // This shows that the class has a controller.
    let served = json!({"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}});
    let status = "/apis/networking.k8s.io/v1/namespaces/default/ingresses/web/status";
    client.patch(status, Patch::Merge, &served).await.unwrap();
    outside.is_hanging.set(true);
    sleep(2 * DELAY).await;
    assert_eq!(outside.reasons(&hosts[follower]).await, ["SiteDown"]);
    assert_eq!(
        client.post(TRIAL_PATH, &json!({})).await.unwrap()["notify"]["failure"],
        "no answer"
    );
    outside.is_hanging.set(false);
    eventually("a message", || !outside.messages.borrow().is_empty()).await;
    sleep(Duration::from_secs(1)).await;

    drop(hosts.remove(leader));
    eventually("another leader", || hosts.iter().any(Host::is_leading)).await;
    sleep(Duration::from_secs(15)).await;
    assert_eq!(outside.reasons(&hosts[0]).await, ["SiteDown", "NodeDown"]);
    hosts.push(outside.start(leader as u16 + 1).await);
    sleep(2 * DELAY).await;
    assert_eq!(outside.news(), json!([["SiteDown", null]]));

    let service = json!({"metadata": {"name": "web"}, "spec": {"type": "ExternalName", "externalName": "example.com"}});
    client.post(SERVICES, &service).await.unwrap();
    sleep(2 * DELAY).await;
    assert_eq!(
        outside.news(),
        json!([["SiteDown", null], [null, "SiteDown"]])
    );

    hosts.truncate(1);
    assert!(
        hosts[0].client(&outside.net).get(PATH).await.is_err(),
        "without a majority nothing is known"
    );
}

#[actix::test]
async fn an_outage_is_told_once_although_the_leader_dies() {
    tokio::time::pause();
    let outside = Rc::new(Outside::default());
    let mut hosts = Vec::new();
    for number in 1..=3 {
        hosts.push(outside.start(number).await);
    }
    let told = || -> Vec<Value> {
        let messages = outside.messages.borrow();
        let past = messages.iter().filter_map(|it| it["past"].as_array());
        past.flatten().map(|it| it["reason"].clone()).collect()
    };
    sleep(Duration::from_secs(15)).await;
    assert_eq!(told(), [""; 0]);

    // All machines are frozen. The leader that learns of it dies before the receiver answers.
    outside.is_hanging.set(true);
    tokio::time::advance(DELAY).await;
    sleep(Duration::from_secs(15)).await;
    let leader = hosts.iter().position(Host::is_leading).unwrap();
    drop(hosts.remove(leader));
    outside.is_hanging.set(false);
    sleep(DELAY).await;
    assert_eq!(told(), ["ClusterWasDown"]);
}
