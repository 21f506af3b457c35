//! The one rule of all limits on problems: namespaces take turns, so a limit cuts the namespace that has most.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kagero_records::problems::{Problem, Severity};
use serde::Serialize;

/// What a namespace has beyond its worst so many is a flood. As many warnings of the others come before it.
const FLOOD_FROM: usize = 100;

/// Whose turn something takes, and how bad it is. What is outside namespaces takes the turns of "".
pub(crate) type Claim<'a> = (&'a str, Severity);

pub(crate) fn claim_of(problem: &Problem) -> Claim<'_> {
    (&problem.object.namespace, problem.severity)
}

/// Sorts so that each beginning of the result is fair: first the critical ones, one of each namespace in turn, then some
/// warnings, the critical floods, and the other warnings. Among equals, the order stays.
pub(crate) fn in_turns<T>(mut items: Vec<T>, claim: impl Fn(&T) -> Claim<'_>) -> Vec<T> {
    items.sort_by_key(|it| Reverse(claim(it).1));
    let mut taken: BTreeMap<&str, usize> = BTreeMap::new();
    let places = items.iter().map(|item| {
        let (namespace, severity) = claim(item);
        let turn = taken.entry(namespace).or_default();
        *turn += 1;
        (*turn > FLOOD_FROM, Reverse(severity), *turn)
    });
    let mut placed: Vec<_> = places.collect::<Vec<_>>().into_iter().zip(items).collect();
    placed.sort_by_key(|(place, _)| *place);
    let mut warnings = 0;
    for ((is_late, Reverse(severity), _), _) in &mut placed {
        if *severity == Severity::Warning {
            warnings += 1;
            *is_late |= warnings > FLOOD_FROM;
        }
    }
    placed.sort_by_key(|(place, _)| *place);
    placed.into_iter().map(|(_, item)| item).collect()
}

/// What is left of a limit.
#[derive(Clone, Copy)]
pub(crate) struct Room {
    pub count: usize,
    /// Of JSON.
    pub bytes: usize,
}

impl Room {
    pub const fn of_bytes(bytes: usize) -> Self {
        let count = usize::MAX;
        Self { count, bytes }
    }

    /// Whether `item` has had room, as an element of a list.
    pub fn take(&mut self, item: &impl Serialize) -> bool {
        if self.count == 0 {
            return false;
        }
        let json = serde_json::to_vec(item).expect("only text is a key");
        let rest = self.bytes.checked_sub(json.len() + ",".len());
        if let Some(bytes) = rest {
            (self.count, self.bytes) = (self.count - 1, bytes);
        }
        rest.is_some()
    }

    /// Takes out what `items` need, but at most a quarter.
    pub fn reserve<T: Serialize>(&mut self, items: &[T]) -> Self {
        let count = items.len().min(self.count / 4);
        let quarter = self.bytes / 4;
        let mut rest = Self::of_bytes(quarter);
        let all_fit = items.iter().all(|it| rest.take(it));
        let bytes = quarter - if all_fit { rest.bytes } else { 0 };
        (self.count, self.bytes) = (self.count - count, self.bytes - bytes);
        Self { count, bytes }
    }

    /// Undoes [`Self::reserve`].
    pub fn release(&mut self, reserve: Self) {
        (self.count, self.bytes) = (self.count + reserve.count, self.bytes + reserve.bytes);
    }

    /// Keeps those of `items` that have room in their turn, the worst first. Returns the others.
    pub fn keep<T: Serialize>(
        &mut self,
        items: &mut Vec<T>,
        claim: impl Fn(&T) -> Claim<'_>,
    ) -> Vec<T> {
        let all = in_turns(std::mem::take(items), &claim).into_iter();
        let (kept, others) = all.partition(|it| self.take(it));
        *items = kept;
        items.sort_by_key(|it| Reverse(claim(it).1));
        others
    }

    /// Keeps problems, and then their effects, which are counted if they have no room. Returns the other problems.
    pub fn keep_problems(&mut self, problems: &mut Vec<Problem>) -> Vec<Problem> {
        let mut effects = Vec::new();
        let mut causes: Vec<_> = std::mem::take(problems).into_iter().enumerate().collect();
        for (index, cause) in &mut causes {
            cause.effects_omitted += cause.effects.len();
            effects.extend(cause.effects.drain(..).map(|effect| (*index, effect)));
        }
        let for_effects = self.reserve(&effects);
        let others = self.keep(&mut causes, |(_, it)| claim_of(it));
        self.release(for_effects);
        let places = causes.iter().enumerate();
        let places: BTreeMap<_, _> = places.map(|(place, (index, _))| (*index, place)).collect();
        effects.retain(|(index, _)| places.contains_key(index));
        self.keep(&mut effects, |(_, it)| claim_of(it));
        for (index, effect) in effects {
            let (_, cause) = &mut causes[places[&index]];
            cause.effects_omitted -= 1;
            cause.effects.push(effect);
        }
        problems.extend(causes.into_iter().map(|(_, it)| it));
        others.into_iter().map(|(_, it)| it).collect()
    }
}
