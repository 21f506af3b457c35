//! The writes that are acknowledged at the last moment before a fault, and the judgement of what each new epoch has lost.

use std::time::Duration;

use kagero_store::Revision;
use serde_json::json;

use super::Operator;
use crate::checkers::initial_states::{self, is_from_journal};
use crate::history::epochs::Origin;
use crate::run::scenarios::steps::leader;

pub(super) const WRITES_LOST: &str = "stops: writes lost in a power cut";
pub(super) const RESTORED_WHOLE: &str = "stops: restored without a loss";
pub(super) const SYNCED_KEPT: &str = "stops: a last, synced change met a power cut";
pub(super) const LEASE_WRITTEN: &str = "stops: Lease acknowledged";
pub(super) const FROM_JOURNAL: &str = "stops: went on from a journal";
pub(super) const FROM_SURVIVOR: &str = "stops: went on from a survivor";

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
/// The other clients neither read nor watch Secrets.
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
/// Several times what a write takes on the slowest working disk.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

impl Operator {
    /// Tries to write what causes no write to a disk.
    pub(super) async fn write_lease(&self) {
        if let Some(revision) = self.create(LEASES, "coordination.k8s.io/v1", "Lease").await {
            self.world
                .stops()
                .on_lease_acknowledged(self.world.elapsed(), revision);
            self.world.count(LEASE_WRITTEN, 1);
        }
    }

    /// Tries to write what must reach the disks. Returns its revision if it is acknowledged.
    pub(super) async fn write_change(&self) -> Option<Revision> {
        let revision = self.create(SECRETS, "v1", "Secret").await?;
        self.world
            .stops()
            .on_acknowledged(self.world.elapsed(), revision);
        Some(revision)
    }

    async fn create(&self, path: &str, api_version: &str, kind: &str) -> Option<Revision> {
        let world = &self.world;
        let name = format!("at-{}", world.elapsed().as_millis());
        let object =
            json!({ "apiVersion": api_version, "kind": kind, "metadata": { "name": name } });
        let api = world.client(&leader(world)?).with_timeout(WRITE_TIMEOUT);
        match api.post(path, &object).await {
            Ok(written) => written["metadata"]["resourceVersion"]
                .as_str()?
                .parse()
                .ok(),
            Err(error) => {
                world.trace_line(&format!("the operator cannot write a {kind}: {error}"));
                None
            }
        }
    }

    /// Checks which writes the new epochs have lost. The final checks then do not miss these writes.
    pub(super) fn judge_new_epochs(&mut self) -> Result<(), String> {
        let (world, history) = (&self.world, self.world.applied_history());
        let bases = initial_states::bases_after(&history, self.judged_up_to);
        for (start, base) in bases.map_err(|error| error.to_string())? {
            let verdict = world.stops().check_epoch(base, start, self.power_cut);
            let lost_count = verdict.map_err(|error| error.to_string())?;
            let admitted = match &history.epoch_starts()[&start].origins[0] {
                Origin::Restore(record) => {
                    world.count(FROM_JOURNAL, u64::from(is_from_journal(record)));
                    &record.may_be_lost
                }
                Origin::Recovery(record) => {
                    world.count(FROM_SURVIVOR, 1);
                    &record.may_be_lost
                }
            };
            if lost_count > 0 && admitted.starts_with("nothing") {
                return Err(format!(
                    "{lost_count} writes after revision {base} are lost, but the record says {admitted:?}"
                ));
            }
            world.count(WRITES_LOST, lost_count);
            world.count(RESTORED_WHOLE, u64::from(self.power_cut.is_none()));
            world.acknowledged().allow_loss_between(base, start);
            self.judged_up_to = start;
        }
        Ok(())
    }
}
