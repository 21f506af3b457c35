//! Tries a step on its machine without changing that: with the program that it will get, and the settings.

use anyhow::{Context, ensure};
use kagero_client::knock::Answer;
use kagero_client::output::print_stderr;
use serde::Deserialize;

use crate::knock;
use crate::machine::{CONFIG_PATH, Facts, Machine};
use crate::plan::Step;
use crate::settings::{API_PORT, PEER_PORT};

/// With a fault in another of `doctor`'s checks, the node still works.
const VITAL_CHECKS: [&str; 6] = [
    "settings", "kernel", "cgroups", "firewall", "ports", "store",
];
const WEB_PORTS: [u16; 2] = [80, 443];
const DOCTOR: &str = r#"program=$1; set -a; . ./environment
"$program" doctor --ignore-service --config trial.yaml -o json >report 2>errors || [ -s report ] || { cat errors; exit 1; }
cat report"#;

#[derive(Deserialize)]
struct Report {
    checks: Vec<Check>,
}

#[derive(Deserialize)]
struct Check {
    name: String,
    status: String,
    detail: String,
    command: Option<String>,
}

/// The step's files must be staged. `program` is the path of the new one.
pub async fn try_step(
    machine: &mut Machine,
    step: &Step,
    program: &str,
    all: &[Facts],
) -> anyhow::Result<()> {
    let mut faults = try_ports(machine, step, program, all).await?;
    let report: Report = serde_json::from_str(&machine.shell.run(DOCTOR, &[program]).await?)
        .context("reading doctor's report")?;
    for check in report
        .checks
        .into_iter()
        .filter(|check| check.status == "fault")
    {
        let command = check
            .command
            .map(|command| format!(". Run there: {command}"));
        let text = format!(
            "{}: {}{}",
            check.name,
            check.detail.replace("--config trial.yaml", CONFIG_PATH),
            command.unwrap_or_default()
        );
        if VITAL_CHECKS.contains(&check.name.as_str()) {
            faults.push(text);
        } else {
            print_stderr(format_args!(
                "{}: warning: {text}",
                machine.facts.destination
            ));
        }
    }
    ensure!(faults.is_empty(), "{}", faults.join("\n  "));
    Ok(())
}

async fn try_ports(
    machine: &mut Machine,
    step: &Step,
    program: &str,
    all: &[Facts],
) -> anyhow::Result<Vec<String>> {
    let own = &machine.facts;
    // Each address, with the answer that is a fault.
    let mut trials = Vec::new();
    for other in all.iter().filter(|other| other.address != own.address) {
        for port in [PEER_PORT, API_PORT] {
            let (name, address) = (&other.destination, other.at(port));
            let fault = format!(
                "it cannot reach {name} at {address}. Open TCP {port} between the machines in the firewall"
            );
            trials.push((address, Answer::Silence, fault));
        }
    }
    if own.settings.is_none() && !step.settings.contains_key("ingress") {
        for port in WEB_PORTS {
            let fault = format!(
                "port {port} is taken. Stop the program that `ss -ltnp sport = :{port}` shows, or move the sites with --set ingress=8080,8443"
            );
            trials.extend(
                [own.at(port), format!("127.0.0.1:{port}")]
                    .map(|address| (address, Answer::Accepted, fault.clone())),
            );
        }
    }
    let addresses: Vec<_> = trials.iter().map(|(address, ..)| address.clone()).collect();
    let answers = knock::from_machine(&mut machine.shell, program, &addresses).await?;
    let failed = trials
        .into_iter()
        .zip(answers)
        .filter(|((_, bad, _), answer)| bad == answer);
    let mut faults: Vec<_> = failed.map(|((.., fault), _)| fault).collect();
    faults.dedup();
    Ok(faults)
}
