//! Messages between Raft peers. The comment of each request names the file that handles it.
//!
//! There is no message for proposals: a follower forwards whole requests to the leader, not log entries.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::types::{Configuration, Entry, Index, Term};

/// The content of a message. The sender, the receiver and the sender's term are in the [`super::Envelope`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Asks whether the receiver would vote for the sender in the next term. This message changes no term and no vote
    /// (`election.rs`).
    PreVote {
        /// Last index of the sender's log.
        last: Index,
        /// That entry's term.
        last_term: Term,
    },
    /// The answer to `PreVote`.
    PreVoteReply {
        /// The term of the pre-candidate at the time of its request.
        term: Term,
        /// Whether the sender would vote for the pre-candidate.
        granted: bool,
    },
    /// Asks for a vote in the envelope's term (`election.rs`).
    Vote {
        /// Last index of the candidate's log.
        last: Index,
        /// That entry's term.
        last_term: Term,
        /// True if the old leader asked for this election to transfer its leadership. Voters then vote even though they
        /// still have a live leader.
        transfer: bool,
    },
    /// Answer to a vote request in the envelope's term.
    VoteReply {
        /// Whether the sender gave its vote.
        granted: bool,
    },
    /// Entries to append. Without entries, this message is a heartbeat and a consistency check (`replication.rs`).
    Append {
        /// Index of the entry before the first one sent; 0 matches any log.
        prev: Index,
        /// Its term.
        prev_term: Term,
        /// The leader's commit index.
        commit: Index,
        /// The number of the leader's newest *read round*. The reply repeats the number. Once a quorum has repeated it,
        /// the leader knows that it still leads and may serve reads (`read.rs`).
        round: u64,
        /// The entries, consecutive from `prev + 1`.
        entries: Vec<Entry>,
    },
    /// The answer to an accepted `Append`: the follower's log matches the leader's log up to `matched`.
    Appended {
        /// The highest index known to match.
        matched: Index,
        /// The read round of the append that is answered.
        round: u64,
    },
    /// Tells the follower that the entries it acknowledged in this term are committed up to `index`. The follower does
    /// not reply to this message (`replication.rs`).
    Committed {
        /// The last committed index. It is never higher than the index that the follower acknowledged.
        index: Index,
    },
    /// The answer to a refused `Append`: the follower lacks the entry at `prev`, or has a different entry there.
    AppendRefused {
        /// `prev` of the refused append.
        prev: Index,
        /// The highest index at which the logs may match, as far as the follower knows.
        hint: Index,
        /// The term of the follower's entry at `hint`.
        hint_term: Term,
        /// The read round of the append that is answered.
        round: u64,
    },
    /// One chunk of a snapshot (`snapshot.rs`).
    Chunk(Chunk),
    /// The follower received a chunk and needs more. After the last chunk it answers `Appended` instead.
    ChunkReceived {
        /// Index of the snapshot.
        index: Index,
        /// Bytes received without a gap.
        offset: u64,
    },
    /// Tells the receiver to start an election now, because the leader transfers its leadership (`transfer.rs`).
    TimeoutNow,
    /// A follower asks for the *read index* of a batch of reads: the index that the follower must apply before it
    /// serves these reads (`read.rs`).
    Read {
        /// The follower's number for the batch.
        batch: u64,
    },
    /// The answer to `Read`: the read index for the batch, or `None` if the answering peer is not the leader.
    ReadReply {
        /// The follower's number for the batch.
        batch: u64,
        /// The read index.
        index: Option<Index>,
    },
    /// Sent after a heartbeat if the leader is idle. The next heartbeat will come later than usual (`idle.rs`).
    Idle,
}

/// One chunk of a snapshot. A snapshot is split into chunks so that each message stays small.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    /// Index of the last entry that the snapshot includes.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
    /// The configuration at that index; only in the first chunk.
    pub configuration: Option<Configuration>,
    /// Size of the whole snapshot in bytes.
    pub total: u64,
    /// Offset of this chunk in the snapshot.
    pub offset: u64,
    /// The bytes of this chunk.
    pub data: Bytes,
}

#[cfg(test)]
mod tests {
    use super::super::types::{ClusterId, Envelope, Payload, PeerId};
    use super::*;

    /// Peers exchange envelopes as MessagePack with field names; the encoding must lose nothing.
    #[test]
    fn an_envelope_is_unchanged_after_encoding_and_decoding() {
        let configuration = Configuration {
            voters: [PeerId(1), PeerId(u64::MAX)].into(),
            contacts: [(PeerId(1), Bytes::from_static(b"\xff\x00"))].into(),
            ..Configuration::default()
        };
        let entry = |index, payload| Entry {
            index,
            term: 3,
            payload,
        };
        let messages = [
            Message::Append {
                prev: 1,
                prev_term: 1,
                commit: 1,
                round: 9,
                entries: vec![
                    entry(2, Payload::Empty),
                    entry(3, Payload::Command(Bytes::from_static(b"x\xfe"))),
                    entry(4, Payload::Configuration(configuration.clone())),
                ],
            },
            Message::Chunk(Chunk {
                index: 4,
                term: 3,
                configuration: Some(configuration),
                total: 3,
                offset: 0,
                data: Bytes::from_static(b"abc"),
            }),
            Message::TimeoutNow,
            Message::Idle,
            Message::ReadReply {
                batch: 1,
                index: None,
            },
        ];
        for message in messages {
            let envelope = Envelope {
                cluster: ClusterId {
                    id: u64::MAX,
                    epoch: 1,
                },
                from: PeerId(1),
                to: PeerId(2),
                term: 3,
                message,
            };
            let bytes = rmp_serde::to_vec_named(&envelope).unwrap();
            let decoded: Envelope = rmp_serde::from_slice(&bytes).unwrap();
            assert_eq!(decoded, envelope);
        }
    }
}
