//! The probe is a client that writes continually during outages, that is, while the cluster serves no writes. So a
//! measured run (`sim measure`, `sim chaos`) shows exactly when writes are served again.
//!
//! The other clients cannot show that moment, because most of them are still waiting for a response from the failed
//! machine. Runs that are not measured do not use the probe, because the probe would add traffic to them. The probe
//! draws no random numbers, so it does not change the random choices of the other clients.

use std::time::Duration;

use serde_json::json;

use super::{Environment, REQUEST_TIMEOUT};

/// Pause between two rounds. A round sends one write to each running machine. The pause limits the precision of the
/// measurement.
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// The probe writes Secrets, because the other clients neither read nor watch them.
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

/// Writes whenever an outage is being measured; never returns.
pub(crate) async fn probe(world: impl Environment) {
    let mut round = 0_u64;
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        let Some(outage) = world.outage() else {
            continue;
        };
        round += 1;
        for node in world.running_machines() {
            tokio::task::spawn_local(write_secret(world.clone(), node, round, outage));
        }
    }
}

async fn write_secret(world: impl Environment, node: String, round: u64, outage: u64) {
    let object = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": { "name": format!("probe-{node}-{round}") },
    });
    let client = world.client(&node).with_timeout(REQUEST_TIMEOUT);
    // Errors are ignored, because only an acknowledged write ends the outage.
    if let Ok(written) = client.post(SECRETS, &object).await {
        world.measure_probe(outage, super::contenders::revision(&written));
    }
}
