//! [`EscapingWriter`]: a log writer that prevents log injection.
//!
//! Log messages contain text from clients and peers, and the audit log goes to the same output. Without escaping, a
//! line break in a client's text could forge an audit line.

use std::io::{self, Write};

/// Puts `| ` before each line of a log event except the first. The caller must pass one whole event to each call of
/// `write`, as `tracing_subscriber` does.
pub(super) struct EscapingWriter<W>(pub(super) W);

impl<W: Write> Write for EscapingWriter<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event);
        let text = text.strip_suffix('\n').unwrap_or(&text);
        let escaped = text.replace('\n', "\n| ").replace('\r', "\\r") + "\n";
        self.0.write_all(escaped.as_bytes())?;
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
    fn line_breaks_in_a_message_cannot_forge_a_log_line() {
        let mut log = EscapingWriter(Vec::new());
        log.write_all(b"WARN a\n{}\rb\n").unwrap();
        assert_eq!(log.0, b"WARN a\n| {}\\rb\n");
    }
}
