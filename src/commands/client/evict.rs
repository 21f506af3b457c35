//! `kagero evict`: announces that a node's machine will be taken away soon.
//!
//! Ten minutes before the deadline, or at once if it is nearer, the node hands over its leadership and its Raft
//! vote, and its pods are replaced on other nodes. The command does not wait for these steps.
//! `kubectl get nodes,pods -w` shows their progress.

use std::time::Duration;

use anyhow::Context;
use clap::Args;
use kagero_protocol::messages::{EVICT_MS_MAX, Evict, Evicted};

use super::client::ClientError;
use super::cluster_choice::{ClusterChoice, explain};
use super::duration;
use super::output::OutputFormat;

pub use super::retired::EvictArgs;

/// The end of the command's `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero evict n2 --in 30s                             n2's machine goes away in 30 seconds
  kagero evict n2 --in 2m --server 10.0.0.1            through any node's API
  kagero evict n2 --in 0s -o json | jq -r .deadline

Until 10 minutes before the deadline, the node works as usual. Then it hands over leadership and its vote if others can take
them, and takes no new pods (cordon, taint kagero.dev/evicting). Its pods are replaced on other nodes before they are stopped,
2 seconds before the deadline at the latest. A reboot of the machine ends the notice. To cancel: kubectl annotate node n2 kagero.dev/eviction-

Exit codes: 0 announced, 1 failed (no such node, no answer), 2 bad usage.";

/// The API path to which the announcement is sent.
pub const PATH: &str = "/kagero/v1/evictions";

/// Arguments of `kagero evict`.
#[derive(Args, Debug)]
pub struct EvictNode {
    /// The node's name
    #[arg(value_name = "NODE")]
    pub node: String,
    /// Time until the machine is removed, e.g. 30s, 2m or 1m30s
    #[arg(long = "in", value_name = "DURATION", default_value = "30s", value_parser = parse_notice)]
    pub within: Duration,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterChoice,
    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    pub output: OutputFormat,
}

impl EvictNode {
    /// Sends the announcement.
    pub async fn execute(self) -> anyhow::Result<()> {
        let cluster = self.cluster.or_local_node().await;
        let client = cluster.client_for_change().await?;
        let request = serde_json::to_value(Evict {
            node: self.node.clone(),
            in_ms: u64::try_from(self.within.as_millis()).context("--in")?,
        })?;
        let answer = match client.post(PATH, &request).await {
            Err(ClientError::Refused {
                code: 404, reason, ..
            }) if reason == "NotFound" => anyhow::bail!(
                "no node {:?} in the cluster of {}: `kagero status` lists them",
                self.node,
                client.current_address()
            ),
            answer => answer
                .with_context(|| format!("asking {}", client.current_address()))
                .map_err(explain)?,
        };
        let eviction: Evicted = serde_json::from_value(answer).context("not a kagero API")?;
        crate::output::print(match self.output {
            OutputFormat::Json => serde_json::to_string_pretty(&eviction)? + "\n",
            OutputFormat::Table => format!(
                "node {} (incarnation {}) goes away at {}\n",
                eviction.node, eviction.incarnation, eviction.deadline
            ),
        });
        Ok(())
    }
}

/// Parses the time until a machine goes away.
pub(crate) fn parse_notice(text: &str) -> Result<Duration, String> {
    let duration = duration::parse(text)?;
    if duration > Duration::from_millis(EVICT_MS_MAX) {
        return Err("expected no more than a day".to_owned());
    }
    Ok(duration)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_needs_a_unit_and_is_between_zero_and_a_day() {
        for (text, seconds) in [
            ("0s", 0),
            ("30s", 30),
            ("2m", 120),
            ("1m30s", 90),
            ("24h", 86_400),
        ] {
            assert_eq!(
                parse_notice(text),
                Ok(Duration::from_secs(seconds)),
                "{text}"
            );
        }
        assert_eq!(parse_notice("500ms"), Ok(Duration::from_millis(500)));
        for text in ["", "30", "soon", "-5s", "25h", "30 s ago", "9999999999999h"] {
            assert!(parse_notice(text).is_err(), "{text}");
        }
    }
}
