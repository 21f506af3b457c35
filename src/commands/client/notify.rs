//! `kagero notify`: lets the leader send a trial message and a heartbeat, the way that it sends the real ones.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use kagero_records::problems::{TRIAL_PATH, Trial};
use serde_json::json;

use crate::cluster_choice::ClusterChoice;
use crate::output::print;
use crate::wait::Timeout;

/// A node answers sooner, whatever the leader does.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// The end of the command's `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero notify      exits with 0 if the receivers of the settings `notify` and `heartbeat` have accepted their calls";

/// Arguments of `kagero notify`.
#[derive(Args, Debug)]
pub struct NotifyArgs {
    // The node waits 20 s for the leader, which waits 10 s for its receivers.
    #[command(flatten)]
    timeout: Timeout<30>,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterChoice,
}

impl NotifyArgs {
    /// As without any flag but the cluster's.
    pub fn of(cluster: ClusterChoice) -> Self {
        let timeout = Timeout::default();
        Self { timeout, cluster }
    }

    /// Fails unless each receiver has accepted its call.
    pub async fn execute(self) -> anyhow::Result<()> {
        let client = self.cluster.client().await?.with_timeout(ANSWER_TIMEOUT);
        let address = client.current_address();
        let (deadline, request) = (self.timeout.deadline(), json!({}));
        let trial = client.post(TRIAL_PATH, &request);
        let answer = match deadline.bound("the trial has no result", trial).await? {
            Err(error) if error.code() == Some(404) => {
                bail!("{address} runs a release that sends no messages: upgrade it")
            }
            answer => answer.with_context(|| format!("asking {address}"))?,
        };
        let Trial {
            node,
            notify,
            heartbeat,
        } = serde_json::from_value(answer).context("not a kagero API")?;
        ensure!(
            notify.is_some() || heartbeat.is_some(),
            "the leader {node} has neither the setting `notify: URL` nor `heartbeat: URL`: give it to all nodes with the \
             secret, and restart them"
        );
        let mut failures = Vec::new();
        for (setting, delivery) in [("notify", notify), ("heartbeat", heartbeat)] {
            match delivery.map(|delivery| (delivery.receiver, delivery.failure)) {
                None => print(format!("{setting}: not set on the leader {node}\n")),
                Some((receiver, None)) => print(format!(
                    "{setting}: {receiver} has accepted the call of {node}\n"
                )),
                Some((_, Some(why))) => failures.push(format!("{setting}: {why}")),
            }
        }
        ensure!(
            failures.is_empty(),
            "{}. Check that setting, and the way from the leader {node}",
            failures.join("; ")
        );
        Ok(())
    }
}
