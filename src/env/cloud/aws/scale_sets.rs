//! The methods of [`Aws`] that call EC2 Auto Scaling. An Auto Scaling group creates and deletes machines to keep a
//! desired size. Kagero calls such a group a scale set.
//!
//! Sources: docs.aws.amazon.com, "SetDesiredCapacity", "DescribeScalingActivities".

use jiff::Timestamp;
use reqwest::StatusCode;
use serde::Deserialize;

use super::{Aws, PAGES_MAX, parse_xml};
use crate::cloud::scale_set::ScaleSet;
use crate::cloud::{CloudError, Machine, POOL_TAG, StartAnswer};

/// The name and version of the Auto Scaling API.
const SCALING_API: (&str, &str) = ("autoscaling", "2011-01-01");
/// How many of a scale set's latest [`Activity`] records are read.
const ACTIVITIES_MAX: &str = "20";
/// Parts of the messages with which Auto Scaling reports a lack of capacity.
const NO_CAPACITY_MESSAGES: [&str; 5] = [
    "InsufficientInstanceCapacity",
    "InsufficientHostCapacity",
    "UnfulfillableCapacity",
    "SpotMaxPriceTooLow",
    "do not have sufficient",
];

/// A list in an XML answer of the Auto Scaling API.
#[derive(Debug, Deserialize)]
struct Members<T> {
    #[serde(default = "Vec::new")]
    member: Vec<T>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct GroupsResponse {
    describe_auto_scaling_groups_result: GroupPage,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct GroupPage {
    auto_scaling_groups: Members<Group>,
    next_token: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Group {
    auto_scaling_group_name: String,
    max_size: usize,
    desired_capacity: usize,
    tags: Members<GroupTag>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct GroupTag {
    key: String,
    #[serde(default)]
    value: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ActivitiesResponse {
    describe_scaling_activities_result: ActivityPage,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ActivityPage {
    activities: Members<Activity>,
}

/// A scale set's attempt to create or delete a machine.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Activity {
    #[serde(default)]
    description: String,
    start_time: Timestamp,
    status_code: String,
    #[serde(default)]
    status_message: String,
}

impl Aws {
    /// The scale sets that match a query.
    async fn describe_groups(&self, query: &[(&str, &str)]) -> Result<Vec<Group>, CloudError> {
        let mut groups = Vec::new();
        let mut next_token: Option<String> = None;
        for _ in 0..PAGES_MAX {
            let token = next_token.take();
            let page_parameter = token.as_deref().map(|token| ("NextToken", token));
            let query: Vec<_> = query.iter().copied().chain(page_parameter).collect();
            let answer = self
                .call_api(SCALING_API, "DescribeAutoScalingGroups", &query)
                .await?;
            if answer.status == StatusCode::FORBIDDEN {
                break; // not an error: a cluster without scale sets does not need this permission
            }
            let response: GroupsResponse = parse_xml(&answer.ok_or_error()?.body)?;
            let page = response.describe_auto_scaling_groups_result;
            groups.extend(page.auto_scaling_groups.member);
            next_token = page.next_token.filter(|token| !token.is_empty());
            if next_token.is_none() {
                break;
            }
        }
        Ok(groups)
    }

    /// Returns a placeholder for each machine that a scale set is about to create or could still add. `machines` are
    /// the existing machines.
    pub(super) async fn placeholders(
        &self,
        machines: &[Machine],
    ) -> Result<Vec<Machine>, CloudError> {
        let filter = [
            ("Filters.member.1.Name", "tag-key"),
            ("Filters.member.1.Values.member.1", POOL_TAG),
        ];
        let sets = self
            .describe_groups(&filter)
            .await?
            .into_iter()
            .filter_map(|group| {
                let tag = group.tags.member.iter().find(|tag| tag.key == POOL_TAG)?;
                let name = &group.auto_scaling_group_name;
                let machines_in_set = machines
                    .iter()
                    .filter(|machine| machine.set.as_ref() == Some(name));
                let machine_type = machines_in_set
                    .clone()
                    .next()
                    .map(|machine| machine.size.clone());
                Some(ScaleSet {
                    id: name.clone(),
                    name: name.clone(),
                    pool: tag.value.clone(),
                    size: machine_type.unwrap_or_default(),
                    current: machines_in_set.count(),
                    desired: group.desired_capacity,
                    max: group.max_size,
                })
            });
        Ok(sets.flat_map(ScaleSet::placeholders).collect())
    }

    /// Increases a scale set's size by one.
    pub(super) async fn grow(&self, set: &str) -> Result<StartAnswer, CloudError> {
        let _guard = self.resize_lock.lock().await;
        let name_parameter = ("AutoScalingGroupName", set);
        let groups = self
            .describe_groups(&[("AutoScalingGroupNames.member.1", set)])
            .await?;
        let group = groups.first();
        let group = group.ok_or_else(|| CloudError(format!("scale set {set} does not exist")))?;
        let capacity = (group.desired_capacity + 1).to_string();
        let query = [name_parameter, ("DesiredCapacity", &capacity)];
        let answer = self
            .call_api(SCALING_API, "SetDesiredCapacity", &query)
            .await?;
        answer.ok_or_error().map(|_| StartAnswer::Yes)
    }

    /// The result of a scale set's last attempt to create a machine. The set retries automatically.
    pub(super) async fn last_launch_result(&self, set: &str) -> Result<StartAnswer, CloudError> {
        let query = [
            ("AutoScalingGroupName", set),
            ("MaxRecords", ACTIVITIES_MAX),
        ];
        let answer = self
            .call_api(SCALING_API, "DescribeScalingActivities", &query)
            .await?;
        if answer.status == StatusCode::FORBIDDEN {
            // Older IAM roles lack this permission. The set still creates the machine, but a delay cannot be explained.
            tracing::warn!(
                "the role of this machine cannot ask why a scale set makes no machine; allow it autoscaling:DescribeScalingActivities"
            );
            return Ok(StartAnswer::Yes);
        }
        let response: ActivitiesResponse = parse_xml(&answer.ok_or_error()?.body)?;
        let activities = response.describe_scaling_activities_result.activities;
        let attempts = activities.member.into_iter();
        let attempts = attempts.filter(|activity| activity.description.starts_with("Launching"));
        let last_attempt = attempts.max_by_key(|activity| activity.start_time);
        let failed_attempt = last_attempt
            .filter(|activity| matches!(&*activity.status_code, "Failed" | "Cancelled"));
        let reason = failed_attempt.map(|failed_attempt| failed_attempt.status_message);
        Ok(match reason.filter(|reason| !reason.is_empty()) {
            None => StartAnswer::Yes,
            Some(reason)
                if NO_CAPACITY_MESSAGES
                    .iter()
                    .any(|part| reason.contains(part)) =>
            {
                StartAnswer::NoCapacity(reason)
            }
            Some(reason) => StartAnswer::Failed(reason),
        })
    }

    /// Deletes a machine of a scale set and shrinks the set, so that the machine is not replaced.
    pub(super) async fn terminate_in_set(&self, instance: &str) -> Result<(), CloudError> {
        let query = [
            ("InstanceId", instance),
            ("ShouldDecrementDesiredCapacity", "true"),
        ];
        let action = "TerminateInstanceInAutoScalingGroup";
        let answer = self.call_api(SCALING_API, action, &query).await?;
        answer.ok_or_error().map(drop)
    }
}
