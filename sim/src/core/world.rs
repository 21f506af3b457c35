//! [`World`]: the state of one run, i.e. peers with their clocks, messages in flight, clients and histories.
//!
//! This file advances time and runs the peers' steps. `faults.rs` draws the faults, and `clients.rs` the requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kagero::raft::{
    ClusterId, Config, Configuration, Envelope, Input, Message, PeerId, Raft, Ready, Role, Start,
};
use kagero::store::Store;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{Rng, SeedableRng};

use super::checkers::state_machine::{HISTORY_BOUNDS, StateMachine};
use super::checkers::{Before, Cause, CauseKind, Checkers, Step, Verdicts, Violation, is_quorum};
use super::clients::Clients;
use super::coverage::{Coverage, Mark};
use super::history::{History, PeerLog, Written};
use super::network::{Event, Queue};
use super::peer::{Clock, Machine, Peer};
use super::trace::{self, Sink};
use super::weather::{self, Weather};

/// The cluster id of every run.
pub const CLUSTER: ClusterId = ClusterId { id: 7, epoch: 3 };
/// Minimum time between two ticks of a peer.
const TICK_GAP_MIN: Duration = Duration::from_micros(500);
/// How many steps lie between two checks of a whole log.
const STEPS_PER_AUDIT: u64 = 64;
/// Maximum number of steps; a run that needs more loops forever.
const STEPS_MAX: u64 = 400_000;
/// Maximum number of steps of a run that continues after violations; about twenty times the usual number.
const STEPS_AFTER_VIOLATION_MAX: u64 = 10_000;

/// The state of one run.
pub struct World {
    pub(super) now: Duration,
    pub(super) rng: StdRng,
    pub(super) config: Config,
    pub(super) weather: Weather,
    pub(super) peers: BTreeMap<PeerId, Peer>,
    pub(super) dead: BTreeSet<PeerId>,
    pub(super) queue: Queue,
    pub(super) cut: BTreeSet<(PeerId, PeerId)>,
    pub(super) next_peer: u64,
    pub(super) clients: Clients,
    pub(super) history: History,
    pub(super) state: StateMachine,
    pub(super) coverage: Coverage,
    pub(super) failure: Option<Violation>,
    pub(super) verdicts: Verdicts,
    checkers: Checkers,
    sink: Option<Sink>,
    sent: u64,
    arrived: BTreeMap<(PeerId, PeerId), u64>,
    next_request: Duration,
    next_fault: Duration,
    pub(super) steps: u64,
}

impl World {
    /// Creates a cluster with parameters drawn from the seed.
    pub fn new(seed: u64, sink: Option<Sink>) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let weather = Weather::draw(&mut rng);
        let config = weather::config(&mut rng);
        let initial_voters: Vec<PeerId> = (1..=weather.initial_voters).map(PeerId).collect();
        let bootstrap_configuration = Configuration {
            voters: initial_voters.iter().copied().collect(),
            contacts: initial_voters
                .iter()
                .map(|peer| (*peer, contact(*peer)))
                .collect(),
            ..Configuration::default()
        };
        let mut world = Self {
            now: Duration::ZERO,
            rng,
            config,
            next_peer: weather.initial_voters + 1,
            weather,
            peers: BTreeMap::new(),
            dead: BTreeSet::new(),
            queue: Queue::default(),
            cut: BTreeSet::new(),
            clients: Clients::default(),
            history: History::new(bootstrap_configuration.clone()),
            state: StateMachine::default(),
            coverage: Coverage::default(),
            failure: None,
            verdicts: Verdicts::default(),
            checkers: Checkers::default(),
            sink,
            sent: 0,
            arrived: BTreeMap::new(),
            next_request: Duration::ZERO,
            next_fault: Duration::ZERO,
            steps: 0,
        };
        world.note(|world| format!("{:?}", world.weather));
        for founder in initial_voters {
            world.start(founder, Start::Bootstrap(bootstrap_configuration.clone()));
        }
        world
    }

    /// Starts a new peer.
    pub(super) fn start(&mut self, id: PeerId, start: Start) {
        let per_mille = if self.weather.skewed {
            self.coverage.mark(Mark::ClockWrong);
            self.rng.random_range(700..1_400)
        } else {
            1_000
        };
        let reading = Duration::from_micros(self.rng.random_range(0..1_000_000));
        let clock = Clock::new(self.now, reading, per_mille);
        let entropy = StdRng::seed_from_u64(self.rng.random());
        let raft = Raft::new(self.config.clone(), id, CLUSTER, start, reading, entropy);
        self.note(|_| format!("n{} starts", id.0));
        self.history.begin(id, &raft);
        let machine = Machine {
            applied: raft.log().commit(),
            store: Store::new().with_history(HISTORY_BOUNDS),
            history_start: 0,
        };
        let peer = Peer {
            wake_at: clock.true_time_of(raft.deadline()),
            raft,
            clock,
            local_time: reading,
            machine,
            paused: false,
            inbox: Vec::new(),
        };
        self.peers.insert(id, peer);
    }

    /// Lets time pass until `end` or a failure, with requests and faults.
    pub(super) fn run_until(&mut self, end: Duration) {
        while self.failure.is_none() {
            let next = self.next_at().min(end);
            self.now = self.now.max(next);
            if self.now >= end {
                return;
            }
            self.run_next_event();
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
    pub(super) fn end_requests(&mut self) {
        self.next_request = Duration::MAX;
        self.next_fault = Duration::MAX;
    }

    fn next_at(&self) -> Duration {
        let running = self.peers.values().filter(|peer| !peer.paused);
        let ticks = running.map(|peer| peer.wake_at).min();
        let others = [Some(self.next_request), Some(self.next_fault), ticks];
        let others = others.into_iter().chain([self.queue.next_at()]);
        others.flatten().min().unwrap_or(Duration::MAX)
    }

    fn run_next_event(&mut self) {
        while let Some(event) = self.queue.pop(self.now) {
            match event {
                Event::Arrive(envelope, number) => self.arrive(*envelope, number),
                Event::SnapshotEncoded(peer) => self.give_snapshot(peer),
                Event::Resume(peer) => self.resume(peer),
            }
            if self.failure.is_some() {
                return;
            }
        }
        let due = |peer: &Peer| !peer.paused && peer.wake_at <= self.now;
        let due = self.peers.iter().filter(|(_, peer)| due(peer));
        for peer in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.step(peer, Input::Tick, Cause::new(CauseKind::Tick));
        }
        if self.next_request <= self.now {
            self.next_request = self.now + self.random_up_to(self.weather.request_gap_max);
            self.request();
        }
        if self.next_fault <= self.now {
            self.next_fault = self.now + self.random_up_to(self.weather.fault_gap_max);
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
        if self.cut.contains(&link) {
            return self.coverage.mark(Mark::Stopped);
        }
        let newest = self.arrived.entry(link).or_default();
        self.coverage.mark_if(Mark::Reordered, number < *newest);
        *newest = number.max(*newest);
        match self.peers.get_mut(&envelope.to) {
            Some(peer) if peer.paused => peer.inbox.push(envelope),
            Some(_) => self.deliver(envelope),
            None => {}
        }
    }

    /// Delivers a message to its receiver.
    pub(super) fn deliver(&mut self, envelope: Envelope) {
        let (why, writes_after) = match &envelope.message {
            Message::TimeoutNow => (CauseKind::TimeoutNow, None),
            Message::Append { prev, .. } => (CauseKind::Message, Some(*prev)),
            _ => (CauseKind::Message, None),
        };
        let cause = Cause {
            why,
            from: Some(envelope.from),
            writes_after,
        };
        self.step(envelope.to, Input::Message(envelope), cause);
    }

    /// Makes one step of one peer, and handles its results as the core's caller must.
    pub(super) fn step(&mut self, id: PeerId, input: Input, cause: Cause) {
        if self.failure.is_some() {
            return;
        }
        let Some(peer) = self.peers.get_mut(&id) else {
            return;
        };
        self.steps += 1;
        let input_text = self.sink.is_some().then(|| trace::input(&input)).flatten();
        let before = Before::of(&peer.raft);
        let counters = peer.raft.counters().clone();
        peer.local_time = peer.local_time.max(peer.clock.local(self.now));
        let ready = peer.raft.step(input, peer.local_time);
        let wake_at = peer.clock.true_time_of(peer.raft.deadline());
        peer.wake_at = wake_at.max(self.now + TICK_GAP_MIN);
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
        before: Before,
        cause: &Cause,
        ready: Ready,
    ) -> Result<(), Violation> {
        let Some(peer) = self.peers.get_mut(&id) else {
            return Ok(());
        };
        let term = peer.raft.term();
        if let Some(snapshot) = &ready.restore {
            let restored = StateMachine::restore(id, snapshot).map(|machine| {
                peer.machine = machine;
                let store = &peer.machine.store;
                let state = &self.state;
                state.compare_restored(id, store, snapshot, &self.history)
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
            let (outcome, verdict) = self
                .state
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
            local: peer.local_time,
            config: &self.config,
        };
        self.checkers
            .on_step(&step, &self.history, &mut self.verdicts)?;
        if self.steps.is_multiple_of(STEPS_PER_AUDIT) {
            self.checkers.audit(id, &peer.raft, &mut self.verdicts)?;
        }
        self.count_written(id, &before, written);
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

    fn count_written(&mut self, id: PeerId, before: &Before, written: Written) {
        let Some(peer) = self.peers.get(&id) else {
            return;
        };
        let log = peer.raft.log();
        let marks = &mut self.coverage;
        marks.mark_if(Mark::Truncated, written.replaced.is_some());
        marks.mark_if(Mark::Compacted, log.base() > before.base);
        let configuration = log.configuration();
        let changed = log.configuration_index() != before.configuration.0;
        let was_joint = self.history.configuration_before(before).is_joint();
        let is_leader = peer.raft.role() == Role::Leader;
        marks.mark_if(
            Mark::JointEntered,
            changed && is_leader && configuration.is_joint(),
        );
        marks.mark_if(Mark::JointLeft, changed && is_leader && was_joint);
        let was_leader = before.role == Role::Leader;
        let deposed = was_leader && !is_leader && peer.raft.term() > before.term;
        marks.mark_if(Mark::Deposed, deposed);
        let has_retired = was_leader && !is_leader && !deposed && !configuration.is_voter(id);
        marks.mark_if(
            Mark::LeaderRetired,
            has_retired && log.configuration_index() <= log.commit(),
        );
        if is_leader && log.commit() == before.commit && log.commit() < log.last() {
            let last_index_of = |peer| self.history.peer_log(peer).map_or(0, PeerLog::last);
            let next_index = log.commit() + 1;
            let is_of_earlier_term = log
                .term(next_index)
                .is_some_and(|term| term < peer.raft.term());
            marks.mark_if(
                Mark::OwnTermHeld,
                is_of_earlier_term
                    && is_quorum(configuration, |peer| last_index_of(peer) >= next_index),
            );
        }
    }

    fn send(&mut self, envelope: Envelope) {
        self.coverage.count_message(&envelope.message);
        if self.chance(self.weather.lost) {
            return self.coverage.mark(Mark::Lost);
        }
        if self.chance(self.weather.doubled) {
            self.coverage.mark(Mark::Doubled);
            self.enqueue(envelope.clone());
        }
        self.enqueue(envelope);
    }

    fn enqueue(&mut self, envelope: Envelope) {
        self.sent += 1;
        let mut latency = if self.weather.steady {
            self.weather.latency_max
        } else {
            self.random_up_to(self.weather.latency_max)
        };
        // A late TimeoutNow does more harm than other late messages, so TimeoutNow is delayed more often.
        let may_delay_timeout_now =
            self.weather.very_late > 0 && envelope.message == Message::TimeoutNow;
        if self.chance(self.weather.very_late) || may_delay_timeout_now && self.chance(300) {
            self.coverage.mark(Mark::VeryLate);
            latency += weather::ELECTION_TIMEOUT.mul_f64(self.rng.random_range(0.5..4.0));
        }
        let event = Event::Arrive(Box::new(envelope), self.sent);
        self.queue.push(self.now + latency, event);
    }

    fn schedule_snapshot(&mut self, id: PeerId) {
        self.coverage.mark(Mark::SnapshotWanted);
        let mut delay = Duration::from_micros(50);
        if self.chance(300) {
            self.coverage.mark(Mark::SnapshotLate);
            delay = self.random_up_to(weather::ELECTION_TIMEOUT);
        }
        self.queue
            .push(self.now + delay, Event::SnapshotEncoded(id));
    }

    fn give_snapshot(&mut self, id: PeerId) {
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
    pub(super) fn chance(&mut self, per_mille: u32) -> bool {
        per_mille > 0 && self.rng.random_range(0..1_000) < per_mille
    }

    /// A random peer that is not paused.
    pub(super) fn any_running(&mut self) -> Option<PeerId> {
        let running = self.peers.iter().filter(|(_, peer)| !peer.paused);
        running.map(|(id, _)| *id).choose(&mut self.rng)
    }

    /// All running peers that believe they are the leader.
    pub(super) fn self_declared_leaders(&self) -> Vec<PeerId> {
        let leads = |id: PeerId, peer: &Peer| !peer.paused && peer.raft.leader() == Some(id);
        let leaders = self.peers.iter().filter(|(id, peer)| leads(**id, peer));
        leaders.map(|(id, _)| *id).collect()
    }

    /// A random running peer that believes it is the leader.
    pub(super) fn self_declared_leader(&mut self) -> Option<PeerId> {
        self.self_declared_leaders()
            .into_iter()
            .choose(&mut self.rng)
    }

    /// Records a violation; the run ends.
    pub(super) fn fail(&mut self, property: &'static str, text: String) {
        self.note(|_| format!("VIOLATED {property}: {text}"));
        if let Err(violation) = self.verdicts.record(property, Err(text)) {
            self.failure.get_or_insert(violation);
        }
    }

    /// Checks every log completely.
    pub(super) fn audit(&mut self) {
        for (id, peer) in &self.peers {
            let audited = self.checkers.audit(*id, &peer.raft, &mut self.verdicts);
            if let Err(violation) = audited {
                self.failure.get_or_insert(violation);
            }
        }
    }

    /// Adds a line to the timeline for an event that is not a step, such as a fault.
    pub(super) fn note(&mut self, text: impl FnOnce(&Self) -> String) {
        if self.sink.is_some() {
            let line = trace::note(self.now, &text(self));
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
        before: &Before,
        input_text: Option<String>,
        ready: &Ready,
    ) {
        let Some(peer) = self.peers.get(&id) else {
            return;
        };
        for line in trace::step(self.now, &peer.raft, before, input_text, ready) {
            self.write_trace(&line);
        }
    }
}

/// An invented address of a peer.
pub(super) fn contact(peer: PeerId) -> Bytes {
    Bytes::from(format!("c{}", peer.0))
}
