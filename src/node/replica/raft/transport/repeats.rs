//! Drops what Raft sends again while the first copy still waits for a slow link.
//!
//! Raft takes half a second without an answer for a loss, and repeats up to 4 MB. An open connection loses nothing, so
//! the copies would only take the link from the data that is needed. Once the backlog is gone, a repeat passes: the peer
//! may have discarded the first copy.

use std::time::Duration;

use kagero_raft::{ClusterId, Envelope, Index, Message, Term};

/// Behind an older backlog, a heartbeat says nothing that the data before it does not say.
const HEARTBEAT_BACKLOG_AGE_MAX: Duration = Duration::from_millis(100);

/// What one connection was last given.
#[derive(Debug, Default)]
pub(super) struct Repeats {
    /// An index means the same entry only under one leader.
    leadership: Option<(ClusterId, Term)>,
    last_entry: Index,
    /// The index of a snapshot, and the end of its last chunk.
    last_chunk: (Index, u64),
}

impl Repeats {
    /// Returns whether to send `envelope`, and takes the entries out of it that are on their way. `backlog_age` is that
    /// of the connection's outbox.
    pub(super) fn admit(&mut self, envelope: &mut Envelope, backlog_age: Option<Duration>) -> bool {
        let leadership = Some((envelope.cluster, envelope.term));
        if self.leadership != leadership {
            *self = Self {
                leadership,
                ..Self::default()
            };
        }
        match &mut envelope.message {
            Message::Append { entries, .. } if entries.is_empty() => {
                backlog_age.is_none_or(|age| age < HEARTBEAT_BACKLOG_AGE_MAX)
            }
            Message::Append {
                prev,
                prev_term,
                entries,
                ..
            } => {
                let last = *prev + entries.len() as Index;
                if backlog_age.is_some() && *prev < self.last_entry {
                    if last <= self.last_entry {
                        return false;
                    }
                    // The next append follows `last`, so the rest must be sent.
                    for waiting in entries.drain(..(self.last_entry - *prev) as usize) {
                        (*prev, *prev_term) = (waiting.index, waiting.term);
                    }
                }
                self.last_entry = last;
                true
            }
            Message::Chunk(chunk) => {
                let (index, end) = self.last_chunk;
                if backlog_age.is_some() && chunk.index == index && chunk.offset < end {
                    return false;
                }
                self.last_chunk = (chunk.index, chunk.offset + chunk.data.len() as u64);
                true
            }
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use kagero_raft::{Chunk, Entry, Payload, PeerId};

    use super::*;

    const BACKLOG: Option<Duration> = Some(Duration::from_secs(1));

    fn envelope(term: Term, message: Message) -> Envelope {
        Envelope {
            cluster: ClusterId { id: 1, epoch: 0 },
            from: PeerId(1),
            to: PeerId(2),
            term,
            message,
        }
    }

    /// The term of each entry is its index.
    fn append(term: Term, indexes: Range<Index>) -> Envelope {
        let entry = |index| Entry {
            index,
            term: index,
            payload: Payload::Empty,
        };
        let message = Message::Append {
            prev: indexes.start - 1,
            prev_term: indexes.start - 1,
            commit: 0,
            round: 0,
            entries: indexes.map(entry).collect(),
        };
        envelope(term, message)
    }

    fn chunk(index: Index, offset: u64) -> Envelope {
        let chunk = Chunk {
            index,
            term: 1,
            configuration: None,
            total: 9,
            offset,
            data: "abc".into(),
        };
        envelope(9, Message::Chunk(chunk))
    }

    #[test]
    fn entries_are_repeated_only_without_a_backlog_or_in_another_term() {
        let mut repeats = Repeats::default();
        let mut sent = |mut envelope, age| repeats.admit(&mut envelope, age).then_some(envelope);
        assert_eq!(sent(append(9, 2..5), None), Some(append(9, 2..5)));
        assert_eq!(sent(append(9, 2..5), BACKLOG), None);
        assert_eq!(sent(append(9, 2..7), BACKLOG), Some(append(9, 5..7)));
        assert_eq!(sent(append(9, 7..7), BACKLOG), None, "a heartbeat");
        assert_eq!(sent(append(9, 7..7), None), Some(append(9, 7..7)));
        assert_eq!(sent(append(9, 1..3), None), Some(append(9, 1..3)));
        assert_eq!(sent(append(9, 3..5), BACKLOG), Some(append(9, 3..5)));
        assert_eq!(sent(append(10, 3..5), BACKLOG), Some(append(10, 3..5)));
    }

    #[test]
    fn chunks_are_repeated_only_without_a_backlog() {
        let mut repeats = Repeats::default();
        assert!(repeats.admit(&mut chunk(5, 0), None));
        assert!(!repeats.admit(&mut chunk(5, 0), BACKLOG));
        assert!(repeats.admit(&mut chunk(5, 3), BACKLOG));
        assert!(repeats.admit(&mut chunk(5, 0), None));
        assert!(repeats.admit(&mut chunk(6, 0), BACKLOG), "a newer snapshot");
    }
}
