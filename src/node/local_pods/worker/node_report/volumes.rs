//! [`VolumeMeter`] measures the file systems of the claims that running pods use.
//!
//! As with the kubelet, the figures are those of the whole file system. So a volume that is a plain folder has the
//! figures of its disk, and no files are counted.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{LocalBoxFuture, join_all};
use kagero_agent::{Assignment, Data};
use kagero_interfaces::runtime::stats::FileSystemStats;
use kagero_interfaces::volumes::{VolumeStore, run_blocking};
use kagero_resource::cache::storage::claim_reference;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// A volume is left out if its file server needs longer than this.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(2);

/// A claim in a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PodClaim {
    pub(super) namespace: String,
    pub(super) claim: String,
    pub(super) pod_uid: String,
    /// The name of the pod's volume.
    pub(super) volume: String,
}

/// A claim in a pod, and the figures of its file system.
pub(super) type ClaimStats = (PodClaim, FileSystemStats);

/// A storage driver's measurement. It begins when it is awaited.
pub(crate) type Measuring = LocalBoxFuture<'static, Option<FileSystemStats>>;
/// Given a pod's UID and a volume's name, returns the measurement if the volume is a driver's.
pub(super) type Gauges<'a> = &'a dyn Fn(&str, &str) -> Option<Measuring>;

/// A claim in a pod, and what tells where its files are.
pub(super) struct ClaimUse {
    claim: PodClaim,
    by_driver: Option<Measuring>,
    /// The PersistentVolume.
    volume: Arc<Data>,
    /// Where the volume is mounted, if it is on a file server.
    mount_point: PathBuf,
}

/// The claims that these pods use. Without a `store` the node has no volumes.
pub(super) fn claims_of<'a>(
    pods: impl Iterator<Item = &'a Assignment>,
    store: Option<&VolumeStore>,
    gauges: Gauges<'_>,
) -> Vec<ClaimUse> {
    let mut claims = Vec::new();
    for assignment in pods.filter(|assignment| !assignment.claims.is_empty()) {
        let (metadata, spec) = (&assignment.pod.metadata, &assignment.pod.spec);
        let volumes = spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        claims.extend(volumes.filter_map(|volume| {
            let claim = claim_reference(metadata.name.as_deref()?, volume)?.claim;
            let pod_uid = metadata.uid.clone()?;
            Some(ClaimUse {
                volume: Arc::clone(assignment.claims.get(&claim)?),
                mount_point: store?.path(&pod_uid, &volume.name),
                by_driver: gauges(&pod_uid, &volume.name),
                claim: PodClaim {
                    namespace: metadata.namespace.clone()?,
                    claim,
                    pod_uid,
                    volume: volume.name.clone(),
                },
            })
        }));
    }
    claims
}

impl ClaimUse {
    async fn measure(self) -> Option<FileSystemStats> {
        if let Some(measuring) = self.by_driver {
            return measuring.await;
        }
        let spec = self.volume.volume_spec()?;
        let folder = spec.local.map(|source| source.path);
        let folder = folder.or(spec.host_path.map(|source| source.path));
        let path = folder.map_or_else(|| self.mount_point.clone(), PathBuf::from);
        run_blocking(move || FileSystemStats::read(&path).ok()).await
    }
}

/// A claim's namespace and name.
type ClaimKey = (String, String);

/// Measures volumes. A file server that does not answer blocks one thread for each claim, however often it is asked.
#[derive(Default)]
pub(super) struct VolumeMeter {
    /// The claims whose measurement has exceeded [`MEASURE_TIMEOUT`], and has not ended.
    hanging: Rc<RefCell<BTreeSet<ClaimKey>>>,
}

impl VolumeMeter {
    /// Leaves out the volumes that cannot be measured, for example because their pod has just been removed.
    pub(super) async fn measure(&self, uses: Vec<ClaimUse>) -> Vec<ClaimStats> {
        let key = |claim: &PodClaim| (claim.namespace.clone(), claim.claim.clone());
        let claims: Vec<PodClaim> = uses.iter().map(|one| one.claim.clone()).collect();
        let by_key: BTreeMap<_, _> = uses.into_iter().map(|one| (key(&one.claim), one)).collect();
        let measuring = by_key
            .into_iter()
            .map(|(key, one)| self.measure_one(key, one));
        let measured: BTreeMap<_, _> = join_all(measuring).await.into_iter().flatten().collect();
        let with_stats = |claim| measured.get(&key(&claim)).map(|stats| (claim, *stats));
        claims.into_iter().filter_map(with_stats).collect()
    }

    async fn measure_one(
        &self,
        key: ClaimKey,
        claim: ClaimUse,
    ) -> Option<(ClaimKey, FileSystemStats)> {
        if self.hanging.borrow().contains(&key) {
            return None;
        }
        let (sender, stats) = oneshot::channel();
        let (hanging, measured_key) = (Rc::clone(&self.hanging), key.clone());
        kagero_interfaces::task::spawn(async move {
            let stats = claim.measure().await;
            hanging.borrow_mut().remove(&measured_key);
            // An error means that the measurement came too late.
            let _ = sender.send(stats);
        });
        let Ok(stats) = timeout(MEASURE_TIMEOUT, stats).await else {
            self.hanging.borrow_mut().insert(key);
            return None;
        };
        Some((key, stats.ok()??))
    }
}
