//! [`Table`]: the samples in three resolutions, and the format in which they are copied and saved. No I/O; all times are
//! Unix seconds.
//!
//! ```text
//! format (1)   number of series (1)   row   row   …
//! row:   range (1)   step (4)   samples (2)   an f32 for each series        all big-endian
//! ```

use std::collections::{VecDeque, vec_deque};

use bytes::{Buf, BufMut, Bytes};

use super::series::{SERIES, Values};

const FORMAT: u8 = 1;
const ROW_HEAD_BYTES: usize = 7;
/// By how many rows a range's memory grows. Doubling would waste up to half of it.
const GROWTH_ROWS: usize = 64;

/// How far a chart looks back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Range {
    /// An hour, in steps of 5 seconds.
    Hour,
    /// A day, in steps of a minute.
    Day,
    /// 90 days, in steps of an hour.
    Quarter,
}

impl Range {
    const ALL: [Self; 3] = [Self::Hour, Self::Day, Self::Quarter];

    pub(super) fn step_seconds(self) -> i64 {
        match self {
            Self::Hour => 5,
            Self::Day => 60,
            Self::Quarter => 3_600,
        }
    }

    pub(super) fn seconds(self) -> i64 {
        match self {
            Self::Hour => 3_600,
            Self::Day => 24 * 3_600,
            Self::Quarter => 90 * 24 * 3_600,
        }
    }

    fn rows_max(self) -> usize {
        (self.seconds() / self.step_seconds()) as usize
    }

    fn step_at(self, time: i64) -> u32 {
        (time / self.step_seconds()).clamp(0, u32::MAX.into()) as u32
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is damaged, or has the format of a later release")]
pub(super) struct Unreadable;

struct Row {
    /// Counted from 1970.
    step: u32,
    /// How many samples the values stand for.
    samples: u16,
    /// The table's version when it got this row.
    version: u32,
    values: Values,
}

/// Invariant: the rows of a range are in the order of their steps, one for a step, and at most [`Range::rows_max`].
#[derive(Default)]
pub(super) struct Table {
    ranges: [VecDeque<Row>; Range::ALL.len()],
    /// Grows with each sample and each merge. It has a meaning only for this process.
    version: u32,
}

impl Table {
    pub(super) fn version(&self) -> u32 {
        self.version
    }

    /// Adds a sample, and renews its minute and its hour.
    pub(super) fn record(&mut self, values: Values, now: i64) {
        self.version += 1;
        let (step, version) = (Range::Hour.step_at(now), self.version);
        self.put(
            Range::Hour,
            Row {
                step,
                samples: 1,
                version,
                values,
            },
            now,
        );
        for (fine, coarse) in [(Range::Hour, Range::Day), (Range::Day, Range::Quarter)] {
            let step = coarse.step_at(now);
            let start = i64::from(step) * coarse.step_seconds();
            let parts = self.rows_from(fine, start);
            let parts =
                parts.take_while(|row| row.step < fine.step_at(start + coarse.step_seconds()));
            let samples = parts
                .clone()
                .map(|row| row.samples)
                .fold(0, u16::saturating_add);
            let values = std::array::from_fn(|column| summarize(parts.clone(), column));
            self.put(
                coarse,
                Row {
                    step,
                    samples,
                    version,
                    values,
                },
                now,
            );
        }
    }

    /// The time of the first row within `range`, and the values of each step since. The present step is left out until
    /// it has a row, so that a chart does not end in a gap.
    pub(super) fn steps(&self, range: Range, now: i64) -> (i64, Vec<Option<&Values>>) {
        let present = range.step_at(now);
        let rows = self.unexpired_rows(range, now);
        let mut rows = rows.take_while(|row| row.step <= present).peekable();
        let first = rows.peek().map_or(present, |row| row.step);
        let steps =
            (first..present).map(|step| Some(&rows.next_if(|row| row.step == step)?.values));
        let mut steps: Vec<_> = steps.collect();
        steps.extend(rows.map(|row| Some(&row.values)));
        (i64::from(first) * range.step_seconds(), steps)
    }

    /// The rows that this table got after its version `after`, unless they have expired.
    pub(super) fn encode(&self, after: u32, now: i64) -> Bytes {
        let mut bytes = vec![FORMAT, SERIES.len() as u8];
        for range in Range::ALL {
            for row in self
                .unexpired_rows(range, now)
                .filter(|row| row.version > after)
            {
                bytes.put_u8(range as u8);
                bytes.put_u32(row.step);
                bytes.put_u16(row.samples);
                bytes.extend(row.values.iter().flat_map(|value| value.to_be_bytes()));
            }
        }
        bytes.into()
    }

    /// Adds the rows that another table has encoded. That table may have more or fewer series.
    pub(super) fn merge(&mut self, bytes: &[u8], now: i64) -> Result<(), Unreadable> {
        let [FORMAT, columns, rows @ ..] = bytes else {
            return Err(Unreadable);
        };
        let rows = rows.chunks_exact(ROW_HEAD_BYTES + usize::from(*columns) * size_of::<f32>());
        let has_range = |row: &[u8]| usize::from(row[0]) < Range::ALL.len();
        if !rows.remainder().is_empty() || !rows.clone().all(has_range) {
            return Err(Unreadable);
        }
        self.version += 1;
        for mut fields in rows {
            let range = Range::ALL[usize::from(fields.get_u8())];
            let row = Row {
                step: fields.get_u32(),
                samples: fields.get_u16(),
                version: self.version,
                values: std::array::from_fn(|_| fields.try_get_f32().unwrap_or(f32::NAN)),
            };
            self.put(range, row, now);
        }
        Ok(())
    }

    /// Of two rows for one step, keeps the one with more samples. A full range drops the row that is farthest from `now`.
    /// So a wrong clock neither erases the past at once, nor fills a range with the future for good.
    fn put(&mut self, range: Range, row: Row, now: i64) {
        let rows = &mut self.ranges[range as usize];
        match rows.binary_search_by_key(&row.step, |other| other.step) {
            Ok(index) if rows[index].samples < row.samples => rows[index] = row,
            Ok(_) => {}
            Err(index) => {
                if rows.len() == rows.capacity() {
                    rows.reserve_exact(GROWTH_ROWS);
                }
                rows.insert(index, row);
            }
        }
        if rows.len() > range.rows_max() {
            let distance = |row: &Row| row.step.abs_diff(range.step_at(now));
            if rows.back().map(distance) > rows.front().map(distance) {
                rows.pop_back();
            } else {
                rows.pop_front();
            }
        }
    }

    fn unexpired_rows(&self, range: Range, now: i64) -> impl Iterator<Item = &Row> {
        self.rows_from(range, now - range.seconds() + range.step_seconds())
    }

    fn rows_from(&self, range: Range, time: i64) -> vec_deque::Iter<'_, Row> {
        let rows = &self.ranges[range as usize];
        rows.range(rows.partition_point(|row| row.step < range.step_at(time))..)
    }
}

/// One value of a series for all `rows`; NaN if none of them knows it.
fn summarize<'a>(rows: impl Iterator<Item = &'a Row>, column: usize) -> f32 {
    let known = rows.filter(|row| row.values[column].is_finite());
    if SERIES[column].is_total {
        return known.last().map_or(f32::NAN, |row| row.values[column]);
    }
    let (mut sum, mut samples) = (0.0, 0.0);
    for row in known {
        sum += f64::from(row.values[column]) * f64::from(row.samples);
        samples += f64::from(row.samples);
    }
    (sum / samples) as f32
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A full hour.
    const START: i64 = 1_800_000_000;

    fn table(samples: impl IntoIterator<Item = (i64, f32)>) -> Table {
        let mut table = Table::default();
        for (seconds, value) in samples {
            table.record([value; SERIES.len()], START + seconds);
        }
        table
    }

    fn shown(table: &Table, range: Range, seconds: i64, name: &str) -> Vec<Option<f32>> {
        let column = SERIES.iter().position(|one| one.name == name).unwrap();
        let steps = table.steps(range, START + seconds).1.into_iter();
        steps.map(|values| Some(values?[column])).collect()
    }

    #[test]
    fn long_steps_have_the_mean_of_a_level_and_the_last_of_a_total() {
        let table = table([(0, 1.0), (10, 3.0), (120, 8.0), (180, f32::NAN)]);
        assert_eq!(
            shown(&table, Range::Hour, 20, "writes"),
            [Some(1.0), None, Some(3.0), None]
        );
        assert_eq!(
            shown(&table, Range::Day, 120, "writes"),
            [Some(2.0), None, Some(8.0)]
        );
        assert_eq!(shown(&table, Range::Quarter, 180, "writes"), [Some(4.0)]);
        assert_eq!(shown(&table, Range::Quarter, 180, "term"), [Some(8.0)]);
    }

    #[test]
    fn a_full_table_is_small_and_its_rows_expire_after_90_days() {
        let table = table((-2_400..=0).map(|hour| (hour * 3_600, 1.0)));
        let (start, steps) = table.steps(Range::Quarter, START);
        assert_eq!((start, steps.len()), (START - 2_159 * 3_600, 2_160));
        let rows: usize = table.ranges.iter().map(VecDeque::capacity).sum();
        assert!(rows * size_of::<Row>() < 270_000, "{rows}");
        let later = START + Range::Quarter.seconds();
        assert_eq!(table.encode(0, later), Table::default().encode(0, later));
    }

    #[test]
    fn a_merge_fills_gaps_and_only_what_it_added_is_copied_on() {
        let (mut new, old) = (table([(10, 6.0)]), table([(0, 1.0), (5, 1.0)]));
        let (before, saved) = (new.version(), old.encode(0, START));
        new.merge(&saved, START).unwrap();
        assert_eq!(new.encode(before, START), saved);
        new.record([4.0; SERIES.len()], START + 15);
        new.merge(&saved, START).unwrap();
        assert_eq!(shown(&new, Range::Day, 15, "writes"), [Some(3.0)]);
    }

    #[test]
    fn an_hour_with_a_clock_in_the_future_costs_neither_old_days_nor_new_samples() {
        let future = (0..800).map(|step| (100_000_000 + step * 5, 9.0));
        let table = table([(0, 1.0)].into_iter().chain(future).chain([(3_600, 2.0)]));
        assert_eq!(shown(&table, Range::Hour, 3_600, "writes"), [Some(2.0)]);
        assert_eq!(
            shown(&table, Range::Quarter, 3_600, "writes"),
            [Some(1.0), Some(2.0)]
        );
    }

    #[test]
    fn rows_with_other_series_are_read_and_damaged_ones_are_refused() {
        for columns in [1, 20] {
            let mut bytes = vec![1, columns, 0, 0x15, 0x75, 0x2a, 0, 0, 1];
            bytes.extend([0x40, 0, 0, 0].repeat(columns.into()));
            let mut table = Table::default();
            for damaged in [&bytes[..10], &[], &[2, 12], &[1, 0, 3, 0, 0, 0, 0, 0, 1]] {
                assert_eq!(table.merge(damaged, START), Err(Unreadable));
            }
            table.merge(&bytes, START).unwrap();
            assert_eq!(shown(&table, Range::Hour, 0, "nodes_ready"), [Some(2.0)]);
            let cost = shown(&table, Range::Hour, 0, "cost")[0].unwrap();
            assert_eq!(cost.is_nan(), columns == 1);
        }
    }
}
