//! Waits until deleted objects are gone.

use std::time::Duration;

use anyhow::ensure;
use kagero_client::client::{Client, ClientError};
use kagero_client::output::print_stderr;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::json::shown;
use crate::rollout::{POLL_INTERVAL, patiently};

/// Far more than the usual `stop_grace_period`.
const WAIT_MAX: Duration = Duration::from_secs(300);
/// A shorter wait needs no explanation.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Waits until the list is empty.
pub async fn await_all(
    list: impl AsyncFn() -> Result<Vec<Value>, ClientError>,
) -> anyhow::Result<()> {
    let (began, mut has_spoken) = (Instant::now(), false);
    loop {
        let left: Vec<_> = patiently(&list).await?.iter().map(shown).collect();
        if left.is_empty() {
            return Ok(());
        }
        let left = left.join(", ");
        ensure!(
            began.elapsed() < WAIT_MAX,
            "not gone after {WAIT_MAX:?}: {left}; `kubectl describe` says why"
        );
        if !has_spoken && began.elapsed() > SILENCE_MAX {
            print_stderr(format_args!("waiting for the end of {left}"));
            has_spoken = true;
        }
        sleep(POLL_INTERVAL).await;
    }
}

pub async fn await_object(client: &Client, path: &str) -> anyhow::Result<()> {
    await_all(async || match client.get(path).await {
        Err(error) if error.code() == Some(404) => Ok(Vec::new()),
        object => Ok(vec![object?]),
    })
    .await
}
