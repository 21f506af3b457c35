//! Checks that the distribution's upgrades restart neither the node nor the machine. They would do so on all machines
//! at about the same time, and the cluster would lose its majority.

use std::path::Path;

use super::files::{self, assignment};
use super::{Finding, output_of};

const DNF_FILE: &str = "/etc/dnf/automatic.conf";

pub(super) async fn check() -> Vec<Finding> {
    let results = [check_needrestart(), check_apt().await, check_dnf()];
    let findings = results.into_iter().filter_map(Result::transpose);
    let mut findings: Vec<_> = findings
        .map(|result| result.unwrap_or_else(Finding::unchecked))
        .collect();
    if findings.is_empty() {
        findings.push(Finding::fine(
            "none by needrestart, unattended-upgrades or dnf-automatic",
        ));
    }
    findings
}

fn check_needrestart() -> anyhow::Result<Option<Finding>> {
    let Some(mut text) = files::read("/etc/needrestart/needrestart.conf")? else {
        return Ok(None);
    };
    for file in files::drop_ins(&["/etc"], "needrestart/conf.d")? {
        text.push('\n');
        text.extend(files::read(file)?);
    }
    let last_value = |word| {
        let mut assignments = text.lines().rev().filter_map(assignment);
        let (_, value) = assignments.find(|(key, _)| key.contains(word))?;
        value.chars().find(char::is_ascii_alphanumeric)
    };
    // The mode `l` only lists services.
    let is_safe = last_value("kagero") == Some('0') || last_value("{restart}") == Some('l');
    Ok((!is_safe).then(|| {
        Finding::fault("needrestart restarts the node after upgrades").run(
            "mkdir -p /etc/needrestart/conf.d && echo '$nrconf{override_rc}{qr(^kagero)} = 0;' >/etc/needrestart/conf.d/kagero.conf",
        )
    }))
}

async fn check_apt() -> anyhow::Result<Option<Finding>> {
    const KEY: &str = "Unattended-Upgrade::Automatic-Reboot";
    if !Path::new("/etc/apt/apt.conf.d").is_dir() {
        return Ok(None);
    }
    let value = output_of("apt-config", &["shell", "REBOOT", &format!("{KEY}/b")]).await?;
    Ok(value.contains("true").then(|| {
        Finding::fault("unattended-upgrades reboots the machine").run(format!(
            "echo '{KEY} \"false\";' >/etc/apt/apt.conf.d/zz-kagero"
        ))
    }))
}

fn check_dnf() -> anyhow::Result<Option<Finding>> {
    let text = files::read(DNF_FILE)?.unwrap_or_default();
    let reboot = text
        .lines()
        .rev()
        .filter_map(assignment)
        .find(|(key, _)| *key == "reboot");
    Ok(reboot.is_some_and(|(_, value)| value != "never").then(|| {
        Finding::fault("dnf-automatic reboots the machine").run(format!(
            r"sed -i 's/^\s*reboot\s*=.*/reboot = never/' {DNF_FILE}"
        ))
    }))
}
