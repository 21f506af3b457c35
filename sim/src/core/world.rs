//! [`World`]: the state of one run, i.e. peers with their clocks, messages in flight, clients, and the history that the
//! checkers read.
//!
//! This file advances time and runs the peers' steps. A step gives one input to the consensus core of one peer.
//! `faults.rs` chooses the random faults, and `clients.rs` chooses the random requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kagero_raft::{
    ClusterId, Config, Configuration, Envelope, Input, Message, PeerId, Raft, Ready, Role, Start,
};
use kagero_store::Store;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{Rng, SeedableRng};

use super::checkers::state_machine::{HISTORY_BOUNDS, StateMachineChecker};
use super::checkers::{
    Cause, CauseKind, Checkers, StateBefore, Step, Verdicts, Violation, is_quorum,
};
use super::clients::Clients;
use super::coverage::{Counter, Coverage};
use super::history::{History, LogChanges, PeerLog};
use super::network::{Event, Queue};
use super::parameters::{self, Parameters};
use super::peer::{CORRECT_RATE, Clock, Peer, StateMachine};
use super::trace::{self, Sink};

/// The cluster id of every run.
pub const CLUSTER: ClusterId = ClusterId { id: 7, epoch: 3 };
/// Minimum time between two ticks of a peer.
const TICK_GAP_MIN: Duration = Duration::from_micros(500);
/// An audit, which checks a peer's whole log, happens once in this many steps.
const STEPS_PER_AUDIT: u64 = 64;
/// Maximum number of steps; a run that needs more steps is taken to be in an endless loop.
const STEPS_MAX: u64 = 400_000;
/// Maximum number of steps of a run that continues after violations. A typical run needs about a twentieth of this.
const STEPS_AFTER_VIOLATION_MAX: u64 = 10_000;

/// The state of one run.
pub struct World {
    pub(super) now: Duration,
    pub(super) rng: StdRng,
    pub(super) config: Config,
    pub(super) parameters: Parameters,
    pub(super) peers: BTreeMap<PeerId, Peer>,
    pub(super) dead: BTreeSet<PeerId>,
    pub(super) queue: Queue,
    /// The links, as (sender, receiver), on which all messages are lost.
    pub(super) cut_links: BTreeSet<(PeerId, PeerId)>,
    pub(super) next_peer_id: u64,
    pub(super) clients: Clients,
    pub(super) history: History,
    pub(super) state_checker: StateMachineChecker,
    pub(super) coverage: Coverage,
    pub(super) failure: Option<Violation>,
    pub(super) verdicts: Verdicts,
    checkers: Checkers,
    /// Receives the run's timeline, one line per event.
    sink: Option<Sink>,
    /// Messages are numbered in the order of sending. This is the last number.
    sent_count: u64,
    /// For each link, the highest number of a message that has arrived. It is used to count reordered messages.
    newest_arrival: BTreeMap<(PeerId, PeerId), u64>,
    next_request_at: Duration,
    next_fault_at: Duration,
    pub(super) steps: u64,
}

impl World {
    /// Creates a cluster with parameters drawn from the seed.
    pub fn new(seed: u64, sink: Option<Sink>) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let parameters = Parameters::draw(&mut rng);
        let config = parameters::config(&mut rng);
        let initial_voters: Vec<PeerId> = (1..=parameters.initial_voters).map(PeerId).collect();
        let bootstrap_configuration = Configuration {
            voters: initial_voters.iter().copied().collect(),
            contacts: initial_voters
                .iter()
                .map(|peer| (*peer, fake_address(*peer)))
                .collect(),
            ..Configuration::default()
        };
        let mut world = Self {
            now: Duration::ZERO,
            rng,
            config,
            next_peer_id: parameters.initial_voters + 1,
            parameters,
            peers: BTreeMap::new(),
            dead: BTreeSet::new(),
            queue: Queue::default(),
            cut_links: BTreeSet::new(),
            clients: Clients::default(),
            history: History::new(bootstrap_configuration.clone()),
            state_checker: StateMachineChecker::default(),
            coverage: Coverage::default(),
            failure: None,
            verdicts: Verdicts::default(),
            checkers: Checkers::default(),
            sink,
            sent_count: 0,
            newest_arrival: BTreeMap::new(),
            next_request_at: Duration::ZERO,
            next_fault_at: Duration::ZERO,
            steps: 0,
        };
        world.trace_event(|world| format!("{:?}", world.parameters));
        for voter in initial_voters {
            world.start(voter, Start::Bootstrap(bootstrap_configuration.clone()));
        }
        world
    }

    /// Starts a new peer.
    pub(super) fn start(&mut self, id: PeerId, start: Start) {
        let rate_per_mille = if self.parameters.has_clock_skew {
            self.coverage.increment(Counter::ClockWrong);
            self.rng.random_range(700..1_400)
        } else {
            CORRECT_RATE
        };
        let reading = Duration::from_micros(self.rng.random_range(0..1_000_000));
        let clock = Clock::new(self.now, reading, rate_per_mille);
        let raft_rng = StdRng::seed_from_u64(self.rng.random());
        let raft = Raft::new(self.config.clone(), id, CLUSTER, start, reading, raft_rng);
        self.trace_event(|_| format!("n{} starts", id.0));
        self.history.add_peer(id, &raft);
        let machine = StateMachine {
            applied: raft.log().commit(),
            store: Store::new().with_history(HISTORY_BOUNDS),
            history_start: 0,
        };
        let peer = Peer {
            next_tick_at: clock.true_time_of(raft.deadline()),
            raft,
            clock,
            local_time: reading,
            machine,
            paused: false,
            inbox: Vec::new(),
        };
        self.peers.insert(id, peer);
    }

    /// Advances time until `end` or until a failure. Meanwhile, requests are sent and faults are injected.
    pub(super) fn run_until(&mut self, end: Duration) {
        while self.failure.is_none() {
            let next = self.next_event_at().min(end);
            self.now = self.now.max(next);
            if self.now >= end {
                return;
            }
            self.run_due_events();
            if self.steps > STEPS_MAX {
                self.fail("bounds", format!("{STEPS_MAX} steps were made"));
            }
            if self.has_reached_step_limit() {
                return;
            }
        }
    }

    /// Whether a run that continues after violations has reached its limit.
    pub(super) fn has_reached_step_limit(&self) -> bool {
        self.verdicts.should_continue && self.steps > STEPS_AFTER_VIOLATION_MAX
    }

    /// Stops random requests and faults; only `wait_until_healthy` writes from now on.
    pub(super) fn stop_requests_and_faults(&mut self) {
        self.next_request_at = Duration::MAX;
        self.next_fault_at = Duration::MAX;
    }

    fn next_event_at(&self) -> Duration {
        let running = self.peers.values().filter(|peer| !peer.paused);
        let next_tick = running.map(|peer| peer.next_tick_at).min();
        let times = [
            Some(self.next_request_at),
            Some(self.next_fault_at),
            next_tick,
        ];
        let times = times.into_iter().chain([self.queue.next_at()]);
        times.flatten().min().unwrap_or(Duration::MAX)
    }

    fn run_due_events(&mut self) {
        while let Some(event) = self.queue.pop(self.now) {
            match event {
                Event::Arrive(envelope, number) => self.arrive(*envelope, number),
                Event::SnapshotEncoded(peer) => self.deliver_snapshot(peer),
                Event::Resume(peer) => self.resume(peer),
            }
            if self.failure.is_some() {
                return;
            }
        }
        let is_due = |peer: &Peer| !peer.paused && peer.next_tick_at <= self.now;
        let due = self.peers.iter().filter(|(_, peer)| is_due(peer));
        for peer in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.step(peer, Input::Tick, Cause::new(CauseKind::Tick));
        }
        if self.next_request_at <= self.now {
            self.next_request_at = self.now + self.random_up_to(self.parameters.request_gap_max);
            self.send_random_request();
        }
        if self.next_fault_at <= self.now {
            self.next_fault_at = self.now + self.random_up_to(self.parameters.fault_gap_max);
            self.inject_faults();
        }
    }

    /// A random time between a tenth of `max` and `max`.
    pub(super) fn random_up_to(&mut self, max: Duration) -> Duration {
        let micros = max.as_micros() as u64;
        Duration::from_micros(self.rng.random_range(micros / 10..=micros))
    }

    fn arrive(&mut self, envelope: Envelope, number: u64) {
        let link = (envelope.from, envelope.to);
        if self.cut_links.contains(&link) {
            return self.coverage.increment(Counter::BlockedByCut);
        }
        let newest = self.newest_arrival.entry(link).or_default();
        self.coverage
            .increment_if(Counter::Reordered, number < *newest);
        *newest = number.max(*newest);
        match self.peers.get_mut(&envelope.to) {
            Some(peer) if peer.paused => peer.inbox.push(envelope),
            Some(_) => self.deliver(envelope),
            None => {}
        }
    }

    /// Delivers a message to its receiver.
    pub(super) fn deliver(&mut self, envelope: Envelope) {
        let (kind, writes_after) = match &envelope.message {
            Message::TimeoutNow => (CauseKind::TimeoutNow, None),
            Message::Append { prev, .. } => (CauseKind::Message, Some(*prev)),
            _ => (CauseKind::Message, None),
        };
        let cause = Cause {
            kind,
            from: Some(envelope.from),
            writes_after,
        };
        self.step(envelope.to, Input::Message(envelope), cause);
    }

    /// Makes one step of one peer, then checks and carries out the step's results.
    pub(super) fn step(&mut self, id: PeerId, input: Input, cause: Cause) {
        if self.failure.is_some() {
            return;
        }
        let Some(peer) = self.peers.get_mut(&id) else {
            return;
        };
        self.steps += 1;
        let input_text = self
            .sink
            .is_some()
            .then(|| trace::describe_input(&input))
            .flatten();
        let before = StateBefore::of(&peer.raft);
        let counters = peer.raft.counters().clone();
        peer.local_time = peer.local_time.max(peer.clock.local_time_at(self.now));
        let ready = peer.raft.step(input, peer.local_time);
        let next_tick_at = peer.clock.true_time_of(peer.raft.deadline());
        peer.next_tick_at = next_tick_at.max(self.now + TICK_GAP_MIN);
        self.coverage.count_step(&counters, &peer.raft);
        if self.sink.is_some() {
            self.trace_step(id, &before, input_text, &ready);
        }
        if let Err(violation) = self.handle_ready(id, before, &cause, ready) {
            self.fail(violation.property, violation.text);
        }
    }

    fn handle_ready(
        &mut self,
        id: PeerId,
        before: StateBefore,
        cause: &Cause,
        ready: Ready,
    ) -> Result<(), Violation> {
        let Some(peer) = self.peers.get_mut(&id) else {
            return Ok(());
        };
        let term = peer.raft.term();
        if let Some(snapshot) = &ready.restore {
            let restored = StateMachineChecker::restore(id, snapshot).map(|machine| {
                peer.machine = machine;
                let store = &peer.machine.store;
                let checker = &self.state_checker;
                checker.compare_restored(id, store, snapshot, &self.history)
            });
            let verdict = restored.and_then(|verdict| verdict);
            self.verdicts.record("state_machine", verdict)?;
            self.on_restored(id, snapshot.index);
        }
        let Some(peer) = self.peers.get_mut(&id) else {
            return Ok(());
        };
        let mut applied = Vec::with_capacity(ready.committed.len());
        for entry in &ready.committed {
            let (outcome, verdict) =
                self.state_checker
                    .apply(id, &mut peer.machine, entry, &self.history);
            self.verdicts.record("state_machine", verdict)?;
            self.history.commit(entry, term);
            applied.push(outcome);
        }
        let written = self.history.observe(id, &peer.raft, &before, cause, &ready);
        let step = Step {
            peer: id,
            raft: &peer.raft,
            before,
            cause,
            ready: &ready,
            written,
            now: self.now,
            local_time: peer.local_time,
            config: &self.config,
        };
        self.checkers
            .on_step(&step, &self.history, &mut self.verdicts)?;
        if self.steps.is_multiple_of(STEPS_PER_AUDIT) {
            self.checkers.audit(id, &peer.raft, &mut self.verdicts)?;
        }
        self.count_branches(id, &before, written);
        for (entry, outcome) in ready.committed.iter().zip(&applied) {
            let at = (entry.index, entry.term);
            let verdict = self.on_applied(id, at, outcome.as_ref());
            self.verdicts.record("acknowledged", verdict)?;
        }
        for answer in ready.proposed {
            self.on_proposed(id, answer);
        }
        let verdict = self.on_reads(id, ready.reads);
        self.verdicts.record("reads", verdict)?;
        for envelope in ready.messages {
            self.send(envelope);
        }
        if ready.snapshot_wanted {
            self.schedule_snapshot(id);
        }
        Ok(())
    }

    fn count_branches(&mut self, id: PeerId, before: &StateBefore, written: LogChanges) {
        let Some(peer) = self.peers.get(&id) else {
            return;
        };
        let log = peer.raft.log();
        let coverage = &mut self.coverage;
        coverage.increment_if(Counter::Truncated, written.replaced.is_some());
        coverage.increment_if(Counter::Compacted, log.base() > before.base);
        let configuration = log.configuration();
        let is_new_configuration = log.configuration_index() != before.configuration.0;
        let was_joint = self.history.configuration_before(before).is_joint();
        let is_leader = peer.raft.role() == Role::Leader;
        coverage.increment_if(
            Counter::JointEntered,
            is_new_configuration && is_leader && configuration.is_joint(),
        );
        coverage.increment_if(
            Counter::JointLeft,
            is_new_configuration && is_leader && was_joint,
        );
        let was_leader = before.role == Role::Leader;
        let is_deposed = was_leader && !is_leader && peer.raft.term() > before.term;
        coverage.increment_if(Counter::Deposed, is_deposed);
        let has_left_voters =
            was_leader && !is_leader && !is_deposed && !configuration.is_voter(id);
        coverage.increment_if(
            Counter::LeaderRetired,
            has_left_voters && log.configuration_index() <= log.commit(),
        );
        if is_leader && log.commit() == before.commit && log.commit() < log.last() {
            let last_index_of = |peer| self.history.peer_log(peer).map_or(0, PeerLog::last);
            let next_index = log.commit() + 1;
            let is_of_earlier_term = log
                .term(next_index)
                .is_some_and(|term| term < peer.raft.term());
            coverage.increment_if(
                Counter::CommitWaitedForOwnTerm,
                is_of_earlier_term
                    && is_quorum(configuration, |peer| last_index_of(peer) >= next_index),
            );
        }
    }

    fn send(&mut self, envelope: Envelope) {
        self.coverage.count_message(&envelope.message);
        if self.chance_per_mille(self.parameters.loss_chance) {
            return self.coverage.increment(Counter::Lost);
        }
        if self.chance_per_mille(self.parameters.duplicate_chance) {
            self.coverage.increment(Counter::Duplicated);
            self.enqueue(envelope.clone());
        }
        self.enqueue(envelope);
    }

    fn enqueue(&mut self, envelope: Envelope) {
        self.sent_count += 1;
        let mut latency = if self.parameters.has_constant_latency {
            self.parameters.latency_max
        } else {
            self.random_up_to(self.parameters.latency_max)
        };
        // A late TimeoutNow does more harm than other late messages, so TimeoutNow is delayed more often.
        let has_extra_delay_chance =
            self.parameters.long_delay_chance > 0 && envelope.message == Message::TimeoutNow;
        if self.chance_per_mille(self.parameters.long_delay_chance)
            || has_extra_delay_chance && self.chance_per_mille(300)
        {
            self.coverage.increment(Counter::VeryLate);
            latency += parameters::ELECTION_TIMEOUT.mul_f64(self.rng.random_range(0.5..4.0));
        }
        let event = Event::Arrive(Box::new(envelope), self.sent_count);
        self.queue.push(self.now + latency, event);
    }

    fn schedule_snapshot(&mut self, id: PeerId) {
        self.coverage.increment(Counter::SnapshotWanted);
        let mut delay = Duration::from_micros(50);
        if self.chance_per_mille(300) {
            self.coverage.increment(Counter::SnapshotLate);
            delay = self.random_up_to(parameters::ELECTION_TIMEOUT);
        }
        self.queue
            .push(self.now + delay, Event::SnapshotEncoded(id));
    }

    fn deliver_snapshot(&mut self, id: PeerId) {
        let Some(peer) = self.peers.get(&id) else {
            return;
        };
        let machine = &peer.machine;
        let (index, data) = (machine.applied, machine.store.snapshot().encode());
        self.step(
            id,
            Input::Snapshot { index, data },
            Cause::new(CauseKind::Other),
        );
    }

    /// True with a chance of `per_mille` in a thousand.
    pub(super) fn chance_per_mille(&mut self, per_mille: u32) -> bool {
        per_mille > 0 && self.rng.random_range(0..1_000) < per_mille
    }

    /// A random peer that is not paused.
    pub(super) fn random_running_peer(&mut self) -> Option<PeerId> {
        let running = self.peers.iter().filter(|(_, peer)| !peer.paused);
        running.map(|(id, _)| *id).choose(&mut self.rng)
    }

    /// All running peers that believe they are the leader.
    pub(super) fn self_declared_leaders(&self) -> Vec<PeerId> {
        let is_leading = |id: PeerId, peer: &Peer| !peer.paused && peer.raft.leader() == Some(id);
        let leaders = self
            .peers
            .iter()
            .filter(|(id, peer)| is_leading(**id, peer));
        leaders.map(|(id, _)| *id).collect()
    }

    /// A random running peer that believes it is the leader.
    pub(super) fn random_self_declared_leader(&mut self) -> Option<PeerId> {
        self.self_declared_leaders()
            .into_iter()
            .choose(&mut self.rng)
    }

    /// Records a violation. The run ends, unless [`Verdicts::should_continue`] is set.
    pub(super) fn fail(&mut self, property: &'static str, text: String) {
        self.trace_event(|_| format!("VIOLATED {property}: {text}"));
        if let Err(violation) = self.verdicts.record(property, Err(text)) {
            self.failure.get_or_insert(violation);
        }
    }

    /// Checks every log completely.
    pub(super) fn audit_logs(&mut self) {
        for (id, peer) in &self.peers {
            let audit_result = self.checkers.audit(*id, &peer.raft, &mut self.verdicts);
            if let Err(violation) = audit_result {
                self.failure.get_or_insert(violation);
            }
        }
    }

    /// Adds a line to the timeline for an event that is not a step, such as a fault.
    pub(super) fn trace_event(&mut self, text: impl FnOnce(&Self) -> String) {
        if self.sink.is_some() {
            let line = trace::note_line(self.now, &text(self));
            self.write_trace(&line);
        }
    }

    fn write_trace(&mut self, line: &str) {
        if let Some(sink) = &mut self.sink {
            sink(line);
        }
    }

    fn trace_step(
        &mut self,
        id: PeerId,
        before: &StateBefore,
        input_text: Option<String>,
        ready: &Ready,
    ) {
        let Some(peer) = self.peers.get(&id) else {
            return;
        };
        for line in trace::step_lines(self.now, &peer.raft, before, input_text, ready) {
            self.write_trace(&line);
        }
    }
}

/// An invented address of a peer.
pub(super) fn fake_address(peer: PeerId) -> Bytes {
    Bytes::from(format!("c{}", peer.0))
}
