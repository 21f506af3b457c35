//! [`Progress`]: shows what a long command is doing, as one live line on a terminal, otherwise as plain lines.
//!
//! Everything goes to standard error, so that standard output only has the result.

use std::cell::RefCell;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// How often the live line is redrawn.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

/// The progress of a command.
pub struct Progress {
    live: Option<ProgressBar>,
    /// Without a live line: the last line, so that none is printed twice.
    printed: RefCell<String>,
    /// What the command waits for; "" if unknown.
    waits_for: RefCell<String>,
}

impl Progress {
    /// Uses a live line if standard error is a terminal and NO_COLOR is not set.
    pub fn new() -> Self {
        Self {
            live: super::use_colour().then(live_line),
            printed: RefCell::default(),
            waits_for: RefCell::default(),
        }
    }

    /// Shows a new step.
    pub fn step(&self, what: &str) {
        match &self.live {
            Some(line) => {
                line.set_length(0);
                line.set_message(what.to_owned());
            }
            None => self.print_line(what),
        }
    }

    /// Shows how much of a step is done. Plain lines are only printed at each quarter.
    pub fn count(&self, what: &str, done: usize, total: usize) {
        if let Some(line) = &self.live {
            let why = self.waits_for.borrow();
            let gap = if why.is_empty() { "" } else { "  " };
            let bar = bar(done, total);
            return line.set_message(format!("{what} {bar} {done}/{total}{gap}{why}"));
        }
        let quarter = done * 4 / total.max(1);
        if quarter > 0 {
            self.print_line(&format!("{what}: {}/{total}", total * quarter / 4));
        }
    }

    /// Shows what the command waits for: beside the next count on a live line, otherwise as a line when it changes.
    pub fn waits_for(&self, why: Option<&str>) {
        let why = why.unwrap_or_default();
        if *self.waits_for.borrow() == why {
            return;
        }
        why.clone_into(&mut self.waits_for.borrow_mut());
        if self.live.is_none() && !why.is_empty() {
            super::print_stderr(format_args!("waiting: {why}"));
        }
    }

    /// Shows a result that stays on the screen.
    pub fn done(&self, what: &str) {
        self.waits_for(None);
        match &self.live {
            Some(line) => line.println(format!("✓ {what}")),
            None => self.print_line(what),
        }
    }

    /// Removes the live line.
    pub fn finish(&self) {
        if let Some(line) = &self.live {
            line.finish_and_clear();
        }
    }

    fn print_line(&self, what: &str) {
        if *self.printed.borrow() != what {
            super::print_stderr(what);
            what.clone_into(&mut self.printed.borrow_mut());
        }
    }
}

fn live_line() -> ProgressBar {
    let line = ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::stderr());
    let style = ProgressStyle::with_template("{spinner:.cyan} {msg} {elapsed:.dim}");
    line.set_style(style.expect("the template names known fields"));
    line.enable_steady_tick(REDRAW_INTERVAL);
    line
}

/// A bar such as `━━━━╌╌╌╌`.
fn bar(done: usize, total: usize) -> String {
    const CELLS: usize = 30;
    let filled_cells = (done * CELLS / total.max(1)).min(CELLS);
    format!(
        "{}{}",
        "━".repeat(filled_cells),
        "╌".repeat(CELLS - filled_cells)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain() -> Progress {
        Progress {
            live: None,
            printed: RefCell::default(),
            waits_for: RefCell::default(),
        }
    }

    #[test]
    fn a_bar_never_overflows() {
        assert_eq!(bar(0, 0).chars().count(), 30);
        assert_eq!(bar(5, 3).chars().filter(|c| *c == '━').count(), 30);
        assert_eq!(bar(1, 2).chars().filter(|c| *c == '━').count(), 15);
    }

    #[test]
    fn plain_lines_come_at_the_quarters() {
        let progress = plain();
        let mut lines = Vec::new();
        for done in 0..=30 {
            progress.count("pods", done, 30);
            let printed = progress.printed.borrow().clone();
            if lines.last() != Some(&printed) {
                lines.push(printed);
            }
        }
        assert_eq!(
            lines,
            [
                "",
                "pods: 7/30",
                "pods: 15/30",
                "pods: 22/30",
                "pods: 30/30"
            ]
        );
    }
}
