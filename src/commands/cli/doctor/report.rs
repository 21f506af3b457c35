//! [`Finding`]: one result of a check. [`Report`]: one line for each check, as text or as JSON.

use std::fmt::Display;

use kagero_client::output::OutputFormat;
use serde_json::{Value, json};

use super::Redactor;

/// From best to worst. A line has the status of its worst finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Status {
    /// The node's settings do not need it.
    Unused,
    Fine,
    Unchecked,
    Fault,
}

impl Status {
    fn name(self) -> &'static str {
        match self {
            Self::Unused => "unused",
            Self::Fine => "fine",
            Self::Unchecked => "unchecked",
            Self::Fault => "fault",
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Finding {
    pub status: Status,
    /// What was found, and what to do if no command does it.
    pub detail: String,
    /// A shell command for this machine that can be run as it is.
    command: Option<String>,
}

impl Finding {
    pub fn new(status: Status, detail: impl Display) -> Self {
        let detail = format!("{detail:#}");
        Self {
            status,
            detail,
            command: None,
        }
    }

    pub fn unused(detail: impl Display) -> Self {
        Self::new(Status::Unused, detail)
    }

    pub fn fine(detail: impl Display) -> Self {
        Self::new(Status::Fine, detail)
    }

    pub fn unchecked(detail: impl Display) -> Self {
        Self::new(Status::Unchecked, detail)
    }

    pub fn fault(detail: impl Display) -> Self {
        Self::new(Status::Fault, detail)
    }

    pub fn needs_root(action: impl Display) -> Self {
        Self::unchecked(format!("only root can {action}")).run("sudo kagero doctor")
    }

    pub fn run(mut self, command: impl Into<String>) -> Self {
        self.command = Some(command.into());
        self
    }
}

/// Invariant: each check has one finding, whose texts are redacted and have no line breaks.
pub(super) struct Report(Vec<(&'static str, Finding)>);

impl Report {
    pub fn new(checks: Vec<(&'static str, Vec<Finding>)>, redactor: &Redactor) -> Self {
        let line = |(name, findings)| (name, merge(findings, redactor));
        Self(checks.into_iter().map(line).collect())
    }

    pub fn has_fault(&self) -> bool {
        self.0.iter().any(|(_, line)| line.status == Status::Fault)
    }

    pub fn render(&self, format: OutputFormat) -> String {
        match format {
            OutputFormat::Table => self
                .0
                .iter()
                .map(|(name, line)| to_text(name, line))
                .collect(),
            OutputFormat::Json => format!("{:#}\n", self.to_json()),
        }
    }

    fn to_json(&self) -> Value {
        let checks = self.0.iter().map(|(name, line)| {
            json!({"name": name, "status": line.status.name(), "detail": line.detail, "command": line.command})
        });
        json!({
            "version": env!("CARGO_PKG_VERSION"),
            "commit": env!("KAGERO_BUILD_COMMIT"),
            "architecture": std::env::consts::ARCH,
            "checks": checks.collect::<Value>(),
        })
    }
}

fn to_text(name: &str, line: &Finding) -> String {
    let command = line
        .command
        .as_ref()
        .map(|command| format!(". Run: {command}"));
    let (status, command) = (line.status.name(), command.unwrap_or_default());
    format!("{name:<11} {status:<10} {}{command}\n", line.detail)
}

fn merge(mut findings: Vec<Finding>, redactor: &Redactor) -> Finding {
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.status));
    let status = findings.first().expect("each check has a finding").status;
    // What is fine would only distract from a fault.
    findings.retain(|finding| status != Status::Fault || finding.status > Status::Fine);
    let detail = join_distinct(findings.iter().map(|finding| &*finding.detail), "; ");
    let detail = redactor.redact(&detail).replace(char::is_control, " ");
    findings.retain(|finding| finding.status == status);
    let command = join_distinct(
        findings
            .iter()
            .filter_map(|finding| finding.command.as_deref()),
        " && ",
    );
    Finding {
        status,
        detail: detail.split_whitespace().collect::<Vec<_>>().join(" "),
        command: (!command.is_empty()).then(|| redactor.redact(&command)),
    }
}

fn join_distinct<'a>(texts: impl Iterator<Item = &'a str>, separator: &str) -> String {
    let mut seen = std::collections::BTreeSet::new();
    let distinct: Vec<_> = texts.filter(|text| seen.insert(*text)).collect();
    distinct.join(separator)
}
