//! [`Links`]: computes the state of each link between hosts from all active faults, so that overlapping faults neither
//! undo nor hide each other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::action::DriverAction;
use crate::run::driver::LATENCY_MS;
use crate::world::{CLIENT_HOST, TWIN, World};

/// The network faults of each machine. Clients reach every machine that is not lost; a slow machine is slow for them
/// too.
#[derive(Debug, Default)]
pub struct Links {
    /// Machines that have vanished. Nothing reaches them, not even a client.
    pub lost: BTreeSet<String>,
    /// Machines that are cut off from all others, in both directions.
    pub cut_off: BTreeSet<String>,
    /// Machines whose messages reach no other machine.
    pub cannot_send: BTreeSet<String>,
    /// Machines that receive nothing from other machines.
    pub cannot_receive: BTreeSet<String>,
    /// Groups of machines that reach each other, but no other machine.
    pub splits: Vec<BTreeSet<String>>,
    /// Pairs of machines that do not reach each other.
    pub cut_pairs: Vec<BTreeSet<String>>,
    /// One-way latency of each slow machine, in milliseconds.
    pub slow_latencies_ms: BTreeMap<String, u32>,
    /// The latencies that are currently set in turmoil (the network simulator), for each pair of hosts whose link is
    /// slow.
    applied_latencies: BTreeMap<(String, String), u32>,
}

impl Links {
    fn is_cut(&self, from: &str, to: &str) -> bool {
        let is_lost = self.lost.contains(from) || self.lost.contains(to);
        let is_dropped = || {
            let is_cut_off = self.cut_off.contains(from) || self.cut_off.contains(to);
            let separates_hosts =
                |group: &BTreeSet<String>| group.contains(from) != group.contains(to);
            let has_both_hosts = |pair: &BTreeSet<String>| pair.contains(from) && pair.contains(to);
            is_cut_off
                || [from, to].contains(&TWIN)
                || self.cannot_send.contains(from)
                || self.cannot_receive.contains(to)
                || self.splits.iter().any(separates_hosts)
                || self.cut_pairs.iter().any(has_both_hosts)
        };
        is_lost || (from != CLIENT_HOST && to != CLIENT_HOST && is_dropped())
    }

    /// Applies an action that changes the network. The caller must update the field `lost` itself.
    pub fn apply(&mut self, action: &DriverAction) {
        match action {
            DriverAction::CutOff(name) => {
                self.cut_off.insert(name.clone());
            }
            DriverAction::Mute(name) => {
                self.cannot_send.insert(name.clone());
            }
            DriverAction::Deafen(name) => {
                self.cannot_receive.insert(name.clone());
            }
            DriverAction::Heal(name) => {
                for machines in [
                    &mut self.cut_off,
                    &mut self.cannot_send,
                    &mut self.cannot_receive,
                ] {
                    machines.remove(name);
                }
            }
            DriverAction::Split(names) => self.splits.push(names.iter().cloned().collect()),
            DriverAction::HealSplit(names) => end_one_fault(&mut self.splits, names),
            DriverAction::CutLink(one, other) => {
                self.cut_pairs.push([one.clone(), other.clone()].into());
            }
            DriverAction::HealLink(one, other) => {
                end_one_fault(&mut self.cut_pairs, &[one.clone(), other.clone()]);
            }
            DriverAction::Slow(name, 0) => {
                self.slow_latencies_ms.remove(name);
            }
            DriverAction::Slow(name, latency_ms) => {
                self.slow_latencies_ms.insert(name.clone(), *latency_ms);
            }
            DriverAction::LoseMachine(_)
            | DriverAction::ReturnMachine(_)
            | DriverAction::RestartProcess(_)
            | DriverAction::StartNextProcess(_)
            | DriverAction::EndProcess(_)
            | DriverAction::AnnounceTermination(..)
            | DriverAction::WithdrawTermination(_)
            | DriverAction::Pause(_)
            | DriverAction::Resume(_)
            | DriverAction::Stall(..)
            | DriverAction::EndStall(..)
            | DriverAction::FillMemory(..)
            | DriverAction::Skew(..)
            | DriverAction::CorrectClock(..) => {}
        }
    }

    fn latency(&self, one: &str, other: &str) -> Option<u32> {
        self.slow_latencies_ms
            .get(one)
            .max(self.slow_latencies_ms.get(other))
            .copied()
    }

    /// Updates turmoil's links to match the active faults.
    pub fn sync(&mut self, sim: &turmoil::Sim<'_>, world: &World) {
        let hosts: Vec<String> = world
            .plan()
            .host_names()
            .into_iter()
            .chain([CLIENT_HOST.to_owned()])
            .collect();
        for (index, from) in hosts.iter().enumerate() {
            for to in hosts.iter().filter(|to| *to != from) {
                let is_cut = self.is_cut(from, to);
                let has_changed = world.cut_links().set(from, to, is_cut);
                match (has_changed, is_cut) {
                    (false, _) => {}
                    (true, true) => sim.partition_oneway(from.as_str(), to.as_str()),
                    (true, false) => sim.repair_oneway(from.as_str(), to.as_str()),
                }
            }
            for to in &hosts[index + 1..] {
                self.sync_latency(sim, from, to);
            }
        }
    }

    fn sync_latency(&mut self, sim: &turmoil::Sim<'_>, one: &str, other: &str) {
        let pair = (one.to_owned(), other.to_owned());
        let wanted_latency = self.latency(one, other);
        if self.applied_latencies.get(&pair).copied() == wanted_latency {
            return;
        }
        let millis = Duration::from_millis;
        if let Some(latency) = wanted_latency {
            self.applied_latencies.insert(pair, latency);
            sim.set_link_latency(one, other, millis(latency.into()));
        } else {
            self.applied_latencies.remove(&pair);
            let (normal_min_ms, normal_max_ms) = LATENCY_MS;
            sim.set_link_latency(one, other, millis(normal_min_ms));
            sim.set_link_max_message_latency(one, other, millis(normal_max_ms));
        }
    }
}

/// Ends one fault between these machines. A second, equal fault may have begun meanwhile; it stays active.
fn end_one_fault(active_faults: &mut Vec<BTreeSet<String>>, names: &[String]) {
    let names = names.iter().cloned().collect();
    let position = active_faults.iter().position(|group| *group == names);
    active_faults.remove(position.expect("only an active fault can end"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_faults_do_not_undo_each_other() {
        let mut links = Links::default();
        links.cut_off.extend(["n1".to_owned(), "n2".to_owned()]);
        assert!(links.is_cut("n1", "n2") && links.is_cut("n2", "n3"));
        assert!(!links.is_cut("n1", CLIENT_HOST), "clients still reach n1");
        links.cut_off.remove("n1");
        assert!(links.is_cut("n1", "n2"), "n2 is still cut off");
        assert!(!links.is_cut("n1", "n3"));
    }

    #[test]
    fn splits_and_single_cuts_do_not_affect_other_links() {
        let group = |names: [&str; 2]| names.map(str::to_owned).into();
        let mut links = Links {
            splits: vec![group(["n1", "n2"])],
            cut_pairs: vec![group(["n3", "n4"])],
            ..Links::default()
        };
        assert!(links.is_cut("n1", "n3") && links.is_cut("n3", "n2"));
        assert!(!links.is_cut("n1", "n2") && !links.is_cut("n3", "n5"));
        assert!(links.is_cut("n3", "n4") && links.is_cut("n4", "n3"));
        assert!(!links.is_cut("n4", "n5") && !links.is_cut("n3", CLIENT_HOST));
        links.splits.clear();
        assert!(!links.is_cut("n1", "n3") && links.is_cut("n3", "n4"));
    }

    #[test]
    fn a_machine_that_cannot_send_or_cannot_receive_is_cut_in_one_direction() {
        let mut links = Links::default();
        links.cannot_send.insert("n1".to_owned());
        links.cannot_receive.insert("n2".to_owned());
        assert!(links.is_cut("n1", "n3") && !links.is_cut("n3", "n1"));
        assert!(links.is_cut("n3", "n2") && !links.is_cut("n2", "n3"));
        links.lost.insert("n3".to_owned());
        assert!(links.is_cut("n3", CLIENT_HOST) && links.is_cut(CLIENT_HOST, "n3"));
    }
}
