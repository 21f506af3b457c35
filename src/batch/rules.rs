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
}

#[derive(Args, Debug)]
pub struct RuleArgs {
    /// Lower scores are better, and 0 is a wrong answer
    #[arg(long)]
    minimize: bool,
    /// Higher scores are better [default, unless a named run was made with --minimize]
    #[arg(long, conflicts_with = "minimize")]
    maximize: bool,
    /// A score of 0 is a valid answer, also when minimizing
    #[arg(long)]
    allow_zero: bool,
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

    /// The score, if its answer is valid. Testers give a wrong answer 0, which would beat every right one.
    pub fn valid(self, score: Option<f64>) -> Option<f64> {
        score.filter(|score| *score != 0.0 || !self.minimizes() || self.allows_zero)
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
            (false, true, false) => 1.0,
            (false, false, _) => 0.0,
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
            };
            let share = rules.share(score, best);
            assert_eq!(share, expected, "{rules:?} {score:?} {best:?}");
        }
    }
}
