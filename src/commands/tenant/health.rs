//! What a tenant's own answers say about it. No I/O.

use kagero_protocol::messages::{ClusterStatus, StateQuotaStatus};
use kagero_records::problems::Overview;
use kagero_records::tenants::{Health, State};

use crate::template::member_name;

/// Longer than any pause of a busy member.
const SILENT_MS_MIN: u64 = 5_000;
/// The host's state holds so many of a tenant's problems, and so much of each text.
const PROBLEMS_MAX: usize = 3;
const TEXT_CHARS_MAX: usize = 200;

/// A tenant's users choose some of these words, and the host's administrator sees them in a terminal.
pub fn plain(text: &str) -> String {
    text.chars()
        .map(|it| if it.is_control() { ' ' } else { it })
        .take(TEXT_CHARS_MAX)
        .collect()
}

/// Of a tenant whose leader does not answer.
pub fn without_leader(is_any_alive: bool) -> Health {
    let (state, detail) = if is_any_alive {
        (State::NoLeader, "no leader")
    } else {
        (State::NoAnswer, "no answer")
    };
    Health {
        state,
        detail: detail.to_owned(),
        ..Health::default()
    }
}

/// Of a tenant with `size` members. An earlier release has no `overview`.
pub fn of(status: &ClusterStatus, overview: Option<&Overview>, size: usize) -> Health {
    let is_heard = |name: &String| {
        status
            .members
            .iter()
            .any(|it| it.name == *name && it.silent_ms < SILENT_MS_MIN)
    };
    let silent: Vec<_> = (0..size)
        .map(member_name)
        .filter(|name| !is_heard(name))
        .collect();
    let (quota, snapshots) = (status.quota.as_deref(), status.snapshots.as_deref());
    let (state, detail) = if quota.is_some_and(StateQuotaStatus::is_full) {
        (State::StateFull, "state full".to_owned())
    } else if !silent.is_empty() {
        (State::MemberSilent, format!("{} silent", silent.join(",")))
    } else if let Some(snapshots) = snapshots.filter(|it| !it.problem.is_empty()) {
        (
            State::BackupsFail,
            format!("backups fail: {}", snapshots.problem),
        )
    } else {
        (State::Ready, String::new())
    };
    let problems = overview.iter().flat_map(|it| &it.problems);
    Health {
        state,
        detail: plain(&detail),
        leader: plain(&status.leader),
        state_percent: quota.and_then(|it| (it.used_bytes * 100).checked_div(it.quota_bytes)),
        problem_count: overview.map(|it| it.problems.len() + it.omitted),
        problems: problems
            .take(PROBLEMS_MAX)
            .map(|it| plain(&it.summary))
            .collect(),
        last_backup: snapshots.map_or_default(|it| plain(&it.time)),
    }
}
