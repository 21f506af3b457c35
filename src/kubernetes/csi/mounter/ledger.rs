//! [`Ledger`]: all that may be mounted on this machine. It is on the disk, because a driver must hear of the end of
//! each mount, also after a reboot and for a pod that was deleted meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use super::volume::Volume;
use super::{Need, RETRIES, Retry};
use crate::calls::Driver;
use crate::orders::VolumeOrder;

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// By unique name.
    pub(super) volumes: BTreeMap<String, Volume>,
    /// Grows with each change of what is stored.
    version: u64,
    saved: u64,
    saving: Option<u64>,
    /// Why an earlier process's ledger cannot be read. Anything may then be mounted, and this one stays empty.
    read_error: Option<String>,
    write_error: Option<String>,
    retry: Retry,
}

impl Ledger {
    pub(super) fn read(stored: Result<Option<Vec<u8>>, String>) -> Self {
        let decode =
            |json: Vec<u8>| serde_json::from_slice(&json).map_err(|error| error.to_string());
        match stored.and_then(|json| json.map(decode).transpose()) {
            Ok(volumes) => Self {
                volumes: volumes.unwrap_or_default(),
                ..Self::default()
            },
            Err(why) => Self {
                read_error: Some(format!(
                    "the node cannot read which volumes it has mounted: {why}. Remove storage-drivers.json from its data \
                     directory, and reboot the machine"
                )),
                ..Self::default()
            },
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.volumes.is_empty() && self.saved == self.version
    }

    /// Whether a volume that is absent is certainly not mounted.
    pub(super) fn is_whole(&self) -> bool {
        self.read_error.is_none()
    }

    pub(super) fn error(&self) -> Option<&str> {
        self.read_error.as_deref().or(self.write_error.as_deref())
    }

    /// The version on the disk.
    pub(super) fn saved(&self) -> u64 {
        self.saved
    }

    /// Records the mounts that the pods want and the leader allows.
    pub(super) fn admit(
        &mut self,
        name: &str,
        order: &VolumeOrder,
        (driver, root): (&Driver, &str),
        need_of: &dyn Fn(&str) -> Need,
    ) {
        let (Ok(access), Ok(_), true) = (&order.access, &order.setup, self.is_whole()) else {
            return;
        };
        for uid in order.pods.keys().filter(|uid| need_of(uid).wants) {
            let volume = self
                .volumes
                .entry(name.to_owned())
                .or_insert_with(|| Volume::new(order, access, driver, root));
            if volume.admit(uid, need_of(uid), (order, access), root, self.version + 1) {
                self.version += 1;
            }
        }
    }

    /// Changes a volume, and forgets it once nothing of it can be mounted.
    pub(super) fn change(&mut self, name: &str, change: impl FnOnce(&mut Volume)) {
        let Some(volume) = self.volumes.get_mut(name) else {
            return;
        };
        let pod_count = volume.pods().count();
        change(volume);
        if volume.is_gone() {
            self.volumes.remove(name);
            self.version += 1;
        } else if volume.pods().count() != pod_count {
            self.version += 1;
        }
    }

    /// The content to write now.
    pub(super) fn due(&mut self, now: Duration) -> Option<Vec<u8>> {
        (self.saved < self.version && self.saving.is_none() && self.retry.at <= now).then(|| {
            self.saving = Some(self.version);
            serde_json::to_vec(&self.volumes).expect("texts and numbers can be serialised")
        })
    }

    pub(super) fn on_saved(&mut self, result: Result<(), String>, now: Duration) {
        let version = self.saving.take().expect("only a begun write ends");
        self.write_error = result
            .err()
            .map(|why| format!("the node cannot record its mounts: {why}"));
        if self.write_error.is_some() {
            self.retry.postpone(RETRIES, now);
        } else {
            (self.saved, self.retry) = (version, Retry::default());
        }
    }
}
