//! The lines about what would go with each machine.

use kagero_records::backups::INTERVAL;
use kagero_records::problems::{Extent, Overview, Risk};

use super::problems::fetch;
use crate::client::Client;
use crate::output::{print_stderr, table};

pub(super) fn describe(overview: &Overview) -> String {
    if overview.risks.is_empty() {
        return String::new();
    }
    let mut rows = table(&["DATA", "MACHINE", "IF IT VANISHED NOW, YOU WOULD LOSE"]);
    for risk in &overview.risks {
        let node = risk.node.as_deref().unwrap_or("-");
        let cells = [&*risk.subject(), node, &risk.text].map(one_line);
        rows.add_row(cells);
    }
    match overview.risks_omitted {
        0 => rows.trim_fmt() + "\n\n",
        count => format!("{}\n{count} more have no room\n\n", rows.trim_fmt()),
    }
}

/// Names the data that no backup has, for a command whose success may suggest otherwise.
pub(crate) async fn warn_of_unsaved(client: &Client, is_wanted: &dyn Fn(&Risk) -> bool) {
    warn(client, &|overview| unsaved(overview, is_wanted)).await;
}

/// Names the data that `kagero backup save` has left out, also where an update or a move has made a backup of it.
pub(crate) async fn warn_of_left_out(client: &Client, is_left_out: &dyn Fn(&Risk) -> bool) {
    let lines = |it: &Overview| [unscheduled(it, is_left_out), unsaved(it, is_left_out)].concat();
    warn(client, &lines).await;
}

async fn warn(client: &Client, lines: &dyn Fn(&Overview) -> Vec<String>) {
    let lines = match fetch(client).await {
        Ok(overview) => lines(&overview),
        Err(why) => vec![format!("it is not known which data has no backup: {why}")],
    };
    for line in lines {
        print_stderr(format_args!("warning: {}", one_line(&line)));
    }
}

fn unscheduled(overview: &Overview, is_left_out: &dyn Fn(&Risk) -> bool) -> Vec<String> {
    let has_older = |risk: &&Risk| risk.loses == Extent::RecentWrites && is_left_out(risk);
    let line = |risk: &Risk| {
        let (subject, text) = (risk.subject(), &risk.text);
        format!(
            "{subject} is not saved: that needs a schedule, such as the annotation or Compose label `{INTERVAL}: 6h`. \
             With its machine you would lose {text}"
        )
    };
    overview.risks.iter().filter(has_older).map(line).collect()
}

fn unsaved(overview: &Overview, is_wanted: &dyn Fn(&Risk) -> bool) -> Vec<String> {
    let is_unsaved = |risk: &&Risk| {
        matches!(risk.loses, Extent::Everything | Extent::Unknown) && is_wanted(risk)
    };
    let line = |risk: &Risk| {
        let (subject, text) = (risk.subject(), &risk.text);
        format!("{subject} has no backup. With its machine you would lose {text}")
    };
    let mut lines: Vec<_> = overview.risks.iter().filter(is_unsaved).map(line).collect();
    if overview.risks_omitted > 0 {
        let count = overview.risks_omitted;
        lines.push(format!("{count} more claims or host paths are not checked"));
    }
    lines
}

fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_risk_is_one_line_and_only_unsaved_data_is_a_warning() {
        let risk = |kind, path: Option<&str>, loses| {
            let object = json!({"kind": kind, "namespace": "shop", "name": "web"});
            json!({"object": object, "path": path, "node": "n1", "loses": loses, "text": "some"})
        };
        let risks = [
            risk("Deployment", Some("/a\nb"), "everything"),
            risk("PersistentVolumeClaim", None, "recentWrites"),
        ];
        let overview = serde_json::from_value(json!({ "risks": risks })).unwrap();
        let text = describe(&overview);
        let lines: Vec<_> = text.trim().lines().skip(1).map(str::trim).collect();
        assert_eq!(lines.len(), 2, "{text}");
        assert!(
            lines[0].starts_with("/a b of Deployment shop/web"),
            "{text}"
        );
        assert!(lines[1].split_whitespace().eq(["shop/web", "n1", "some"]));
        let counts = [true, false].map(|is_wanted| unsaved(&overview, &|_| is_wanted).len());
        assert_eq!(counts, [1, 0]);
        let lines = unscheduled(&overview, &|_| true);
        assert!(matches!(&lines[..], [line] if line.starts_with("shop/web is not saved")));
        assert!(unscheduled(&overview, &|_| false).is_empty());
    }
}
