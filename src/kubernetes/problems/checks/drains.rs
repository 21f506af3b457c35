//! What a drained node has not saved. `kubectl drain` waits only for pods, and does not say why.

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kagero_records::claim_backups::{ClaimBackups, interval_of};
use kagero_records::losses::CLOSING_BACKUP;
use kagero_records::problems::Reason;
use kagero_resource::ObjectKey;
use kagero_resource::cache::claim_phase::Phase;
use kagero_resource::cache::drain::is_drained;
use kagero_resource::cache::nodes::{is_ready, join_token};
use kagero_resource::cache::pods::{is_active, is_terminating};
use kagero_resource::cache::storage::{
    annotation, class_of, folder_node, follows_pods, phase, pods_using_claim, volume_name,
};

use super::claims::Check;
use crate::evidence::last_warning;
use crate::finding::{Finding, minutes};

impl Check<'_> {
    pub(super) fn drained(&self) -> Option<Finding> {
        let (facts, claim) = (self.findings.facts, self.claim);
        let cache = &facts.cache;
        let volume = cache.get::<PersistentVolume>(&ObjectKey::new("", volume_name(claim)?))?;
        let name = folder_node(volume)?;
        let node = cache.get::<Node>(&ObjectKey::new("", name));
        let node = node.filter(|node| is_drained(node))?;
        let own_phase = Phase::of(claim, Some(volume));
        let class = class_of(cache, claim).map(|class| &**class);
        let is_saved_for_moves = follows_pods(claim, class, volume)
            && facts.store.is_some()
            && join_token(node).is_none();
        let is_to_be_saved = interval_of(&claim.metadata).is_some()
            || is_saved_for_moves
            || own_phase.move_id().is_some();
        let pods = || pods_using_claim(cache, self.key);
        if !is_to_be_saved
            || phase(claim) != "Bound"
            || own_phase.is_between_folders()
            || pods().any(|pod| is_active(pod))
        {
            return None;
        }
        let staying = pods().find(|pod| is_terminating(pod));
        if staying.is_none() && annotation(&claim.metadata, CLOSING_BACKUP).is_some() {
            return None;
        }
        let (failure, first_step) = if is_ready(node) {
            (self.saving_failure(&own_phase), "Leave the machine on")
        } else {
            (
                Some("its node is not ready".to_owned()),
                "Start the machine",
            )
        };
        let is_under_way = staying.is_some() && failure.is_none();
        let cause = failure.unwrap_or_else(|| "its last backup is not complete".to_owned());
        let vitals = facts.nodes.get(name).and_then(|it| it.as_ref().ok());
        let (cause, way_on) = match staying.and_then(|pod| pod.metadata.name.as_deref()) {
            Some(pod) => (
                format!("the drain waits for pod {pod}: {cause}"),
                format!(
                    "To go on without that backup: `kubectl delete -n {} pod {pod} --force`",
                    self.key.namespace
                ),
            ),
            None if vitals.is_some_and(|it| it.settings.is_none()) => (
                format!("node {name} runs an earlier release, which tells of no last backup"),
                "Upgrade it, or make that backup with `kagero backup save`".to_owned(),
            ),
            None => (cause, "To try again now: `kagero backup save`".to_owned()),
        };
        let what = format!("is not saved, and its machine {name} is drained");
        let finding = self
            .about(Reason::VolumeNotSaved, &what)
            .cause(cause)
            .remedy(format!(
                "{first_step}, and fix any failure. To give up the drain: `kubectl uncordon {name}`. {way_on}"
            ));
        // Without a pod, `kubectl drain` has ended already.
        Some(finding.patience(if is_under_way {
            minutes(1)
        } else {
            SignedDuration::ZERO
        }))
    }

    fn saving_failure(&self, phase: &Phase) -> Option<String> {
        let facts = self.findings.facts;
        // A move's id is its time.
        let of_move = phase.move_id().and_then(|id| {
            let event = last_warning(facts, self.object, &["VolumeNotSaved"])?;
            (event.time.as_second().unsigned_abs() >= id).then_some(event.message)
        });
        of_move
            .or_else(|| Some(ClaimBackups::of(&facts.view, self.key).failure?.message))
            .or_else(|| facts.store.clone()?.err())
    }
}
