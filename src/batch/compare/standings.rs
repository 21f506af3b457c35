//! [`Standings`]: what each run earns in each case, and how that differs from the first run.

use serde::Serialize;

use super::estimate::{Estimate, Verdict, mean};
use crate::rules::{Rules, Signs};
use crate::summary::finite;

pub struct Standings {
    /// For each run and case, the score of a valid answer.
    pub valid: Vec<Vec<Option<f64>>>,
    /// For each run and case; more is better.
    earned: Vec<Vec<f64>>,
    /// Whether `earned` has shares. If a score is negative it has points, and an invalid answer gets fewer than any valid one.
    pub has_shares: bool,
    /// How many negative scores count as wrong answers.
    pub wrong_negatives: u32,
}

/// The figures of one run for some cases.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Standing {
    /// The mean share, in percent of the best scores.
    pub relative: Option<f64>,
    pub invalid: usize,
    pub mean_of_valid: Option<f64>,
    /// The cases in which it is better than the first run.
    pub wins: usize,
    pub losses: usize,
    /// What it earns more than the first run, with the 95 % confidence interval. `None` for that run itself.
    pub gain: Option<f64>,
    pub gain_interval: Option<[f64; 2]>,
    pub verdict: Option<Verdict>,
}

impl Standings {
    /// `scores` has the same cases for each run.
    pub fn new(scores: &[Vec<Option<f64>>], rules: Rules) -> Self {
        let all = scores.iter().flatten().flatten().copied();
        let signs = all.fold(Signs::default(), Signs::with);
        let rules = rules.seeing(signs);
        let [_, wrong_negatives] = rules.wrong(signs);
        let valid: Vec<Vec<_>> = scores
            .iter()
            .map(|run| run.iter().map(|score| rules.valid(*score)).collect())
            .collect();
        let best_of = |case: usize| {
            let scores = valid.iter().filter_map(|run| run[case]);
            scores.reduce(|one, other| rules.better(one, other))
        };
        let best: Vec<_> = (0..valid[0].len()).map(best_of).collect();
        let shares = |run: &Vec<Option<f64>>| -> Option<Vec<f64>> {
            let cases = run.iter().zip(&best);
            cases
                .map(|(score, best)| rules.share(*score, *best))
                .collect()
        };
        let shares: Option<Vec<_>> = valid.iter().map(shares).collect();
        let has_shares = shares.is_some();
        let earned = shares.unwrap_or_else(|| {
            let points = |score: &f64| score * rules.sign();
            let all = valid.iter().flatten().flatten().map(points);
            let fewest = all.clone().fold(f64::INFINITY, f64::min);
            let span = all.fold(fewest, f64::max) - fewest;
            // One of the two is above zero, because a score is negative.
            let invalid = fewest - span.max(fewest.abs());
            let earn = |score: &Option<f64>| score.as_ref().map_or(invalid, points);
            valid
                .iter()
                .map(|run| run.iter().map(earn).collect())
                .collect()
        });
        Self {
            valid,
            earned,
            has_shares,
            wrong_negatives,
        }
    }

    /// One standing for each run.
    pub fn among(&self, cases: &[usize]) -> Vec<Standing> {
        let standing = |run: usize| {
            let (earned, valid) = (&self.earned[run], &self.valid[run]);
            let gain = |case: &usize| earned[*case] - self.earned[0][*case];
            let gains = cases.iter().map(gain);
            let estimate = Estimate::of(gains.clone()).filter(|_| run > 0);
            Standing {
                relative: self
                    .has_shares
                    .then(|| mean(cases.iter().map(|case| earned[*case]))),
                invalid: cases.iter().filter(|case| valid[**case].is_none()).count(),
                mean_of_valid: finite(mean(cases.iter().filter_map(|case| valid[*case]))),
                wins: gains.clone().filter(|gain| *gain > 0.0).count(),
                losses: gains.filter(|gain| *gain < 0.0).count(),
                gain: estimate.map(|estimate| estimate.mean),
                gain_interval: estimate.map(Estimate::interval),
                verdict: estimate.map(Estimate::verdict),
            }
        };
        (0..self.earned.len()).map(standing).collect()
    }
}

#[cfg(test)]
mod tests {
    use ring::digest::{SHA256, digest};

    use super::*;
    use crate::rules::Direction;

    fn second(scores: &[Vec<Option<f64>>], direction: Direction) -> Standing {
        let rules = Rules {
            direction: Some(direction),
            ..Rules::default()
        };
        let cases: Vec<_> = (0..scores[0].len()).collect();
        Standings::new(scores, rules).among(&cases).remove(1)
    }

    #[test]
    fn a_zero_is_a_wrong_answer_in_both_directions() {
        let scores = [vec![Some(4.0), Some(4.0)], vec![Some(6.0), Some(0.0)]];
        for direction in [Direction::Maximize, Direction::Minimize] {
            let standing = second(&scores, direction);
            assert_eq!((standing.invalid, standing.mean_of_valid), (1, Some(6.0)));
        }
    }

    /// From 0 to 1, and the same for the same seed.
    fn uniform(seed: [u32; 4]) -> f64 {
        let hash = digest(&SHA256, seed.map(u32::to_le_bytes).as_flattened());
        f64::from(u32::from_le_bytes(*hash.as_ref().first_chunk().unwrap())) / f64::from(u32::MAX)
    }

    /// Cases of very different sizes, 10 % of noise, and one wrong answer or failure in 25.
    fn noisy_run(seed: u32, solver: u32, factor: f64) -> Vec<Option<f64>> {
        let score = |case| {
            let size = 10_f64.powf(2.0 + 4.0 * uniform([seed, 0, case, 0]));
            match uniform([seed, solver, case, 1]) {
                ..0.01 => None,
                ..0.04 => Some(0.0),
                _ => Some(size * factor * (1.0 + 0.1 * uniform([seed, solver, case, 2]))),
            }
        };
        (0..100).map(score).collect()
    }

    #[test]
    fn equal_noisy_solvers_rarely_have_a_winner_and_unequal_ones_mostly() {
        for (direction, better) in [(Direction::Maximize, 1.25), (Direction::Minimize, 0.8)] {
            let count = |factor, verdict| {
                let runs = |seed| [noisy_run(seed, 1, 1.0), noisy_run(seed, 2, factor)];
                let verdicts = (0..200).map(|seed| second(&runs(seed), direction).verdict);
                verdicts.filter(|one| *one == Some(verdict)).count()
            };
            let winners = 200 - count(1.0, Verdict::Noise);
            assert!(winners <= 16, "{direction:?}: {winners} of 200");
            assert!(count(better, Verdict::Better) >= 190, "{direction:?}");
        }
    }

    #[test]
    fn wrong_answers_and_failures_do_not_win() {
        for (offset, invalid) in [(1000.0, Some(0.0)), (1000.0, None), (-1000.0, None)] {
            let a: Vec<_> = (0..40).map(|case| Some(offset + f64::from(case))).collect();
            let mut b: Vec<_> = a.iter().map(|score| score.map(|one| one - 1.0)).collect();
            b[..8].fill(invalid);
            let standing = second(&[a, b], Direction::Minimize);
            assert_eq!(
                (standing.verdict, standing.wins, standing.losses),
                (Some(Verdict::Worse), 32, 8)
            );
            assert_eq!(standing.relative, (offset > 0.0).then_some(80.0));
        }
    }

    #[test]
    fn with_negative_scores_an_invalid_answer_still_earns_least() {
        use Direction::{Maximize, Minimize};
        for (direction, right, wrong, count) in [
            (Minimize, 100.0, Some(-1.0), 8),
            (Minimize, 100.0, Some(-1.0), 40),
            (Maximize, -100.0, Some(0.0), 8),
            (Maximize, -5.0, None, 39),
            (Minimize, -5.0, None, 39),
        ] {
            let (a, mut b) = (vec![Some(right); 40], vec![Some(right); 40]);
            b[..count].fill(wrong);
            let standing = second(&[a, b], direction);
            assert_eq!(
                (standing.verdict, standing.invalid, standing.losses),
                (Some(Verdict::Worse), count, count),
                "{direction:?} {right} {wrong:?}"
            );
        }
    }

    #[test]
    fn allowed_scores_beat_a_failure() {
        for (direction, low) in [(Direction::Maximize, 0.0), (Direction::Minimize, -1.0)] {
            let rules = Rules {
                direction: Some(direction),
                allows_zero: true,
                allows_negative: true,
                ..Rules::default()
            };
            let scores = [None, Some(low), Some(9.0)].map(|score| vec![score; 2]);
            let standing = &Standings::new(&scores, rules).among(&[0, 1])[1];
            assert_eq!((standing.invalid, standing.wins), (0, 2), "{direction:?}");
        }
    }
}
