//! The leader's metrics about each claim's backups. They are read from the state at each scrape.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kagero_records::claim_backups::ClaimBackups;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_store::View;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts, Registry};
use tokio::sync::watch;

use super::risks::{gets_backups, saved_until};
use crate::folders::state::claim_key;
use crate::moves::read_object;

const GAUGES: [(&str, &str); 4] = [
    (
        "kagero_volume_backup_timestamp_seconds",
        "The moment until which the claim's newest usable backup has its writes; 0 without one",
    ),
    (
        "kagero_volume_backup_verified_timestamp_seconds",
        "When a backup of the claim was last read back; 0 if never",
    ),
    (
        "kagero_volume_backup_failing",
        "1 if the last attempt to back up the claim has failed",
    ),
    (
        "kagero_volume_backups_damaged",
        "The claim's backups that cannot be restored",
    ),
];

/// Registers the metrics; fails if the registry has them already.
pub fn register(
    registry: &Registry,
    cluster_view: watch::Receiver<Option<ClusterView>>,
) -> prometheus::Result<()> {
    let described = gauges();
    registry.register(Box::new(BackupMetrics {
        cluster_view,
        described,
    }))
}

struct BackupMetrics {
    cluster_view: watch::Receiver<Option<ClusterView>>,
    /// These stay empty, because scrapes may run at once.
    described: [IntGaugeVec; 4],
}

impl Collector for BackupMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.described.iter().flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let view = self
            .cluster_view
            .view_if(|state| state.soft_state.is_leading);
        view.as_ref().map_or_default(measure)
    }
}

fn gauges() -> [IntGaugeVec; 4] {
    GAUGES.map(|(name, help)| {
        // The labels of `kubelet_volume_stats_*`.
        IntGaugeVec::new(
            Opts::new(name, help),
            &["namespace", "persistentvolumeclaim"],
        )
        .expect("the names are valid")
    })
}

fn measure(view: &View) -> Vec<MetricFamily> {
    let gauges = gauges();
    for record in ClaimBackups::all(view) {
        let claim = read_object::<PersistentVolumeClaim>(view, &claim_key(&record.key()));
        let Some(claim) = claim.filter(|claim| gets_backups(view, claim)) else {
            continue;
        };
        let values = [
            saved_until(view, &claim, &record).map_or(0, Timestamp::as_second),
            record.verified.map_or(0, Timestamp::as_second),
            record.failure.is_some().into(),
            record.damaged.len() as i64,
        ];
        for (gauge, value) in gauges.iter().zip(values) {
            gauge
                .with_label_values(&[record.namespace.as_str(), record.claim.as_str()])
                .set(value);
        }
    }
    gauges.iter().flat_map(Collector::collect).collect()
}
