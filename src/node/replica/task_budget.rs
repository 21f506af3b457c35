//! [`spend`] lets a lane's other tasks run while one task reads many objects.

/// tokio makes a task yield after 128 units. So many bytes of JSON are a few milliseconds of work.
const BYTES_PER_UNIT: usize = 1 << 10;

/// Charges the reading of `bytes` to tokio's budget for this task.
pub async fn spend(bytes: usize) {
    for _ in 0..=bytes / BYTES_PER_UNIT {
        tokio::task::consume_budget().await;
    }
}
