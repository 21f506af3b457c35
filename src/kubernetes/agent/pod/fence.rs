//! A pod whose volume may fail over runs only under that volume's lease (`src/docs/failover.md`).
//!
//! The lease arrives with the volume, so no pod can start without knowing of it. Each grant of the leader renews it,
//! unless the leader has withdrawn one of the pod's volumes.

use std::time::Duration;

use k8s_openapi::api::core::v1::PodCondition;
use kagero_records::volume_leases::{FENCED, GRANT_LENGTH, NOT_FENCED, VolumeLease};
use kagero_resource::cache::storage::claims_of;

use super::PodState;

/// Whether the runtime would stop pods without the node's process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Enforcement {
    /// Never. Leases are ignored, because there can be no failover.
    #[default]
    Unsupported,
    Working,
    /// Not at present, for this reason.
    Failing(String),
}

/// A pod's lease for its volumes.
#[derive(Debug, Default)]
pub(crate) struct PodFence {
    /// When it ends; `None` before the first grant.
    pub(crate) until: Option<Duration>,
    /// The ids of the volumes' leases that `until` respects.
    ids: Vec<String>,
    enforcement: Enforcement,
}

impl PodFence {
    /// Writes the node's answer into the pod's condition.
    pub(crate) fn answer(&self, condition: &mut PodCondition) {
        let (reason, message) = match &self.enforcement {
            Enforcement::Working => (FENCED, self.ids.join(" ")),
            Enforcement::Failing(why) => (NOT_FENCED, format!("its fence fails: {why}")),
            Enforcement::Unsupported => (
                NOT_FENCED,
                "that needs the runtime `kagero` or `process`".to_owned(),
            ),
        };
        condition.reason = Some(reason.to_owned());
        condition.message = Some(message).filter(|message| !message.is_empty());
    }
}

impl PodState {
    fn volume_leases(&self) -> impl Iterator<Item = VolumeLease> {
        let volumes = self
            .desired
            .iter()
            .flat_map(|wanted| wanted.claims.values());
        volumes.filter_map(|volume| volume.volume_lease())
    }

    /// The shortest lease of its storage drivers' disks.
    fn disk_lease_seconds(&self) -> Option<u32> {
        self.driver_volumes.as_ref()?.lease_seconds
    }

    /// Whether the leader wants the pod, and lets it have all its volumes.
    fn has_all_volumes(&self) -> bool {
        let is_recalled = self
            .driver_volumes
            .as_ref()
            .is_some_and(|it| it.is_recalled);
        !is_recalled
            && self.desired.as_ref().is_some_and(|wanted| {
                claims_of(&wanted.pod).all(|used| wanted.claims.contains_key(&used.claim))
            })
    }

    /// Follows the volumes, which may have got or lost their leases.
    pub(crate) fn update_fence(&mut self, enforcement: &Enforcement) {
        if self.volume_leases().next().is_some() || self.disk_lease_seconds().is_some() {
            self.fence.get_or_insert_default();
        } else if self.fence.is_some() && self.has_all_volumes() {
            self.fence = None;
        }
        if let Some(fence) = &mut self.fence {
            fence.enforcement.clone_from(enforcement);
        }
    }

    /// Renews the lease by a grant that ends at `grant_end`. Without `may_confirm`, the answer stays as it is.
    pub(crate) fn renew_fence(&mut self, grant_end: Duration, may_confirm: bool) {
        let leases: Vec<VolumeLease> = self.volume_leases().collect();
        if let Some(seconds) = leases
            .iter()
            .map(|lease| lease.seconds)
            .chain(self.disk_lease_seconds())
            .min()
            && self.has_all_volumes()
        {
            let fence = self.fence.get_or_insert_default();
            let length = Duration::from_secs(seconds.into());
            fence.until = Some(grant_end.saturating_sub(GRANT_LENGTH) + length);
            if may_confirm {
                fence.ids = leases.into_iter().map(|lease| lease.id).collect();
            }
        }
    }

    /// When the pod must be killed.
    pub(crate) fn fence_deadline(&self) -> Option<Duration> {
        self.fence.as_ref()?.until
    }

    /// The time from which nothing of the pod may start.
    pub(super) fn fence_start_deadline(&self) -> Duration {
        let has_disk_lease = self.disk_lease_seconds().is_some();
        match &self.fence {
            // The leader counts on a disk's lease without asking again.
            None if has_disk_lease => Duration::ZERO,
            Some(fence) if has_disk_lease && fence.enforcement != Enforcement::Working => {
                Duration::ZERO
            }
            Some(fence) if fence.enforcement != Enforcement::Unsupported => {
                fence.until.unwrap_or_default()
            }
            _ => Duration::MAX,
        }
    }
}
