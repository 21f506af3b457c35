//! [`Pods`]: whether a tenant's pods are ready, and why not.

use std::time::Duration;

use kagero_resource::Status;
use serde_json::Value;

use crate::objects::{Objects, PODS};
use crate::template::{MEMBER_LABEL, REVISION_LABEL, member_name};
use crate::{is_deleted, is_ready, items, text};

pub const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Waiting does not fix these.
const FAILURES: [&str; 3] = ["CrashLoopBackOff", "InvalidImageName", "RunContainerError"];
/// These may pass while a pushed image spreads. For other images, they mostly mean a wrong name.
const PULL_FAILURES: [&str; 2] = ["ImagePullBackOff", "ErrImagePull"];

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    Done,
    Waiting(String),
    Failed(String),
}

pub struct Pods(pub Vec<Value>);

impl Pods {
    pub async fn read(own: &Objects<'_>) -> Result<Self, Status> {
        own.list(PODS).await.map(Self)
    }

    /// The pods that were made from this template, and are neither being deleted nor evicted.
    pub fn of<'a>(&'a self, template: &'a Value) -> impl Iterator<Item = &'a Value> {
        self.0.iter().filter(|pod| {
            pod["metadata"]["labels"][REVISION_LABEL]
                == template["metadata"]["labels"][REVISION_LABEL]
                && pod["metadata"]["deletionTimestamp"].is_null()
                && (pod["status"]["phase"] != "Failed" || pod["spec"]["restartPolicy"] == "Never")
        })
    }

    pub fn is_ready(&self, template: &Value) -> bool {
        self.of(template).any(is_ready)
    }

    /// The pods of a member, whatever template they were made from.
    pub fn of_member(&self, index: usize) -> impl Iterator<Item = &Value> {
        let name = member_name(index);
        let pods = self.0.iter();
        pods.filter(move |it| it["metadata"]["labels"][MEMBER_LABEL] == name)
    }

    /// Whether one of them is ready, and stays.
    pub fn serves(&self, index: usize) -> bool {
        self.of_member(index)
            .any(|it| is_ready(it) && !is_deleted(it))
    }

    /// The worst progress among the `count` pods that the templates shall have together.
    pub fn progress(&self, templates: &[&Value], count: usize) -> Progress {
        let pods: Vec<_> = templates.iter().flat_map(|it| self.of(it)).collect();
        let missing = (pods.len() < count)
            .then(|| Progress::Waiting(format!("{} of {count} pods exist", pods.len())));
        pods.into_iter()
            .map(progress)
            .chain(missing)
            .max()
            .unwrap_or(Progress::Done)
    }
}

fn progress(pod: &Value) -> Progress {
    let (name, status) = (text(&pod["metadata"]["name"]), &pod["status"]);
    let must_end = pod["spec"]["restartPolicy"] == "Never";
    if (must_end && status["phase"] == "Succeeded") || (!must_end && is_ready(pod)) {
        return Progress::Done;
    }
    let container = &status["containerStatuses"][0];
    let waiting = &container["state"]["waiting"];
    let states = [
        &container["state"]["terminated"],
        &container["lastState"]["terminated"],
        waiting,
    ];
    let unscheduled = items(&status["conditions"])
        .iter()
        .filter(|it| it["type"] == "PodScheduled");
    let mut words = states
        .into_iter()
        .chain(unscheduled)
        .flat_map(|it| [&it["message"], &it["reason"]]);
    let cause = words
        .find(|it| !text(it).is_empty())
        .map_or("it is not ready", text);
    let cause = format!("pod {name}: {}", cause.trim());
    let reason = text(&waiting["reason"]);
    let is_pushed = text(&pod["spec"]["containers"][0]["image"]).starts_with("kagero.internal/");
    let has_no_image = !is_pushed && PULL_FAILURES.contains(&reason);
    if status["phase"] == "Failed" || FAILURES.contains(&reason) || has_no_image {
        Progress::Failed(cause)
    } else {
        Progress::Waiting(cause)
    }
}
