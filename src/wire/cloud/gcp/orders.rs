//! Starts and stops Google's instances, and resizes its managed instance groups.

use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Gcp, Group, last_segment};
use crate::calls::Call;
use crate::orders::{Orders, POLL_DELAYS, Started, Stopped, no_quota};
use crate::web::{Answer, PAGES_MAX, encode, too_many_pages, with_json};
use crate::{CloudError, Machine, StartAnswer};

/// How many instances `deleteInstances` takes at once.
const BATCH_INSTANCES_MAX: usize = 1_000;
/// Error codes with which Google refuses a start for lack of capacity.
const NO_CAPACITY_CODES: [&str; 3] = [
    "ZONE_RESOURCE_POOL_EXHAUSTED",
    "ZONE_RESOURCE_POOL_EXHAUSTED_WITH_DETAILS",
    "STOCKOUT",
];

impl Orders for Gcp {
    async fn grow(&self, set: &str, count: usize) -> Result<Vec<StartAnswer>, CloudError> {
        let _guard = self.resize_lock.lock().await;
        let url = self.scale_set_url(set);
        let answer = self.call_api(Call::GcpGetSet, self.web.get(&url)).await?;
        let size = answer.ok_or_error()?.json::<Group>()?.target_size + count;
        let request = self.web.post(&format!("{url}/resize?size={size}"));
        let answer = self.call_api(Call::GcpResize, request).await?;
        Ok(vec![self.wait_for_start(&answer).await?; count])
    }

    async fn retry(&self, set: &str) -> Started {
        // The set retries by itself.
        let pending = self.pending_members(set).await?;
        let mut errors = pending
            .iter()
            .map(|member| &member["lastAttempt"]["errors"]);
        let error = errors.find(|error| error["errors"][0].is_object());
        error.map_or(Ok(StartAnswer::Yes), start_error)
    }

    async fn cancel(&self, set: &str, count: usize) -> Stopped {
        // A resize would leave it to Google which machines go.
        let pending = self.pending_members(set).await?;
        let missing = pending
            .iter()
            .filter(|member| member["instanceStatus"].is_null());
        let urls = missing.filter_map(|member| member["instance"].as_str());
        let names: Vec<_> = urls.take(count).map(last_segment).collect();
        self.delete(set, &names).await
    }

    async fn start_existing(&self, machines: &[&Machine]) -> Vec<Started> {
        let starts = machines.iter().map(async |machine| {
            let answer = self
                .instance_action(Call::GcpStart, machine, "start")
                .await?;
            self.wait_for_start(&answer).await
        });
        join_all(starts).await
    }

    async fn stop_existing(&self, set: Option<&str>, machines: &[&Machine]) -> Vec<Stopped> {
        if let Some(set) = set {
            let names: Vec<_> = machines.iter().map(|machine| &*machine.name).collect();
            return vec![self.delete(set, &names).await; machines.len()];
        }
        let stops = machines.iter().map(async |machine| {
            let answer = self.instance_action(Call::GcpStop, machine, "stop").await?;
            answer.ok_or_error().map(drop)
        });
        join_all(stops).await
    }
}

impl Gcp {
    /// A scale set's URL in the API.
    fn scale_set_url(&self, set: &str) -> String {
        let (api, project) = (&self.urls.api, &self.project);
        format!("{api}/compute/v1/projects/{project}/zones/{set}")
    }

    /// The machines that a scale set is trying to create.
    async fn pending_members(&self, set: &str) -> Result<Vec<Value>, CloudError> {
        let url = format!("{}/listManagedInstances", self.scale_set_url(set));
        let (mut pending, mut query) = (Vec::new(), String::new());
        for _ in 0..PAGES_MAX {
            let request = self.web.post(&format!("{url}{query}"));
            let answer = self.call_api(Call::GcpListMembers, request).await?;
            let page: Value = answer.ok_or_error()?.json()?;
            let members = page["managedInstances"].as_array().into_iter().flatten();
            let members = members.filter(|member| {
                let action = member["currentAction"].as_str();
                action.is_some_and(|action| action.contains("CREATING"))
            });
            pending.extend(members.cloned());
            query = match page["nextPageToken"].as_str() {
                None | Some("") => return Ok(pending),
                Some(token) => format!("?pageToken={}", encode(token)),
            };
        }
        Err(too_many_pages())
    }

    /// Deletes machines of a scale set and shrinks the set.
    async fn delete(&self, set: &str, names: &[&str]) -> Stopped {
        let _guard = self.resize_lock.lock().await;
        let (zone, _) = set.split_once('/').unwrap_or_default();
        let url = format!("{}/deleteInstances", self.scale_set_url(set));
        for names in names.chunks(BATCH_INSTANCES_MAX) {
            let instances: Vec<_> = names
                .iter()
                .map(|name| format!("zones/{zone}/instances/{name}"))
                .collect();
            // A machine that is gone already must not keep the others running.
            let body = json!({"instances": instances, "skipInstancesOnValidationError": true});
            let answer = self
                .call_api(Call::GcpDelete, with_json(self.web.post(&url), &body))
                .await?;
            if let Some(error) = self.operation_error(&answer.ok_or_error()?).await? {
                return Err(CloudError(error["errors"][0].to_string()));
            }
        }
        Ok(())
    }

    /// Starts or stops a machine. The answer describes the long-running operation that Google has begun.
    async fn instance_action(
        &self,
        call: Call,
        machine: &Machine,
        verb: &str,
    ) -> Result<Answer, CloudError> {
        let url = self.machine_url(&machine.id);
        let url = url.ok_or_else(|| CloudError("a machine of another cloud".into()))?;
        self.call_api(call, self.web.post(&format!("{url}/{verb}")))
            .await
    }

    async fn wait_for_start(&self, answer: &Answer) -> Started {
        if !answer.status.is_success() {
            let error: Value = answer.json().unwrap_or_default();
            return start_error(&error["error"]).map_err(|_| answer.to_error());
        }
        let error = self.operation_error(answer).await?;
        error.as_ref().map_or(Ok(StartAnswer::Yes), start_error)
    }

    /// Waits up to a minute for the operation in an answer. Returns its error, if it has failed by then.
    async fn operation_error(&self, answer: &Answer) -> Result<Option<Value>, CloudError> {
        let mut operation: Value = answer.json()?;
        for delay in POLL_DELAYS {
            let link = operation["selfLink"].as_str().unwrap_or_default();
            // The link's host may differ from `self.urls.api`, so take only the path from the link.
            let link = link.split_once("/compute/v1/");
            let Some((_, path)) = link.filter(|_| operation["status"] != "DONE") else {
                break;
            };
            sleep(delay).await;
            let url = format!("{}/compute/v1/{path}", self.urls.api);
            let answer = self
                .call_api(Call::GcpOperation, self.web.get(&url))
                .await?;
            operation = answer.ok_or_error()?.json()?;
        }
        Ok(operation.get("error").cloned())
    }
}

/// Interprets an API error in response to a start.
fn start_error(error: &Value) -> Result<StartAnswer, CloudError> {
    let first = &error["errors"][0];
    let code = first["code"].as_str().or_else(|| first["reason"].as_str());
    let code = code.unwrap_or_default();
    let message = first["message"]
        .as_str()
        .or_else(|| error["message"].as_str());
    let text = format!("{code}: {}", message.unwrap_or_default());
    if NO_CAPACITY_CODES.contains(&code) {
        Ok(StartAnswer::NoCapacity(text))
    } else if matches!(code, "QUOTA_EXCEEDED" | "quotaExceeded") {
        Ok(no_quota(
            "the Google Cloud console, under IAM & Admin > Quotas",
            &text,
        ))
    } else {
        Err(CloudError(text))
    }
}
