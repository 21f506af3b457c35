//! The methods of [`World`] for the machines that belong to the cluster, and for the pods that write to their disks.

use std::cell::RefMut;
use std::ops::Range;

use super::{TWIN, World};
use crate::checkers::volume_data::VolumeDataChecker;
use crate::world::edges::{MOUNTS, VolumeWrite, VolumeWriter};

/// What the pods of the twin write. It is older than all that the cluster's pods write, so none of those may find it.
pub const TWINS_NUMBER: u64 = 1;

/// Something that happened to the data of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeEvent {
    /// A pod on this machine read the data, and replaced it.
    Written(String, VolumeWrite),
    /// The operator has given up the data of this claim.
    GivenUp(String),
    /// This claim may go back to a backup with one of these numbers.
    MayGoBack(String, Range<u64>),
    /// This claim may go back, but not behind its newest whole backup.
    MayFallBack(String),
    /// The operator has chosen the data with this number for this claim.
    Chosen(String, u64),
}

impl World {
    /// Names of the machines that belong to the cluster, in order. Such a machine may be off.
    pub fn machines_in_service(&self) -> Vec<String> {
        self.inner.in_service.borrow().iter().cloned().collect()
    }

    /// Names of the other machines, in order.
    pub fn spare_machines(&self) -> Vec<String> {
        let in_service = self.inner.in_service.borrow();
        let spare = self.machines().filter(|name| !in_service.contains(*name));
        spare.map(str::to_owned).collect()
    }

    /// Counts a machine as part of the cluster. This does not start the machine.
    pub fn put_into_service(&self, name: &str) {
        self.inner.in_service.borrow_mut().insert(name.to_owned());
    }

    /// Counts a machine as spare. This does not stop the machine.
    pub fn take_out_of_service(&self, name: &str) {
        self.inner.in_service.borrow_mut().remove(name);
    }

    /// The containers that write to a volume, each with its machine's name.
    pub fn volume_writers(&self) -> Vec<(&str, VolumeWriter)> {
        let mut writers = Vec::new();
        for (name, machine) in &self.inner.machines {
            machine.with(|contents| {
                let local = contents.writers.values();
                writers.extend(local.map(|writer| (name.as_str(), writer.clone())));
            });
        }
        writers
    }

    /// Lets each container that has a volume write the current time to it, in milliseconds. The driver calls this,
    /// because containers run also while their node's process does not.
    pub(crate) fn let_pods_write(&self) {
        let number = self.elapsed().as_millis() as u64;
        for (name, writer) in self.volume_writers() {
            let killed = self.machine(name).run_fence(self.elapsed());
            if killed > 0 {
                self.count("volumes: a writer killed by the fence", killed);
            }
            if self
                .machine(name)
                .with(|contents| contents.frozen_pods.contains(&writer.pod.uid))
            {
                continue;
            }
            let write = if writer.folder.starts_with(MOUNTS) {
                self.disks().write(name, writer, number)
            } else {
                self.machine(name).folders().write(writer, number)
            };
            let event = VolumeEvent::Written(name.to_owned(), write);
            self.inner.volume_events.borrow_mut().push(event);
        }
        let twin = self.machine(TWIN);
        for writer in twin.with(|contents| contents.writers.clone()).into_values() {
            twin.folders().write(writer, TWINS_NUMBER);
        }
    }

    /// Tells the checkers that the operator accepts the loss of a claim's data.
    pub fn give_up_data(&self, claim: &str) {
        let event = VolumeEvent::GivenUp(claim.to_owned());
        self.inner.volume_events.borrow_mut().push(event);
    }

    /// Tells the checkers to which numbers a claim's data may go back from now on.
    pub fn allow_backups(&self, claim: &str, numbers: Range<u64>) {
        let event = VolumeEvent::MayGoBack(claim.to_owned(), numbers);
        self.inner.volume_events.borrow_mut().push(event);
    }

    /// Tells the checkers that a claim may lose its folder from now on, but none of its whole backups.
    pub fn allow_newest_copy(&self, claim: &str) {
        let event = VolumeEvent::MayFallBack(claim.to_owned());
        self.inner.volume_events.borrow_mut().push(event);
    }

    /// Tells the checkers that a claim may go back to exactly this number from now on, whatever else there is.
    pub fn choose_data(&self, claim: &str, number: u64) {
        let event = VolumeEvent::Chosen(claim.to_owned(), number);
        self.inner.volume_events.borrow_mut().push(event);
    }

    /// What was written to each claim, and what of that is lost.
    pub(crate) fn volume_data(&self) -> RefMut<'_, VolumeDataChecker> {
        self.inner.volume_data.borrow_mut()
    }

    /// Takes what has happened to the data of claims since the last call.
    pub(crate) fn take_volume_events(&self) -> Vec<VolumeEvent> {
        self.inner.volume_events.take()
    }
}
