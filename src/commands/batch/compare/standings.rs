//! [`Standings`]: what each run earns in each case, and how that differs from the first run.

use serde::Serialize;

use super::estimate::{Estimate, Verdict, mean};
use crate::rules::{Rules, Signs};
use crate::summary::finite;

/// How many of a run's worst cases are named.
const WORST_CASES_MAX: usize = 5;

/// What a run has for a case.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Answer {
    /// The run was stopped before it, or never had it. That neither helps nor harms the run.
    Missing,
    Failed,
    Scored(f64),
}

impl From<Option<f64>> for Answer {
    fn from(score: Option<f64>) -> Self {
        score.map_or(Self::Failed, Self::Scored)
    }
}

impl Answer {
    pub fn score(self) -> Option<f64> {
        match self {
            Self::Scored(score) => Some(score),
            Self::Missing | Self::Failed => None,
        }
    }
}

pub struct Standings {
    /// For each run and case.
    pub answers: Vec<Vec<Answer>>,
    /// They have seen the `signs` of all scores.
    pub rules: Rules,
    pub signs: Signs,
    /// For each run and case; more is better. It means nothing where the answer is missing.
    earned: Vec<Vec<f64>>,
    /// Whether `earned` has shares. If a valid score is negative it has points, and an invalid answer gets fewer than any valid one.
    pub has_shares: bool,
}

/// The figures of one run for some cases.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RunFigures {
    /// How many of them it has finished. The other figures are of those.
    pub cases: usize,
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
    /// `answers` has the same cases for each run.
    pub fn new(answers: Vec<Vec<Answer>>, rules: Rules) -> Self {
        let all = answers.iter().flatten().filter_map(|one| one.score());
        let signs = all.fold(Signs::default(), Signs::with);
        let rules = rules.seeing(signs);
        let valid: Vec<Vec<_>> = answers
            .iter()
            .map(|run| run.iter().map(|one| rules.valid(one.score())).collect())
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
            answers,
            rules,
            signs,
            earned,
            has_shares,
        }
    }

    /// The score of a valid answer.
    pub fn valid(&self, run: usize, case: usize) -> Option<f64> {
        self.rules.valid(self.answers[run][case].score())
    }

    pub fn is_invalid(&self, run: usize, case: usize) -> bool {
        self.has_finished(run, case) && self.valid(run, case).is_none()
    }

    /// What a run earns more than the first, if both have finished the case.
    pub fn gain(&self, run: usize, case: usize) -> Option<f64> {
        (self.has_finished(run, case) && self.has_finished(0, case))
            .then(|| self.earned[run][case] - self.earned[0][case])
    }

    /// The cases in which a run loses most against the first, each with its gain. The worst is first.
    pub fn worst(&self, run: usize) -> Vec<(usize, f64)> {
        let gains =
            (0..self.earned[run].len()).filter_map(|case| Some((case, self.gain(run, case)?)));
        let mut losses: Vec<_> = gains.filter(|(_, gain)| *gain < 0.0).collect();
        losses.sort_by(|a, b| a.1.total_cmp(&b.1));
        losses.truncate(WORST_CASES_MAX);
        losses
    }

    /// The cases for which `score` has a number in both of the first two runs, and those numbers.
    pub fn pairs(&self, score: impl Fn(Answer) -> Option<f64>) -> (Vec<usize>, Vec<[f64; 2]>) {
        let cases = self.answers[0].iter().zip(&self.answers[1]).enumerate();
        cases
            .filter_map(|(case, (a, b))| Some((case, [score(*a)?, score(*b)?])))
            .unzip()
    }

    /// The figures of each run.
    pub fn among(&self, cases: &[usize]) -> Vec<RunFigures> {
        let run_figures = |run: usize| {
            let cases = cases.iter().copied();
            let cases = cases.filter(|case| self.has_finished(run, *case));
            let valid = cases.clone().filter_map(|case| self.valid(run, case));
            let gains = cases.clone().filter_map(|case| self.gain(run, case));
            let estimate = Estimate::of(gains.clone()).filter(|_| run > 0);
            let earned = finite(mean(cases.clone().map(|case| self.earned[run][case])));
            let count = cases.count();
            RunFigures {
                cases: count,
                relative: earned.filter(|_| self.has_shares),
                invalid: count - valid.clone().count(),
                mean_of_valid: finite(mean(valid)),
                wins: gains.clone().filter(|gain| *gain > 0.0).count(),
                losses: gains.filter(|gain| *gain < 0.0).count(),
                gain: estimate.map(|estimate| estimate.mean),
                gain_interval: estimate.map(Estimate::interval),
                verdict: estimate.map(Estimate::verdict),
            }
        };
        (0..self.earned.len()).map(run_figures).collect()
    }

    fn has_finished(&self, run: usize, case: usize) -> bool {
        self.answers[run][case] != Answer::Missing
    }
}

#[cfg(test)]
mod tests {
    use ring::digest::{SHA256, digest};

    use super::*;
    use crate::rules::Direction;

    fn finished(scores: &[Vec<Option<f64>>]) -> Vec<Vec<Answer>> {
        let run = |run: &Vec<Option<f64>>| run.iter().copied().map(Answer::from).collect();
        scores.iter().map(run).collect()
    }

    fn second(scores: &[Vec<Option<f64>>], direction: Direction) -> RunFigures {
        let rules = Rules {
            direction: Some(direction),
            ..Rules::default()
        };
        let cases: Vec<_> = (0..scores[0].len()).collect();
        Standings::new(finished(scores), rules)
            .among(&cases)
            .remove(1)
    }

    #[test]
    fn a_mark_counts_as_a_failure_in_both_directions() {
        for (direction, gain) in [(Direction::Maximize, -25.0), (Direction::Minimize, -75.0)] {
            for mark in [None, Some(0.0), Some(-1.0), Some(-1e9)] {
                let scores = [vec![Some(4.0), Some(4.0)], vec![Some(8.0), mark]];
                let run_figures = second(&scores, direction);
                assert_eq!(
                    (
                        run_figures.invalid,
                        run_figures.mean_of_valid,
                        run_figures.gain
                    ),
                    (1, Some(8.0), Some(gain)),
                    "{direction:?} {mark:?}"
                );
            }
        }
    }

    #[test]
    fn a_pruned_run_is_judged_by_its_own_cases_and_takes_none_from_others() {
        use Answer::{Failed, Missing, Scored};
        let answers = vec![
            vec![Scored(8.0); 4],
            vec![Scored(4.0), Scored(8.0), Failed, Scored(6.0)],
            vec![Scored(4.0), Scored(4.0), Missing, Missing],
            vec![Missing; 4],
        ];
        let standings = Standings::new(answers, Rules::default());
        let all = standings.among(&[0, 1, 2, 3]);
        let figures = all
            .iter()
            .map(|one| (one.cases, one.invalid, one.relative, one.gain));
        assert_eq!(
            figures.collect::<Vec<_>>(),
            [
                (4, 0, Some(100.0), None),
                (4, 1, Some(56.25), Some(-43.75)),
                (2, 0, Some(50.0), Some(-50.0)),
                (0, 0, None, None)
            ]
        );
        assert_eq!(standings.worst(1), [(2, -100.0), (0, -50.0), (3, -25.0)]);
        assert_eq!(standings.worst(2), [(0, -50.0), (1, -50.0)]);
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
            let run_figures = second(&[a, b], Direction::Minimize);
            assert_eq!(
                (run_figures.verdict, run_figures.wins, run_figures.losses),
                (Some(Verdict::Worse), 32, 8)
            );
            assert_eq!(run_figures.relative, (offset > 0.0).then_some(80.0));
        }
    }

    #[test]
    fn with_negative_scores_an_invalid_answer_still_earns_least() {
        use Direction::{Maximize, Minimize};
        for (direction, right, wrong, count) in [
            (Maximize, 100.0, Some(-1.0), 40),
            (Minimize, 100.0, Some(-1.0), 8),
            (Minimize, 100.0, Some(-1.0), 40),
            (Maximize, -100.0, Some(0.0), 8),
            (Maximize, -100.0, Some(-1.0), 40),
            (Maximize, -5.0, None, 39),
            (Minimize, -5.0, None, 39),
        ] {
            let (a, mut b) = (vec![Some(right); 40], vec![Some(right); 40]);
            b[..count].fill(wrong);
            let run_figures = second(&[a, b], direction);
            assert_eq!(
                (run_figures.verdict, run_figures.invalid, run_figures.losses),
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
            let run_figures = &Standings::new(finished(&scores), rules).among(&[0, 1])[1];
            assert_eq!(
                (run_figures.invalid, run_figures.wins),
                (0, 2),
                "{direction:?}"
            );
        }
    }
}
