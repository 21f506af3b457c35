//! Has the disks of storage drivers detached from machines that the cloud has stopped (`src/docs/drivers.md`).

use std::collections::BTreeMap;

use actix::prelude::*;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kagero_csi::attachment::Attachment;
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::{Cache, ObjectKey, Request};

use super::MachineKeeper;

/// The writes that wait for a machine's death, by its machine id and boot id.
type Waiting = BTreeMap<(String, String), Vec<Request>>;

/// Only attachments that are leaving before the cloud is asked: a machine that starts again afterwards does not use them.
fn waiting_for_death(cache: &Cache) -> Waiting {
    let mut waiting = Waiting::new();
    for attachment in Attachment::all(cache).filter(|it| it.awaits_proof()) {
        let node = cache
            .get::<Node>(&ObjectKey::new("", attachment.node()))
            .filter(|node| !is_ready(node));
        if let Some(info) = node.and_then(|node| node.status.as_ref()?.node_info.as_ref()) {
            let machine = (info.machine_id.clone(), info.boot_id.clone());
            waiting
                .entry(machine)
                .or_default()
                .push(attachment.detach());
        }
    }
    waiting
}

impl MachineKeeper {
    /// Asks the cloud about the silent machines that hold a disk which must leave.
    pub(super) fn free_disks(&mut self, ctx: &mut Context<Self>) {
        let leading = self
            .leading
            .as_ref()
            .filter(|_| self.is_leading && !self.is_freeing_disks);
        let waiting = leading.map_or_default(|leading| waiting_for_death(&leading.cache));
        if waiting.is_empty() {
            return;
        }
        self.is_freeing_disks = true;
        let (cloud, leadership_id) = (self.deps.cloud.clone(), self.leadership_id);
        let asking = async move {
            let answers = waiting.into_iter().map(async |((machine_id, boot_id), writes)| {
                match cloud.instance_status(&machine_id, &boot_id).await {
                    Ok(status) if status.is_dead() => return writes,
                    Ok(_) => {}
                    Err(error) => tracing::warn!(%error, machine_id, "cannot tell whether a machine still uses its disks"),
                }
                Vec::new()
            });
            join_all(answers).await.concat()
        };
        ctx.spawn(asking.into_actor(self).map(move |writes, this, _| {
            this.is_freeing_disks = false;
            if this.leadership_id == leadership_id {
                this.write(writes);
            }
        }));
    }
}
