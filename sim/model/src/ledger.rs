//! What only an observer knows: what clients were told, and what has become of it. No decision reads this.

use crate::bounds::Setting;
use crate::log::{End, Id, Log, MACHINES_MAX, Processes, Writes};
use crate::machine::{Fault, Machine};

/// How the last epoch began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Beginning {
    pub epoch: u8,
    pub writes: Writes,
    pub is_recovery: bool,
    /// Whether the operator was told that no change is lost.
    pub claims_all: bool,
}

/// What a decision could not know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Ignorance {
    #[default]
    None,
    /// A machine answered whose lost disk knew of later members, or of a later epoch, than all who answered.
    Forgotten,
    /// Also, a machine was silent.
    ForgottenAndSilent,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Ledger {
    pub acknowledged: Writes,
    /// The writes that a power cut must not undo.
    pub synced: Writes,
    /// The voters that have acknowledged the last synced entry, apart from outgoing ones and the `diskless`.
    keepers: Processes,
    /// The processes whose disks are lost.
    diskless: Processes,
    /// The acknowledged writes that the last epoch lacks.
    pub lost: Writes,
    pub last: Beginning,
    /// One bit for each epoch that has begun.
    epochs: u16,
    pub has_reused_epoch: bool,
    pub has_lost_power: bool,
    /// What each machine's lost disk knew.
    pub forgotten: [Option<End>; MACHINES_MAX],
    /// The worst of all epochs so far.
    pub ignorance: Ignorance,
}

impl Ledger {
    fn has_begun(&self, epoch: u8) -> bool {
        self.epochs & (1 << epoch) != 0
    }

    /// The latest members or epoch that a machine can tell of.
    pub fn known_to(&self, machine: &Machine) -> Option<End> {
        let backing = machine.disk.backing.filter(|it| self.has_begun(it.epoch));
        let members = machine
            .log()
            .map(|log| log.end)
            .max(machine.remembered.map(|(end, _)| end));
        members.max(backing.map(|it| End::start_of(it.epoch)))
    }

    pub fn on_commit(&mut self, log: Log, by: Processes, setting: Setting) {
        self.acknowledged |= log.writes;
        if log.end.epoch != self.last.epoch {
            self.lost |= log.writes & !self.last.writes;
        }
        // The manual's promise, so this must not ask the product.
        let is_small = log.config.voter_sets().any(|voters| voters.len() < 3);
        if setting == Setting::Always || (setting == Setting::Auto && is_small) {
            self.synced |= log.writes;
            self.set_keepers(by.among(log.config.voters));
        }
    }

    pub fn on_begin(&mut self, beginning: Beginning, ignorance: Ignorance) {
        self.lost = self.acknowledged & !beginning.writes;
        self.acknowledged &= beginning.writes;
        self.has_reused_epoch |= self.has_begun(beginning.epoch);
        self.epochs |= 1 << beginning.epoch;
        self.ignorance = self.ignorance.max(ignorance);
        self.last = beginning;
    }

    pub fn on_fault(&mut self, machine: &Machine, fault: Fault) {
        self.has_lost_power |= !matches!(fault, Fault::Crash | Fault::CleanStop);
        if fault == Fault::LostDisk {
            let backed = machine
                .disk
                .backing
                .map(|backing| End::start_of(backing.epoch));
            let forgotten = &mut self.forgotten[machine.id.machine()];
            *forgotten = machine
                .disk
                .record
                .map(|(end, _)| end)
                .max(backed)
                .max(*forgotten);
            let lives = Id::first_on(machine.id.machine()).0..=machine.id.0;
            self.diskless = self.diskless.with(lives.map(Id).collect());
            self.set_keepers(self.keepers);
        }
    }

    fn set_keepers(&mut self, keepers: Processes) {
        self.keepers = keepers.without(self.diskless);
        if self.keepers.is_empty() || self.synced == 0 {
            (self.keepers, self.synced) = (Processes::default(), 0);
        }
    }
}
