//! Elections among three nodes, tick by tick. The simulation's `moving_addresses` runs them in whole nodes.

use kagero_interfaces::data_plane::moving::Held;

use super::*;

struct Network {
    nodes: [Election; 3],
    cut_off: Option<usize>,
    has_stranger: bool,
    last_announcer: Option<usize>,
}

fn machine(node: usize) -> IpAddr {
    [10, 0, 0, node as u8].into()
}

impl Network {
    fn new() -> Self {
        let terms = Terms {
            address: machine(9),
            lease: 1,
            version: 1,
            candidates: vec![0, 1, 2],
            named: Some(0),
            ports: BTreeSet::new(),
        };
        Self {
            nodes: [0, 1, 2].map(|node| Election::new(node, terms.clone())),
            cut_off: None,
            has_stranger: false,
            last_announcer: None,
        }
    }

    fn settled() -> Self {
        let mut network = Self::new();
        assert_eq!(network.run(20), [0]);
        network
    }

    /// Returns the holders after so many ticks.
    fn run(&mut self, ticks: usize) -> Vec<usize> {
        for from in (0..3).cycle().take(3 * ticks) {
            let mut said = Said::default();
            self.nodes[from].on_tick(&mut said);
            self.last_announcer = said
                .announcements
                .first()
                .map(|_| from)
                .or(self.last_announcer);
            let mut is_answered = self.has_stranger;
            for to in (0..3).filter(|to| *to != from) {
                if self.cut_off.is_none_or(|node| node != from && node != to) {
                    is_answered |= self.nodes[to].is_holding();
                    for claim in &said.claims {
                        self.nodes[to].on_claim(*claim, machine(from));
                    }
                }
            }
            if is_answered && !said.probes.is_empty() {
                self.nodes[from].on_answer([7; 6]);
            }
        }
        (0..3).filter(|it| self.nodes[*it].is_holding()).collect()
    }
}

#[test]
fn a_silent_holder_is_replaced_in_two_seconds_and_does_not_get_the_address_back() {
    let mut network = Network::settled();
    network.cut_off = Some(0);
    assert_eq!(network.run(7), [0]);
    assert_eq!(network.run(3), [0, 1]);
    for node in &mut network.nodes[1..] {
        (node.terms.version, node.terms.named) = (2, Some(1));
    }
    network.run(20);
    (network.cut_off, network.last_announcer) = (None, None);
    assert_eq!((network.run(2), network.last_announcer), (vec![1], Some(1)));
    assert_eq!(network.run(1_000), [1]);
}

#[test]
fn a_candidate_that_was_cut_off_gives_way_and_the_holder_announces_again() {
    let mut network = Network::settled();
    network.cut_off = Some(2);
    assert_eq!(network.run(30), [0, 2]);
    network.cut_off = None;
    assert_eq!((network.run(2), network.last_announcer), (vec![0], Some(0)));
}

#[test]
fn a_holder_that_is_no_candidate_is_relieved_whoever_learns_it_first() {
    for informed in [0, 1] {
        let mut network = Network::settled();
        let terms = &mut network.nodes[informed].terms;
        (terms.version, terms.candidates) = (2, vec![1, 2]);
        assert_eq!(network.run(2), [1]);
        let [old, new, _] = network.nodes.each_ref().map(Election::held);
        assert!(old.unwrap().is_finishing);
        assert_eq!(new.unwrap().former_holder, Some(machine(0)));
        network.run(151);
        let held = network.nodes.each_ref().map(Election::held);
        assert_eq!(held, [None, Some(Held::default()), None]);
    }
}

#[test]
fn connections_are_passed_on_only_while_the_former_holder_lives() {
    let mut network = Network::settled();
    network.nodes[0].terms.candidates.clear();
    for (cut_off, expected) in [(None, Some(machine(0))), (Some(0), None)] {
        network.cut_off = cut_off;
        assert_eq!(network.run(30), [1]);
        assert_eq!(network.nodes[1].held().unwrap().former_holder, expected);
    }
}

#[test]
fn a_holder_without_a_successor_stays() {
    let mut network = Network::settled();
    for node in &mut network.nodes {
        node.terms.candidates.clear();
    }
    assert_eq!(network.run(500), [0]);
}

#[test]
fn a_stranger_keeps_an_address_that_it_had_first_and_is_always_reported() {
    let mut network = Network::new();
    for holders in [vec![], vec![0]] {
        network.has_stranger = true;
        assert_eq!(network.run(400), holders);
        assert_eq!(network.nodes[0].stranger, Some([7; 6]));
        network.has_stranger = false;
        assert_eq!(network.run(40), [0]);
        assert!(network.nodes.iter().all(|node| node.stranger.is_none()));
    }
}

#[test]
fn a_node_of_another_cluster_is_a_stranger() {
    let mut network = Network::settled();
    let terms = &mut network.nodes[2].terms;
    (terms.lease, terms.version, terms.candidates) = (2, 9, vec![2]);
    network.nodes[2] = Election::new(2, network.nodes[2].terms.clone());
    assert_eq!(network.run(40), [0]);
    assert!(network.nodes[2].stranger.is_some());
}
