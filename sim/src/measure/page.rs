//! A run as one HTML page: its verdict, its actions, a timeline for each machine, and the end of its trace. The page needs
//! no script and no other file.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use super::timeline::{Lane, MachineState};
use crate::run::play::RunResult;

/// How many lines from the end of the trace the page has.
const TRACE_LINES: usize = 400;
/// The axis has at most so many marks.
const MARKS_MAX: u64 = 12;
const STYLE: &str = include_str!("page.css");

/// Shows as the page of a run that has a trace.
pub struct Page<'a> {
    /// The scenario and the seed.
    pub title: &'a str,
    /// The command that repeats the run.
    pub command: &'a str,
    /// The run.
    pub run: &'a RunResult,
}

/// Shows as text, also in an attribute.
struct Text<'a>(&'a str);

impl Display for Text<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|letter| match letter {
            '&' | '<' | '>' | '"' | '\'' => write!(f, "&#{};", u32::from(letter)),
            _ => write!(f, "{letter}"),
        })
    }
}

impl Display for Page<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (title, run) = (Text(self.title), self.run);
        writeln!(
            f,
            "<!doctype html><html lang=en><meta charset=utf-8><title>{title}</title><style>{STYLE}</style><h1>{title}</h1>"
        )?;
        let seconds = run.simulated.as_secs_f64();
        match &run.failure {
            Some(failure) => writeln!(
                f,
                "<p class=failure>Failed after {seconds:.1} s: {}",
                Text(failure)
            )?,
            None => writeln!(f, "<p>Held for {seconds:.1} s.")?,
        }
        writeln!(f, "<pre>{}</pre><h2>Actions</h2><ol>", Text(self.command))?;
        for line in run.actions.lines() {
            writeln!(f, "<li><code>{}</code>", Text(&line))?;
        }
        writeln!(
            f,
            "</ol><h2>Timeline</h2><p>Point at a part to see its time and its details.<p>"
        )?;
        for role in ["leader", "voter", "candidate", "learner", "worker", "off"] {
            write!(f, "<span class='key {role}'>{role}</span> ")?;
        }
        writeln!(
            f,
            "<span class=begins>▼</span> a fault begins <span class=ends>▲</span> it ends<div class=timeline>"
        )?;
        self.write_axis(f)?;
        for (name, lane) in &run.timeline.lanes {
            writeln!(f, "<h3>{}</h3>", Text(name))?;
            self.write_lane(f, lane)?;
        }
        writeln!(f, "</div><h2>The end of the trace</h2><pre>")?;
        for line in &run.lines[run.lines.len().saturating_sub(TRACE_LINES)..] {
            writeln!(f, "{}", Text(line))?;
        }
        writeln!(f, "</pre>")
    }
}

impl Page<'_> {
    /// How far into the run a moment is, in percent.
    fn place(&self, at: Duration) -> f64 {
        100.0 * at.div_duration_f64(self.run.simulated.max(Duration::from_secs(1)))
    }

    fn write_axis(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let seconds = self.run.simulated.as_secs();
        write!(f, "<b>seconds</b><div>")?;
        for mark in (0..seconds).step_by((seconds / MARKS_MAX + 1).next_multiple_of(5) as usize) {
            write!(
                f,
                "<i style='left:{:.2}%'>{mark}</i>",
                self.place(Duration::from_secs(mark))
            )?;
        }
        let steps = self.run.timeline.steps.iter().cloned();
        writeln!(f, "</div>")?;
        self.write_bars(
            f,
            "steps",
            steps.map(|(at, name)| (at, "step", name.clone(), name)),
        )
    }

    /// Each bar has its beginning, its class, its label and its details. It lasts until the next that differs.
    fn write_bars(
        &self,
        f: &mut Formatter<'_>,
        row: &str,
        bars: impl Iterator<Item = (Duration, &'static str, String, String)>,
    ) -> fmt::Result {
        let mut bars: Vec<_> = bars.collect();
        bars.dedup_by(|later, earlier| (later.1, &later.3) == (earlier.1, &earlier.3));
        let ends = bars
            .iter()
            .skip(1)
            .map(|bar| bar.0)
            .chain([self.run.simulated]);
        write!(f, "<b>{row}</b><div>")?;
        for ((at, class, label, details), end) in bars.iter().zip(ends) {
            let (left, width) = (self.place(*at), self.place(end.saturating_sub(*at)));
            let (from, details, label) = (at.as_secs_f64(), Text(details), Text(label));
            write!(
                f,
                "<i class={class} style='left:{left:.2}%;width:{width:.2}%' title='{from:.2} s: {details}'>{label}</i>"
            )?;
        }
        writeln!(f, "</div>")
    }

    fn write_lane(&self, f: &mut Formatter<'_>, lane: &Lane) -> fmt::Result {
        write!(f, "<b>faults</b><div>")?;
        for (at, fault) in &lane.faults {
            let (class, sign) = if fault.counter_name().is_some() {
                ("begins", '▼')
            } else {
                ("ends", '▲')
            };
            let (left, details) = (
                self.place(*at),
                format!("{:.2} s: {fault:?}", at.as_secs_f64()),
            );
            write!(
                f,
                "<i class={class} style='left:{left:.2}%' title='{}'>{sign}</i>",
                Text(&details)
            )?;
        }
        writeln!(f, "</div>")?;
        let term = |(at, state): &(Duration, MachineState)| match state.term {
            Some((epoch, term)) => (
                *at,
                state.role,
                format!("{epoch}.{term}"),
                format!("{}, epoch {epoch}, term {term}", state.role),
            ),
            None => (*at, state.role, String::new(), state.role.to_owned()),
        };
        self.write_bars(f, "epoch.term", lane.states.iter().map(term))?;
        self.write_index(f, lane)?;
        let pods = |(at, state): &(Duration, MachineState)| {
            let class = if state.pods.is_empty() {
                "none"
            } else {
                "pods"
            };
            (
                *at,
                class,
                state.pods.len().to_string(),
                state.pods.join(" "),
            )
        };
        self.write_bars(f, "pods", lane.states.iter().map(pods))
    }

    /// All machines have one scale.
    fn write_index(&self, f: &mut Formatter<'_>, lane: &Lane) -> fmt::Result {
        let all = self
            .run
            .timeline
            .lanes
            .values()
            .flat_map(|lane| &lane.states);
        let highest = all
            .map(|(_, state)| state.index)
            .max()
            .unwrap_or_default()
            .max(1);
        write!(
            f,
            "<b>index, 0 to {highest}</b><svg viewBox='0 0 100 {highest}' preserveAspectRatio=none><path d='M0 {highest}"
        )?;
        for (at, state) in &lane.states {
            write!(f, "H{:.2}V{}", self.place(*at), highest - state.index)?;
        }
        writeln!(f, "H100V{highest}Z'/></svg>")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_stays_text() {
        assert_eq!(
            Text("<a title='x'>&").to_string(),
            "&#60;a title=&#39;x&#39;&#62;&#38;"
        );
    }
}
