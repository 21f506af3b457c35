//! One run of `sim chaos`: creates the machines, starts the clients, injects faults and checks the result. This code
//! runs as the first process in new PID, network and mount namespaces.
//!
//! The run does not clean up: the kernel removes everything when this process ends.

use std::os::fd::AsFd as _;
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::task::LocalSet;

use super::kills::kill_leaders;
use super::network::Network;
use super::schedule::{FAULT_KIND_NAMES, generate_schedule};
use super::settle::{Clients, settle, wait_until_complete};
use super::status_probe::{StatusProbe, poll_status};
use super::storm::Storm;
use super::testbed::Testbed;
use super::witness::Witnesses;
use super::{ChaosArgs, RunResult, Scenario};
use crate::clients::{self, Environment};

/// Number of machines: three voters and two standbys (members that can become voters at once).
const MACHINE_COUNT: usize = 5;
/// Directory for the processes' files, in memory and visible only to this run.
const RUN_DIRECTORY: &str = "/run/chaos";

/// Runs the test for one random seed. An error means that the test setup failed. A failure of the cluster is reported
/// in the [`RunResult`].
pub(super) fn run(args: &ChaosArgs, kagero: &Path) -> Result<RunResult> {
    ensure!(
        std::process::id() == 1,
        "--inside is for the process that `sim chaos` starts"
    );
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    LocalSet::new().block_on(&runtime, async {
        tokio::select! {
            result = set_up_and_run(args, kagero) => result,
            error = wait_for_parent_exit() => Err(error),
        }
    })
}

/// Waits until the parent process has ended, which closes this process's stdin. Returns the error that ends the run.
async fn wait_for_parent_exit() -> anyhow::Error {
    let read_stdin = async {
        let stdin = std::io::stdin().as_fd().try_clone_to_owned()?;
        let mut pipe = tokio::net::unix::pipe::Receiver::from_owned_fd(stdin)?;
        pipe.read_u8().await
    };
    match read_stdin.await {
        Ok(_) => anyhow!("unexpected input: a run reads nothing from standard input"),
        Err(error) => anyhow!("the process that started this run has ended: {error}"),
    }
}

async fn set_up_and_run(args: &ChaosArgs, kagero: &Path) -> Result<RunResult> {
    // Named network namespaces need files in /run. Mount a private /run, so that the host does not see these files.
    let mut mount = Command::new("mount");
    let mount_status = mount
        .args(["-t", "tmpfs", "tmpfs", "/run"])
        .status()
        .await?;
    ensure!(mount_status.success(), "cannot mount a tmpfs on /run");
    std::fs::create_dir(RUN_DIRECTORY)?;
    let network = Network::create(MACHINE_COUNT).await?;
    let testbed = Testbed::new(
        args.seed,
        MACHINE_COUNT,
        network,
        kagero,
        Path::new(RUN_DIRECTORY),
    )?;
    let failure = run_scenario(args, &testbed).await.err();
    let failure = failure.map(|error| format!("{error:#}"));
    if failure.is_some() {
        testbed
            .save_logs(&args.logs)
            .context("the failed run's logs cannot be kept")?;
    }
    let figures = testbed.meter().figures().clone();
    Ok(RunResult {
        failure,
        fault_tools: network.fault_tools().to_owned(),
        coverage: testbed.coverage(),
        figures,
        took: testbed.elapsed(),
    })
}

/// Starts the cluster and the clients, injects the faults, and checks the result. An error fails the run.
///
/// The cluster is "complete" when all nodes are Ready, and all voters and standbys exist.
async fn run_scenario(args: &ChaosArgs, testbed: &Testbed) -> Result<()> {
    let mut status_probe = StatusProbe::default();
    for number in 1..=MACHINE_COUNT {
        testbed.start(number)?;
    }
    wait_until_complete(testbed, &mut status_probe)
        .await
        .context("the cluster did not start")?;
    testbed.add_to_timeline("the cluster is complete");
    // Witnesses are watchers that record every change, so they must start before the writers.
    let clients = Clients {
        witnesses: Witnesses::start(testbed).await?,
        writers: clients::start_writing(testbed),
        watchers: clients::watchers::start(testbed),
    };
    // These tasks measure how soon the cluster serves writes again, and how soon it replaces a lost voter.
    tokio::task::spawn_local(clients::probe::probe(testbed.clone()));
    for name in testbed.machines() {
        tokio::task::spawn_local(poll_status(testbed.clone(), name));
    }
    match args.scenario {
        Scenario::Storm => {
            let machine_count =
                u8::try_from(MACHINE_COUNT).context("there are too many machines")?;
            let schedule = generate_schedule(args.seed, machine_count, args.seconds);
            Storm::new(testbed, &mut status_probe, schedule, args.seconds)
                .inject_all()
                .await?;
        }
        Scenario::LeaderKills => kill_leaders(testbed, &mut status_probe, args.times).await?,
    }
    testbed.add_to_timeline("all faults are over");
    settle(testbed, &mut status_probe, clients).await?;
    // A storm must have injected every kind of fault at least once.
    if args.scenario == Scenario::Storm {
        let required_counters: Vec<String> = FAULT_KIND_NAMES
            .iter()
            .map(|kind| format!("fault: {kind}"))
            .collect();
        let coverage = testbed.coverage();
        let missing = coverage.missing(required_counters.iter().map(String::as_str));
        if !missing.is_empty() {
            bail!("never happened: {}", missing.join(", "));
        }
    }
    Ok(())
}
