//! [`Indexes`]: a set of completion indexes of an Indexed Job, and the text format that the Job's status uses for such
//! a set: `1,3-5,7`.

use std::fmt;

/// A set of non-negative numbers. They are stored as `(first, last)` intervals, because a Job may have two billion
/// indexes.
///
/// Invariant: the intervals include both ends, are sorted, and neither overlap nor touch each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Indexes(Vec<(i32, i32)>);

/// The text is not a list of numbers and intervals.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct IndexesError(String);

impl Indexes {
    /// Parses `1,3-5,7`. As in Kubernetes, each number must be greater than the one before.
    pub fn parse(text: &str) -> Result<Self, IndexesError> {
        let mut indexes = Self::default();
        let mut previous = -1;
        for part in text.split(',').filter(|_| !text.is_empty()) {
            let number = |text: &str| {
                let number = text.parse::<i32>().ok().filter(|number| *number >= 0);
                number.ok_or_else(|| IndexesError(format!("cannot convert {text:?} to an index")))
            };
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let (first, last) = (number(first)?, number(last)?);
            if first <= previous || last < first {
                let text = format!("indexes must be in ascending order, at {part:?}");
                return Err(IndexesError(text));
            }
            indexes.append_interval(first, last);
            previous = last;
        }
        Ok(indexes)
    }

    /// Appends an interval. `first` must be greater than every index in the set.
    fn append_interval(&mut self, first: i32, last: i32) {
        match self.0.last_mut() {
            Some((_, previous_last)) if *previous_last + 1 == first => *previous_last = last,
            _ => self.0.push((first, last)),
        }
    }

    /// Whether the index is in the set.
    pub fn contains(&self, index: i32) -> bool {
        let next_interval = self.0.partition_point(|(first, _)| *first <= index);
        next_interval > 0 && self.0[next_interval - 1].1 >= index
    }

    /// Adds an index.
    pub fn insert(&mut self, index: i32) {
        if self.contains(index) {
            return;
        }
        let next_interval = self.0.partition_point(|(first, _)| *first <= index);
        let touches_previous = next_interval > 0 && self.0[next_interval - 1].1 + 1 == index;
        let touches_next = self
            .0
            .get(next_interval)
            .is_some_and(|next| index + 1 == next.0);
        match (touches_previous, touches_next) {
            (true, true) => {
                self.0[next_interval - 1].1 = self.0[next_interval].1;
                self.0.remove(next_interval);
            }
            (true, false) => self.0[next_interval - 1].1 = index,
            (false, true) => self.0[next_interval].0 = index,
            (false, false) => self.0.insert(next_interval, (index, index)),
        }
    }

    /// The number of indexes.
    pub fn len(&self) -> usize {
        let sizes = self
            .0
            .iter()
            .map(|(first, last)| (last - first) as usize + 1);
        sizes.sum()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The greatest index.
    pub fn last(&self) -> Option<i32> {
        self.0.last().map(|(_, last)| *last)
    }

    /// The number of indexes that are also in the other set.
    pub fn count_common(&self, other: &Self) -> usize {
        let mut other_intervals = other.0.iter().copied().peekable();
        let mut count = 0;
        for (first, last) in &self.0 {
            while let Some((other_first, other_last)) = other_intervals.peek().copied() {
                let overlap = (last.min(&other_last) - first.max(&other_first) + 1).max(0);
                count += overlap as usize;
                if other_last > *last {
                    break;
                }
                other_intervals.next();
            }
        }
        count
    }

    /// The indexes below `end`. Used to drop the higher indexes when a Job's `spec.completions` is lowered.
    #[must_use]
    pub fn below(&self, end: i32) -> Self {
        let kept_intervals = self.0.iter().filter(|(first, _)| *first < end);
        Self(
            kept_intervals
                .map(|(first, last)| (*first, (*last).min(end - 1)))
                .collect(),
        )
    }

    /// The indexes that are in this set or in the other set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        let mut intervals = [self.0.as_slice(), other.0.as_slice()].concat();
        intervals.sort_unstable();
        let mut merged: Vec<(i32, i32)> = Vec::new();
        for (first, last) in intervals {
            match merged.last_mut() {
                Some(previous) if first - 1 <= previous.1 => previous.1 = previous.1.max(last),
                _ => merged.push((first, last)),
            }
        }
        Self(merged)
    }

    /// The numbers in `0..end` that are not in the set, in ascending order.
    pub fn missing(&self, end: i32) -> impl Iterator<Item = i32> {
        let gap_starts = std::iter::once(0).chain(self.0.iter().map(|(_, last)| last + 1));
        let gap_ends = self.0.iter().map(|(first, _)| *first).chain([end]);
        gap_starts
            .zip(gap_ends)
            .flat_map(move |(gap_start, gap_end)| gap_start..gap_end.min(end))
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, (first, last)) in self.0.iter().enumerate() {
            let comma = if position == 0 { "" } else { "," };
            write!(f, "{comma}{first}")?;
            // As in Kubernetes, only three or more numbers are written as an interval.
            match last - first {
                0 => {}
                1 => write!(f, ",{last}")?,
                _ => write!(f, "-{last}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_text_format_of_a_job_status_is_parsed_and_printed() {
        for text in ["", "0", "1,3-5,7", "0-9"] {
            assert_eq!(Indexes::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(Indexes::parse("1,2,3").unwrap().to_string(), "1-3");
        for text in ["a", "3,1", "5-4", "-1", "1,", "1-2-3", "2,2"] {
            assert!(Indexes::parse(text).is_err(), "{text}");
        }
    }

    /// Inserts numbers in a mixed order, and compares the result with a `BTreeSet` after each step.
    #[test]
    fn indexes_behave_like_a_set_of_numbers() {
        let order = [5, 3, 4, 9, 0, 1, 8, 4, 12, 10];
        let (mut indexes, mut expected_set) = (Indexes::default(), BTreeSet::new());
        for index in order {
            indexes.insert(index);
            expected_set.insert(index);
            assert_eq!(indexes.len(), expected_set.len());
            for number in 0..15 {
                assert_eq!(
                    indexes.contains(number),
                    expected_set.contains(&number),
                    "{number}"
                );
            }
            let missing: Vec<i32> = (0..11).filter(|n| !expected_set.contains(n)).collect();
            assert_eq!(indexes.missing(11).collect::<Vec<_>>(), missing);
            let reparsed = Indexes::parse(&indexes.to_string()).unwrap();
            assert_eq!(
                reparsed, indexes,
                "the intervals must stay sorted and merged"
            );
            let others = Indexes::parse("1-4,9,11-20").unwrap();
            let common = expected_set.iter().filter(|n| others.contains(**n)).count();
            assert_eq!(
                (indexes.count_common(&others), others.count_common(&indexes)),
                (common, common)
            );
        }
        assert_eq!(indexes.below(5).to_string(), "0,1,3,4");
        assert_eq!(indexes.last(), Some(12));
    }

    #[test]
    fn a_union_merges_intervals_that_overlap_or_touch() {
        let one = Indexes::parse("0-2,5,9-20").unwrap();
        let other = Indexes::parse("3,7,10-11,19-30").unwrap();
        assert_eq!(one.union(&other).to_string(), "0-3,5,7,9-30");
        assert_eq!(one.union(&other), other.union(&one));
    }
}
