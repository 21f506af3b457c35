//! Starts and stops Azure's machines, and resizes its scale sets.

use std::time::Duration;

use futures::future::join_all;
use reqwest::StatusCode;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::listing::{Resource, forbidden};
use super::{API_VERSION, Azure};
use crate::calls::Call;
use crate::orders::{Orders, POLL_DELAYS, Started, Stopped, no_quota};
use crate::web::{Answer, with_json};
use crate::{CloudError, Machine, StartAnswer};

/// How long to wait for the result of a start.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Error codes with which Azure refuses a start for lack of capacity.
const NO_CAPACITY_CODES: [&str; 5] = [
    "AllocationFailed",
    "ZonalAllocationFailed",
    "OverconstrainedAllocationRequest",
    "OverconstrainedZonalAllocationRequest",
    "SkuNotAvailable",
];

impl Orders for Azure {
    async fn grow(&self, set: &str, count: usize) -> Result<Vec<StartAnswer>, CloudError> {
        let _guard = self.resize_lock.lock().await;
        let current = self.get_set(set).await?;
        let answer = self
            .resize(set, &current, current.capacity() + count)
            .await?;
        let mut answers = vec![start_result(&answer)?; count];
        // Azure refuses the whole order if a part of it exceeds the quota.
        let fitting = machines_within_quota(&answer.body, count);
        if let Some(fitting) = fitting.filter(|fitting| (1..count).contains(fitting)) {
            let answer = self
                .resize(set, &current, current.capacity() + fitting)
                .await?;
            answers[..fitting].fill(start_result(&answer)?);
        }
        Ok(answers)
    }

    async fn retry(&self, set: &str) -> Started {
        // Setting the same size makes Azure retry and report why.
        let guard = self.resize_lock.lock().await;
        let current = self.get_set(set).await?;
        let answer = self.resize(set, &current, current.capacity()).await?;
        drop(guard);
        self.wait_for_start(&answer).await
    }

    async fn cancel(&self, set: &str, count: usize) -> Stopped {
        let _guard = self.resize_lock.lock().await;
        let current = self.get_set(set).await?;
        let members = self
            .members(&current)
            .await?
            .ok_or_else(|| forbidden(set))?;
        let awaited = current.capacity().saturating_sub(members.len());
        let size = current.capacity() - count.min(awaited);
        self.resize(set, &current, size)
            .await?
            .ok_or_error()
            .map(drop)
    }

    async fn start_existing(&self, machines: &[&Machine]) -> Vec<Started> {
        let starts = machines.iter().map(async |machine| {
            let url = self.resource_url(&machine.id, "start");
            let answer = self.call_api(Call::AzureStart, self.web.post(&url)).await?;
            self.wait_for_start(&answer).await
        });
        join_all(starts).await
    }

    async fn stop_existing(&self, set: Option<&str>, machines: &[&Machine]) -> Vec<Stopped> {
        if let Some(set) = set {
            let deleted = self.delete_if_disposable(set, machines).await;
            if deleted != Ok(false) {
                return vec![deleted.map(drop); machines.len()];
            }
        }
        let stops = machines.iter().map(async |machine| {
            // A machine that is only powered off, and not deallocated, still costs money.
            let url = self.resource_url(&machine.id, "deallocate");
            let answer = self.call_api(Call::AzureStop, self.web.post(&url)).await?;
            answer.ok_or_error().map(drop)
        });
        join_all(stops).await
    }
}

impl Azure {
    fn set_url(&self, set: &str) -> String {
        format!("{}{set}?{API_VERSION}", self.urls.api)
    }

    async fn get_set(&self, set: &str) -> Result<Resource, CloudError> {
        let answer = self
            .call_api(Call::AzureGetSet, self.web.get(&self.set_url(set)))
            .await?;
        answer.ok_or_error()?.json()
    }

    /// Sets a scale set's size. Azure responds after it has checked the quota, and before it has checked for capacity.
    async fn resize(
        &self,
        set: &str,
        current: &Resource,
        size: usize,
    ) -> Result<Answer, CloudError> {
        let mut sku = current.sku.clone();
        sku["capacity"] = json!(size);
        let request = with_json(self.web.patch(&self.set_url(set)), &json!({ "sku": sku }));
        self.call_api(Call::AzureResize, request).await
    }

    /// Deletes machines with their disks, if their scale set does the same at an eviction. Returns whether it did.
    async fn delete_if_disposable(
        &self,
        set: &str,
        machines: &[&Machine],
    ) -> Result<bool, CloudError> {
        let _guard = self.resize_lock.lock().await;
        if !self.get_set(set).await?.deletes_machines() {
            return Ok(false);
        }
        let ids = machines
            .iter()
            .filter_map(|machine| machine.id.rsplit('/').next());
        let body = json!({ "instanceIds": ids.collect::<Vec<_>>() });
        let request = with_json(self.web.post(&self.resource_url(set, "delete")), &body);
        let answer = self.call_api(Call::AzureDelete, request).await?;
        if answer.status == StatusCode::FORBIDDEN {
            tracing::warn!(
                "idle machines keep their disks; allow this machine's identity Microsoft.Compute/virtualMachineScaleSets/delete/action"
            );
            return Ok(false);
        }
        answer.ok_or_error().map(|_| true)
    }

    /// Waits for the result of a start. Azure accepts the request first, and checks for capacity later.
    async fn wait_for_start(&self, answer: &Answer) -> Started {
        let url = answer.headers.get("azure-asyncoperation");
        let url = url.and_then(|url| url.to_str().ok());
        let Some(url) = url.filter(|url| self.is_api_url(url)) else {
            return start_result(answer);
        };
        let started_at = Instant::now();
        let mut retry_after = answer.retry_after();
        for delay in POLL_DELAYS {
            let delay = delay.max(retry_after.unwrap_or_default());
            if started_at.elapsed() + delay > START_TIMEOUT {
                break;
            }
            sleep(delay).await;
            let answer = self
                .call_api(Call::AzureOperation, self.web.get(url))
                .await?;
            retry_after = answer.retry_after();
            let state: Value = answer.ok_or_error()?.json()?;
            match state["status"].as_str() {
                Some("InProgress") => {}
                Some("Failed" | "Canceled") => return start_error(&state["error"]),
                _ => break,
            }
        }
        // If the machine is still starting and then fails, the next listing shows it as stopped.
        Ok(StartAnswer::Yes)
    }
}

/// How many of `count` machines fit into the quota, by the numbers of cores in a refusal.
fn machines_within_quota(refusal: &str, count: usize) -> Option<usize> {
    let number = |label: &str| {
        let (_, rest) = refusal.split_once(label)?;
        rest.split(|c: char| !c.is_ascii_digit())
            .next()?
            .parse::<usize>()
            .ok()
    };
    let free = number("Current Limit: ")?.checked_sub(number("Current Usage: ")?)?;
    count
        .checked_mul(free)?
        .checked_div(number("Additional Required: ")?)
}

/// Interprets the immediate response to a start request.
fn start_result(answer: &Answer) -> Result<StartAnswer, CloudError> {
    if answer.status.is_success() {
        return Ok(StartAnswer::Yes);
    }
    let error: Value = answer.json().unwrap_or_default();
    start_error(&error["error"]).map_err(|_| answer.to_error())
}

/// Interprets an API error in response to a start.
fn start_error(error: &Value) -> Result<StartAnswer, CloudError> {
    let code = error["code"].as_str().unwrap_or_default();
    let message = error["message"].as_str().unwrap_or_default();
    let text = format!("{code}: {message}");
    match code {
        _ if NO_CAPACITY_CODES.contains(&code) => Ok(StartAnswer::NoCapacity(text)),
        // Azure uses the first code for many refusals, so its message must tell them apart.
        "OperationNotAllowed" | "QuotaExceeded" if text.to_lowercase().contains("quota") => {
            Ok(no_quota("the Azure portal, under Quotas > Compute", &text))
        }
        // A later update of the same scale set has replaced this request, and includes its change.
        "OperationPreempted" => Ok(StartAnswer::Yes),
        _ => Err(CloudError(text)),
    }
}
