//! [`Tally`] counts the pods in each domain of a topology, for example in each zone. It also tracks the smallest count.

/// The number of pods in each domain.
///
/// Invariant: `min_count` is the smallest count, and `domains_at_min` is the number of domains with that count.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    /// The count of each domain. `None` for a domain that is not eligible. A domain is not eligible if the pod's
    /// topology spread constraint excludes all its nodes.
    counts: Vec<Option<i64>>,
    eligible_domain_count: usize,
    min_count: i64,
    domains_at_min: usize,
    total_pods: i64,
}

impl Tally {
    /// Starts with these counts, one per domain.
    pub(super) fn new(counts: Vec<Option<i64>>) -> Self {
        let mut tally = Self {
            eligible_domain_count: counts.iter().flatten().count(),
            total_pods: counts.iter().flatten().sum(),
            counts,
            ..Self::default()
        };
        tally.recompute_min();
        tally
    }

    /// Adds `pods`, which may be negative, to the count of a domain.
    pub(super) fn add(&mut self, domain: usize, pods: i64) {
        let Some(Some(count)) = self.counts.get_mut(domain) else {
            return;
        };
        let before = *count;
        *count += pods;
        let after = *count;
        self.total_pods += pods;
        self.domains_at_min -= usize::from(before == self.min_count);
        if after < self.min_count {
            (self.min_count, self.domains_at_min) = (after, 1);
        } else if after == self.min_count {
            self.domains_at_min += 1;
        } else if self.domains_at_min == 0 {
            self.recompute_min();
        }
    }

    fn recompute_min(&mut self) {
        let counts = || self.counts.iter().flatten();
        let min_count = counts().min().copied().unwrap_or(0);
        self.domains_at_min = counts().filter(|count| **count == min_count).count();
        self.min_count = min_count;
    }

    /// The number of pods in a domain; `None` if the domain is not eligible.
    pub(super) fn get(&self, domain: usize) -> Option<i64> {
        self.counts.get(domain).copied().flatten()
    }

    /// The smallest count.
    pub(super) fn min_count(&self) -> i64 {
        self.min_count
    }

    /// The number of eligible domains.
    pub(super) fn eligible_domain_count(&self) -> usize {
        self.eligible_domain_count
    }

    /// Whether there are no pods at all.
    pub(super) fn is_empty(&self) -> bool {
        self.total_pods <= 0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_minimum_is_correct_after_every_change(changes in prop::collection::vec((0..5_usize, -2..3_i64), 0..50)) {
            let mut tally = Tally::new(vec![Some(0), Some(0), None, Some(0), Some(0)]);
            for (domain, pods) in changes {
                tally.add(domain, pods);
                let counts: Vec<i64> = tally.counts.iter().flatten().copied().collect();
                prop_assert_eq!(Some(&tally.min_count()), counts.iter().min());
                prop_assert_eq!(tally.is_empty(), counts.iter().sum::<i64>() <= 0);
            }
        }
    }
}
