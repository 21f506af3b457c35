//! Tests of stops that are announced hours ahead.

use std::cell::Cell;
use std::rc::Rc;

use async_trait::async_trait;
use jiff::Timestamp;
use kagero_client::client::Client;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::cloud::{Cloud, CloudError, InstanceStatus, Notice};
use kagero_interfaces::testing::network::TestNet;
use kagero_replica::testing::host::env;
use serde_json::Value;
use tokio::time::{Duration, Instant, sleep};

use super::host::{Host, options};
use super::restore::wait_for_voters;

const EVENTS: &str = "/api/v1/namespaces/default/events";

/// A machine's cloud, and its clock, whose date advances with the paused time.
struct FakeMachine {
    started_at: Instant,
    stop_minute: Cell<Option<u64>>,
}

impl Clock for FakeMachine {
    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    fn wall_time(&self) -> Timestamp {
        Timestamp::constant(1_800_000_000, 0) + self.now()
    }

    fn since_boot(&self) -> Duration {
        self.now()
    }
}

#[async_trait(?Send)]
impl Cloud for FakeMachine {
    async fn notice(&self) -> Result<Option<Notice>, CloudError> {
        Ok(self.stop_minute.get().map(|minute| Notice::Termination {
            within: Duration::from_secs(60 * minute).saturating_sub(self.now()),
        }))
    }

    async fn instance_status(&self, _: &str, _: &str) -> Result<InstanceStatus, CloudError> {
        Ok(InstanceStatus::Unknown)
    }
}

pub(super) async fn warnings(client: &Client, reason: &str) -> Vec<Value> {
    let list = client.get(EVENTS).await.unwrap();
    let events = list["items"].as_array().unwrap().iter();
    events
        .filter(|event| event["reason"] == reason && event["type"] == "Warning")
        .cloned()
        .collect()
}

#[actix::test]
async fn voters_that_will_stop_together_get_one_warning_and_no_cordon() {
    tokio::time::pause();
    let (net, started_at) = (TestNet::default(), Instant::now());
    let (mut hosts, mut machines) = (Vec::new(), Vec::new());
    for number in 1..=3 {
        let machine = Rc::new(FakeMachine {
            started_at,
            stop_minute: Cell::new(None),
        });
        let mut env = env(&net, number.into());
        (env.cloud, env.clock) = (machine.clone(), machine.clone());
        hosts.push(Host::start_in(env, options(number)).await);
        machines.push(machine);
    }
    let client = hosts[0].client(&net);
    wait_for_voters(&client, 3).await;
    let plan = async |minutes: [Option<u64>; 3]| {
        for (machine, minute) in machines.iter().zip(minutes) {
            machine.stop_minute.set(minute);
        }
        sleep(Duration::from_secs(15)).await;
        warnings(&client, "VotersStopTogether").await
    };
    let nodes = async || client.get("/api/v1/nodes").await.unwrap().to_string();
    assert!(plan([Some(1_140), Some(1_155), None]).await.is_empty());
    let first = plan([Some(1_140), Some(1_155), Some(1_141)]).await;
    assert_eq!(first.len(), 1);
    let message = first[0]["message"].as_str().unwrap();
    assert!(
        message.contains("n1, n3 will stop together at 2027-01-16T03:00:00Z"),
        "{message}"
    );
    let all = [Some(1_140), Some(1_139), Some(1_141)];
    assert_eq!(plan(all).await, first);
    // As after its expiry.
    client
        .delete(&format!(
            "{EVENTS}/{}",
            first[0]["metadata"]["name"].as_str().unwrap()
        ))
        .await
        .unwrap();
    assert_eq!(plan(all).await.len(), 1);
    assert!(!nodes().await.contains("unschedulable"));
    assert!(nodes().await.contains("\"kagero.dev/planned-stop"));
    plan([None; 3]).await;
    assert!(!nodes().await.contains("\"kagero.dev/planned-stop"));
}
