//! [`Progress`]: shows what a long command is doing. On a terminal it uses a *live line*, which is redrawn in place.
//! Otherwise it prints plain lines.
//!
//! Everything goes to standard error, so that standard output only has the result.

use std::cell::RefCell;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// How often the live line is redrawn.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

/// The progress of a command.
pub struct Progress {
    /// `None` if plain lines are printed instead.
    live_line: Option<ProgressBar>,
    /// The most recent plain line. It is stored so that the same line is not printed twice in a row.
    last_line: RefCell<String>,
    /// What the command waits for; "" if unknown.
    wait_reason: RefCell<String>,
}

impl Progress {
    /// Uses a live line if standard error is a terminal and NO_COLOR is not set.
    pub fn new() -> Self {
        Self {
            live_line: super::should_use_colour().then(new_live_line),
            last_line: RefCell::default(),
            wait_reason: RefCell::default(),
        }
    }

    /// Shows a new step.
    pub fn start_step(&self, text: &str) {
        match &self.live_line {
            Some(line) => {
                line.set_length(0);
                line.set_message(text.to_owned());
            }
            None => self.print_unless_repeated(text),
        }
    }

    /// Shows how much of a step is done. Plain lines are printed only at 25, 50, 75 and 100 percent.
    pub fn show_count(&self, text: &str, done: usize, total: usize) {
        if let Some(line) = &self.live_line {
            let reason = self.wait_reason.borrow();
            let separator = if reason.is_empty() { "" } else { "  " };
            let bar = bar(done, total);
            return line.set_message(format!("{text} {bar} {done}/{total}{separator}{reason}"));
        }
        let quarters_done = done * 4 / total.max(1);
        if quarters_done > 0 {
            self.print_unless_repeated(&format!("{text}: {}/{total}", total * quarters_done / 4));
        }
    }

    /// Shows what the command waits for. A live line shows the reason after the next call of [`Self::show_count`].
    /// Without a live line, the reason is printed whenever it changes.
    pub fn set_wait_reason(&self, reason: Option<&str>) {
        let reason = reason.unwrap_or_default();
        if *self.wait_reason.borrow() == reason {
            return;
        }
        reason.clone_into(&mut self.wait_reason.borrow_mut());
        if self.live_line.is_none() && !reason.is_empty() {
            kagero_client::output::print_stderr(format_args!("waiting: {reason}"));
        }
    }

    /// Shows a result that stays on the screen.
    pub fn show_result(&self, text: &str) {
        self.set_wait_reason(None);
        match &self.live_line {
            Some(line) => line.println(format!("✓ {text}")),
            None => self.print_unless_repeated(text),
        }
    }

    /// Removes the live line.
    pub fn finish(&self) {
        if let Some(line) = &self.live_line {
            line.finish_and_clear();
        }
    }

    fn print_unless_repeated(&self, text: &str) {
        if *self.last_line.borrow() != text {
            kagero_client::output::print_stderr(text);
            text.clone_into(&mut self.last_line.borrow_mut());
        }
    }
}

fn new_live_line() -> ProgressBar {
    let line = ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::stderr());
    let style = ProgressStyle::with_template("{spinner:.cyan} {msg} {elapsed:.dim}");
    line.set_style(style.expect("the template should be valid"));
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

    fn plain_progress() -> Progress {
        Progress {
            live_line: None,
            last_line: RefCell::default(),
            wait_reason: RefCell::default(),
        }
    }

    #[test]
    fn a_bar_never_overflows() {
        assert_eq!(bar(0, 0).chars().count(), 30);
        assert_eq!(bar(5, 3).chars().filter(|c| *c == '━').count(), 30);
        assert_eq!(bar(1, 2).chars().filter(|c| *c == '━').count(), 15);
    }

    #[test]
    fn plain_lines_are_printed_after_each_quarter() {
        let progress = plain_progress();
        let mut lines = Vec::new();
        for done in 0..=30 {
            progress.show_count("pods", done, 30);
            let last_line = progress.last_line.borrow().clone();
            if lines.last() != Some(&last_line) {
                lines.push(last_line);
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
