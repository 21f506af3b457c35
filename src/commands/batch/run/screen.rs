//! [`Screen`]: a run's progress on standard error. A terminal gets a bar, and anything else a line now and then.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use jiff::SignedDuration;
use kagero_client::output::print_stderr;
use serde_json::Value;
use tokio::time::Instant;

use crate::summary::{finite, printable, rounded};

const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// The time left goes by so many recent changes, because the number of runners changes too.
const SAMPLES_MAX: usize = 120;

pub struct Screen {
    bar: ProgressBar,
    printed_at: Cell<Instant>,
    /// When how many cases were done.
    samples: RefCell<VecDeque<(Instant, u64)>>,
}

impl Screen {
    pub fn new(total: u32) -> Self {
        let style = ProgressStyle::with_template("{bar:12.cyan} {wide_msg}")
            .expect("the template is valid");
        Self {
            bar: ProgressBar::new(total.into()).with_style(style.progress_chars("━╸╌")),
            printed_at: Cell::new(Instant::now()),
            samples: RefCell::default(),
        }
    }

    /// A line that stays.
    pub fn note(&self, text: &str) {
        self.bar
            .suspend(|| print_stderr(printable(text.trim_end())));
    }

    /// Writes a line to standard output, which may be the same terminal.
    pub fn output(&self, text: &str) -> io::Result<()> {
        self.bar.suspend(|| io::stdout().write_all(text.as_bytes()))
    }

    pub fn seconds_left(&self, cases_left: u32) -> Option<f64> {
        let samples = self.samples.borrow();
        let ((first_at, first), (last_at, last)) = (samples.front()?, samples.back()?);
        finite(
            ((*last_at - *first_at).as_secs_f64() / (last - first) as f64 * f64::from(cases_left))
                .ceil(),
        )
    }

    pub fn show(&self, progress: &Value) {
        let done = progress["done"].as_u64().unwrap_or_default();
        let mut samples = self.samples.borrow_mut();
        if progress["runners"] == 0 {
            samples.clear();
        } else if samples.back().is_none_or(|(_, last)| *last < done) {
            samples.push_back((Instant::now(), done));
        }
        if samples.len() > SAMPLES_MAX {
            samples.pop_front();
        }
        let figure = |name: &str| progress[name].as_f64();
        let parts = [
            Some(format!(
                "{done}/{}  {} failed",
                progress["total"], progress["failed"]
            )),
            figure("mean").map(|mean| format!("mean {}", rounded(mean, 5))),
            figure("secondsLeft")
                .map(|left| format!("{:#} left", SignedDuration::from_secs(left as i64))),
            figure("cost").map(|cost| format!("cost {}", rounded(cost, 3))),
            Some(format!("runners {}", progress["runners"])),
        ];
        let line = parts.into_iter().flatten().collect::<Vec<_>>().join("  ");
        if self.bar.is_hidden() && self.printed_at.get().elapsed() >= LINE_INTERVAL {
            self.printed_at.set(Instant::now());
            print_stderr(&line);
        }
        self.bar.set_position(done);
        self.bar.set_message(line);
    }

    pub fn finish(&self) {
        self.bar.finish_and_clear();
    }
}
