//! Finds the PersistentVolumeClaims that the volumes of a pod refer to.

use k8s_openapi::api::core::v1::{Pod, Volume};

/// The reference from a pod's volume to a PersistentVolumeClaim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimReference {
    /// The claim's name.
    pub claim: String,
    /// Whether the claim is created for this pod and deleted with it.
    pub ephemeral: bool,
    /// Whether the pod may only read the volume.
    pub read_only: bool,
}

/// The claim that a pod's volume refers to; `None` if the volume does not use a claim.
pub fn claim_reference(pod_name: &str, volume: &Volume) -> Option<ClaimReference> {
    if let Some(source) = &volume.persistent_volume_claim {
        return Some(ClaimReference {
            claim: source.claim_name.clone(),
            ephemeral: false,
            read_only: source.read_only == Some(true),
        });
    }
    volume.ephemeral.as_ref().map(|_| ClaimReference {
        claim: format!("{pod_name}-{}", volume.name),
        ephemeral: true,
        read_only: false,
    })
}

/// The claims that a pod uses.
pub fn claims_of(pod: &Pod) -> impl Iterator<Item = ClaimReference> {
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let volumes = pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(move |volume| claim_reference(name, volume))
}
