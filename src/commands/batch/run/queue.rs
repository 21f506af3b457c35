//! [`Queue`]: which case goes to a runner next.
//!
//! Invariant: a case without a result is either in the queue, or in the [`Hand`] of exactly one runner.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A case fails when so many runners have died with it. In all but the first it ran alone.
const DEATHS_MAX: u8 = 3;
/// A runner gets cases ahead for about this long, so that no slot waits for the network.
const AHEAD_SECONDS: f64 = 0.25;
const AHEAD_PER_SLOT_MAX: usize = 64;
/// The inputs that wait in a runner's memory.
const AHEAD_BYTES_MAX: usize = 16 << 20;

/// The cases that one runner has.
pub type Hand = BTreeSet<u32>;

#[derive(Debug)]
pub struct Queue {
    waiting: VecDeque<u32>,
    /// Waiting cases whose runner has died.
    suspects: VecDeque<u32>,
    deaths: BTreeMap<u32, u8>,
}

impl Queue {
    pub fn new(waiting: VecDeque<u32>) -> Self {
        Self {
            waiting,
            suspects: VecDeque::new(),
            deaths: BTreeMap::new(),
        }
    }

    pub fn len(&self) -> usize {
        self.waiting.len() + self.suspects.len()
    }

    /// How many cases a runner may have. Near the end none waits there, because another runner may be free sooner.
    pub fn hand_size(
        &self,
        slots: usize,
        runners: usize,
        mean_seconds: Option<f64>,
        input_bytes: usize,
    ) -> usize {
        let per_slot = mean_seconds.map_or(0, |seconds| (AHEAD_SECONDS / seconds).ceil() as usize);
        let per_slot = per_slot
            .min(AHEAD_PER_SLOT_MAX)
            .min(self.len() / (slots * runners));
        slots + (per_slot * slots).min(AHEAD_BYTES_MAX / input_bytes.max(1))
    }

    /// Suspects run last, and alone, so that a case that kills runners harms no other.
    pub fn deal(&mut self, hand: &mut Hand, hand_size: usize) -> Option<u32> {
        let has_suspect = hand
            .first()
            .is_some_and(|case| self.deaths.contains_key(case));
        if has_suspect || hand.len() >= hand_size {
            return None;
        }
        let case = match self.waiting.pop_front() {
            None if hand.is_empty() => self.suspects.pop_front(),
            case => case,
        };
        hand.extend(case);
        case
    }

    /// Takes back the cases of a runner that is gone. `has_died` if they may be the cause. Returns those that fail.
    pub fn take_back(&mut self, hand: Hand, has_died: bool) -> Vec<u32> {
        let mut failed = Vec::new();
        for case in hand.into_iter().rev() {
            if has_died {
                *self.deaths.entry(case).or_default() += 1;
            }
            match self.deaths.get(&case) {
                None => self.waiting.push_front(case),
                Some(DEATHS_MAX..) => failed.push(case),
                Some(_) => self.suspects.push_back(case),
            }
        }
        failed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(queue: &mut Queue) -> Hand {
        let mut hand = Hand::new();
        while queue.deal(&mut hand, 3).is_some() {}
        hand
    }

    #[test]
    fn lost_machines_cost_no_retry() {
        let mut queue = Queue::new((0..5).collect());
        for _ in 0..20 {
            let hand = fill(&mut queue);
            assert_eq!(hand, Hand::from([0, 1, 2]));
            assert!(queue.take_back(hand, false).is_empty());
        }
    }

    #[test]
    fn only_the_case_that_kills_runners_fails() {
        let mut queue = Queue::new((0..5).collect());
        let (mut done, mut failed) = (Vec::new(), Vec::new());
        while queue.len() > 0 {
            match fill(&mut queue) {
                hand if hand.contains(&1) => failed.extend(queue.take_back(hand, true)),
                hand => done.extend(hand),
            }
        }
        assert_eq!((done, failed), (vec![3, 4, 2, 0], vec![1]));
    }

    #[test]
    fn cases_are_sent_ahead_while_they_are_plenty_and_small() {
        let size = |waiting, seconds, bytes| {
            Queue::new((0..waiting).collect()).hand_size(2, 3, seconds, bytes)
        };
        assert_eq!(size(1000, None, 1), 2);
        assert_eq!(size(1000, Some(2.0), 1), 4);
        assert_eq!(size(1000, Some(0.0), 1), 130);
        assert_eq!(size(5, Some(0.0), 1), 2);
        assert_eq!(size(1000, Some(0.0), 20 << 20), 2);
    }
}
