//! [`Summary`]: the figures of a run, in memory that does not grow with its cases.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::results::Record;
use crate::rules::Signs;
use crate::score::Place;

/// A case had no core of its own if it waited for this part of its time, and for longer than a few time slices.
const WAITED_PART_MAX: f64 = 0.1;
const WAITED_SECONDS_MAX: f64 = 0.05;

#[derive(Debug, Default)]
pub struct Summary {
    /// Includes the failed cases.
    pub done: u32,
    pub failed: u32,
    scored: u32,
    pub signs: Signs,
    score_sum: f64,
    /// Not finite once a score is zero or less.
    log_sum: f64,
    seconds: f64,
    slowest: Option<Record>,
    /// The cases that waited for a processor.
    crowded: u32,
    memory_bytes_max: Option<u64>,
    overruled: Tally,
    superseded: Tally,
    unkept: Tally,
    /// Where the cases have printed scores, marks included.
    places: BTreeSet<Place>,
    /// The cases of each [`Record::claim_place`].
    claims: BTreeMap<Place, Tally>,
}

/// How many cases have a trouble, and what it was in the first of them.
#[derive(Debug, Default)]
struct Tally {
    count: u32,
    example: Option<String>,
}

impl Tally {
    fn add(&mut self, case: &str, trouble: &str) {
        self.count += 1;
        self.example
            .get_or_insert_with(|| printable(&format!("case {case}: {trouble}")));
    }

    fn warning(&self, trouble: &str, remedy: &str) -> Option<String> {
        let example = self.example.as_ref()?;
        Some(format!(
            "{} cases {trouble} ({example}). {remedy}",
            self.count
        ))
    }
}

impl Summary {
    pub fn add(&mut self, record: &Record) {
        self.done += 1;
        self.failed += u32::from(record.error.is_some());
        self.seconds += record.seconds;
        let tolerated = WAITED_SECONDS_MAX.max(WAITED_PART_MAX * record.seconds);
        self.crowded += u32::from(record.usage.waited_seconds > Some(tolerated));
        self.memory_bytes_max = self.memory_bytes_max.max(record.usage.memory_bytes);
        for (tally, other) in [
            (&mut self.overruled, &record.overruled),
            (&mut self.superseded, &record.superseded),
        ] {
            if let (Some(score), Some(other)) = (&record.score, other) {
                tally.add(&record.case, &format!("{score} counts, not {other}"));
            }
        }
        if let Some(reason) = &record.unkept {
            self.unkept.add(&record.case, reason);
        }
        self.places.extend(record.place);
        if let (Some(place), Some(score)) = (record.claim_place(), &record.score) {
            let tally = self.claims.entry(place).or_default();
            tally.add(&record.case, &format!("it claims {score}"));
        }
        if let Some(score) = record.score() {
            self.scored += 1;
            self.signs = self.signs.with(score);
            self.score_sum += score;
            self.log_sum += score.log10();
        }
        if self
            .slowest
            .as_ref()
            .is_none_or(|slowest| slowest.seconds < record.seconds)
        {
            self.slowest = Some(record.clone());
        }
    }

    pub fn mean(&self) -> Option<f64> {
        finite(self.score_sum / f64::from(self.scored))
    }

    pub fn mean_log10(&self) -> Option<f64> {
        finite(self.log_sum / f64::from(self.scored))
    }

    pub fn mean_seconds(&self) -> Option<f64> {
        finite(self.seconds / f64::from(self.done))
    }

    pub fn slowest_seconds(&self) -> Option<f64> {
        self.slowest.as_ref().map(|one| one.seconds)
    }

    /// Why the scores in this place do not count: in other cases, an output has spoken that is silent in these.
    pub fn unjudged_in(&self, place: Place) -> Option<String> {
        // A mark alone may come from a fallback, as in `./tester ./solve || echo Score = 0`.
        let is_witness = |other: &&Place| {
            self.claims.contains_key(other) || **other == Place::Both || place == Place::Comment
        };
        let mut others = self.places.iter().filter(is_witness);
        let other = others.find(|other| place.lacks(**other))?;
        self.claims.get(&place)?.warning(
            &format!("have a score only {place}, while others have one {other}, so it may be the solver's claim"),
            "Let the judge print `Score = 0` for a wrong answer, name it with --scorer, or match only its line with --score",
        )
    }

    pub fn claim_places(&self) -> impl Iterator<Item = Place> {
        self.claims.keys().copied()
    }

    pub fn unjudged(&self) -> Option<String> {
        self.places
            .iter()
            .find_map(|place| self.unjudged_in(*place))
    }

    /// What casts doubt on the run, whatever the rules.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let crowding = (self.crowded > 0).then(|| format!(
            "{} cases had no core of their own, so a solver that watches the clock scored worse: use fewer --slots, or idle machines",
            self.crowded
        ));
        let overruled = self.overruled.warning(
            "printed two different scores",
            "That of --scorer comes first, and one in a `#` comment last",
        );
        let superseded = self.superseded.warning(
            "printed several scores on one output",
            "The last counts. If that may be the solver's, use --scorer or a narrower --score",
        );
        let unkept = self.unkept.warning(
            "lack a file of --keep",
            "Name it by its path from the folder in which a case starts",
        );
        [crowding, overruled, superseded, unkept]
            .into_iter()
            .flatten()
    }

    pub fn to_json(&self) -> Value {
        json!({
            "done": self.done,
            "failed": self.failed,
            "zeros": self.signs.zeros,
            "crowded": self.crowded,
            "overruled": self.overruled.count,
            "superseded": self.superseded.count,
            "memoryBytesMax": self.memory_bytes_max,
            "mean": self.mean(),
            "meanLog10": self.mean_log10(),
            "slowest": self.slowest.as_ref().map(|one| json!({"case": one.case, "seconds": one.seconds})),
        })
    }

    /// The figures that are known, each with its name.
    pub fn figures(&self) -> impl Iterator<Item = String> {
        let slowest = self.slowest.as_ref();
        [
            (self.signs.zeros > 0).then(|| format!("{} scored 0", self.signs.zeros)),
            self.mean().map(|mean| format!("mean {}", rounded(mean, 7))),
            self.mean_log10()
                .map(|mean| format!("mean log10 {mean:.5}")),
            slowest.map(|one| format!("slowest {} ({:.3} s)", printable(&one.case), one.seconds)),
            self.memory_bytes_max
                .map(|bytes| format!("most memory {} MiB", bytes.div_ceil(1 << 20))),
        ]
        .into_iter()
        .flatten()
    }
}

pub fn finite(number: f64) -> Option<f64> {
    number.is_finite().then_some(number)
}

/// Drops the decimals beyond so many significant digits.
pub fn rounded(number: f64, digits: i32) -> String {
    let decimals =
        (f64::from(digits) - 1.0 - number.abs().log10().floor()).clamp(0.0, 15.0) as usize;
    let text = format!("{number:.decimals$}");
    match decimals {
        0 => text,
        _ => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
    }
}

/// The text without characters that a terminal would obey.
pub fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}
