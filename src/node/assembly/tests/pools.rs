//! Tests that a pool of machines scales up from zero while a pod is pending, and back to zero when the pod is gone.

use std::cell::Cell;
use std::rc::Rc;

use async_trait::async_trait;
use jiff::Timestamp;
use kagero_control::machines::{MachineOptions, PoolSize};
use kagero_interfaces::clock::{Clock, SystemClock};
use kagero_interfaces::cloud::{
    Cloud, CloudError, InstanceStatus, Machine, Notice, Power, StartAnswer,
};
use kagero_interfaces::testing::network::TestNet;
use kagero_replica::testing::host::{env, eventually, retry_until_ok};
use serde_json::json;
use tokio::time::{Duration, sleep};

use crate::Options;
use crate::tests::host::{Host, options};

const PODS: &str = "/api/v1/namespaces/default/pods";
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
const PRICE_PER_HOUR: f64 = 3.0;

/// A cloud with one machine in a pool. The nodes also use it as their [`Clock`], so that wall time advances with the
/// simulated time.
struct FakeCloud {
    power: Cell<Power>,
    clock: SystemClock,
}

impl Clock for FakeCloud {
    fn now(&self) -> Duration {
        self.clock.now()
    }

    fn wall_time(&self) -> Timestamp {
        Timestamp::constant(1_800_000_000, 0) + self.now()
    }

    fn since_boot(&self) -> Duration {
        self.now()
    }
}

#[async_trait(?Send)]
impl Cloud for FakeCloud {
    async fn notice(&self) -> Result<Option<Notice>, CloudError> {
        Ok(None)
    }

    async fn instance_status(&self, _: &str, _: &str) -> Result<InstanceStatus, CloudError> {
        Ok(InstanceStatus::Exists)
    }

    async fn machines(&self) -> Result<Option<Vec<Machine>>, CloudError> {
        Ok(Some(vec![Machine {
            id: "test:///n2".to_owned(),
            name: "n2".to_owned(),
            pool: "batch".to_owned(),
            size: "large".to_owned(),
            power: self.power.get(),
            set: None,
        }]))
    }

    async fn start(&self, _: &Machine) -> Result<StartAnswer, CloudError> {
        self.power.set(Power::On);
        Ok(StartAnswer::Yes)
    }

    async fn stop(&self, _: &Machine) -> Result<(), CloudError> {
        self.power.set(Power::Off);
        Ok(())
    }
}

/// Starts node 1 or node 2. Node 1 is the cluster's only voter. Node 2 has more CPU, and belongs to the pool.
async fn start(net: &TestNet, cloud: &Rc<FakeCloud>, number: u16) -> Host {
    let mut env = env(net, number.into());
    (env.cloud, env.clock) = (cloud.clone(), cloud.clone());
    let options = Options {
        init: number == 1,
        voters: 1,
        machine_id: format!("test:///n{number}"),
        cpu_millis: u64::from(number) * 1_000,
        machines: MachineOptions {
            pools: [("batch".to_owned(), PoolSize { min: 0, max: 1 })].into(),
            prices: [("large".to_owned(), PRICE_PER_HOUR)].into(),
            budget: None,
            idle_timeout: IDLE_TIMEOUT,
        },
        ..options(number)
    };
    Host::start_in(env, options).await
}

#[actix::test]
async fn a_machine_runs_only_while_needed_and_its_cost_is_counted() {
    tokio::time::pause();
    let net = TestNet::default();
    let cloud = Rc::new(FakeCloud {
        power: Cell::new(Power::Off),
        clock: SystemClock::new(),
    });
    let leader = start(&net, &cloud, 1).await;
    let client = leader.client(&net);
    sleep(IDLE_TIMEOUT).await;
    assert_eq!(cloud.power.get(), Power::Off, "should be off without a pod");

    let container = json!({"name": "c", "image": "i", "resources": {"requests": {"cpu": "1500m"}}});
    let pod = json!({"metadata": {"name": "large"}, "spec": {"containers": [container]}});
    retry_until_ok("a pod", async || client.post(PODS, &pod).await).await;
    eventually("the machine starts", || cloud.power.get() == Power::On).await;
    let (billing_start, _pool_node) = (cloud.now(), start(&net, &cloud, 2).await);
    sleep(IDLE_TIMEOUT * 2).await;
    let pod = client.get(&format!("{PODS}/large")).await.unwrap();
    assert_eq!(pod["spec"]["nodeName"], "n2");
    assert_eq!(
        cloud.power.get(),
        Power::On,
        "should be on while a pod runs"
    );

    let force_delete_path = format!("{PODS}/large?gracePeriodSeconds=0");
    client.delete(&force_delete_path).await.unwrap();
    sleep(IDLE_TIMEOUT).await;
    assert_eq!(
        cloud.power.get(),
        Power::On,
        "the machine should be on until the idle timeout has passed"
    );
    sleep(Duration::from_secs(45)).await;
    eventually("the machine stops", || cloud.power.get() == Power::Off).await;

    let hours = cloud.now().abs_diff(billing_start).as_secs_f64() / 3_600.0;
    sleep(IDLE_TIMEOUT).await;
    let metrics = client.text("/metrics").await.unwrap();
    for (name, expected) in [
        ("hours", hours),
        ("running_seconds", hours * 3_600.0),
        ("cost", hours * PRICE_PER_HOUR),
        ("evictions", 0.0),
    ] {
        let name = format!("kagero_machines_month_{name} ");
        let value = metrics.lines().find_map(|line| line.strip_prefix(&name));
        let value: f64 = value.unwrap().parse().unwrap();
        // The cloud is polled every 30 s, so the start and the end of the billed time may each be wrong by 30 s.
        assert!(
            (value - expected).abs() <= expected / 5.0,
            "{name}{value}, not {expected}"
        );
    }
}
