//! [`Seeds`]: the numbers that `--seeds` lists, in rising order.

use serde::{Deserialize, Serialize};

/// More is probably a typing error, and each case makes a file.
const SEEDS_MAX: u32 = 10_000_000;

/// The first and the last seed, and the digits to which zeros fill their names.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Range(u64, u64, usize);

/// Reads a list such as `0-99,512`.
pub fn parse(text: &str) -> Result<Vec<Range>, String> {
    let range = |item: &str| {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        let width = if first.starts_with('0') {
            first.len()
        } else {
            1
        };
        Some(Range(first.parse().ok()?, last.parse().ok()?, width))
    };
    let ranges: Option<Vec<_>> = text.split(',').map(str::trim).map(range).collect();
    let ranges = ranges.ok_or("expected numbers or ranges, such as 0-9999 or 3,17,40-49")?;
    Seeds::new(&ranges)?;
    Ok(ranges)
}

/// Invariant: the ranges rise, do not overlap, and have at most [`SEEDS_MAX`] seeds.
#[derive(Debug)]
pub struct Seeds {
    /// Each with the index of its first case.
    ranges: Vec<(u32, Range)>,
    count: u32,
}

impl Seeds {
    pub fn new(listed: &[Range]) -> Result<Self, String> {
        let mut sorted = listed.to_vec();
        sorted.sort_by_key(|Range(first, ..)| *first);
        let (mut ranges, mut count, mut highest) = (Vec::new(), 0, None);
        for range @ Range(first, last, _) in sorted {
            let Some(more) = last.checked_sub(first) else {
                return Err(format!("the range is reversed: write {last}-{first}"));
            };
            if highest.replace(last) >= Some(first) {
                return Err(format!("seed {first} is listed twice: remove one"));
            }
            if more >= u64::from(SEEDS_MAX - count) {
                return Err(format!("a run has at most {SEEDS_MAX} seeds: split it"));
            }
            ranges.push((count, range));
            count += more as u32 + 1;
        }
        Ok(Self { ranges, count })
    }

    pub fn count(&self) -> u32 {
        self.count
    }

    /// A case's seed, and the digits of its name.
    pub fn at(&self, case: u32) -> (u64, usize) {
        let after = self.ranges.partition_point(|(start, _)| *start <= case);
        let (start, Range(first, _, width)) = self.ranges[after - 1];
        (first + u64::from(case - start), width)
    }

    pub fn case_of(&self, seed: u64) -> Option<u32> {
        let is_begun = |(_, Range(first, ..)): &(u32, Range)| *first <= seed;
        let after = self.ranges.partition_point(is_begun);
        let (start, Range(first, last, _)) = self.ranges[after.checked_sub(1)?];
        (seed <= last).then(|| start + (seed - first) as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_has_numbers_and_ranges_in_any_order() {
        let seeds = Seeds::new(&parse("40, 3,008-010,18446744073709551615").unwrap()).unwrap();
        let all: Vec<_> = (0..seeds.count()).map(|case| seeds.at(case)).collect();
        assert_eq!(
            all,
            [(3, 1), (8, 3), (9, 3), (10, 3), (40, 1), (u64::MAX, 1)]
        );
        assert_eq!(
            [2, 3, 4, 10, 11, 40].map(|seed| seeds.case_of(seed)),
            [None, Some(0), None, Some(3), None, Some(4)]
        );
    }

    #[test]
    fn a_bad_list_is_refused() {
        for (text, words) in [
            ("", "expected numbers"),
            ("3,,4", "expected numbers"),
            ("1,9-5", "write 5-9"),
            ("5,0-9", "seed 5 is listed twice"),
            ("1-10000000,0", "at most"),
            ("0-18446744073709551615", "at most"),
        ] {
            assert!(parse(text).unwrap_err().contains(words), "{text}");
        }
    }
}
