//! Kills the leader (SIGKILL) again and again. Before each kill, waits until the cluster is complete: all nodes are
//! Ready, and all voters and standbys exist. (A standby is a member that has the state and can become a voter at once.)
//!
//! The run measures two durations: from the kill until a new leader serves writes, and from the restart of the killed
//! process until the cluster has replaced the lost voter.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::settle::wait_until_complete;
use super::status_probe::StatusProbe;
use super::testbed::Testbed;
use crate::clients::Environment;
use crate::world::faults::Target;

/// The minimum and maximum time for which the cluster runs with all its members before the next kill.
const KILL_INTERVAL_MS: (u64, u64) = (300, 1_300);
/// The run fails if writes are not served again within this time after a kill. The time is enough for many elections.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Kills the current leader, `times` times in a row.
pub(super) async fn kill_leaders(
    testbed: &Testbed,
    status_probe: &mut StatusProbe,
    times: u64,
) -> Result<()> {
    for _ in 0..times {
        wait_until_complete(testbed, status_probe).await?;
        testbed
            .sleep_random(KILL_INTERVAL_MS.0..=KILL_INTERVAL_MS.1)
            .await;
        testbed.restart_exited_processes()?;
        let no_faulty_machines = BTreeSet::new();
        // Ask all machines which of them is the leader.
        let survey = status_probe
            .take_survey(testbed, &no_faulty_machines)
            .await?;
        let leader = survey.and_then(|survey| survey.find_machine(Target::Leader));
        let Some(leader) = leader else {
            // The leader has stepped down meanwhile; the next iteration finds the new leader.
            continue;
        };
        let machines = testbed.machines();
        let index = machines.iter().position(|machine| *machine == leader);
        let machine_number = index.context("the leader is not a machine of this run")? + 1;
        testbed.count("fault: leader killed", 1);
        testbed.add_to_timeline(&format!("{leader} leads and is killed"));
        testbed.kill(machine_number)?;
        let killed_at = testbed.elapsed();
        while testbed.outage().is_some() {
            if testbed.elapsed() > killed_at + FAILOVER_TIMEOUT {
                bail!("no write was served within {FAILOVER_TIMEOUT:?} of the death of {leader}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        // A new process on the same machine proves to the cluster that the old process is dead. Start the new process
        // only after the failover, so that it takes no CPU time from the election.
        testbed.start(machine_number)?;
        if let Some(violation) = testbed.first_violation() {
            bail!("{violation}");
        }
    }
    Ok(())
}
