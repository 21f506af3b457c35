//! [`Axis`]: where a value lies along one side of a plot, and which values get a label.

use crate::summary::rounded;

/// Positive values that span a larger factor get a logarithmic axis.
const LINEAR_SPAN_MAX: f64 = 100.0;
/// More labels would touch each other.
const TICKS_MAX: usize = 7;
/// The empty part at each end, so that no point lies on the frame.
const MARGIN: f64 = 0.04;

pub struct Axis {
    is_logarithmic: bool,
    /// Logarithms, if the axis is logarithmic. `low` is below `high`.
    low: f64,
    high: f64,
    /// Values, and their labels.
    pub ticks: Vec<(f64, String)>,
}

impl Axis {
    pub fn of(values: impl Iterator<Item = f64> + Clone) -> Self {
        let low = values.clone().reduce(f64::min).unwrap_or(0.0);
        let high = values.reduce(f64::max).unwrap_or(0.0);
        let is_logarithmic = low > 0.0 && high / low > LINEAR_SPAN_MAX;
        let (low, high) = match (low, high) {
            _ if is_logarithmic => (low.log10(), high.log10()),
            _ if low < high => (low, high),
            _ => (low - low.abs().max(1.0), high + high.abs().max(1.0)),
        };
        let least = (high - low) / (TICKS_MAX - 1) as f64;
        let step = if is_logarithmic {
            least.ceil()
        } else {
            let unit = 10_f64.powf(least.log10().floor());
            let mut steps = [1.0, 2.0, 5.0].into_iter().map(|factor| factor * unit);
            steps.find(|step| *step >= least).unwrap_or(10.0 * unit)
        };
        // Adding the count also turns -0 into 0.
        let ticks = (0..TICKS_MAX).map(|count| ((low / step).ceil() + count as f64) * step);
        let ticks = ticks.filter(|tick| *tick <= high + step * 1e-9);
        let ticks = ticks.map(|tick| {
            if is_logarithmic {
                10_f64.powf(tick)
            } else {
                tick
            }
        });
        Self {
            is_logarithmic,
            low,
            high,
            ticks: ticks.map(|tick| (tick, label(tick))).collect(),
        }
    }

    /// The value of a name is its position.
    pub fn of_names(names: &[&str]) -> Self {
        let ticks = names.iter().enumerate();
        let ticks = ticks.step_by(names.len().div_ceil(TICKS_MAX).max(1));
        Self {
            is_logarithmic: false,
            low: -0.5,
            high: names.len() as f64 - 0.5,
            ticks: ticks
                .map(|(at, name)| (at as f64, format!("{name:.8}")))
                .collect(),
        }
    }

    /// From 0 to 1.
    pub fn place(&self, value: f64) -> f64 {
        let value = if self.is_logarithmic {
            value.log10()
        } else {
            value
        };
        MARGIN + (1.0 - 2.0 * MARGIN) * (value - self.low) / (self.high - self.low)
    }

    /// What to add to the axis' title.
    pub fn note(&self) -> &'static str {
        if self.is_logarithmic {
            " (log scale)"
        } else {
            ""
        }
    }
}

fn label(tick: f64) -> String {
    let prefixes = [(1e15, "P"), (1e12, "T"), (1e9, "G"), (1e6, "M"), (1e3, "k")];
    let prefix = prefixes.into_iter().find(|(size, _)| tick.abs() >= *size);
    let (size, prefix) = prefix.unwrap_or((1.0, ""));
    rounded(tick / size, 8) + prefix
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round_and_all_values_have_a_place() {
        for (values, expected) in [
            (&[50.0, 100.0][..], "50 60 70 80 90 100"),
            (&[-0.13, 0.3], "-0.1 0 0.1 0.2 0.3"),
            (&[120.0, 3e8], "10k 1M 100M"),
            (&[20.0, 20.0], "0 10 20 30 40"),
            (&[], "-1 -0.5 0 0.5 1"),
        ] {
            let axis = Axis::of(values.iter().copied());
            let labels: Vec<_> = axis.ticks.iter().map(|(_, label)| &**label).collect();
            assert_eq!(labels.join(" "), expected);
            assert!(
                values
                    .iter()
                    .all(|value| (0.0..1.0).contains(&axis.place(*value)))
            );
        }
    }
}
