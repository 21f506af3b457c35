//! Prepares the operations that concern device plug-ins, before they are queued.
//!
//! That may take as long as a plug-in hangs, so it happens outside of the queue, where it holds up no other pod.

use std::collections::BTreeMap;
use std::rc::Rc;

use actix::prelude::*;
use kagero_agent::devices::{Attachments, Wish};
use kagero_agent::{Failure, Input, MountSource, Operation, VolumeContent};
use kagero_interfaces::devices::Devices;
use kagero_replica::tasks::spawn_task;

use super::super::operations::failed_outcome;
use super::{NodeAgent, QueuedOperation};

/// The agent's part in device plug-ins.
pub(super) struct DeviceStarts {
    devices: Rc<Devices>,
    /// For the queued starts of containers with devices, by ticket.
    attachments: BTreeMap<u64, Attachments>,
}

#[derive(Message)]
#[rtype(result = "()")]
struct Prepared(QueuedOperation, Result<Attachments, String>);

impl NodeAgent {
    /// Lets the agent give containers the devices of plug-ins.
    #[doc(hidden)]
    #[must_use]
    pub fn with_devices(self, devices: Option<Rc<Devices>>) -> Self {
        let devices = devices.map(|devices| DeviceStarts {
            devices,
            attachments: BTreeMap::new(),
        });
        Self { devices, ..self }
    }

    /// Frees the devices of pods that have ended.
    pub(super) fn follow_devices(&self) {
        if let Some(starts) = &self.devices {
            starts.devices.follow(&self.agent);
        }
    }

    /// What the start with this ticket needs beside its spec.
    pub(super) fn take_attachments(&mut self, ticket: u64) -> Option<Attachments> {
        self.devices.as_mut()?.attachments.remove(&ticket)
    }

    /// Queues an operation, at once unless it concerns a device plug-in.
    pub(super) fn prepare_and_queue(
        &mut self,
        mut queued: QueuedOperation,
        ctx: &mut Context<Self>,
    ) {
        let Some(DeviceStarts { devices, .. }) = &self.devices else {
            return self.queue_or_hold(queued);
        };
        let wish = match &queued.2 {
            Operation::StartContainer(spec) => self.agent.device_wish(&queued.1, &spec.name),
            _ => None,
        };
        if wish.is_none()
            && !host_paths(&mut queued.2)
                .iter()
                .any(|path| Devices::is_plugins_path(path))
        {
            return self.queue_or_hold(queued);
        }
        // The pod that this one replaces may have ended since the last tick.
        devices.follow(&self.agent);
        let (devices, me) = (Rc::clone(devices), ctx.address());
        spawn_task(ctx, async move {
            let outcome = prepare(&devices, wish, &mut queued.2).await;
            me.do_send(Prepared(queued, outcome));
        });
    }
}

async fn prepare(
    devices: &Rc<Devices>,
    wish: Option<Wish>,
    operation: &mut Operation,
) -> Result<Attachments, String> {
    for path in host_paths(operation) {
        devices.redirect(path).await?;
    }
    match (wish, operation) {
        (Some(wish), Operation::StartContainer(spec)) => devices.equip(&wish, spec).await,
        _ => Ok(Attachments::default()),
    }
}

fn host_paths(operation: &mut Operation) -> Vec<&mut String> {
    match operation {
        Operation::WriteVolumes { volumes, .. } => volumes
            .iter_mut()
            .filter_map(|volume| match &mut volume.content {
                VolumeContent::HostPath { path, .. } => Some(path),
                _ => None,
            })
            .collect(),
        Operation::StartContainer(spec) => spec
            .mounts
            .iter_mut()
            .filter_map(|mount| match &mut mount.source {
                MountSource::HostPath { path, .. } => Some(path),
                _ => None,
            })
            .collect(),
        _ => Vec::new(),
    }
}

impl Handler<Prepared> for NodeAgent {
    type Result = ();

    fn handle(&mut self, Prepared(queued, prepared): Prepared, ctx: &mut Self::Context) {
        match prepared {
            Ok(attachments) => {
                if let Some(starts) = self
                    .devices
                    .as_mut()
                    .filter(|_| attachments != Attachments::default())
                {
                    starts.attachments.insert(queued.0, attachments);
                }
                self.queue_or_hold(queued);
                self.start_queued(ctx);
            }
            Err(message) => {
                let (ticket, uid, _) = queued;
                tracing::info!(%uid, message, "a pod waits for a device plug-in");
                let outcome = failed_outcome(Failure::Other, &message);
                self.step(
                    Input::Performed {
                        ticket,
                        uid,
                        outcome,
                    },
                    ctx,
                );
            }
        }
    }
}
