//! Turns orders for many machines into few requests: a scale set gets one order for all its machines.

use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use futures::future::join_all;

use super::{CloudError, Machine, Power, StartAnswer};

/// The waits before each poll of an operation. A lack of capacity shows within seconds. The waits grow, so that a hundred
/// starts stay within the request limits.
pub(super) const POLL_DELAYS: [Duration; 5] = [
    Duration::ZERO,
    Duration::from_secs(3),
    Duration::from_secs(7),
    Duration::from_secs(15),
    Duration::from_secs(30),
];

pub(super) type Started = Result<StartAnswer, CloudError>;
pub(super) type Stopped = Result<(), CloudError>;

/// The orders that each cloud takes. A returned list has one entry for each machine, in order.
pub(super) trait Orders {
    /// Increases a scale set's size by `count`.
    async fn grow(&self, set: &str, count: usize) -> Result<Vec<StartAnswer>, CloudError>;
    /// Finds out why a scale set has not created its ordered machines, and makes sure that it keeps trying.
    async fn retry(&self, set: &str) -> Started;
    /// Withdraws the order for up to `count` machines that a scale set has not created.
    async fn cancel(&self, set: &str, count: usize) -> Stopped;
    /// Starts stopped machines.
    async fn start_existing(&self, machines: &[&Machine]) -> Vec<Started>;
    /// Stops or deletes machines that all belong to `set`, or all to no set.
    async fn stop_existing(&self, set: Option<&str>, machines: &[&Machine]) -> Vec<Stopped>;
}

/// Machines that can share an order, and their scale set.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Batch<'a> {
    Awaited(&'a str),
    Placeholders(&'a str),
    Existing(Option<&'a str>),
}

/// Calls `order` for each batch, and returns the results in the order of `machines`.
async fn in_batches<T>(
    machines: &[Machine],
    order: impl AsyncFn(Batch<'_>, &[&Machine]) -> Vec<T>,
) -> Vec<T> {
    let mut batches: BTreeMap<_, (Vec<_>, Vec<_>)> = BTreeMap::new();
    for (index, machine) in machines.iter().enumerate() {
        let batch = match (machine.set.as_deref(), machine.power) {
            (Some(set), Power::Awaited) => Batch::Awaited(set),
            (Some(set), Power::Placeholder) => Batch::Placeholders(set),
            (set, _) => Batch::Existing(set),
        };
        batches.entry(batch).or_default().extend([(index, machine)]);
    }
    let orders = batches
        .iter()
        .map(|(batch, (_, members))| order(*batch, members));
    let results = join_all(orders).await.into_iter().flatten();
    let indices = batches.values().flat_map(|(indices, _)| indices);
    let results: BTreeMap<_, _> = indices.zip(results).collect();
    assert_eq!(results.len(), machines.len(), "each machine has a result");
    results.into_values().collect()
}

async fn try_start_all(cloud: &impl Orders, machines: &[Machine]) -> Vec<Started> {
    in_batches(machines, async |batch, members| match batch {
        Batch::Awaited(set) => vec![cloud.retry(set).await; members.len()],
        Batch::Placeholders(set) => match cloud.grow(set, members.len()).await {
            Ok(answers) => answers.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error); members.len()],
        },
        Batch::Existing(_) => cloud.start_existing(members).await,
    })
    .await
}

pub(super) async fn start(cloud: &impl Orders, machine: &Machine) -> Started {
    try_start_all(cloud, slice::from_ref(machine))
        .await
        .remove(0)
}

pub(super) async fn start_all(cloud: &impl Orders, machines: &[Machine]) -> Vec<StartAnswer> {
    let results = try_start_all(cloud, machines).await;
    results.into_iter().map(to_answer).collect()
}

pub(super) async fn stop(cloud: &impl Orders, machine: &Machine) -> Stopped {
    stop_all(cloud, slice::from_ref(machine)).await.remove(0)
}

pub(super) async fn stop_all(cloud: &impl Orders, machines: &[Machine]) -> Vec<Stopped> {
    in_batches(machines, async |batch, members| match batch {
        Batch::Awaited(set) => vec![cloud.cancel(set, members.len()).await; members.len()],
        Batch::Placeholders(_) => vec![Ok(()); members.len()],
        Batch::Existing(set) => cloud.stop_existing(set, members).await,
    })
    .await
}

pub(super) fn to_answer(result: Started) -> StartAnswer {
    result.unwrap_or_else(|error| StartAnswer::Failed(error.to_string()))
}

/// The answer when the account's quota forbids a start. `place` is where the quota is raised.
pub(super) fn no_quota(place: &str, message: &str) -> StartAnswer {
    /// Azure's messages end in long links, and an Event should stay readable.
    const MESSAGE_CHARS_MAX: usize = 320;
    let message: String = message.chars().take(MESSAGE_CHARS_MAX).collect();
    StartAnswer::NoCapacity(format!(
        "the account's quota is used up; raise it in {place} (Spot machines have their own quota): {message}"
    ))
}
