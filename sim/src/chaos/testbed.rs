//! [`Testbed`]: the shared state of a `sim chaos` run: the machines' processes and network links, the clients'
//! histories, and the counters. The clients and the code that injects faults use this state.
//!
//! The testbed corresponds to the simulation's `world.rs`. `storm.rs` decides which faults are safe.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use kagero_client::access::{Credentials, read_secret};
use kagero_client::client::Client;
use kagero_interfaces::network::Network as ClientNetwork;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rustix::process::Signal;
use tokio::time::Instant;

use super::meter::Meter;
use super::network::{LinkFaults, Network, address, machine_name};
use super::process::{Process, SECRET_FILE, StartOptions};
use crate::checkers::acknowledged::Acknowledged;
use crate::clients::Environment;
use crate::history::History;
use crate::history::applied::AppliedHistory;
use crate::measure::coverage::Coverage;
use crate::world::API_PORT;

/// A process must stop within this time after SIGTERM. Before it exits, the process transfers its leadership and stops
/// its container runtime.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// How often to check whether the process has stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The cluster's secret. It need not be confidential, because the machines' network exists only during the run.
const SECRET_TEXT: &str = "machines that share one machine have no secrets";
/// File name of the timeline, which is stored beside the processes' logs.
const TIMELINE_FILE: &str = "timeline.txt";

/// Shared handle to a run.
#[derive(Clone)]
pub(super) struct Testbed {
    inner: Rc<Inner>,
}

struct Inner {
    began_at: Instant,
    network: Network,
    /// The network through which clients reach the machines' APIs.
    client_network: Rc<dyn ClientNetwork>,
    kagero: PathBuf,
    run_directory: PathBuf,
    /// The machines by number, from 1.
    machines: RefCell<BTreeMap<usize, Machine>>,
    rng: RefCell<StdRng>,
    coverage: RefCell<Coverage>,
    /// The clients' requests and the responses.
    history: RefCell<History>,
    applied_history: RefCell<AppliedHistory>,
    acknowledged: RefCell<Acknowledged>,
    meter: RefCell<Meter>,
    should_keep_writing: Cell<bool>,
    should_keep_watching: Cell<bool>,
    first_violation: RefCell<Option<String>>,
    timeline: RefCell<String>,
}

#[derive(Debug, Default)]
struct Machine {
    process: Option<Process>,
    start_count: usize,
    boot_count: usize,
    link_faults: LinkFaults,
}

impl Testbed {
    /// Creates machines on this network; none runs yet. Processes write their logs and other files to `run_directory`.
    pub(super) fn new(
        seed: u64,
        machine_count: usize,
        network: Network,
        kagero: &Path,
        run_directory: &Path,
    ) -> Result<Self> {
        let secret = run_directory.join(SECRET_FILE);
        fs::write(&secret, SECRET_TEXT)?;
        let credentials = Credentials::administrator(&read_secret(&secret)?)?;
        let numbers = 1..=machine_count;
        let inner = Inner {
            began_at: Instant::now(),
            network,
            client_network: credentials.network("")?,
            kagero: kagero.to_owned(),
            run_directory: run_directory.to_owned(),
            machines: RefCell::new(numbers.map(|n| (n, Machine::default())).collect()),
            rng: RefCell::new(StdRng::seed_from_u64(seed)),
            coverage: RefCell::default(),
            history: RefCell::default(),
            applied_history: RefCell::default(),
            acknowledged: RefCell::default(),
            meter: RefCell::default(),
            should_keep_writing: Cell::new(true),
            should_keep_watching: Cell::new(true),
            first_violation: RefCell::default(),
            timeline: RefCell::default(),
        };
        Ok(Self {
            inner: Rc::new(inner),
        })
    }

    /// Number of machines.
    pub(super) fn machine_count(&self) -> usize {
        self.inner.machines.borrow().len()
    }

    /// Time since the run began.
    pub(super) fn elapsed(&self) -> Duration {
        self.inner.began_at.elapsed()
    }

    /// Adds a line with the current time to the timeline, a log of the run's events that is saved if the run fails.
    pub(super) fn add_to_timeline(&self, what: &str) {
        let seconds = self.elapsed().as_secs_f64();
        let line = format!("{seconds:8.3} {what}\n");
        self.inner.timeline.borrow_mut().push_str(&line);
    }

    /// The meter, which measures how long the cluster takes to recover from faults.
    pub(super) fn meter(&self) -> RefMut<'_, Meter> {
        self.inner.meter.borrow_mut()
    }

    /// The changes that the cluster applied, as recorded by special watchers (`witness.rs`).
    pub(super) fn applied_history(&self) -> RefMut<'_, AppliedHistory> {
        self.inner.applied_history.borrow_mut()
    }

    /// The coverage counters: how often each fault and each check has happened so far.
    pub(super) fn coverage(&self) -> Coverage {
        self.inner.coverage.borrow().clone()
    }

    /// The first violation that a client reported, if any.
    pub(super) fn first_violation(&self) -> Option<String> {
        self.inner.first_violation.borrow().clone()
    }

    /// Tells the writing clients to stop.
    pub(super) fn stop_writing(&self) {
        self.inner.should_keep_writing.set(false);
    }

    /// Tells the watchers to stop.
    pub(super) fn stop_watching(&self) {
        self.inner.should_keep_watching.set(false);
    }

    /// Starts a machine's process.
    pub(super) fn start(&self, machine_number: usize) -> Result<()> {
        let mut machines = self.inner.machines.borrow_mut();
        let machine = machines
            .get_mut(&machine_number)
            .context("no such machine")?;
        machine.start_count += 1;
        let process = Process::start(&StartOptions {
            kagero: &self.inner.kagero,
            run_directory: &self.inner.run_directory,
            machine_number,
            boot_count: machine.boot_count,
            start_count: machine.start_count,
        })?;
        machine.process = Some(process);
        drop(machines);
        self.meter()
            .on_start(&machine_name(machine_number), self.elapsed());
        self.add_to_timeline(&format!("{} starts", machine_name(machine_number)));
        Ok(())
    }

    /// Kills a machine's process (SIGKILL).
    pub(super) fn kill(&self, machine_number: usize) -> Result<()> {
        let process = self.take_process(machine_number)?;
        self.meter()
            .on_kill(&machine_name(machine_number), self.elapsed());
        process.kill()?;
        self.add_to_timeline(&format!("{} was killed", machine_name(machine_number)));
        Ok(())
    }

    /// Simulates the loss of a machine. When the machine starts again, it has a new boot id.
    pub(super) async fn lose_machine(&self, machine_number: usize) -> Result<()> {
        // Cut the link first: the peers of a lost machine must see silence, not closed connections.
        self.set_link_faults(machine_number, |link| link.down = true)
            .await?;
        self.kill(machine_number)?;
        let mut machines = self.inner.machines.borrow_mut();
        machines
            .get_mut(&machine_number)
            .context("no such machine")?
            .boot_count += 1;
        Ok(())
    }

    /// Asks a machine's process to stop (SIGTERM) and waits until the process has exited.
    pub(super) async fn stop(&self, machine_number: usize) -> Result<()> {
        let mut process = self.take_process(machine_number)?;
        let signalled_at = Instant::now();
        process.signal(Signal::TERM)?;
        let status = loop {
            if let Some(status) = process.exit_status()? {
                break status;
            }
            if signalled_at.elapsed() > STOP_TIMEOUT {
                process.kill()?;
                bail!(
                    "{} did not stop within {STOP_TIMEOUT:?} of SIGTERM",
                    machine_name(machine_number)
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        self.meter()
            .on_exit(&machine_name(machine_number), self.elapsed());
        let took = signalled_at.elapsed();
        self.add_to_timeline(&format!(
            "{} stopped after {took:?}: {status}",
            machine_name(machine_number)
        ));
        if !status.success() {
            bail!(
                "{} stopped on SIGTERM with {status}",
                machine_name(machine_number)
            );
        }
        Ok(())
    }

    /// Suspends a machine's process (SIGSTOP).
    pub(super) fn pause(&self, machine_number: usize) -> Result<()> {
        self.send_signal(machine_number, Signal::STOP)
    }

    /// Continues a machine's suspended process (SIGCONT).
    pub(super) fn resume(&self, machine_number: usize) -> Result<()> {
        self.send_signal(machine_number, Signal::CONT)
    }

    fn send_signal(&self, machine_number: usize, signal: Signal) -> Result<()> {
        let machines = self.inner.machines.borrow();
        let process = machines[&machine_number].process.as_ref();
        process
            .context("the machine has no process")?
            .signal(signal)
    }

    /// Changes the faults of a machine's network link.
    pub(super) async fn set_link_faults(
        &self,
        machine_number: usize,
        change: impl FnOnce(&mut LinkFaults),
    ) -> Result<()> {
        let link_faults = {
            let mut machines = self.inner.machines.borrow_mut();
            let machine = machines
                .get_mut(&machine_number)
                .context("no such machine")?;
            change(&mut machine.link_faults);
            machine.link_faults
        };
        self.inner
            .network
            .set_faults(machine_number, link_faults)
            .await
    }

    /// Restarts processes that ended by themselves, as a service manager does. Returns an error if a process panicked
    /// or was ended by a signal.
    pub(super) fn restart_exited_processes(&self) -> Result<()> {
        let mut exited = Vec::new();
        for (machine_number, machine) in self.inner.machines.borrow_mut().iter_mut() {
            let Some(process) = &mut machine.process else {
                continue;
            };
            let Some(status) = process.exit_status()? else {
                continue;
            };
            let log = process.log()?;
            if let Some(panic) = find_panic(&log) {
                bail!("{} panicked: {panic}", machine_name(*machine_number));
            }
            let last_line = log.lines().last().unwrap_or_default().to_owned();
            if status.code().is_none() {
                bail!(
                    "{} ended by itself, {status}: {last_line}",
                    machine_name(*machine_number)
                );
            }
            machine.process = None;
            exited.push((*machine_number, format!("{status}: {last_line}")));
        }
        for (machine_number, exit_description) in exited {
            self.meter()
                .on_exit(&machine_name(machine_number), self.elapsed());
            self.add_to_timeline(&format!(
                "{} ended by itself, {exit_description}",
                machine_name(machine_number)
            ));
            self.count("process: ended by itself", 1);
            self.start(machine_number)?;
        }
        Ok(())
    }

    /// Checks all logs for panics, including those of processes that were killed or stopped.
    pub(super) fn check_panics(&self) -> Result<()> {
        for path in self.log_paths()? {
            let log = fs::read(&path)?;
            if let Some(panic) = find_panic(&String::from_utf8_lossy(&log)) {
                bail!("{} contains a panic: {panic}", path.display());
            }
        }
        Ok(())
    }

    /// The logs of all processes of this run.
    fn log_paths(&self) -> Result<Vec<PathBuf>> {
        let mut log_paths = Vec::new();
        for entry in fs::read_dir(&self.inner.run_directory)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "log") {
                log_paths.push(path);
            }
        }
        Ok(log_paths)
    }

    /// The incarnation (Raft identity) of each running process, by machine name. A process that has not logged its
    /// identity yet is omitted.
    pub(super) fn incarnations(&self) -> Result<BTreeMap<String, String>> {
        let mut incarnations = BTreeMap::new();
        for (machine_number, machine) in self.inner.machines.borrow_mut().iter_mut() {
            if let Some(process) = &mut machine.process
                && let Some(incarnation) = process.incarnation()?
            {
                incarnations.insert(machine_name(*machine_number), incarnation.to_owned());
            }
        }
        Ok(incarnations)
    }

    /// Copies all logs and the timeline into a directory.
    pub(super) fn save_logs(&self, directory: &Path) -> Result<()> {
        fs::create_dir_all(directory)?;
        for path in self.log_paths()? {
            let name = path
                .file_name()
                .context("the log's path has no file name")?;
            fs::copy(&path, directory.join(name))?;
        }
        let timeline = self.inner.timeline.borrow();
        fs::write(directory.join(TIMELINE_FILE), timeline.as_bytes())?;
        Ok(())
    }

    fn take_process(&self, machine_number: usize) -> Result<Process> {
        let mut machines = self.inner.machines.borrow_mut();
        let machine = machines
            .get_mut(&machine_number)
            .context("no such machine")?;
        machine.process.take().context("the machine has no process")
    }
}

/// Finds a panic in a log and returns its location and message.
fn find_panic(log: &str) -> Option<String> {
    let mut lines = log.lines().skip_while(|line| !line.contains("panicked at"));
    let (location, message) = (lines.next()?, lines.next().unwrap_or_default());
    Some(format!("{location} {message}"))
}

impl Environment for Testbed {
    fn machines(&self) -> Vec<String> {
        (1..=self.machine_count()).map(machine_name).collect()
    }

    fn running_machines(&self) -> Vec<String> {
        let machines = self.inner.machines.borrow();
        let running = machines
            .iter()
            .filter(|(_, machine)| machine.process.is_some());
        running
            .map(|(machine_number, _)| machine_name(*machine_number))
            .collect()
    }

    fn client(&self, node: &str) -> Client {
        let machine_number =
            (1..=self.machine_count()).find(|number| machine_name(*number) == node);
        let host = address(machine_number.expect("clients ask only existing machines"));
        Client::new(
            self.inner.client_network.clone(),
            format!("{host}:{API_PORT}"),
        )
    }

    fn random_in(&self, range: RangeInclusive<u64>) -> u64 {
        self.inner.rng.borrow_mut().random_range(range)
    }

    fn should_keep_writing(&self) -> bool {
        self.inner.should_keep_writing.get()
    }

    fn should_keep_watching(&self) -> bool {
        self.inner.should_keep_watching.get()
    }

    fn history(&self) -> RefMut<'_, History> {
        self.inner.history.borrow_mut()
    }

    fn acknowledged(&self) -> RefMut<'_, Acknowledged> {
        self.inner.acknowledged.borrow_mut()
    }

    fn count(&self, what: &str, times: u64) {
        self.inner.coverage.borrow_mut().add(what, times);
    }

    fn report_violation(&self, what: String) {
        self.add_to_timeline(&format!("broken: {what}"));
        self.inner.first_violation.borrow_mut().get_or_insert(what);
    }

    fn measure_write(&self, _revision: u64) {
        // Ordinary writes are ignored. Such a write may have been sent before the leader died, so it does not prove
        // that the outage has ended. Only the writes of the probe client (`clients/probe.rs`) prove that.
    }

    fn outage(&self) -> Option<u64> {
        self.meter().outage()
    }

    fn measure_probe(&self, outage: u64, _revision: u64) {
        let now = self.elapsed();
        if let Some(took) = self.meter().on_write_served(outage, now) {
            self.add_to_timeline(&format!("served again after {took:?}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_reported_with_location_and_message() {
        let log = "INFO starting\n\nthread 'main' (38) panicked at src/consensus/raft/snapshot.rs:42:9:\n\
                   nobody has applied what is not committed\nstack backtrace:\n";
        let found = find_panic(log).unwrap();
        assert!(found.ends_with("snapshot.rs:42:9: nobody has applied what is not committed"));
        assert_eq!(find_panic("INFO starting\nINFO stopping\n"), None);
    }
}
