//! The methods of [`Aws`] that call EC2 Auto Scaling. An Auto Scaling group creates and deletes machines to keep a
//! desired size. Kagero calls such a group a scale set.
//!
//! Sources: docs.aws.amazon.com, "SetDesiredCapacity", "DescribeScalingActivities".

use jiff::Timestamp;
use reqwest::StatusCode;
use serde::Deserialize;

use super::orders::{numbered, shortage};
use super::{Aws, parse_xml};
use crate::calls::Call;
use crate::scale_set::ScaleSet;
use crate::web::{Answer, PAGES_MAX, too_many_pages};
use crate::{CloudError, Machine, POOL_TAG, Power, StartAnswer};

/// The name and version of the Auto Scaling API.
const SCALING_API: (&str, &str) = ("autoscaling", "2011-01-01");
/// How many of a scale set's latest [`Activity`] records are read.
const ACTIVITIES_MAX: &str = "20";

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
    instances: Option<Members<GroupInstance>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct GroupInstance {
    lifecycle_state: String,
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
    async fn describe_groups(
        &self,
        call: Call,
        query: &[(&str, &str)],
    ) -> Result<Vec<Group>, CloudError> {
        let mut groups = Vec::new();
        let mut next_token: Option<String> = None;
        for _ in 0..PAGES_MAX {
            let token = next_token.take();
            let page_parameter = token.as_deref().map(|token| ("NextToken", token));
            let query: Vec<_> = query.iter().copied().chain(page_parameter).collect();
            let answer = self
                .call_api(call, SCALING_API, "DescribeAutoScalingGroups", &query)
                .await?;
            if answer.status == StatusCode::FORBIDDEN {
                return Ok(groups); // not an error: a cluster without scale sets does not need this permission
            }
            let response: GroupsResponse = parse_xml(&answer.ok_or_error()?.body)?;
            let page = response.describe_auto_scaling_groups_result;
            groups.extend(page.auto_scaling_groups.member);
            next_token = page.next_token.filter(|token| !token.is_empty());
            if next_token.is_none() {
                return Ok(groups);
            }
        }
        Err(too_many_pages())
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
            .describe_groups(Call::AwsListSets, &filter)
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
                    current: machines_in_set
                        .filter(|machine| machine.power != Power::Stopping)
                        .count(),
                    desired: group.desired_capacity,
                    max: group.max_size,
                })
            });
        Ok(sets.flat_map(ScaleSet::placeholders).collect())
    }

    /// Sets a scale set's size. `new_size` gets the desired size, and how many of those machines are not created yet.
    pub(super) async fn resize(
        &self,
        set: &str,
        new_size: impl Fn(usize, usize) -> usize,
    ) -> Result<(), CloudError> {
        let _guard = self.resize_lock.lock().await;
        let name_parameter = ("AutoScalingGroupName", set);
        let groups = self
            .describe_groups(Call::AwsGetSet, &[("AutoScalingGroupNames.member.1", set)])
            .await?;
        let group = groups.first();
        let group = group.ok_or_else(|| CloudError(format!("scale set {set} does not exist")))?;
        let instances = group.instances.iter().flat_map(|list| &list.member);
        let staying =
            instances.filter(|instance| !instance.lifecycle_state.starts_with("Terminat"));
        let awaited = group.desired_capacity.saturating_sub(staying.count());
        let capacity = new_size(group.desired_capacity, awaited).to_string();
        let query = [name_parameter, ("DesiredCapacity", &capacity)];
        let answer = self
            .call_api(Call::AwsResize, SCALING_API, "SetDesiredCapacity", &query)
            .await?;
        answer.ok_or_error().map(drop)
    }

    /// The result of a scale set's last attempt to create a machine. The set retries automatically.
    pub(super) async fn last_launch_result(&self, set: &str) -> Result<StartAnswer, CloudError> {
        let query = [
            ("AutoScalingGroupName", set),
            ("MaxRecords", ACTIVITIES_MAX),
        ];
        let answer = self
            .call_api(
                Call::AwsActivities,
                SCALING_API,
                "DescribeScalingActivities",
                &query,
            )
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
            Some(reason) => shortage(&reason).unwrap_or(StartAnswer::Failed(reason)),
        })
    }

    /// Deletes machines of a scale set and shrinks the set, so that they are not replaced.
    pub(super) async fn terminate_in_set(
        &self,
        set: &str,
        ids: &[&str],
    ) -> Result<Answer, CloudError> {
        let _guard = self.resize_lock.lock().await;
        let (call, mut query) = if let [id] = ids {
            (Call::AwsDeleteOne, vec![("InstanceId".to_owned(), *id)])
        } else {
            let mut query = numbered("InstanceIds.member", ids);
            query.push(("AutoScalingGroupName".to_owned(), set));
            (Call::AwsDeleteMany, query)
        };
        query.push(("ShouldDecrementDesiredCapacity".to_owned(), "true"));
        let action = "TerminateInstanceInAutoScalingGroup";
        self.call_api(call, SCALING_API, action, &query).await
    }
}
