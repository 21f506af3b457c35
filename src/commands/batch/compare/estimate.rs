//! Student's paired t-test: [`Estimate`], and the [`Change`] of raw scores between two runs.

use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    Better,
    Worse,
    Noise,
}

impl Verdict {
    pub fn word(self) -> &'static str {
        match self {
            Self::Better => "better",
            Self::Worse => "worse",
            Self::Noise => "noise",
        }
    }
}

/// The mean of differences, and half the width of its 95 % confidence interval.
#[derive(Clone, Copy, Debug)]
pub struct Estimate {
    pub mean: f64,
    margin: f64,
}

impl Estimate {
    /// `None` for fewer than two differences.
    pub fn of(differences: impl Iterator<Item = f64> + Clone) -> Option<Self> {
        let degrees = differences.clone().count().checked_sub(1);
        let degrees = degrees.filter(|degrees| *degrees > 0)?;
        let mean = mean(differences.clone());
        let variance = self::mean(differences.map(|one| (one - mean).powi(2)));
        Some(Self {
            mean,
            margin: t_quantile(degrees) * (variance / degrees as f64).sqrt(),
        })
    }

    pub fn interval(self) -> [f64; 2] {
        [self.mean - self.margin, self.mean + self.margin]
    }

    /// For differences that are positive where the second run is better.
    pub fn verdict(self) -> Verdict {
        match self.mean {
            gain if gain > self.margin => Verdict::Better,
            gain if gain < -self.margin => Verdict::Worse,
            _ => Verdict::Noise,
        }
    }
}

/// How the scores differ from A to B.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Change {
    /// `percent` if all scores are positive, so that each case weighs the same. Otherwise `points`.
    pub unit: &'static str,
    #[serde(rename = "change")]
    pub amount: f64,
    /// The 95 % confidence interval of `amount`.
    pub interval: [f64; 2],
    /// For A and B: the mean score in percent of the better of the two.
    relative_to_best: Option<[f64; 2]>,
}

impl Change {
    /// `sign` is -1 if lower is better. `None` for fewer than two pairs.
    pub fn of(pairs: &[[f64; 2]], sign: f64) -> Option<Self> {
        let is_relative = pairs.iter().flatten().all(|score| *score > 0.0);
        let difference = |[a, b]: &[f64; 2]| if is_relative { (b / a).ln() } else { b - a };
        let in_unit = |value: f64| {
            if is_relative {
                value.exp_m1() * 100.0
            } else {
                value
            }
        };
        let differences = pairs.iter().map(difference);
        let estimate = Estimate::of(differences.clone())?;
        let share =
            |sign: f64| 100.0 * mean(differences.clone().map(|one| (one * sign).min(0.0).exp()));
        Some(Self {
            unit: if is_relative { "percent" } else { "points" },
            amount: in_unit(estimate.mean),
            interval: estimate.interval().map(in_unit),
            relative_to_best: is_relative.then(|| [-sign, sign].map(share)),
        })
    }
}

/// Not a number if there are no values.
pub fn mean(values: impl Iterator<Item = f64>) -> f64 {
    let (sum, count) = values.fold((0.0, 0.0), |(sum, count), one| (sum + one, count + 1.0));
    sum / count
}

/// The 97.5 % quantile of Student's distribution: a table, then the series of Abramowitz and Stegun, 26.7.5.
fn t_quantile(degrees: usize) -> f64 {
    let x = 1.0 / degrees as f64;
    let series = 1.959_964 + x * (2.372_271 + x * (2.822_499 + x * (2.555_85 + x * 1.589_534)));
    *[12.706, 4.303, 3.182].get(degrees - 1).unwrap_or(&series)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Student's own data (1908), for which R's paired `t.test` gives 0.7001 to 2.4599.
    #[test]
    fn the_interval_is_that_of_a_paired_t_test() {
        let a = [0.7, -1.6, -0.2, -1.2, -0.1, 3.4, 3.7, 0.8, 0.0, 2.0];
        let b = [1.9, 0.8, 1.1, 0.1, -0.1, 4.4, 5.5, 1.6, 4.6, 3.4];
        let pairs: Vec<[f64; 2]> = a.into_iter().zip(b).map(Into::into).collect();
        let change = Change::of(&pairs, 1.0).unwrap();
        assert_eq!(format!("{:.4?}", change.interval), "[0.7001, 2.4599]");
        let verdict = |pairs: &[[f64; 2]], sign: f64| {
            Estimate::of(pairs.iter().map(|[a, b]| (b - a) * sign)).map(Estimate::verdict)
        };
        assert_eq!(verdict(&pairs, 1.0), Some(Verdict::Better));
        assert_eq!(verdict(&pairs, -1.0), Some(Verdict::Worse));
        assert_eq!(verdict(&pairs[..2], 1.0), Some(Verdict::Noise));
        assert_eq!(verdict(&pairs[..1], 1.0), None);
    }

    #[test]
    fn a_case_with_large_scores_weighs_no_more_than_others() {
        let change = Change::of(&[[1.0, 2.0], [2e9, 1e9]], 1.0).unwrap();
        assert!(change.amount.abs() < 1e-9, "{change:?}");
        assert_eq!(
            format!("{:.1?}", change.relative_to_best),
            "Some([75.0, 75.0])"
        );
    }
}
