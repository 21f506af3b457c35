//! [`Rules`]: which answers are valid, and what a case earns, as in a contest with relative scores.

use anyhow::bail;
use clap::Args;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Direction {
    Maximize,
    Minimize,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Rules {
    /// `None` if the user has not said it. Higher is better then.
    pub direction: Option<Direction>,
    pub allows_zero: bool,
    pub allows_negative: bool,
    /// Follows from the scores; see [`Rules::seeing`].
    #[serde(skip)]
    pub negatives: Negatives,
}

/// What negative scores mean.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Negatives {
    #[default]
    Unseen,
    /// They mark wrong answers.
    Wrong,
    /// They are real, so scores have no ratios.
    Points,
}

/// How many scores have each sign.
#[derive(Clone, Copy, Debug, Default)]
pub struct Signs {
    positive: u32,
    pub zeros: u32,
    pub negative: u32,
    first_negative: Option<f64>,
    negatives_differ: bool,
}

impl Signs {
    pub fn with(mut self, score: f64) -> Self {
        if score < 0.0 {
            self.negative += 1;
            let first = self.first_negative.get_or_insert(score);
            self.negatives_differ |= first.to_bits() != score.to_bits();
        } else if score > 0.0 {
            self.positive += 1;
        } else {
            self.zeros += 1;
        }
        self
    }
}

#[derive(Args, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct RuleArgs {
    /// Lower scores are better
    #[arg(long)]
    minimize: bool,
    /// Higher scores are better [default, unless a named run was made with --minimize]
    #[arg(long, conflicts_with = "minimize")]
    maximize: bool,
    /// A score of 0 is a valid answer, not a wrong one
    #[arg(long)]
    allow_zero: bool,
    /// Negative scores among positive ones are valid answers, also when minimizing
    #[arg(long)]
    allow_negative: bool,
}

impl RuleArgs {
    /// Takes what the flags leave open from the rules of earlier runs.
    pub fn or(&self, recorded: &[Rules]) -> anyhow::Result<Rules> {
        let has = |direction| recorded.iter().any(|one| one.direction == Some(direction));
        let direction = match (has(Direction::Minimize), has(Direction::Maximize)) {
            _ if self.minimize => Some(Direction::Minimize),
            _ if self.maximize => Some(Direction::Maximize),
            (true, true) => bail!(
                "some of the runs minimize and others maximize: choose with --minimize or --maximize"
            ),
            (true, false) => Some(Direction::Minimize),
            (false, true) => Some(Direction::Maximize),
            (false, false) => None,
        };
        Ok(Rules {
            direction,
            allows_zero: self.allow_zero || recorded.iter().any(|one| one.allows_zero),
            allows_negative: self.allow_negative || recorded.iter().any(|one| one.allows_negative),
            negatives: Negatives::Unseen,
        })
    }
}

impl Rules {
    pub fn minimizes(self) -> bool {
        self.direction == Some(Direction::Minimize)
    }

    /// The factor that makes the better score the larger number.
    pub fn sign(self) -> f64 {
        if self.minimizes() { -1.0 } else { 1.0 }
    }

    /// Settles what negative scores mean. Beside positive ones, they mark wrong answers if they are all the same or no
    /// majority. That matters only when minimizing, where they would win.
    pub fn seeing(self, signs: Signs) -> Self {
        let are_marks =
            signs.positive > 0 && (!signs.negatives_differ || signs.negative <= signs.positive);
        let negatives = if are_marks && self.minimizes() && !self.allows_negative {
            Negatives::Wrong
        } else if signs.negative > 0 {
            Negatives::Points
        } else {
            Negatives::Unseen
        };
        Self { negatives, ..self }
    }

    /// The score, if its answer is valid. Testers give a wrong answer 0 or -1, which could beat every right one.
    pub fn valid(self, score: Option<f64>) -> Option<f64> {
        score.filter(|score| match *score {
            0.0 => self.allows_zero,
            ..0.0 => self.negatives != Negatives::Wrong,
            _ => true,
        })
    }

    /// How many of the scores are those of wrong answers: zeros, and negative ones.
    pub fn wrong(self, signs: Signs) -> [u32; 2] {
        [(0.0, signs.zeros), (-1.0, signs.negative)]
            .map(|(score, count)| count * u32::from(self.valid(Some(score)).is_none()))
    }

    pub fn better(self, one: f64, other: f64) -> f64 {
        if self.minimizes() {
            one.min(other)
        } else {
            one.max(other)
        }
    }

    /// What a case earns, in percent of the best known score. `None` if a score is negative, and so has no ratio.
    pub fn share(self, score: Option<f64>, best: Option<f64>) -> Option<f64> {
        let Some(score) = self.valid(score) else {
            return Some(0.0);
        };
        let best = best.unwrap_or(score);
        if score < 0.0 || best < 0.0 {
            return None;
        }
        let ratio = match (self.minimizes(), score > 0.0, best > 0.0) {
            (true, true, true) => best / score,
            (true, ..) => (best + 1.0) / (score + 1.0),
            (false, true, true) => score / best,
            (false, _, false) => 1.0,
            // More than an invalid answer earns, and less than any positive score.
            (false, false, true) => f64::EPSILON,
        };
        Some(100.0 * ratio)
    }
}

pub fn negatives_warning(count: u32) -> Option<String> {
    (count > 0).then(|| {
        format!("{count} negative scores among positive ones count as wrong answers; see --allow-negative")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_case_earns_its_share_and_nothing_without_a_valid_answer() {
        use Direction::{Maximize, Minimize};
        for (direction, allows_zero, score, best, expected) in [
            (Maximize, false, Some(50.0), Some(200.0), Some(25.0)),
            (Maximize, false, Some(0.0), Some(0.0), Some(0.0)),
            (Maximize, false, Some(3.0), Some(0.0), Some(100.0)),
            (Maximize, false, Some(-3.0), Some(1.0), None),
            (Minimize, false, Some(200.0), Some(50.0), Some(25.0)),
            (Minimize, false, Some(25.0), Some(50.0), Some(200.0)),
            (Minimize, false, Some(7.0), None, Some(100.0)),
            (Minimize, false, Some(0.0), Some(50.0), Some(0.0)),
            (Minimize, false, None, Some(50.0), Some(0.0)),
            (Minimize, true, Some(0.0), Some(0.0), Some(100.0)),
            (Minimize, true, Some(3.0), Some(0.0), Some(25.0)),
        ] {
            let rules = Rules {
                direction: Some(direction),
                allows_zero,
                ..Rules::default()
            };
            let share = rules.share(score, best);
            assert_eq!(share, expected, "{rules:?} {score:?} {best:?}");
        }
    }
}
