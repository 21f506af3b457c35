//! [`SimCloud`]: a simulated Azure, AWS or Google Cloud, chosen by the seed. Nodes use the product's real cloud
//! clients, and `fake_clouds` answers as the real services do. The simulation's driver tells `SimCloud` which machines
//! are lost or back.
//!
//! The metadata services answer at once. The cloud's API answers slowly, and sometimes with an error.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use fake_clouds::{Answer, Power, State, is_metadata, refuse};
use hyper::Request;
use jiff::Timestamp;
use kagero_interfaces::cloud::detect::{self, CloudAndMachineId, Provider};
use kagero_interfaces::cloud::{CloudError, Web};
use kagero_interfaces::entropy::Entropy;
use rand::Rng;
use tokio::time::sleep;

use super::{PauseSwitch, START_UNIX_SECONDS};
use crate::world::machine::Machine;

/// One-way latency of a request, minimum and maximum.
const LATENCY_MS: (u64, u64) = (20, 400);
/// Percentage of requests that fail.
const FAILURES_PERCENT: u64 = 10;
/// Percentage of machine starts that fail because the cloud has no capacity.
const NO_CAPACITY_PERCENT: u64 = 30;
/// The name of the machine pool to which all machines belong.
pub const POOL: &str = "main";
/// The cloud providers. The seed, modulo their number, selects one.
const PROVIDERS: [Provider; 3] = [Provider::Azure, Provider::Aws, Provider::Gcp];

/// The cloud of all machines. Clones share their state.
#[derive(Clone)]
pub struct SimCloud(Rc<Inner>);

struct Inner {
    provider: Provider,
    state: RefCell<State>,
    /// When each machine received its termination notice, in simulated time.
    notices_received: RefCell<BTreeMap<String, Duration>>,
    /// The simulated time until which each machine cannot be started.
    shortage_ends: RefCell<BTreeMap<String, Duration>>,
}

impl SimCloud {
    /// Creates a cloud in which these machines run. Unless `reports_state` is true, a node cannot query the state of
    /// other machines, and learns only of its own termination.
    pub fn new(seed: u64, machines: Vec<String>, reports_state: bool) -> Self {
        let running_entry = |name| (name, (Some(POOL), Power::On));
        let state = State {
            machines: machines.into_iter().map(running_entry).collect(),
            // A machine without a cloud identity cannot call the cloud's API.
            has_no_identity: !reports_state,
            ..State::default()
        };
        Self(Rc::new(Inner {
            provider: PROVIDERS[(seed % PROVIDERS.len() as u64) as usize],
            state: RefCell::new(state),
            notices_received: RefCell::default(),
            shortage_ends: RefCell::default(),
        }))
    }

    /// The provider that this cloud simulates.
    pub fn provider(&self) -> Provider {
        self.0.provider
    }

    /// Announces that `machine` will be terminated at the simulated time `deadline`.
    pub fn announce(&self, machine: &str, deadline: Duration) {
        self.clear_notice_and_start_request(machine);
        let start = Timestamp::from_second(START_UNIX_SECONDS).expect("the start date is valid");
        let mut state = self.0.state.borrow_mut();
        state
            .terminations
            .insert(machine.to_owned(), start + deadline);
    }

    /// Marks a machine as stopped, and removes its termination notice.
    pub fn mark_stopped(&self, machine: &str) {
        self.clear_notice_and_start_request(machine);
        self.set_power(machine, Power::Off);
    }

    /// Marks a machine, or its replacement, as running again.
    pub fn mark_running(&self, machine: &str) {
        self.clear_notice_and_start_request(machine);
        self.set_power(machine, Power::On);
    }

    /// Forgets the machine's termination notice, and any request to start the machine.
    fn clear_notice_and_start_request(&self, machine: &str) {
        let mut state = self.0.state.borrow_mut();
        state.terminations.remove(machine);
        state.notified.remove(machine);
        state.started.remove(machine);
        self.0.notices_received.borrow_mut().remove(machine);
    }

    fn set_power(&self, machine: &str, power: Power) {
        let mut state = self.0.state.borrow_mut();
        let entry = (Some(POOL), power);
        state.machines.insert(machine.to_owned(), entry);
    }

    /// Makes every start of `machine` fail until the simulated time `end`.
    pub fn withhold_capacity(&self, machine: &str, end: Duration) {
        self.0
            .shortage_ends
            .borrow_mut()
            .insert(machine.to_owned(), end);
    }

    fn is_capacity_withheld(&self, machine: &str) -> bool {
        let end = self.0.shortage_ends.borrow().get(machine).copied();
        end.is_some_and(|end| turmoil::sim_elapsed().is_some_and(|now| now < end))
    }

    /// Whether a request names a machine without capacity. Each cloud has the name as a word of the path or the body.
    fn lacks_capacity_for(&self, request: &Request<Bytes>) -> bool {
        let text = format!(
            "{} {}",
            request.uri().path(),
            String::from_utf8_lossy(request.body())
        );
        text.split(|c: char| !c.is_ascii_alphanumeric())
            .any(|word| self.is_capacity_withheld(word))
    }

    /// Tries to start a stopped machine from outside the cluster, and returns whether that worked. It lacks capacity as
    /// often as a node's request; `roll` is a random number below 100.
    pub fn start_from_outside(&self, machine: &str, roll: u64) -> bool {
        let is_off = self.0.state.borrow().machines[machine].1 == Power::Off;
        let starts = is_off && roll >= NO_CAPACITY_PERCENT && !self.is_capacity_withheld(machine);
        if starts {
            self.set_power(machine, Power::On);
            self.0.state.borrow_mut().started.insert(machine.to_owned());
        }
        starts
    }

    /// Whether anyone has asked the cloud to start the machine since the machine was terminated.
    pub fn is_start_requested(&self, machine: &str) -> bool {
        self.0.state.borrow().started.contains(machine)
    }

    /// Whether the machine's termination is announced.
    pub fn is_announced(&self, machine: &str) -> bool {
        self.0.state.borrow().terminations.contains_key(machine)
    }

    /// When the machine's process first learned of the notice, in simulated time.
    pub fn notice_received_at(&self, machine: &str) -> Option<Duration> {
        self.0.notices_received.borrow().get(machine).copied()
    }

    /// Returns a cloud client for a process on `machine`, and the id that the machine has in the cloud.
    pub async fn connect(
        &self,
        name: &str,
        machine: &Machine,
        entropy: Entropy,
    ) -> Result<CloudAndMachineId, CloudError> {
        let connection = Rc::new(CloudConnection {
            cloud: self.clone(),
            machine_name: name.to_owned(),
            pause_switch: machine.pause_switch().clone(),
            entropy,
        });
        let web = Web::without_network(Rc::new(move |request| {
            let connection = connection.clone();
            Box::pin(async move { connection.send(&request).await })
        }))?;
        machine.pause_switch().wait_while_paused().await;
        let clock = Rc::new(machine.clock().clone());
        detect::connect_with(web, self.provider(), clock).await
    }

    fn answer(&self, machine: &str, request: &Request<Bytes>) -> Answer {
        let mut state = self.0.state.borrow_mut();
        let answer = state.answer(machine, request);
        if state.notified.contains(machine) {
            let now = turmoil::sim_elapsed().expect("nodes run only inside the simulation");
            let mut notices_received = self.0.notices_received.borrow_mut();
            notices_received.entry(machine.to_owned()).or_insert(now);
        }
        answer
    }
}

/// The connection from a machine's process to the cloud.
struct CloudConnection {
    cloud: SimCloud,
    machine_name: String,
    pause_switch: PauseSwitch,
    entropy: Entropy,
}

impl CloudConnection {
    async fn send(&self, request: &Request<Bytes>) -> Answer {
        if is_metadata(request) {
            self.pause_switch.wait_while_paused().await;
            return self.cloud.answer(&self.machine_name, request);
        }
        let mut rng = self.entropy.clone();
        self.wait_for_latency(&mut rng).await;
        let answer = if rng.random_range(0..100) < FAILURES_PERCENT {
            refuse(503, "out of order for a moment")
        } else {
            let has_no_capacity = rng.random_range(0..100) < NO_CAPACITY_PERCENT
                || self.cloud.lacks_capacity_for(request);
            self.cloud.0.state.borrow_mut().has_no_capacity = has_no_capacity;
            self.cloud.answer(&self.machine_name, request)
        };
        self.wait_for_latency(&mut rng).await;
        answer
    }

    /// Waits for the one-way latency of a request.
    async fn wait_for_latency(&self, rng: &mut Entropy) {
        self.pause_switch.wait_while_paused().await;
        let latency_ms = rng.random_range(LATENCY_MS.0..=LATENCY_MS.1);
        sleep(Duration::from_millis(latency_ms)).await;
        self.pause_switch.wait_while_paused().await;
    }
}
