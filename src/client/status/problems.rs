//! The lines of `kagero status` about problems.

use std::fmt::Write;

use jiff::SignedDuration;
use kagero_records::problems::{Overview, PATH, Problem, Reason};
use serde::{Serialize, Serializer};
use serde_json::json;

use crate::client::{Client, ClientError};

/// So many effects of a problem get a line. The JSON has all.
const EFFECTS_MAX: usize = 10;

/// The leader's list, or why it is not known.
pub(super) async fn fetch(client: &Client) -> Result<Overview, String> {
    let describe = |error: ClientError| match error.code() {
        // A release without the list asks for the right to its path.
        Some(403 | 404) => format!(
            "{} runs a release without a list of problems: upgrade it",
            client.current_address()
        ),
        _ => error.to_string(),
    };
    let answer = client.get(PATH).await.map_err(describe)?;
    serde_json::from_value(answer).map_err(|error| format!("the list cannot be read: {error}"))
}

/// Lines about the backups that fail or are late, which a listing of the store cannot show.
pub(crate) async fn about_backups(client: &Client) -> Vec<String> {
    let overview = match fetch(client).await {
        Ok(overview) => overview,
        Err(why) => return vec![format!("it is not known whether backups fail: {why}")],
    };
    overview
        .entries()
        .filter(|(reason, _)| matches!(reason, Reason::BackupFailing | Reason::BackupOverdue))
        .map(|(_, it)| format!("{}: {}", it.summary, it.cause))
        .collect()
}

/// The fields of the JSON output. A list that is not known is `null`, never empty.
pub(super) fn serialize<S: Serializer>(
    overview: &Result<Overview, String>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let fields = match overview {
        Ok(it) => json!({"problems": it.problems, "pending": it.pending, "silenced": it.silenced,
            "risks": it.risks, "risksOmitted": it.risks_omitted}),
        Err(why) => json!({"problems": null, "problemsUnknown": why}),
    };
    fields.serialize(serializer)
}

pub(super) fn describe(overview: &Result<Overview, String>) -> String {
    let overview = match overview {
        Ok(overview) => overview,
        Err(why) => return format!("problems: NOT KNOWN: {why}\n"),
    };
    let scope = if overview.is_partial {
        " among the objects that you may list"
    } else {
        ""
    };
    let mut text = match overview.problems.len() + overview.omitted {
        0 => format!("problems: none{scope}\n"),
        count => format!("PROBLEMS: {count}{scope}\n"),
    };
    let age = |problem: &Problem| {
        let seconds = overview.time.duration_since(problem.since).as_secs().max(0);
        format!(
            "{:#}",
            SignedDuration::from_secs(if seconds < 600 {
                seconds
            } else {
                seconds / 60 * 60
            })
        )
    };
    let mut line = |indent: usize, line: String| {
        writeln!(
            text,
            "{:indent$}{}",
            "",
            line.replace(char::is_control, " ")
        )
        .expect("a String takes any text");
    };
    for problem in &overview.problems {
        let Problem {
            severity,
            summary,
            reason,
            object,
            cause,
            remedy,
            effects,
            ..
        } = problem;
        line(2, format!("{}: {summary}", severity.name()));
        line(4, format!("{reason} of {object}, for {}", age(problem)));
        line(4, format!("cause:  {cause}"));
        for effect in effects.iter().take(EFFECTS_MAX) {
            line(4, format!("effect: {}", effect.summary));
        }
        if effects.len() > EFFECTS_MAX {
            line(4, format!("effect: {} more", effects.len() - EFFECTS_MAX));
        }
        line(4, format!("remedy: {remedy}"));
    }
    if overview.omitted > 0 {
        line(
            2,
            format!("{} more have no room in the list", overview.omitted),
        );
    }
    for (label, list) in [
        ("may pass", &overview.pending),
        ("silenced", &overview.silenced),
    ] {
        for problem in list.iter().take(EFFECTS_MAX) {
            line(
                2,
                format!(
                    "{label}: {}, for {}: {}",
                    problem.summary,
                    age(problem),
                    problem.cause
                ),
            );
        }
        if list.len() > EFFECTS_MAX {
            line(2, format!("{label}: {} more", list.len() - EFFECTS_MAX));
        }
    }
    text
}
