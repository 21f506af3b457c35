//! Waits until deleted objects are gone.

use std::time::Duration;

use anyhow::Context;
use clap::Args;
use kagero_client::client::ClientError;
use kagero_client::wait::{self, not_yet};
use serde_json::Value;

use crate::json::{name, shown};
use crate::namespace::Namespace;

/// Far more than the usual `stop_grace_period`.
pub const WAIT_SECONDS: u64 = 300;

#[derive(Args, Clone, Copy, Debug, Default)]
pub struct Grace {
    /// Kill the containers after so long, if that is less than their `stop_grace_period`
    #[arg(short = 't', value_name = "SECONDS")]
    grace_seconds: Option<u32>,
}

impl Grace {
    /// Gives no more time to those of the pods that are stopping.
    pub async fn shorten(self, namespace: &Namespace, pods: &[Value]) -> Result<(), ClientError> {
        // With 0, a pod would be gone while its containers still run.
        let Some(seconds) = self.grace_seconds.map(|it| u64::from(it.max(1))) else {
            return Ok(());
        };
        let has_more =
            |pod: &&Value| pod["metadata"]["deletionGracePeriodSeconds"].as_u64() > Some(seconds);
        for pod in pods.iter().filter(has_more) {
            let query = format!("pods/{}?gracePeriodSeconds={seconds}", name(pod));
            match namespace
                .client
                .delete(&namespace.path("api/v1", &query))
                .await
            {
                Err(error) if error.code() != Some(404) => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

/// Waits until the list is empty.
pub async fn await_all(
    namespace: &Namespace,
    list: impl AsyncFn() -> Result<Vec<Value>, ClientError>,
) -> anyhow::Result<()> {
    let deadline = namespace
        .deadline
        .or_after(Duration::from_secs(WAIT_SECONDS));
    let gone = wait::until(deadline, async || {
        let left: Vec<_> = list().await?.iter().map(shown).collect();
        if left.is_empty() {
            return Ok(());
        }
        not_yet(format!("not gone yet: {}", left.join(", ")))
    });
    gone.await.context(
        "the cluster goes on with the removal; a pod has its `stop_grace_period`, and `kubectl describe` names other causes",
    )
}

pub async fn await_object(namespace: &Namespace, path: &str) -> anyhow::Result<()> {
    await_all(namespace, async || match namespace.client.get(path).await {
        Err(error) if error.code() == Some(404) => Ok(Vec::new()),
        object => Ok(vec![object?]),
    })
    .await
}
