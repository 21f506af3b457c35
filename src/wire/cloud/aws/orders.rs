//! Starts and stops EC2 instances, and checks the permissions for that.

use std::time::Duration;

use tokio::time::sleep;

use super::{ApiError, Aws, EC2_API, instance_id, parse_error};
use crate::calls::Call;
use crate::orders::{Orders, Started, Stopped, no_quota};
use crate::web::Answer;
use crate::{CloudError, Machine, Permission, StartAnswer};

/// How many instances one request names. This is Auto Scaling's limit.
const BATCH_INSTANCES_MAX: usize = 100;
/// Requests for single instances are sent in bursts of this size, because EC2 allows only a few starts a second.
const BURST_REQUESTS_MAX: usize = 4;
const BURST_INTERVAL: Duration = Duration::from_secs(2);
/// The codes with which EC2 reports a lack of capacity.
const NO_CAPACITY_CODES: [&str; 4] = [
    "InsufficientInstanceCapacity",
    "InsufficientHostCapacity",
    "UnfulfillableCapacity",
    "SpotMaxPriceTooLow",
];
/// The same for a quota that is used up.
const NO_QUOTA_CODES: [&str; 3] = [
    "MaxSpotInstanceCountExceeded",
    "VcpuLimitExceeded",
    "InstanceLimitExceeded",
];
/// What Auto Scaling may write instead of such a code.
const NO_CAPACITY_TEXTS: [&str; 2] = ["do not have sufficient", "no Spot capacity"];
const NO_QUOTA_TEXTS: [&str; 2] = ["Max spot instance count exceeded", "vCPU limit"];
const QUOTA_PAGE: &str = "the AWS console, under Service Quotas > Amazon EC2";

impl Orders for Aws {
    async fn grow(&self, set: &str, count: usize) -> Result<Vec<StartAnswer>, CloudError> {
        self.resize(set, |desired, _| desired + count).await?;
        Ok(vec![StartAnswer::Yes; count])
    }

    async fn retry(&self, set: &str) -> Started {
        self.last_launch_result(set).await
    }

    async fn cancel(&self, set: &str, count: usize) -> Stopped {
        self.resize(set, |desired, awaited| desired - count.min(awaited))
            .await
    }

    async fn start_existing(&self, machines: &[&Machine]) -> Vec<Started> {
        let answers = together_or_singly(machines, async |ids| {
            let query = numbered("InstanceId", ids);
            self.call_api(Call::AwsStart, EC2_API, "StartInstances", &query)
                .await
        });
        answers
            .await
            .into_iter()
            .map(|answer| start_result(&answer?))
            .collect()
    }

    async fn stop_existing(&self, set: Option<&str>, machines: &[&Machine]) -> Vec<Stopped> {
        let answers = together_or_singly(machines, async |ids| {
            if let Some(set) = set {
                return self.terminate_in_set(set, ids).await;
            }
            let query = numbered("InstanceId", ids);
            self.call_api(Call::AwsStop, EC2_API, "StopInstances", &query)
                .await
        });
        answers
            .await
            .into_iter()
            .map(|answer| answer?.ok_or_error().map(drop))
            .collect()
    }
}

impl Aws {
    /// Tries EC2's actions as dry runs. Auto Scaling has no dry run, so its permissions are not reported.
    pub(super) async fn check_permissions(&self) -> Result<Vec<Permission>, CloudError> {
        let listing = self.dry_run("DescribeInstances", &[]).await?;
        let machines = if listing.is_granted {
            self.pool_instances().await?
        } else {
            Vec::new()
        };
        let mut permissions = vec![listing];
        // A role may be limited to instances with the pool's tag, so ask about one of those.
        let id = match machines.iter().find(|machine| machine.set.is_none()) {
            Some(machine) => instance_id(&machine.id).unwrap_or_default(),
            None if machines.is_empty() => &self.identity.instance_id,
            None => return Ok(permissions),
        };
        for action in ["StartInstances", "StopInstances"] {
            permissions.push(self.dry_run(action, &[id]).await?);
        }
        Ok(permissions)
    }

    async fn dry_run(&self, action: &str, ids: &[&str]) -> Result<Permission, CloudError> {
        let mut query = numbered("InstanceId", ids);
        query.push(("DryRun".to_owned(), "true"));
        let answer = self
            .call_api(Call::AwsDryRun, EC2_API, action, &query)
            .await?;
        let is_granted = match parse_error(&answer).code.as_str() {
            "DryRunOperation" => true,
            "UnauthorizedOperation" => false,
            _ => return Err(answer.to_error()),
        };
        Ok(Permission {
            name: format!("ec2:{action}"),
            is_granted,
        })
    }
}

/// Sends one request for many instances, and returns the answer for each. AWS refuses the whole request because of one
/// instance, so after a refusal each instance gets its own.
async fn together_or_singly(
    machines: &[&Machine],
    send: impl AsyncFn(&[&str]) -> Result<Answer, CloudError>,
) -> Vec<Result<Answer, CloudError>> {
    let ids = machines
        .iter()
        .map(|machine| instance_id(&machine.id).unwrap_or_default());
    let mut answers = Vec::new();
    for ids in ids.collect::<Vec<_>>().chunks(BATCH_INSTANCES_MAX) {
        let answer = send(ids).await;
        let is_refused = answer
            .as_ref()
            .is_ok_and(|answer| !answer.status.is_success());
        if !is_refused || ids.len() == 1 {
            answers.extend(vec![answer; ids.len()]);
            continue;
        }
        for (sent, id) in (1..).zip(ids) {
            if sent % BURST_REQUESTS_MAX == 0 {
                sleep(BURST_INTERVAL).await;
            }
            answers.push(send(&[id]).await);
        }
    }
    answers
}

/// A list as the Query APIs take it: `NAME.1`, `NAME.2` and so on.
pub(super) fn numbered<'a>(name: &str, values: &[&'a str]) -> Vec<(String, &'a str)> {
    (1..)
        .zip(values)
        .map(|(number, value)| (format!("{name}.{number}"), *value))
        .collect()
}

/// The answer to a start whose scaling activity reports a lack of capacity or of quota. An activity has no field for
/// the error's code, so AWS's `text` must decide.
pub(super) fn shortage(text: &str) -> Option<StartAnswer> {
    let has_any = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
    if has_any(&NO_QUOTA_CODES) || has_any(&NO_QUOTA_TEXTS) {
        return Some(no_quota(QUOTA_PAGE, text));
    }
    let lacks_capacity = has_any(&NO_CAPACITY_CODES) || has_any(&NO_CAPACITY_TEXTS);
    lacks_capacity.then(|| StartAnswer::NoCapacity(text.to_owned()))
}

fn start_result(answer: &Answer) -> Started {
    if answer.status.is_success() {
        return Ok(StartAnswer::Yes);
    }
    let ApiError { code, message } = parse_error(answer);
    let text = format!("{code}: {message}");
    // A code may begin with `Server.` or `Client.`.
    match code.rsplit('.').next().unwrap_or_default() {
        // Only EC2 can restart an instance that it has interrupted. The code also comes for a while after an ordinary stop.
        "IncorrectSpotRequestState" => Ok(StartAnswer::StartsLater(text)),
        code if NO_QUOTA_CODES.contains(&code) => Ok(no_quota(QUOTA_PAGE, &text)),
        code if NO_CAPACITY_CODES.contains(&code) => Ok(StartAnswer::NoCapacity(text)),
        _ => Err(answer.to_error()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_code_of_a_refusal_reports_a_lack_of_capacity() {
        for (code, message, expected) in [
            ("Server.InsufficientInstanceCapacity", "Sorry", true),
            ("AuthFailure", "You do not have sufficient rights", false),
        ] {
            let error = format!("<Code>{code}</Code><Message>{message}</Message>");
            let result = start_result(&Answer {
                status: hyper::StatusCode::BAD_REQUEST,
                headers: hyper::HeaderMap::new(),
                body: format!("<Response><Errors><Error>{error}</Error></Errors></Response>"),
            });
            assert_eq!(matches!(result, Ok(StartAnswer::NoCapacity(_))), expected);
        }
    }
}
