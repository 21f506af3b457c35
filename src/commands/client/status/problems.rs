//! The lines of `kagero status` about problems.

use std::collections::BTreeSet;
use std::fmt::Write;

use jiff::SignedDuration;
use kagero_records::problems::{Group, Overview, PATH, Problem, Reason};
use serde::{Serialize, Serializer};
use serde_json::json;

use crate::client::{Client, ClientError};

/// So many effects of a problem get a line, and so many pending or silenced problems. The JSON has the rest.
const EFFECTS_MAX: usize = 10;
/// So many problems are shown in full. In a longer list, a group is shown by its first problem.
const FULL_MAX: usize = 20;
/// So many further problems or groups get one line.
const BRIEF_MAX: usize = 40;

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
            "omitted": it.omitted, "groups": it.groups, "risks": it.risks, "risksOmitted": it.risks_omitted}),
        Err(why) => json!({"problems": null, "problemsUnknown": why}),
    };
    fields.serialize(serializer)
}

/// Each problem, or in a long list the first of each group.
fn rows(overview: &Overview) -> Vec<(&Problem, Option<&Group>)> {
    let is_long = overview.problems.len() > FULL_MAX;
    let groups = if is_long { &*overview.groups } else { &[] };
    let mut shown = BTreeSet::new();
    let row = |problem| match groups.iter().position(|it| it.count > 1 && it.has(problem)) {
        Some(index) => (shown.insert(index)).then(|| (problem, Some(&groups[index]))),
        None => Some((problem, None)),
    };
    overview.problems.iter().filter_map(row).collect()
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
    let mut unshown = overview.problems.len() + overview.omitted;
    let rows = rows(overview).into_iter().take(FULL_MAX + BRIEF_MAX);
    for (index, (problem, group)) in rows.enumerate() {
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
        unshown = unshown.saturating_sub(group.map_or(1, |it| it.count));
        let head = group.map_or(summary, |it| &it.summary);
        line(2, format!("{}: {head}", severity.name()));
        if index >= FULL_MAX {
            continue;
        }
        if group.is_some() {
            line(4, format!("such as: {summary}"));
        }
        line(4, format!("{reason} of {object}, for {}", age(problem)));
        line(4, format!("cause:  {cause}"));
        for effect in effects.iter().take(EFFECTS_MAX) {
            line(4, format!("effect: {}", effect.summary));
        }
        let more = effects.len().saturating_sub(EFFECTS_MAX) + problem.effects_omitted;
        if more > 0 {
            line(4, format!("effect: {more} more"));
        }
        line(4, format!("remedy: {remedy}"));
    }
    if unshown > 0 {
        line(2, format!("and {unshown} more"));
    }
    if overview.problems.len() > FULL_MAX {
        let listed = overview.problems.len();
        line(2, format!("`-o json` has {listed} of them in full"));
    }
    for (label, list, omitted) in [
        ("may pass", &overview.pending, overview.pending_omitted),
        ("silenced", &overview.silenced, overview.silenced_omitted),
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
        let more = list.len().saturating_sub(EFFECTS_MAX) + omitted;
        if more > 0 {
            line(2, format!("{label}: {more} more"));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_takes_a_few_lines_and_all_is_counted() {
        let problem = |namespace: String| {
            json!({"id": "1", "object": {"kind": "Ingress", "namespace": namespace, "name": "a"},
                "reason": "SiteDown", "severity": "critical", "since": "2027-01-01T00:00:00Z",
                "summary": format!("{namespace}.test is down"), "cause": "", "remedy": "", "effectsOmitted": 7})
        };
        let text = |others: usize| {
            let flood = (0..900).map(|_| problem("play".to_owned()));
            let others = (0..others).map(|number| problem(format!("shop{number}")));
            let group = json!({"namespace": "play", "kind": "Ingress", "reason": "SiteDown", "severity": "critical",
                "count": 1_500, "omitted": 600, "summary": "1500 sites are down in play"});
            let problems: Vec<_> = flood.chain(others).collect();
            let overview = json!({"problems": problems, "omitted": 600, "groups": [group]});
            describe(&Ok(serde_json::from_value(overview).unwrap()))
        };
        let short = text(1);
        let wanted = "PROBLEMS: 1501\n  critical: 1500 sites are down in play\n    such as: play.test is down\n";
        assert!(short.starts_with(wanted), "{short}");
        assert!(short.contains("critical: shop0.test is down") && short.contains("effect: 7 more"));
        assert_eq!(short.lines().count(), 13, "{short}");
        let long = text(100);
        assert!(long.contains("\n  and 41 more\n") && long.lines().count() < 150);
    }
}
