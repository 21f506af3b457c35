//! Waits until the claims of a restore have their data, and says why one does not get it.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Event, Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::volumes::local_path::takes_volumes;
use kagero_control::volumes::refill::{former_nodes, origin};
use kagero_records::claim_backups::{Backup, ClaimBackups};
use kagero_records::claim_requests::OVERTAKEN;
use kagero_replica::task_budget::spend;
use kagero_resource::Status;
use kagero_resource::cache::claim_phase::{FillAhead, Phase, Progress};
use kagero_resource::cache::nodes::{is_ready, join_token};
use kagero_resource::cache::pods::is_active;
use kagero_resource::cache::storage::{SELECTED_NODE, annotation, claims_of, folder_node, phase};
use kagero_store::View;
use serde_json::{Value, json};
use tokio::task::consume_budget;
use tokio::time::{Instant, sleep};

use super::depot::ClaimId;
use super::refill::{Refill, conclude};
use super::restore::ordinal_in;
use super::service::failed;
use super::source::{Source, decide, volume_of};
use super::{RestoreReport, WRITER};
use crate::folders::state::{claim_key, key_of, volume_key};
use crate::moves::read_object;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a node may keep failing to fill a claim. It tries several times meanwhile.
const FAILURE_TIME_MAX: Duration = Duration::from_secs(30);
/// How long controllers may take to create a claim's pod, and the scheduler to choose its node.
const PLACEMENT_TIME_MAX: Duration = Duration::from_secs(30);
/// How long nothing may happen at all. Pods may take minutes to stop.
const STALL_TIME_MAX: Duration = Duration::from_secs(600);
/// How long a node may take to begin to fill a folder ahead. Release c41cf81e never does.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);
/// The reasons of the Events that say how far a claim is.
const STEPS: [&str; 4] = [
    "VolumeRefilling",
    "VolumeRestoring",
    "RestoreFailed",
    "ProvisioningFailed",
];

/// A claim that is to get a backup's data.
pub(super) struct Awaited {
    claim: ClaimId,
    backup: Backup,
    /// The last line about it.
    step: String,
    first_failure: Option<Instant>,
}

impl Awaited {
    pub(super) fn new(claim: &PersistentVolumeClaim, backup: Backup) -> Self {
        Self {
            claim: ClaimId::of(&claim.metadata),
            backup,
            step: String::new(),
            first_failure: None,
        }
    }

    /// What the report says if the claim gets `used`.
    fn note(&self, used: &Backup) -> String {
        let note = format!("with its data of {}", used.time);
        if *used == self.backup {
            return note;
        }
        format!(
            "{note}, because the backup of {} is DAMAGED or gone",
            self.backup.time
        )
    }

    fn last_step(&self, view: &View) -> Option<Event> {
        let prefix = format!("events/{}.", self.claim.key());
        let mut events: Vec<_> = view.range(&prefix).collect();
        events.sort_by_key(|(_, stored)| stored.mod_revision);
        let events = events
            .iter()
            .rev()
            .filter_map(|(key, _)| read_object::<Event>(view, key));
        let own =
            events.filter(|event| event.involved_object.uid.as_ref() == Some(&self.claim.uid));
        // Those before the claim was last bound tell of an earlier folder.
        own.take_while(|event| event.reason.as_deref() != Some("ProvisioningSucceeded"))
            .find(|event| STEPS.contains(&event.reason.as_deref().unwrap_or_default()))
    }

    /// Whether a StatefulSet is going to create the claim's pod, once those before it are ready.
    async fn is_owed_a_pod(&self, view: &View) -> bool {
        let prefix = format!("statefulsets.apps/{}/", self.claim.namespace);
        for (key, stored) in view.range(&prefix) {
            spend(stored.value.len()).await;
            let set = read_object::<Value>(view, key).unwrap_or_default();
            let first = set["spec"]["ordinals"]["start"].as_u64().unwrap_or(0);
            let wanted = first..first + set["spec"]["replicas"].as_u64().unwrap_or(1);
            if ordinal_in(&set, &self.claim.name).is_some_and(|ordinal| wanted.contains(&ordinal)) {
                return true;
            }
        }
        false
    }

    /// The name of a pod that needs the claim.
    async fn consumer(&self, view: &View) -> Option<String> {
        let prefix = format!("pods/{}/", self.claim.namespace);
        for (key, stored) in view.range(&prefix) {
            spend(stored.value.len()).await;
            if let Some(pod) = read_object::<Pod>(view, key).filter(is_active)
                && claims_of(&pod).any(|used| used.claim == self.claim.name)
            {
                return pod.metadata.name;
            }
        }
        None
    }
}

impl Refill<'_> {
    /// Lets the node of a living volume fill the next folder beside it. Returns false if that node does not know how.
    pub(super) async fn fill_ahead(
        &self,
        volume: &PersistentVolume,
        backup: &Backup,
        generation: u64,
    ) -> Result<bool, String> {
        let write = async |phase: Phase| {
            let request = phase.volume_entry(volume).forced_request(&WRITER);
            let written = self.reporter.write(request).await;
            written.map(drop).map_err(|status| status.message)
        };
        if matches!(Phase::of_volume(volume), Phase::Leaving(_)) {
            return Err("it is moving to another node; repeat the restore after that".to_owned());
        }
        let (node, backup) = (folder_node(volume).unwrap_or_default(), backup.object());
        self.progress
            .tell(format!("node {node} fills a new folder from {backup}"));
        let order = FillAhead { backup, generation };
        write(Phase::FillingAhead(order.clone(), Progress::Ordered)).await?;
        let key = volume_key(volume.metadata.name.as_deref().unwrap_or_default());
        let start = Instant::now();
        let result = loop {
            sleep(POLL_INTERVAL).await;
            let view = self.depot.view().await.map_err(|error| error.to_string())?;
            let is_there = read_object::<Node>(&view, &format!("nodes//{node}"))
                .is_some_and(|node| is_ready(&node));
            let progress = match read_object(&view, &key).as_ref().map(Phase::of_volume) {
                Some(Phase::FillingAhead(own, progress)) if own == order => progress,
                _ => return Err(OVERTAKEN.to_owned()),
            };
            match progress {
                Progress::Filled => return Ok(true),
                Progress::Failed(why) => break Err(format!("node {node}: {why}")),
                _ if !is_there => break Err(format!("node {node} is not ready")),
                Progress::Ordered if start.elapsed() > ANSWER_TIME_MAX => break Ok(false),
                Progress::Ordered | Progress::Filling => {}
            }
        };
        write(Phase::Settled).await?;
        if result.is_ok() {
            self.progress.tell(format!(
                "node {node} may be of an earlier release, so the folder is filled after the pods have stopped"
            ));
        }
        result
    }

    /// Adds each of these claims to the report, when it has its data or cannot get it.
    pub(super) async fn await_data(
        &self,
        mut awaited: Vec<Awaited>,
        report: &mut RestoreReport,
    ) -> Result<(), Status> {
        let mut last_news = Instant::now();
        while !awaited.is_empty() {
            sleep(POLL_INTERVAL).await;
            let view = self.depot.view().await.map_err(failed)?;
            let quiet = last_news.elapsed();
            for mut one in std::mem::take(&mut awaited) {
                consume_budget().await;
                let (key, before) = (one.claim.key(), one.step.clone());
                if let Some(result) = self.check(&view, &mut one, quiet).await.transpose() {
                    last_news = Instant::now();
                    conclude(report, &key, result);
                    continue;
                }
                if one.step != before {
                    last_news = Instant::now();
                    self.progress.tell(format!("{key}: {}", one.step));
                }
                awaited.push(one);
            }
        }
        Ok(())
    }

    /// Chooses the node of a claim without a pod: its former one, which has suited its pods, or else the first member. So
    /// claims that were together stay together.
    async fn place(&self, view: &View, claim: &ObjectMeta) -> Result<String, String> {
        let mut candidates = Vec::new();
        for (key, stored) in view.range("nodes//") {
            spend(stored.value.len()).await;
            if let Some(node) = read_object::<Node>(view, key).filter(takes_volumes) {
                let is_former = node.metadata.name.as_deref() == former_nodes(claim).next();
                let taints = node
                    .spec
                    .iter()
                    .flat_map(|spec| spec.taints.iter().flatten());
                let rank = (!is_former, taints.count(), join_token(&node).is_some());
                candidates.extend(node.metadata.name.map(|name| (rank, name)));
            }
        }
        let chosen = candidates.into_iter().min();
        let (_, node) = chosen.ok_or("no node can take its data: see `kubectl get nodes`")?;
        let metadata = json!({"resourceVersion": claim.resource_version, "annotations": {SELECTED_NODE: node}});
        let patch =
            WRITER.patch::<PersistentVolumeClaim>(&key_of(claim), json!({"metadata": metadata}));
        match self.reporter.write(patch).await {
            // The next check sees what has changed.
            Ok(_)
            | Err(Status {
                code: 404 | 409, ..
            }) => Ok(node),
            Err(status) => Err(status.message),
        }
    }

    /// The claim's note for the report; `None` while it is worth waiting. No claim has had news for the time `quiet`.
    async fn check(
        &self,
        view: &View,
        one: &mut Awaited,
        quiet: Duration,
    ) -> Result<Option<String>, String> {
        if self.request.dry_run {
            return Ok(Some(one.note(&one.backup)));
        }
        let key = one.claim.key();
        let claim = read_object::<PersistentVolumeClaim>(view, &claim_key(&key));
        let claim = claim.filter(|claim| ClaimId::of(&claim.metadata) == one.claim);
        let claim = claim.ok_or("it was deleted during the restore")?;
        let volume = volume_of(view, &claim);
        let has_node = volume.is_some() || annotation(&claim.metadata, SELECTED_NODE).is_some();
        let source = decide(view, &claim, &ClaimBackups::of(view, &key));
        match (&source, volume.as_ref().and_then(origin)) {
            (Source::Volume, Some(used)) if phase(&claim) == "Bound" => {
                return Ok(Some(one.note(&used)));
            }
            (Source::Backup(_), _) if !has_node && quiet > PLACEMENT_TIME_MAX => {
                if let Some(pod) = one.consumer(view).await {
                    return Err(format!(
                        "it gets its data on the node of its pod, which has none: see `kubectl describe -n {} pod {pod}`",
                        key.namespace
                    ));
                }
                if !one.is_owed_a_pod(view).await {
                    let node = self.place(view, &claim.metadata).await?;
                    one.step = format!("no pod uses it, so it goes to node {node}");
                    return Ok(None);
                }
            }
            (Source::Backup(_) | Source::Arriving, _) => {}
            _ => {
                let other =
                    || "it has got another folder meanwhile: see `kubectl describe pvc`".to_owned();
                return Err(source.explain().unwrap_or_else(other));
            }
        }
        let event = one.last_step(view).unwrap_or_default();
        let is_failing = event.type_.as_deref() == Some("Warning");
        one.step = match event.message {
            Some(message) if has_node || is_failing => message,
            _ if has_node => format!("waiting for its data of {}", one.backup.time),
            _ => "waiting for a pod to choose its node".to_owned(),
        };
        let keeps_failing = is_failing
            && one.first_failure.get_or_insert_with(Instant::now).elapsed() > FAILURE_TIME_MAX;
        if keeps_failing || quiet > STALL_TIME_MAX {
            return Err(format!(
                "it has no data yet, and the cluster keeps trying. The last step: {}",
                one.step
            ));
        }
        Ok(None)
    }
}
