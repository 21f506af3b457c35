//! Output formats that several commands share.

use std::fmt::Display;
use std::io::Write;

use clap::ValueEnum;
use comfy_table::{Table, presets};

/// The output format, `-o`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// Human-readable table
    Table,
    /// Machine-readable JSON
    Json,
}

/// Creates a table without borders, with these column headers.
pub fn table(headers: &[&str]) -> Table {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_header(headers.iter().copied());
    table
}

/// Prints a message for the user on standard error. Unlike `eprintln!`, does not panic if the pipe is closed.
pub fn print_stderr(line: impl Display) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Prints a command's output on standard output. A closed pipe is not an error: a reader such as `head` may stop early.
pub fn print(output: impl Display) {
    let mut stdout = std::io::stdout().lock();
    let _ = write!(stdout, "{output}").and_then(|()| stdout.flush());
}
