//! Runs the scripts in `testscripts/` against an [`Agent`], with a simulated runtime that answers at once.
//!
//! Each line of output shows an operation that the agent requested, or a status that the agent reported.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Write as _;
use std::time::Duration;

use goldenscript::{Command, Context, Runner};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::*;

mod admission;
mod assignments;
mod devices;
mod endings;
mod fence;
mod halt;
mod kubelet_folder;
mod limits;
mod machine_resources;
mod restart_rules;
mod sleep;
mod specs;
mod status;
mod stopping;
mod summary;
mod words;

pub(crate) use specs::mounting_all;
use summary::{format_limits, summary};
use words::Args;

/// If one input causes this many steps, the agent is assumed to be in an endless loop.
const STEPS_MAX: usize = 1_000;

type ScriptError = Box<dyn Error>;

pub(crate) fn node() -> NodeInfo {
    NodeInfo {
        name: "n1".to_owned(),
        addresses: vec!["10.0.0.1".parse().unwrap()],
        cpu_millis: 2_000,
        memory_bytes: 1 << 30,
        pods_max: 110,
        runtime: "fake",
        services: crate::ServiceLinks::default(),
    }
}

/// An agent, a simulated runtime, and the pods and ConfigMaps that the leader has stored.
struct World {
    agent: Agent,
    now: Duration,
    leader_term: LeaderTerm,
    pods: BTreeMap<String, Value>, // pods, by UID
    maps: BTreeMap<String, Value>, // the data of ConfigMaps, by name
    inventory: Inventory,
    failures: BTreeMap<String, Failure>, // by the name of an image, a container or an operation
    hanging_tickets: BTreeSet<u64>,      // the ids of the operations that hang
    hanging_operation: Option<String>,   // operations with this name do not end
    /// Whether assigned pods are marked as `never_ran`, which means that no other node can ever have run them.
    never_ran: bool,
    last_id: u32, // the number in the id of the newest sandbox or container
    /// The result of each kind of probe. Kinds that are not listed succeed.
    verdicts: BTreeMap<&'static str, Verdict>,
    /// Probes that have begun since the last tick.
    pending_probes: Vec<(Box<PlannedProbe>, Verdict)>,
    output: String,
}

impl World {
    fn new() -> Self {
        Self {
            agent: Agent::new(node()),
            now: Duration::ZERO,
            leader_term: LeaderTerm { epoch: 0, term: 1 },
            pods: BTreeMap::new(),
            maps: BTreeMap::new(),
            inventory: Inventory::default(),
            failures: BTreeMap::new(),
            hanging_tickets: BTreeSet::new(),
            hanging_operation: None,
            never_ran: false,
            last_id: 0,
            verdicts: BTreeMap::new(),
            pending_probes: Vec::new(),
            output: String::new(),
        }
    }

    fn wall_time(&self) -> Timestamp {
        Timestamp::from_second(self.now.as_secs() as i64).unwrap()
    }

    fn feed(&mut self, input: Input) {
        let mut inputs = vec![input];
        let mut steps = 0;
        while let Some(input) = inputs.pop() {
            steps += 1;
            assert!(steps < STEPS_MAX, "the agent is in an endless loop");
            let actions = self.agent.step(input, self.now, self.wall_time());
            for action in actions {
                if let Some(next) = self.perform(action) {
                    inputs.insert(0, next);
                }
            }
        }
    }

    fn inventory_input(&self) -> Input {
        Input::Listed {
            ended_operation_count: self.agent.ended_operation_count(),
            inventory: self.inventory.clone(),
        }
    }

    fn perform(&mut self, action: Action) -> Option<Input> {
        match action {
            Action::Relist => Some(self.inventory_input()),
            Action::StepAgain => Some(Input::Tick),
            Action::WriteEvent(event) => {
                writeln!(self.output, "{}: {}", event.reason, event.message).unwrap();
                None
            }
            Action::Probe(probe) => {
                let (kind, name) = (probe.kind.name(), &probe.container);
                let wait = probe.at.saturating_sub(self.now).as_secs_f32();
                writeln!(self.output, "{name} {kind}? in {wait}s").unwrap();
                let verdict = self
                    .verdicts
                    .get(kind)
                    .cloned()
                    .unwrap_or(Verdict::Succeeded);
                self.pending_probes.push((probe, verdict));
                None
            }
            Action::Report(report) => {
                let uid = report.pod.uid.clone();
                writeln!(self.output, "  {}", summary(&report)).unwrap();
                if let Some(pod) = self.pods.get_mut(&uid) {
                    pod["status"] = serde_json::to_value(&report.status).unwrap();
                }
                None
            }
            Action::Perform {
                ticket,
                uid,
                operation,
            } => {
                let should_hang = self.hanging_operation.as_deref() == Some(operation.name());
                let outcome = self.log_and_apply(&operation, &uid, should_hang);
                if should_hang {
                    self.hanging_tickets.insert(ticket);
                    return None;
                }
                Some(Input::Performed {
                    ticket,
                    uid,
                    outcome,
                })
            }
        }
    }

    fn log_and_apply(&mut self, operation: &Operation, uid: &str, should_hang: bool) -> Outcome {
        let name = operation.name();
        let subject = match operation {
            Operation::EnsureImage { image, policy, .. } => format!("{image} {policy:?}"),
            Operation::StartContainer(spec) => format!("{}#{}", spec.name, spec.attempt),
            Operation::StartSandbox(spec) => format!("#{}", spec.attempt),
            Operation::StopContainer { id, grace, hook } => {
                let hook = hook.as_ref().map(|hook| format!(" after {hook:?}"));
                format!("{id} {}s{}", grace.as_secs(), hook.unwrap_or_default())
            }
            Operation::RunHook { id, check } => format!("{id} {check:?}"),
            Operation::ResizeContainer { id, limits } => format!("{id} {}", format_limits(limits)),
            Operation::RemoveContainer { id } | Operation::RemoveSandbox { id } => id.clone(),
            Operation::WriteVolumes { volumes, .. } => format!("{}", volumes.len()),
            Operation::RemovePod { .. } => String::new(),
        };
        writeln!(self.output, "{uid} {name} {subject}").unwrap();
        let key = match operation {
            Operation::EnsureImage { image, .. } => image.clone(),
            Operation::StartContainer(spec) => spec.name.clone(),
            _ => name.to_owned(),
        };
        if let Some(failure) = self.failures.get(&key) {
            let message = format!("{key} fails");
            return Outcome::Failed {
                failure: *failure,
                message,
            };
        }
        if should_hang {
            return Outcome::Done;
        }
        self.apply(operation)
    }

    fn apply(&mut self, operation: &Operation) -> Outcome {
        let now = self.wall_time();
        match operation {
            Operation::EnsureImage { image, .. } => Outcome::ImageReady {
                image_id: format!("sha256:{image}"),
            },
            Operation::StartSandbox(spec) => {
                self.last_id += 1;
                let id = format!("s{}", self.last_id);
                let ips = vec!["172.17.0.2".parse().unwrap()];
                self.inventory.sandboxes.push(SandboxRecord {
                    id: id.clone(),
                    pod: spec.pod.clone(),
                    attempt: spec.attempt,
                    running: true,
                    ips: ips.clone(),
                    created_at: now,
                    grace_seconds: spec.grace_seconds,
                });
                Outcome::SandboxStarted { id, ips }
            }
            Operation::StartContainer(spec) => {
                self.last_id += 1;
                let id = format!("c{}", self.last_id);
                self.inventory.containers.push(ContainerRecord {
                    id: id.clone(),
                    pod: spec.pod.clone(),
                    name: spec.name.clone(),
                    attempt: spec.attempt,
                    sandbox_id: spec.sandbox_id.clone(),
                    spec_hash: spec.spec_hash.clone(),
                    limits: Some(spec.limits),
                    image: spec.image.clone(),
                    image_id: format!("sha256:{}", spec.image),
                    state: ContainerState::Running { started_at: now },
                });
                Outcome::ContainerStarted {
                    id,
                    started_at: now,
                }
            }
            Operation::StopContainer { id, .. } => {
                self.exit_containers(|c| c.id == *id, 143); // 128 + SIGTERM
                Outcome::Done
            }
            Operation::RemoveContainer { id } => {
                self.inventory.containers.retain(|c| c.id != *id);
                Outcome::Done
            }
            Operation::ResizeContainer { id, limits } => {
                let mut all = self.inventory.containers.iter_mut();
                if let Some(container) = all.find(|container| container.id == *id) {
                    container.limits = Some(*limits);
                }
                Outcome::Done
            }
            Operation::RemoveSandbox { id } => {
                self.inventory.sandboxes.retain(|s| s.id != *id);
                Outcome::Done
            }
            Operation::WriteVolumes { .. }
            | Operation::RemovePod { .. }
            | Operation::RunHook { .. } => Outcome::Done,
        }
    }

    fn exit_containers(&mut self, is_selected: impl Fn(&ContainerRecord) -> bool, code: i32) {
        let finished_at = self.wall_time();
        let containers = self.inventory.containers.iter_mut();
        for container in containers.filter(|c| is_selected(c)) {
            if let ContainerState::Running { started_at } = container.state {
                container.state = ContainerState::Exited(Exit {
                    code,
                    started_at: Some(started_at),
                    finished_at,
                    reason: None,
                    message: String::new(),
                });
            }
        }
    }

    /// Sends pods to the agent as the leader would. If `full` is true, `upsert` replaces all pods of the node.
    fn send_desired(&mut self, full: bool, upsert: &[&str], remove: Vec<Uid>) {
        let desired = Desired {
            leader_term: self.leader_term,
            full,
            maps: self.maps(),
            upsert: upsert.iter().map(|uid| self.desired_pod(uid)).collect(),
            remove,
            unreadable: Vec::new(),
        };
        if let Err(refusal) = self.agent.check_leader(desired.leader_term, desired.full) {
            writeln!(self.output, "refused: {refusal}").unwrap();
        }
        self.feed(Input::Desired(desired));
    }
}

fn pod_json(uid: &str, spec: &str) -> Result<Value, ScriptError> {
    let spec = mounting_all(serde_json::from_str(spec)?);
    Ok(json!({"metadata": {"name": uid, "namespace": "default", "uid": uid}, "spec": spec}))
}

impl Runner for World {
    type Command = Command;

    fn run(&mut self, command: &Command, _context: &Context) -> Result<String, ScriptError> {
        let mut args = command.consume_args();
        let words: Vec<&str> = std::iter::from_fn(|| args.next_pos()).collect();
        self.command(&command.name, words)?;
        Ok(std::mem::take(&mut self.output))
    }
}

impl World {
    fn command(&mut self, name: &str, words: Vec<&str>) -> Result<(), ScriptError> {
        let mut words = Args(words.into_iter());
        let is_known = self.leader_command(name, &mut words)?
            || self.runtime_command(name, &mut words)?
            || self.agent_command(name, &mut words)?;
        if !is_known {
            return Err(format!("unknown command {name}").into());
        }
        Ok(())
    }

    /// Runs a command that plays the leader's part. Returns false if `name` is not such a command.
    fn leader_command(&mut self, name: &str, words: &mut Args<'_>) -> Result<bool, ScriptError> {
        match name {
            // define-pod UID SPEC
            "define-pod" => {
                let uid = words.word()?;
                let pod = pod_json(uid, words.word()?)?;
                self.pods.insert(uid.to_owned(), pod);
            }
            // make-unique UID: makes a StatefulSet own the pod. A "unique" pod must never run on two machines at once.
            "make-unique" => {
                let pod = self.pods.get_mut(words.word()?).ok_or("no such pod")?;
                pod["metadata"]["ownerReferences"] = json!([
                    {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "s", "controller": true}
                ]);
            }
            "toggle-never-ran" => self.never_ran = !self.never_ran,
            // grant-lease UNTIL [allow-start]: unique pods may run until UNTIL. With `allow-start`, they may start too.
            "grant-lease" => {
                let until = Duration::from_secs(words.number()?);
                let (leader_term, start) = (self.leader_term, words.word().is_ok());
                self.feed(Input::LeaseGrant(LeaseGrant {
                    leader_term,
                    until,
                    start,
                }));
            }
            // define-config-map NAME DATA
            "define-config-map" => {
                let name = words.word()?.to_owned();
                self.maps.insert(name, serde_json::from_str(words.word()?)?);
            }
            // assign-full-set [UID…] replaces all pods of the node. assign UID… adds or updates pods.
            "assign-full-set" | "assign" => {
                let uids: Vec<&str> = words.0.by_ref().collect();
                self.send_desired(name == "assign-full-set", &uids, Vec::new());
            }
            "unassign" => {
                let uid = words.word()?.to_owned();
                self.send_desired(false, &[], vec![uid]);
            }
            // mark-deleted UID GRACE: the leader marks the pod as deleted and sends it.
            "mark-deleted" => {
                let uid = words.word()?;
                let grace: i64 = words.number()?;
                let meta = &mut self.pods.get_mut(uid).ok_or("no such pod")?["metadata"];
                meta["deletionTimestamp"] = json!("1970-01-01T00:00:00Z");
                meta["deletionGracePeriodSeconds"] = json!(grace);
                self.send_desired(false, &[uid], Vec::new());
            }
            // undo-deletion UID: undoes the pod's deletion, as if the leader had restored an older state.
            "undo-deletion" => {
                let uid = words.word()?;
                let meta = &mut self.pods.get_mut(uid).ok_or("no such pod")?["metadata"];
                meta["deletionTimestamp"].take();
            }
            // set-leader-term EPOCH TERM
            "set-leader-term" => {
                self.leader_term = LeaderTerm {
                    epoch: words.number()?,
                    term: words.number()?,
                };
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Runs a command for the runtime and its containers. Returns false if `name` is not such a command.
    fn runtime_command(&mut self, name: &str, words: &mut Args<'_>) -> Result<bool, ScriptError> {
        match name {
            "send-inventory" => {
                self.feed(self.inventory_input());
            }
            // exit-container UID CONTAINER CODE
            "exit-container" => {
                let (uid, name) = (words.word()?, words.word()?);
                let code = words.number()?;
                self.exit_containers(|c| c.pod.uid == uid && c.name == name, code);
                self.feed(self.inventory_input());
            }
            "kill-sandbox" => {
                let uid = words.word()?;
                let mut sandboxes = self.inventory.sandboxes.iter_mut();
                let sandbox = sandboxes.find(|s| s.pod.uid == uid).ok_or("no sandbox")?;
                sandbox.running = false;
                self.feed(self.inventory_input());
            }
            "lose-containers" => {
                let uid = words.word()?;
                self.inventory.containers.retain(|c| c.pod.uid != uid);
                self.inventory.sandboxes.retain(|s| s.pod.uid != uid);
            }
            // fail NAME FAILURE: the image, container or operation with this name fails from now on.
            "fail" => {
                let what = words.word()?.to_owned();
                let failure = match words.word()? {
                    "pull" => Failure::Pull,
                    "never-pull" => Failure::NeverPull,
                    "image-name" => Failure::ImageName,
                    "start" => Failure::Start,
                    "other" => Failure::Other,
                    how => return Err(format!("unknown failure {how}").into()),
                };
                self.failures.insert(what, failure);
            }
            "clear-failures" => self.failures.clear(),
            // hang OPERATION: from now on, operations of this kind never end.
            "hang" => self.hanging_operation = Some(words.word()?.to_owned()),
            // kill-all-and-unblock UID: kills all containers, and lets the hanging operations succeed.
            "kill-all-and-unblock" => {
                self.hanging_operation = None;
                self.exit_containers(|_| true, 137); // 128 + SIGKILL
                let uid = words.word()?;
                self.finish_hanging_operations(uid);
            }
            // unblock UID: lets the hanging operations succeed.
            "unblock" => {
                self.hanging_operation = None;
                let uid = words.word()?;
                self.finish_hanging_operations(uid);
            }
            "measure-resource" => self.measure_resource(words)?,
            "print-inventory" => self.print_inventory(),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn finish_hanging_operations(&mut self, uid: &str) {
        for ticket in std::mem::take(&mut self.hanging_tickets) {
            self.feed(Input::Performed {
                ticket,
                uid: uid.to_owned(),
                outcome: Outcome::Done,
            });
        }
    }

    fn print_inventory(&mut self) {
        for c in &self.inventory.containers {
            let exited = matches!(c.state, ContainerState::Exited(_));
            let state = if exited { "exited" } else { "running" };
            writeln!(self.output, "{} {}#{} {state}", c.id, c.name, c.attempt).unwrap();
        }
        for sandbox in &self.inventory.sandboxes {
            writeln!(self.output, "{} sandbox#{}", sandbox.id, sandbox.attempt).unwrap();
        }
    }

    fn agent_command(&mut self, name: &str, words: &mut Args<'_>) -> Result<bool, ScriptError> {
        match name {
            // restart-agent [loses-leases]: without the argument, the new agent inherits the leases.
            "restart-agent" => {
                let (leases, ties) = (self.agent.leases(), self.agent.ties());
                self.agent = Agent::new(node());
                if words.word().is_err() {
                    self.agent.inherit_leases(leases);
                    self.agent.inherit_ties(ties);
                }
            }
            // wait SECONDS: advances the clock, with one tick each second.
            "wait" => {
                for _ in 0..words.number::<u64>()? {
                    self.now += Duration::from_secs(1);
                    let before = self.output.len();
                    for (probe, verdict) in std::mem::take(&mut self.pending_probes) {
                        self.feed(Input::Probed { probe, verdict });
                    }
                    self.feed(Input::Tick);
                    if self.output.len() > before {
                        let at = format!("@{}s\n", self.now.as_secs());
                        self.output.insert_str(before, &at);
                    }
                }
            }
            // set-probe-result KIND RESULT: from now on, probes of this kind have this result.
            "set-probe-result" => {
                let word = words.word()?;
                let mut kinds = ProbeKind::ALL.into_iter().map(ProbeKind::name);
                let kind = kinds.find(|kind| *kind == word).ok_or("no such probe")?;
                let verdict = match words.word()? {
                    "succeeds" => Verdict::Succeeded,
                    "fails" => Verdict::Failed("no".to_owned()),
                    "errors" => Verdict::Errored("no port".to_owned()),
                    other => return Err(format!("unknown result {other}").into()),
                };
                self.verdicts.insert(kind, verdict);
            }
            // print-container-ids UID CONTAINER: prints the runtime's ids for the container's last two starts.
            "print-container-ids" => {
                let (uid, name) = (words.word()?, words.word()?);
                let newest = self.agent.container_id(uid, name, false);
                let previous = self.agent.container_id(uid, name, true);
                writeln!(self.output, "{newest:?} {previous:?}")?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

fn run_script(name: &str) {
    let path = format!("testscripts/{name}");
    goldenscript::run(&mut World::new(), path).expect("the output should match the recording");
}

#[test]
fn a_pod_starts_runs_and_ends() {
    run_script("lifecycle");
    run_script("volumes");
}

/// Conformance: `restart-policy-status`, `failing-pod-reason`, `failing-pod-deletable`, `liveness-restart-count`.
#[test]
fn containers_restart_according_to_the_restart_policy() {
    run_script("restarts");
}

/// Conformance: `pod-active-deadline`.
#[test]
fn a_pod_fails_when_its_active_deadline_has_passed() {
    run_script("deadline");
}

#[test]
fn images_are_pulled_and_failed_pulls_are_reported() {
    run_script("images");
}

/// Conformance: `init-then-app-always`, `init-then-app-never`, `init-fails-always`, `init-fails-never`.
#[test]
fn init_containers_run_in_order_before_the_other_containers() {
    run_script("init");
}

#[test]
fn a_restarted_agent_adopts_running_containers() {
    run_script("adoption");
}

#[test]
fn messages_from_a_superseded_leader_are_refused() {
    run_script("fencing");
}

#[test]
fn pods_are_evicted_when_the_machine_is_short_of_resources() {
    run_script("pressure");
}

#[test]
fn a_running_pod_is_resized_without_a_restart() {
    run_script("resize");
}

#[test]
fn a_unique_pod_runs_only_while_it_has_a_lease() {
    run_script("unique");
}

#[test]
fn a_deleted_pod_is_stopped_and_removed() {
    run_script("deletion");
}
