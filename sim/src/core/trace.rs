//! Writes the timeline of a run: one line per event. The columns are time, peer, role, term, log and the event.
//!
//! An example, without the time: `n2 L   t5   12‥30‥33  ← n1→n2 t5 Appended 33`. Peer 2 is the leader in term 5. Its
//! log begins after index 12, is committed up to 30 and ends at 33. The peer received (`←`) the message `Appended 33`
//! from peer 1.
//!
//! The timeline is written only if the run has a [`Sink`].

use std::time::Duration;

use kagero_raft::{Input, Raft, Ready, Role, show};

use super::checkers::StateBefore;

/// Receives the lines of the timeline.
pub type Sink = Box<dyn FnMut(&str)>;

/// Describes the input of a step (one call of `Raft::step`). Returns `None` for a tick.
pub fn describe_input(input: &Input) -> Option<String> {
    Some(match input {
        Input::Tick => return None,
        Input::Message(envelope) => format!("← {}", show::envelope(envelope)),
        Input::Propose(tag, payloads) => format!("propose #{tag}, {} commands", payloads.len()),
        Input::Read(tag) => format!("read #{tag}"),
        Input::Reconfigure(_, change) => format!("change {change:?}"),
        Input::Transfer(to) => format!("transfer to n{}", to.0),
        Input::Unreachable(peer) => format!("sees n{} gone", peer.0),
        Input::Snapshot { index, data } => format!("snapshot of {index}, {} bytes", data.len()),
    })
}

/// Formats the line for an event that is not a step, such as a fault.
pub fn note_line(now: Duration, text: &str) -> String {
    format!("{:>10.3}  ── {text}", now.as_secs_f64() * 1_000.0)
}

/// The lines of a step: its input and its results. A tick without results has no lines.
pub fn step_lines(
    now: Duration,
    raft: &Raft,
    before: &StateBefore,
    input_text: Option<String>,
    ready: &Ready,
) -> Vec<String> {
    let mut lines = Vec::from_iter(input_text);
    if ready.role_changed {
        let leader = raft
            .leader()
            .map_or("nobody".into(), |id| format!("n{}", id.0));
        let (old_role, new_role) = (before.role, raft.role());
        lines.push(format!(
            "{old_role:?} t{} ⇒ {new_role:?} t{} of {leader}",
            before.term,
            raft.term()
        ));
    }
    if let Some(snapshot) = &ready.restore {
        lines.push(format!("restored {}", snapshot.index));
    }
    if let (Some(first), Some(last)) = (ready.committed.first(), ready.committed.last()) {
        lines.push(format!("applied {}‥{}", first.index, last.index));
    }
    for (tag, answer) in &ready.proposed {
        lines.push(format!("proposal #{tag}: {answer:?}"));
    }
    for (tag, answer) in &ready.reads {
        lines.push(format!("read #{tag}: {answer:?}"));
    }
    if ready.snapshot_wanted {
        lines.push("wants a snapshot".into());
    }
    let sent = ready.messages.iter();
    lines.extend(sent.map(|envelope| format!("→ {}", show::envelope(envelope))));
    let line_prefix = line_prefix(now, raft);
    lines
        .into_iter()
        .map(|text| format!("{line_prefix}  {text}"))
        .collect()
}

fn line_prefix(now: Duration, raft: &Raft) -> String {
    let role = match raft.role() {
        Role::Follower => "f",
        Role::PreCandidate => "p",
        Role::Candidate => "c",
        Role::Leader => "L",
    };
    let log = raft.log();
    let log_range = format!("{}‥{}‥{}", log.base(), log.commit(), log.last());
    format!(
        "{:>10.3}  n{} {role} t{:<3} {log_range:<13}",
        now.as_secs_f64() * 1_000.0,
        raft.id().0,
        raft.term()
    )
}
