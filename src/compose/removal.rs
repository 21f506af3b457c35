//! Waits until deleted objects are gone.

use std::time::Duration;

use anyhow::Context;
use kagero_client::client::ClientError;
use kagero_client::wait::{self, not_yet};
use serde_json::Value;

use crate::json::shown;
use crate::namespace::Namespace;

/// Far more than the usual `stop_grace_period`.
pub const WAIT_SECONDS: u64 = 300;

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
