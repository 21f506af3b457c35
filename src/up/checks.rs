//! Tries a step on its machine without changing that: with the program that it will get, and the settings.

use anyhow::{Context, bail, ensure};
use kagero_client::addresses::{is_loopback, parse_api};
use kagero_client::output::print_stderr;
use serde::Deserialize;

use crate::knock::{self, Answer};
use crate::machine::{Facts, Machine, Process};
use crate::plan::Step;
use crate::settings::{self, API_PORT, PEER_PORT};
use crate::shell;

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

/// Where the laptop reaches the machine's API: at the host that `ssh` uses, or at the node's own address.
pub async fn api_address(facts: &Facts) -> anyhow::Result<String> {
    let host = parse_api(&shell::host_of(&facts.destination).await?).ok();
    let mut candidates: Vec<_> = host.filter(|it| !is_loopback(it)).into_iter().collect();
    candidates.push(facts.at(API_PORT));
    candidates.dedup();
    for candidate in &candidates {
        match knock::from_here(std::slice::from_ref(candidate)).await[0] {
            Answer::Accepted => return Ok(candidate.clone()),
            Answer::Refused if facts.process == Process::Absent => return Ok(candidate.clone()),
            _ => {}
        }
    }
    bail!(
        "{}: this computer cannot reach {}. Open TCP {API_PORT} for it in the firewall",
        facts.destination,
        candidates.join(" or ")
    )
}

/// The step's files must be staged. `program` is the path of the new one.
pub async fn try_step(
    machine: &mut Machine,
    step: &Step,
    program: &str,
    all: &[Facts],
) -> anyhow::Result<()> {
    let mut faults = try_ports(machine, step, program, all).await?;
    let mut trial = step.settings.clone();
    trial.insert("secret".to_owned(), "secret".into());
    machine
        .shell
        .put("trial.yaml", settings::render(&trial).as_bytes())
        .await?;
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
            check.detail,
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
