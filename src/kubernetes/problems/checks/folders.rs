//! The folders of claims: lost writes, and folders that are outdated, cannot move, or belong to no volume.

use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kagero_records::claim_backups::ClaimBackups;
use kagero_records::losses::{LOST_WRITES, Loss};
use kagero_records::problems::{Object, Reason};
use kagero_resource::ObjectKey;
use kagero_resource::cache::nodes::join_token;
use kagero_resource::cache::storage::{
    FOLLOW_PODS, FOUND_FOR, USE_FOLDER, annotation, asks_to_follow, bound_volume, class_of,
    folder_name_of, folder_node, follows_pods,
};

use super::claims::Check;
use crate::finding::{Finding, Findings, minutes, object_of};
use crate::words::kubectl;

/// The patch with which a released volume goes, and its folder too.
const ERASE: &str = r#"{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}"#;

impl Check<'_> {
    pub(super) fn outdated(&self) -> Option<Finding> {
        let question = self.findings.facts.outdated.get(self.key)?;
        let finding = self
            .about(Reason::VolumeOutdated, "is older than its backup")
            .cause("the store has a backup that its folder has not made, so the folder adds none and gets no new pod")
            .remedy(question);
        Some(finding.critical())
    }

    pub(super) fn loss(&self) -> Option<Finding> {
        let Loss {
            node, after, until, ..
        } = Loss::of(&self.claim.metadata)?;
        let writes = after.map_or_else(
            || "any of its data".to_owned(),
            |after| format!("the writes after {after:.0}"),
        );
        let ObjectKey { namespace, name } = self.key;
        let finding = self
            .about(Reason::WritesLost, "may have lost writes")
            .cause(format!(
                "its folder on node {node} was given up or found rolled back at {until:.0}, so it may lack {writes}"
            ))
            .remedy(format!(
                "if a lost disk returns, `kubectl get pv` lists the folder as found. To accept the loss: `kubectl -n \
                 {namespace} annotate pvc {name} {LOST_WRITES}-`"
            ));
        Some(finding.since(Some(until)).critical())
    }

    pub(super) fn following(&self) -> Option<Finding> {
        let (facts, claim) = (self.findings.facts, self.claim);
        let class = class_of(&facts.cache, claim).map(|class| &**class);
        let volume = bound_volume(&facts.cache, self.key)?;
        let spec = volume.spec.as_ref()?;
        // Other volumes are not on a machine.
        if !asks_to_follow(claim, class) || spec.local.is_none() && spec.host_path.is_none() {
            return None;
        }
        let name = folder_node(volume).unwrap_or_default();
        let node = facts.cache.get::<Node>(&ObjectKey::new("", name));
        let mut because = None;
        let (cause, remedy) = if !follows_pods(claim, class, volume) {
            let cause = "the provisioner of `local-path` has not made its volume for it";
            (cause.to_owned(), "copy its data to a claim of that class")
        } else if node.is_some_and(|node| join_token(node).is_some()) {
            let cause = format!("its node {name} is a worker");
            (cause, "keep its pods on nodes with the secret")
        } else if facts.store.is_none() {
            let cause = "the cluster has no object store".to_owned();
            (cause, "give every node the setting `snapshots`")
        } else {
            let failure = ClaimBackups::of(&facts.view, self.key).failure?;
            because = self
                .findings
                .find(self.object, Reason::BackupFailing)
                .or_else(|| self.paused_by())
                .or_else(|| self.failing_store());
            let cause = format!("node {name} cannot save it: {}", failure.message);
            (cause, "fix that cause")
        };
        let finding = self
            .about(Reason::VolumeCannotFollow, "cannot follow its pods")
            .cause(cause)
            .remedy(format!(
                "{remedy}, or give the claim the annotation `{FOLLOW_PODS}: \"false\"`"
            ));
        Some(finding.patience(minutes(1)).because(because))
    }
}

/// The pods go on with an empty path, so nothing else shows this loss.
pub(super) fn lost_paths(findings: &mut Findings<'_>) {
    for (object, cause) in &findings.facts.lost_paths {
        let summary = format!("{object} has lost the data in a host path");
        let finding = Finding::new(object.clone(), Reason::WritesLost, summary)
            .cause(cause)
            .remedy(format!(
                "bring that disk back, or copy the files by hand. To accept the loss: `kagero backup restore -n {} \
                 --allow-empty-volumes`",
                object.namespace
            ));
        findings.add(None, finding.critical());
    }
}

/// A found folder may have writes that its claim lacks, and it takes room.
pub(super) fn found(findings: &Findings<'_>, volume: &PersistentVolume) -> Option<Finding> {
    annotation(&volume.metadata, FOUND_FOR)
        .filter(|_| volume.metadata.deletion_timestamp.is_none())?;
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    let (namespace, name) = (claim.namespace.as_deref()?, claim.name.as_deref()?);
    let (object, folder) = (object_of(volume), folder_name_of(volume)?);
    let summary = format!("A folder of {namespace}/{name} belongs to no volume");
    let claim = Object::new("PersistentVolumeClaim", namespace, name);
    let finding = Finding::new(object.clone(), Reason::FolderFound, summary)
        .cause(format!(
            "node {} has {folder}, with data that may be nowhere else",
            folder_node(volume)?
        ))
        .remedy(format!(
            "to use it: `kubectl -n {namespace} annotate --overwrite pvc {name} {USE_FOLDER}={folder}`. To erase it and \
             free its room: `kubectl patch pv {} -p '{ERASE}'`. To leave it on the disk and end this: {}",
            object.name,
            kubectl("delete", &object)
        ))
        // The cluster gives many a folder back by itself.
        .patience(minutes(5));
    Some(finding.because(findings.find(&claim, Reason::ClaimWithoutData)))
}
