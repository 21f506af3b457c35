//! [`Plots`]: for a run, its scores and its gains against each case's value, in SVG. All runs share the axes.

use std::collections::BTreeSet;

use super::axis::Axis;
use super::markup::Html;
use crate::compare::estimate::mean;
use crate::compare::groups::{self, Group};
use crate::compare::standings::Standings;
use crate::compare::values::number;

/// The picture, and the edges of its plotted area. Below that is a strip for invalid answers.
const VIEW_BOX: &str = "0 0 440 250";
const LEFT: f64 = 54.0;
const RIGHT: f64 = 428.0;
const TOP: f64 = 6.0;
const BOTTOM: f64 = 196.0;
const STRIP: f64 = 205.0;

pub struct Plots<'a> {
    standings: &'a Standings,
    title: String,
    /// Each case's value on the axis `across`, if it has one.
    places: Vec<Option<f64>>,
    groups: Vec<Group>,
    across: Axis,
    scores: Axis,
    gains: Axis,
}

impl<'a> Plots<'a> {
    /// `title` says what the values are.
    pub fn new(standings: &'a Standings, values: &[Option<String>], title: &str) -> Self {
        let names: BTreeSet<_> = values.iter().flatten().map(String::as_str).collect();
        let names = Vec::from_iter(names);
        let are_numbers = names.iter().all(|name| number(name).is_some());
        let place = |value: &str| {
            if are_numbers {
                number(value)
            } else {
                Some(names.binary_search(&value).ok()? as f64)
            }
        };
        let places: Vec<_> = values.iter().map(|value| place(value.as_ref()?)).collect();
        let across = if are_numbers {
            Axis::of(places.iter().flatten().copied())
        } else {
            Axis::of_names(&names)
        };
        let runs = 0..standings.answers.len();
        let cells = runs.flat_map(|run| (0..values.len()).map(move |case| (run, case)));
        Self {
            standings,
            title: format!("{title}{}", across.note()),
            groups: if are_numbers {
                groups::split(values)
            } else {
                Vec::new()
            },
            places,
            across,
            scores: Axis::of(
                cells
                    .clone()
                    .filter_map(|(run, case)| standings.valid(run, case)),
            ),
            gains: Axis::of(cells.filter_map(|(run, case)| valid_gain(standings, run, case))),
        }
    }

    pub fn of_scores(&self, run: usize) -> Html {
        let dots = |class, run| {
            let height = |case| Some(height(&self.scores, self.standings.valid(run, case)?));
            self.dots(class, height)
        };
        let better = if self.standings.rules.minimizes() {
            "lower"
        } else {
            "higher"
        };
        let caption = format!("Score{}; {better} is better", self.scores.note());
        self.figure(
            &caption,
            &self.scores,
            run,
            [dots("first", 0), dots("own", run)],
        )
    }

    pub fn of_gains(&self, run: usize) -> Html {
        let gain = |case: usize| valid_gain(self.standings, run, case);
        let dots = |class, is_shown: fn(&f64) -> bool| {
            self.dots(class, |case| {
                Some(height(&self.gains, gain(case).filter(is_shown)?))
            })
        };
        let centre = |group: &Group| {
            let points = group.cases.iter();
            let points =
                points.filter_map(|case| Some((self.x(*case)?, height(&self.gains, gain(*case)?))));
            let (x, y) = (
                mean(points.clone().map(|one| one.0)),
                mean(points.map(|one| one.1)),
            );
            x.is_finite().then(|| format!("{x:.0},{y:.1}"))
        };
        let trend: Vec<_> = self.groups.iter().filter_map(centre).collect();
        let marks = [
            line("zero", height(&self.gains, 0.0)),
            dots("first", |gain| *gain == 0.0),
            dots("better", |gain| *gain > 0.0),
            dots("worse", |gain| *gain < 0.0),
            Html::element("polyline", &[("points", &trend.join(" "))], ""),
        ];
        self.figure("Gain over the first run", &self.gains, run, marks)
    }

    fn figure(&self, caption: &str, up: &Axis, run: usize, marks: impl Into<Html>) -> Html {
        let row = |(tick, name): &(f64, String)| {
            let y = height(up, *tick);
            Html::from([line("grid", y), label("up", LEFT - 6.0, y + 4.0, name)])
        };
        let column = |(tick, name): &(f64, String)| {
            label("", width(&self.across, *tick), STRIP + 22.0, name)
        };
        let picture = [
            up.ticks.iter().map(row).collect(),
            self.across.ticks.iter().map(column).collect(),
            label("", f64::midpoint(LEFT, RIGHT), STRIP + 40.0, &self.title),
            line("strip", STRIP),
            label("up", LEFT - 6.0, STRIP + 4.0, "invalid"),
            self.dots("worse", |case| {
                self.standings.is_invalid(run, case).then_some(STRIP)
            }),
            marks.into(),
        ];
        let attributes = [
            ("viewBox", VIEW_BOX),
            ("role", "img"),
            ("aria-label", caption),
        ];
        let svg = Html::element("svg", &attributes, picture);
        Html::of("figure", "", [Html::of("figcaption", "", caption), svg])
    }

    /// One path for all cases, with a dot for each pixel that has one, so that the page stays small.
    fn dots(&self, class: &str, y: impl Fn(usize) -> Option<f64>) -> Html {
        let pixel = |case| Some([self.x(case)?, y(case)?].map(|one| one.round() as i32));
        let pixels: BTreeSet<_> = (0..self.places.len()).filter_map(pixel).collect();
        let steps: Vec<_> = pixels.iter().map(|[x, y]| format!("M{x} {y}h0")).collect();
        let class = format!("dots {class}");
        Html::element("path", &[("class", &class), ("d", &steps.concat())], "")
    }

    fn x(&self, case: usize) -> Option<f64> {
        Some(width(&self.across, self.places[case]?))
    }
}

/// The loss of an invalid answer would flatten all others.
fn valid_gain(standings: &Standings, run: usize, case: usize) -> Option<f64> {
    standings.valid(0, case).and(standings.valid(run, case))?;
    standings.gain(run, case)
}

fn width(axis: &Axis, value: f64) -> f64 {
    LEFT + (RIGHT - LEFT) * axis.place(value)
}

fn height(axis: &Axis, value: f64) -> f64 {
    BOTTOM - (BOTTOM - TOP) * axis.place(value)
}

fn line(class: &str, y: f64) -> Html {
    let path = format!("M{LEFT} {y:.1}H{RIGHT}");
    Html::element("path", &[("class", class), ("d", &path)], "")
}

fn label(class: &str, x: f64, y: f64, text: &str) -> Html {
    let [x, y] = [x, y].map(|one| format!("{one:.0}"));
    Html::element("text", &[("class", class), ("x", &x), ("y", &y)], text)
}
