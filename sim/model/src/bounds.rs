//! The bounds of a check, and their text: words such as `voters=3 faults=2 sync=never`. What is not named is 0.

use std::str::FromStr;

use crate::log::MACHINES_MAX;
use crate::machine::Fault;
use crate::nodes::Marks;

/// `--sync-writes`, the same on all machines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Setting {
    #[default]
    Auto,
    Always,
    Never,
}

/// How often each thing may happen in one run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Budget {
    pub faults: u8,
    /// Among the faults.
    pub lost_disks: u8,
    /// Among the faults.
    pub moves: u8,
    pub writes: u8,
    pub admissions: u8,
    pub changes: u8,
    pub elections: u8,
    pub attempts: u8,
    /// Among the attempts: those that other steps may interrupt.
    pub races: u8,
    pub flushes: u8,
}

#[derive(Clone, Debug, Default)]
pub struct Bounds {
    pub voters: usize,
    pub standbys: usize,
    /// Empty machines.
    pub newcomers: usize,
    /// These have hit the last machines when a run begins.
    pub first_faults: Vec<Fault>,
    /// What the last machine has in common with the first.
    pub shared: Marks,
    /// What a move changes.
    pub moved: Marks,
    pub setting: Setting,
    pub budget: Budget,
}

impl FromStr for Bounds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut bounds = Self::default();
        for word in text.split_whitespace() {
            bounds
                .set(word)
                .ok_or_else(|| format!("`{word}` is no bound: see sim/model/README.md"))?;
        }
        let machines = bounds.machines();
        if bounds.voters == 0 || machines > MACHINES_MAX || bounds.first_faults.len() > machines {
            return Err(format!(
                "give at least one voter and at most {MACHINES_MAX} machines, of which each may be `crashed` or `cut`"
            ));
        }
        if bounds.shared != Marks::default() && bounds.newcomers == 0 {
            return Err("`shares` needs a newcomer".to_owned());
        }
        if bounds.shared.address && bounds.budget.admissions > 0 {
            return Err("a leader cannot admit two nodes at one address".to_owned());
        }
        if (bounds.moved == Marks::default()) != (bounds.budget.moves == 0) {
            return Err("give `moves` together with `moved`".to_owned());
        }
        Ok(bounds)
    }
}

impl Bounds {
    pub fn machines(&self) -> usize {
        self.voters + self.standbys + self.newcomers
    }

    fn set(&mut self, word: &str) -> Option<()> {
        let (name, value) = word.split_once('=')?;
        // Each write has a bit of a byte.
        let count = value.parse().ok().filter(|count: &u8| *count <= 8);
        match (name, value) {
            ("sync", "auto") => self.setting = Setting::Auto,
            ("sync", "always") => self.setting = Setting::Always,
            ("sync", "never") => self.setting = Setting::Never,
            ("voters", _) => self.voters = count?.into(),
            ("standbys", _) => self.standbys = count?.into(),
            ("newcomers", _) => self.newcomers = count?.into(),
            ("crashed", _) => self.first_faults.extend(vec![Fault::Crash; count?.into()]),
            ("cut", _) => self
                .first_faults
                .extend(vec![Fault::PowerCut; count?.into()]),
            ("faults", _) => self.budget.faults = count?,
            ("lost-disks", _) => self.budget.lost_disks = count?,
            ("moves", _) => self.budget.moves = count?,
            ("moved", _) => self.moved = value.parse().ok()?,
            ("shares", _) => self.shared = value.parse().ok()?,
            ("writes", _) => self.budget.writes = count?,
            ("admissions", _) => self.budget.admissions = count?,
            ("changes", _) => self.budget.changes = count?,
            ("elections", _) => self.budget.elections = count?,
            ("attempts", _) => self.budget.attempts = count?,
            ("races", _) => self.budget.races = count?,
            ("flushes", _) => self.budget.flushes = count?,
            _ => return None,
        }
        Some(())
    }
}
