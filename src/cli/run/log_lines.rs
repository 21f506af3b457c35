//! [`EscapingWriter`]: a log writer that prevents log injection, so that text in a message cannot look like a log line of its
//! own. Messages repeat text from clients and peers, and audit lines go to the same output.

use std::io::{self, Write};

/// Expects one whole event in each write, as `tracing_subscriber` provides. All lines after the first are prefixed with
/// `| `.
pub(super) struct EscapingWriter<W>(pub(super) W);

impl<W: Write> Write for EscapingWriter<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event);
        let text = text.strip_suffix('\n').unwrap_or(&text);
        let line = text.replace('\n', "\n| ").replace('\r', "\\r") + "\n";
        self.0.write_all(line.as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_in_a_message_begins_a_line() {
        let mut log = EscapingWriter(Vec::new());
        log.write_all(b"WARN a\n{}\rb\n").unwrap();
        assert_eq!(log.0, b"WARN a\n| {}\\rb\n");
    }
}
