//! One-line texts for messages, entries and configurations in traces. Peers are shown as `n1`, positions as
//! `index@term`.
//!
//! The texts are meant for test scripts and the simulation, where peer ids are small numbers. No code parses them.

use std::collections::BTreeSet;

use super::{Configuration, Entry, Envelope, Message, Payload, PeerId};

/// Formats a message with its sender, receiver and term.
pub fn envelope(envelope: &Envelope) -> String {
    let (from, to) = (envelope.from.0, envelope.to.0);
    let body = format_message(&envelope.message);
    format!("n{from}→n{to} t{} {body}", envelope.term)
}

fn format_message(message: &Message) -> String {
    match message {
        Message::PreVote { last, last_term } => format!("PreVote {last}@{last_term}"),
        Message::PreVoteReply { term, granted } => format!("PreVoteReply for=t{term} {granted}"),
        Message::Vote {
            last,
            last_term,
            transfer,
        } => {
            let suffix = if *transfer { " transfer" } else { "" };
            format!("Vote {last}@{last_term}{suffix}")
        }
        Message::VoteReply { granted } => format!("VoteReply {granted}"),
        Message::Append {
            prev,
            prev_term,
            commit,
            round,
            entries: appended_entries,
        } => format!(
            "Append after={prev}@{prev_term} commit={commit}{} {}",
            round_suffix(*round),
            entries(appended_entries)
        ),
        Message::Appended { matched, round } => {
            format!("Appended {matched}{}", round_suffix(*round))
        }
        Message::Committed { index } => format!("Committed {index}"),
        Message::AppendRefused {
            prev,
            hint,
            hint_term,
            round,
        } => format!(
            "AppendRefused after={prev} hint={hint}@{hint_term}{}",
            round_suffix(*round)
        ),
        Message::Chunk(chunk) => format!(
            "Chunk {}@{} {}+{}/{}",
            chunk.index,
            chunk.term,
            chunk.offset,
            chunk.data.len(),
            chunk.total
        ),
        Message::ChunkReceived { index, offset } => format!("ChunkReceived {index} {offset}"),
        Message::Idle => "Idle".into(),
        Message::TimeoutNow => "TimeoutNow".into(),
        Message::Read { batch } => format!("Read #{batch}"),
        Message::ReadReply { batch, index } => match index {
            Some(index) => format!("ReadReply #{batch} at={index}"),
            None => format!("ReadReply #{batch} not leader"),
        },
    }
}

fn round_suffix(round: u64) -> String {
    match round {
        0 => String::new(),
        _ => format!(" round={round}"),
    }
}

/// Formats log entries, in brackets.
pub fn entries<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> String {
    let texts: Vec<String> = entries.into_iter().map(format_entry).collect();
    format!("[{}]", texts.join(", "))
}

fn format_entry(entry: &Entry) -> String {
    let payload = match &entry.payload {
        Payload::Empty => "∅".into(),
        Payload::Command(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) if !text.contains(char::is_control) => text.to_owned(),
            _ => format!("{} bytes", bytes.len()),
        },
        Payload::Configuration(new_configuration) => configuration(new_configuration),
    };
    format!("{}@{} {payload}", entry.index, entry.term)
}

/// Formats the voters and the learners, and in a joint configuration also the old voters.
pub fn configuration(configuration: &Configuration) -> String {
    let parts = [
        ("voters", &configuration.voters),
        ("outgoing", &configuration.outgoing),
        ("learners", &configuration.learners),
    ];
    let parts = parts
        .iter()
        .filter(|(name, set)| *name == "voters" || !set.is_empty());
    let parts: Vec<String> = parts
        .map(|(name, set)| format!("{name}={}", format_peers(set)))
        .collect();
    parts.join(" ")
}

fn format_peers(peers: &BTreeSet<PeerId>) -> String {
    let names: Vec<String> = peers.iter().map(|peer| format!("n{}", peer.0)).collect();
    names.join("+")
}
