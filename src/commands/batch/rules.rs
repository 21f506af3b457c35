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
    /// Whether negative scores are valid, rather than marks of wrong answers. See [`Rules::seeing`].
    #[serde(skip)]
    pub has_real_negatives: bool,
}

/// Whether a score is one of the two with which testers mark a wrong answer.
pub fn is_mark(score: f64) -> bool {
    matches!(score, 0.0 | -1.0)
}

/// How many scores have each sign.
#[derive(Clone, Copy, Debug, Default)]
pub struct Signs {
    positive: u32,
    pub zeros: u32,
    minus_ones: u32,
    /// Without those that are -1.
    negative: u32,
}

impl Signs {
    pub fn with(mut self, score: f64) -> Self {
        match score {
            0.0 => self.zeros += 1,
            -1.0 => self.minus_ones += 1,
            ..0.0 => self.negative += 1,
            _ => self.positive += 1,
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
    /// Negative scores are valid answers, not marks of wrong ones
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
            has_real_negatives: false,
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

    /// Settles what negative scores mean, whatever the direction. They mark wrong answers, unless the user allows them,
    /// or no score is positive. Even then, only the user can make -1 valid. How many there are plays no part, so a further
    /// mark never changes the answer.
    pub fn seeing(self, signs: Signs) -> Self {
        let are_the_scale = signs.negative > 0 && signs.positive == 0;
        Self {
            has_real_negatives: self.allows_negative || are_the_scale,
            ..self
        }
    }

    /// Says how negative scores were taken, unless the user has decided it.
    pub fn negatives_warning(self, signs: Signs) -> Option<String> {
        let (all, [_, wrong]) = (signs.negative + signs.minus_ones, self.wrong(signs));
        (all > 0 && !self.allows_negative).then(|| match (all - wrong, wrong) {
            (0, _) => format!("{all} negative scores count as wrong answers; see --allow-negative"),
            (_, 0) => format!("{all} negative scores count as valid, because none is positive; --allow-negative confirms that"),
            (valid, _) => format!(
                "{valid} negative scores count as valid, because none is positive, and {wrong} of -1 as wrong answers; see --allow-negative"
            ),
        })
    }

    /// The score, if its answer is valid. Testers give a wrong answer 0 or -1, which could beat every right one.
    pub fn valid(self, score: Option<f64>) -> Option<f64> {
        score.filter(|score| match *score {
            0.0 => self.allows_zero,
            -1.0 => self.allows_negative,
            ..0.0 => self.has_real_negatives,
            _ => true,
        })
    }

    /// How many of the scores are those of wrong answers: zeros, and negative ones.
    pub fn wrong(self, signs: Signs) -> [u32; 2] {
        let [zeros, minus_ones, negative] = [
            (0.0, signs.zeros),
            (-1.0, signs.minus_ones),
            (-2.0, signs.negative),
        ]
        .map(|(score, count)| count * u32::from(self.valid(Some(score)).is_none()));
        [zeros, minus_ones + negative]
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
            (Maximize, false, Some(-3.0), Some(1.0), Some(0.0)),
            (Maximize, false, Some(3.0), Some(-1.0), None),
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

    #[test]
    fn negative_scores_mean_the_same_in_both_directions() {
        for (scores, are_real) in [
            (&[5, 7, -1][..], false),
            (&[5, -1, -2, -1, -3, -2], false),
            (&[5, 6, 7, 8, -1, -2, -3, -4], false),
            (&[0], false),
            (&[5, -1, -2, -3, -4], false),
            (&[0, -5, -5], true),
            (&[0, -1, -1], false),
            (&[-1, -5], true),
        ] {
            let signs = scores.iter().copied().map(f64::from);
            let signs = signs.fold(Signs::default(), Signs::with);
            for direction in [None, Some(Direction::Maximize), Some(Direction::Minimize)] {
                let rules = Rules {
                    direction,
                    ..Rules::default()
                };
                let rules = rules.seeing(signs);
                assert_eq!(rules.valid(Some(-2.0)).is_some(), are_real, "{scores:?}");
                assert_eq!(rules.valid(Some(-1.0)), None, "{scores:?}");
                assert_eq!(rules.negatives_warning(signs).is_some(), scores != [0]);
            }
        }
    }
}
