//! Decides when groups of pods sleep and wake (`src/docs/sleep.md`). `sleep/turns.rs` shares out the machine's memory.

mod saved;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use kagero_resource::cache::sleep::WAKE_TIME_MAX;

use super::Agent;
use crate::gate::{GateOrder, GateReport, GateState};
use crate::machine_resources::Supply;
use crate::operation::Operation;
use crate::pod::{Order, PodState, Slot};
use crate::types::{PodUsage, Uid};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Awake,
    /// The gates close, and then tell whether a visitor has come just now.
    Closing,
    /// The containers stop, those that serve the others last.
    Stopping,
    Asleep,
    /// It has waited for its turn since then.
    Queued(Duration),
    /// Its memory has been set aside since then.
    Starting(Duration),
}

/// Pods of this node that sleep and wake together.
#[derive(Debug)]
struct Group {
    phase: Phase,
    members: Vec<Uid>,
    used_at: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Sleepers {
    /// The pods that have a part in sleep. Without any, none of this costs anything.
    pub(super) uids: BTreeSet<Uid>,
    groups: BTreeMap<Arc<str>, Group>,
    memory: Option<Supply>,
    /// A group has fallen asleep since `memory` was read. The report of its gate brings a tick.
    is_memory_stale: bool,
    /// What the node's earlier process has saved, and from when it counts.
    inherited: Option<(saved::Saved<'static>, Duration)>,
    /// What is saved for the next process is out of date.
    pub(super) is_unsaved: bool,
}

type Pods = BTreeMap<Uid, PodState>;

impl Group {
    fn pods<'a>(&'a self, all: &'a Pods) -> impl Iterator<Item = &'a PodState> + Clone {
        self.members.iter().filter_map(|uid| all.get(uid))
    }

    fn new(members: Vec<Uid>, all: &Pods, now: Duration) -> Self {
        let mut group = Self {
            phase: Phase::Queued(now),
            members,
            used_at: now,
        };
        if group.pods(all).all(PodState::is_fast_asleep) {
            group.phase = Phase::Asleep;
        } else if group
            .pods(all)
            .flat_map(PodState::all_slots)
            .any(Slot::is_running)
        {
            group.phase = Phase::Awake;
        }
        group
    }

    /// Whether it could sleep if it were idle.
    fn may_sleep(&self, all: &Pods) -> bool {
        let is_open = |pod: &PodState| pod.gate_state() == Some(GateState::Open);
        self.phase == Phase::Awake
            && self.pods(all).all(|pod| pod.is_settled() && is_open(pod))
            && self.pods(all).any(PodState::takes_visitors)
            && !self.pods(all).all(PodState::sleeps_along)
    }

    fn advance(&mut self, all: &mut Pods, now: Duration) {
        let mut is_wanted = self.pods(all).all(PodState::sleeps_along);
        for uid in &self.members {
            let pod = all.get_mut(uid).expect("members are listed in each step");
            is_wanted |= pod.is_in_use();
            let is_dormant = pod.is_dormant();
            if let Some(own) = &mut pod.sleep {
                let is_new = own.order == Order::Stay && !is_dormant;
                is_wanted |= std::mem::take(&mut own.is_visited) || is_new;
            }
        }
        let mut pods = self.pods(all);
        let is_settled = pods.clone().all(PodState::is_settled);
        let idle_time = pods.clone().filter_map(PodState::idle_time).max();
        let is_idle = !is_wanted && idle_time.is_some_and(|time| now >= self.used_at + time);
        let phase = match self.phase {
            Phase::Awake if is_idle && self.may_sleep(all) => Phase::Closing,
            Phase::Closing if is_wanted || !is_settled => Phase::Awake,
            Phase::Closing if pods.all(|it| it.gate_state() == Some(GateState::Closing)) => {
                Phase::Stopping
            }
            Phase::Stopping | Phase::Asleep if is_wanted => Phase::Queued(now),
            Phase::Stopping if pods.all(PodState::is_fast_asleep) => Phase::Asleep,
            Phase::Starting(since)
                if is_settled
                    || now >= since + WAKE_TIME_MAX
                    || pods.any(PodState::has_obstacle) =>
            {
                Phase::Awake
            }
            same => same,
        };
        drop(pods);
        if is_wanted || !is_settled || matches!(self.phase, Phase::Starting(_)) {
            self.used_at = now;
        }
        self.phase = phase;
    }

    /// The members that must wait: clients stop before the mates that they connect to, and start after them.
    fn held_back(&self, all: &Pods) -> BTreeSet<Uid> {
        let is_stopping = match self.phase {
            Phase::Stopping => true,
            Phase::Starting(_) => false,
            _ => return BTreeSet::new(),
        };
        let unfinished = self.pods(all).filter(|it| {
            if is_stopping {
                !it.is_fast_asleep()
            } else {
                !it.is_settled()
            }
        });
        let must_wait = |pod: &&PodState| {
            let mut others = unfinished.clone();
            if is_stopping {
                !pod.is_dormant() && others.any(|other| pod.serves(other))
            } else {
                pod.sleep_order() == Order::Stay
                    && pod.is_dormant()
                    && others.any(|other| other.serves(pod))
            }
        };
        let waiting: BTreeSet<Uid> = unfinished
            .clone()
            .filter(must_wait)
            .map(|it| it.pod.uid.clone())
            .collect();
        // Those in a cycle would all wait for ever.
        if waiting.len() == unfinished.count() {
            BTreeSet::new()
        } else {
            waiting
        }
    }

    /// Adds the members that have something new to do or to report.
    fn give_orders(&self, all: &mut Pods, now: Duration, affected: &mut BTreeSet<Uid>) {
        let held_back = self.held_back(all);
        let is_settled = self.pods(all).all(PodState::is_settled);
        for uid in &self.members {
            let pod = all.get_mut(uid).expect("members are listed in each step");
            if let Some(own) = pod.sleep.as_mut().filter(|_| is_settled) {
                own.wakes_with_mates = false;
            }
            let order = match (self.phase, held_back.contains(uid)) {
                (Phase::Asleep | Phase::Queued(_), _) | (Phase::Starting(_), true) => Order::Stay,
                (Phase::Awake | Phase::Starting(_), _) => Order::Run,
                (Phase::Closing, _) | (Phase::Stopping, true) => Order::Close,
                (Phase::Stopping, false) => Order::Stop,
            };
            let is_starved =
                matches!(self.phase, Phase::Queued(since) if now >= since + WAKE_TIME_MAX);
            if pod.set_sleep_order(order, now) | (is_starved && pod.wait_for_memory()) {
                affected.insert(uid.clone());
            }
        }
    }
}

impl Agent {
    /// Returns the pods that have something new to do or to report.
    pub(super) fn plan_sleep(&mut self, now: Duration) -> BTreeSet<Uid> {
        let (sleepers, all, mut affected) = (&mut self.sleepers, &mut self.pods, BTreeSet::new());
        sleepers.uids.retain(|uid| {
            let stays = all
                .get(uid)
                .is_some_and(|it| it.sleep.is_some() && it.is_active());
            sleepers.is_unsaved |= !stays;
            stays
        });
        let mut members: BTreeMap<Arc<str>, Vec<Uid>> = BTreeMap::new();
        for uid in &sleepers.uids {
            let pod = all.get_mut(uid).expect("it was just found");
            let Some(group) = pod.living_sleep().map(|it| it.group.clone()) else {
                continue;
            };
            let mut has_news = pod.note_waking(now);
            if pod.idle_time().is_some() {
                members.entry(group).or_default().push(uid.clone());
            } else {
                has_news |= pod.set_sleep_order(Order::Run, now);
            }
            affected.extend(has_news.then(|| uid.clone()));
        }
        let mut known = std::mem::take(&mut sleepers.groups);
        for (key, members) in members {
            let mut group = match known.remove(&key) {
                Some(group) => Group { members, ..group },
                None => Group::new(members, all, now),
            };
            let was_stopping = group.phase == Phase::Stopping;
            group.advance(all, now);
            sleepers.is_memory_stale |=
                was_stopping && group.phase == Phase::Asleep && sleepers.memory.is_some();
            sleepers.groups.insert(key, group);
        }
        if !sleepers.groups.is_empty() && !sleepers.is_memory_stale {
            sleepers.take_turns(all, self.node.memory_bytes, now);
        }
        for group in sleepers.groups.values() {
            group.give_orders(all, now, &mut affected);
        }
        affected
    }

    /// Whether any pod may sleep. Only then do the other methods about sleep need to be called.
    #[doc(hidden)]
    pub fn has_sleepers(&self) -> bool {
        !self.sleepers.uids.is_empty()
    }

    /// Call this before each tick. Without it, every pod gets its turn at once.
    #[doc(hidden)]
    pub fn set_free_memory(&mut self, memory: Option<Supply>) {
        (self.sleepers.memory, self.sleepers.is_memory_stale) = (memory, false);
    }

    /// Each gate that must be kept: its pod, the id and the addresses of the sandbox, and its order.
    #[doc(hidden)]
    pub fn gates(&self, now: Duration) -> impl Iterator<Item = (&Uid, &str, &[IpAddr], GateOrder)> {
        self.sleepers.uids.iter().filter_map(move |uid| {
            let pod = self.pods.get(uid)?;
            let sandbox = pod.sandbox.as_ref().filter(|it| it.running)?;
            let group = self.sleepers.groups.get(&pod.living_sleep()?.group);
            let others = group.into_iter().flat_map(|it| it.pods(&self.pods));
            let others = others.filter(|it| it.pod.uid != *uid);
            let sandboxes = others.filter_map(|it| it.sandbox.as_ref());
            let order = GateOrder {
                state: pod.wanted_gate_state(now),
                mates: sandboxes.flat_map(|it| it.ips.iter().copied()).collect(),
            };
            Some((uid, &*sandbox.id, &*sandbox.ips, order))
        })
    }

    /// Takes a gate's report, or why it does not work. If the result is true, send a tick at once.
    #[doc(hidden)]
    pub fn on_gate_report(
        &mut self,
        uid: &str,
        sandbox_id: &str,
        report: Result<GateReport, String>,
    ) -> bool {
        let is_current = |pod: &&mut PodState| {
            pod.living_sleep().is_some()
                && pod.sandbox.as_ref().is_some_and(|it| it.id == sandbox_id)
        };
        let addresses = report.as_ref().map_or(&[][..], |it| &it.clients);
        let clients = self
            .pods_that_may_sleep()
            .filter(|it| it.ips.iter().any(|ip| addresses.contains(ip)));
        let clients: Vec<Uid> = clients.map(|it| it.pod.uid.clone()).collect();
        let Some(pod) = self.pods.get_mut(uid).filter(is_current) else {
            return false;
        };
        if let Some(own) = &mut pod.sleep {
            own.clients.extend(clients);
            own.clients.retain(|it| self.sleepers.uids.contains(it));
        }
        pod.on_gate_report(report)
    }

    /// Whether the operation stops a container of this pod for a sleep.
    #[doc(hidden)]
    pub fn puts_to_sleep(&self, uid: &str, operation: &Operation) -> bool {
        matches!(operation, Operation::StopContainer { .. })
            && self.pods.get(uid).is_some_and(PodState::is_dormant)
    }

    /// Wakes a pod for a stream, and keeps it awake until [`Self::end_stream`]. False if the pod never sleeps.
    #[doc(hidden)]
    pub fn begin_stream(&mut self, uid: &str) -> bool {
        let own = self.pods.get_mut(uid).and_then(|it| it.sleep.as_mut());
        own.map(|it| it.stream_count += 1).is_some()
    }

    /// Undoes a [`Self::begin_stream`] that has returned true.
    #[doc(hidden)]
    pub fn end_stream(&mut self, uid: &str) {
        if let Some(own) = self.pods.get_mut(uid).and_then(|it| it.sleep.as_mut()) {
            (own.stream_count, own.is_visited) = (own.stream_count.saturating_sub(1), true);
        }
    }

    /// Whether the pod has woken, or has failed to.
    #[doc(hidden)]
    pub fn takes_streams(&self, uid: &str, now: Duration) -> bool {
        self.pods.get(uid).is_none_or(|it| it.takes_streams(now))
    }

    /// Whether [`Self::note_usage`] is due.
    #[doc(hidden)]
    pub fn wants_usage(&self, now: Duration) -> bool {
        self.pods_that_may_sleep().any(|it| it.wants_usage(now))
    }

    /// Remembers how much memory the pods need when they wake.
    #[doc(hidden)]
    pub fn note_usage(&mut self, usage: &[PodUsage], now: Duration) {
        for uid in &self.sleepers.uids {
            if let Some(pod) = self.pods.get_mut(uid) {
                pod.note_usage(usage.iter().find(|it| it.uid == *uid), now);
            }
        }
    }

    /// The usage of the sleeping pods, which no runtime reports.
    #[doc(hidden)]
    pub fn usage_in_sleep(&self) -> Vec<PodUsage> {
        self.pods_that_may_sleep()
            .filter_map(PodState::usage_in_sleep)
            .collect()
    }

    fn pods_that_may_sleep(&self) -> impl Iterator<Item = &PodState> {
        self.sleepers
            .uids
            .iter()
            .filter_map(|uid| self.pods.get(uid))
    }
}
