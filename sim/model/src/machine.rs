//! One machine: its process, its journal and its disk, and what each fault leaves of them.
//!
//! This follows `cluster/raft/peer/durability.rs` and `epochs/disk` in `src/node/peer_port`. A new process starts at once: a machine
//! that is off is one that nobody reaches.

use crate::attempts::Attempt;
use crate::log::{Config, End, Id, Log, Processes};
use crate::rules::{Answer, Kept, Rules, Summary};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Crash,
    CleanStop,
    PowerCut,
    LostDisk,
    /// A power cut, after which the disk starts with other marks.
    Move,
}

/// Which of the writes that nothing has waited for have reached the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flushed {
    Nothing,
    State,
    Members,
    Both,
}

/// A backing or a promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Grant {
    pub epoch: u8,
    pub to: Id,
}

/// The record of the members, by nodes.
pub type Record = (End, Config);

/// The nodes of `config`, with the others that may have this disk as standbys.
fn with_owners(config: Config, owners: Processes) -> Config {
    let mut nodes = config.nodes();
    nodes.learners = nodes.learners.with(owners.nodes().without(nodes.members()));
    nodes
}

/// How much a state has of what its process has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Source {
    Whole,
    Synced,
    Periodic,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Disk {
    pub state: Option<(Log, Source)>,
    pub record: Option<Record>,
    pub backing: Option<Grant>,
}

/// A process's part in a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Peer {
    pub epoch: u8,
    pub term: u8,
    /// Until the leader's first message, it is empty or of an earlier epoch.
    pub log: Log,
    /// While there is one, the peer is frozen.
    pub promise: Option<Grant>,
    /// If it leads: who has acknowledged its last entry.
    pub acknowledged: Option<Processes>,
    /// Whether it holds its word back until the disk has written.
    pub is_waiting: bool,
    /// The voters and the term of the last write that it has waited for.
    pub recorded: (Config, u8),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Machine {
    pub id: Id,
    pub peer: Option<Peer>,
    pub attempt: Option<Attempt>,
    /// The state that the process has found at its start, until it writes its own.
    pub inherited: Option<(Log, Source)>,
    pub remembered: Option<Record>,
    pub journal: Option<Log>,
    pub disk: Disk,
}

impl Machine {
    pub fn peer_mut(&mut self) -> &mut Peer {
        self.peer
            .as_mut()
            .expect("only a process in a cluster takes this step")
    }

    /// The peer, if it takes part in the epoch of its log.
    pub fn active(&self) -> Option<&Peer> {
        self.peer
            .as_ref()
            .filter(|peer| peer.promise.is_none() && peer.log.end.epoch == peer.epoch)
    }

    /// The process's log, unless it is empty.
    pub fn log(&self) -> Option<Log> {
        self.peer
            .map(|peer| peer.log)
            .filter(|log| log.end.index > 0)
    }

    pub fn has_replica(&self) -> bool {
        self.peer
            .is_some_and(|peer| peer.log.config.members().has(self.id))
    }

    pub fn may_enter(&self, epoch: u8) -> bool {
        match self.peer {
            Some(peer) => peer.promise.map_or(peer.epoch, |promise| promise.epoch) <= epoch,
            None => self.attempt.is_none(),
        }
    }

    pub fn enter(&mut self, epoch: u8) {
        let Peer {
            epoch: own, log, ..
        } = self.peer.unwrap_or_default();
        if own < epoch {
            self.peer = Some(Peer {
                epoch,
                log,
                ..Peer::default()
            });
        }
    }

    /// Makes `log` the process's log, and finds out whether its word must wait for the disk.
    pub fn take(&mut self, log: Log, rules: &Rules) {
        self.enter(log.end.epoch);
        self.journal = Some(log);
        let members = with_owners(log.config, Processes::of(self.id));
        self.remembered.get_or_insert((log.end, members));
        let peer = self.peer_mut();
        (peer.log, peer.term, peer.acknowledged) = (log, log.end.term, None);
        let (must_sync, must_record) = self.duties(rules);
        self.peer_mut().is_waiting = must_record || (must_sync && self.is_state_due(rules));
    }

    /// Whether it syncs its writes, and whether it has voters to record.
    fn duties(&self, rules: &Rules) -> (bool, bool) {
        let Peer {
            log,
            recorded: (recorded, term),
            ..
        } = self.peer.unwrap_or_default();
        if !log.config.all_voters().has(self.id) {
            return (false, false);
        }
        let duties = rules.duties(log.config, recorded);
        (
            duties.is_synced,
            duties.has_other_voters || (duties.is_changing && term != log.end.term),
        )
    }

    fn source(&self, rules: &Rules) -> Source {
        if self.duties(rules).0 {
            Source::Synced
        } else {
            Source::Periodic
        }
    }

    /// A change of the members alone causes no write of the state.
    fn is_state_due(&self, rules: &Rules) -> bool {
        let content = |log: Log| (log.end.epoch, log.end.term, log.writes);
        let written = self.disk.state.filter(|_| self.inherited.is_none());
        written.is_none_or(|(log, source)| {
            Some(content(log)) != self.log().map(content) || source != self.source(rules)
        })
    }

    /// Writes what the process's word waits for.
    pub fn keep(&mut self, rules: &Rules) {
        self.write_state(rules);
        if self.duties(rules).1 {
            self.write_members(rules);
            let peer = self.peer_mut();
            let voters = Config {
                learners: Processes::default(),
                ..peer.log.config.nodes()
            };
            peer.recorded = (voters, peer.log.end.term);
        }
        self.peer_mut().is_waiting = false;
    }

    pub fn flush(&mut self, flushed: Flushed, rules: &Rules) {
        if matches!(flushed, Flushed::State | Flushed::Both) {
            self.write_state(rules);
        }
        if matches!(flushed, Flushed::Members | Flushed::Both) {
            self.write_members(rules);
        }
    }

    fn write_state(&mut self, rules: &Rules) {
        if let Some(&Peer { log, .. }) = self.active()
            && self.has_replica()
            && self.is_state_due(rules)
        {
            self.disk.record = self.disk.record.or(self.remembered);
            (self.disk.state, self.inherited) = (Some((log, self.source(rules))), None);
        }
    }

    fn write_members(&mut self, rules: &Rules) {
        let Some(Log { end, config, .. }) = self.log() else {
            return;
        };
        // An epoch's members follow its first state.
        let has_state = self
            .disk
            .state
            .is_some_and(|(log, _)| log.end.epoch == end.epoch);
        if !has_state
            && self
                .remembered
                .is_some_and(|(known, _)| known.epoch < end.epoch)
        {
            return;
        }
        let nodes = with_owners(config, Processes::of(self.id));
        let is_known = self.remembered.is_some_and(|(known, members)| {
            known.epoch == end.epoch
                && members == nodes
                && (known.term == end.term || !rules.duties(config, members).is_changing)
        });
        if !is_known {
            self.remembered = Some((end, nodes));
        }
        let promised = self
            .peer
            .map_or(0, |it| it.promise.map_or(it.epoch, |promise| promise.epoch));
        self.disk
            .backing
            .take_if(|it| it.epoch <= end.epoch || it.epoch > promised);
        self.disk.record = self.remembered;
    }

    pub fn back(&mut self, backing: Grant) {
        (self.disk.record, self.disk.backing) = (self.remembered, Some(backing));
    }

    /// Ends the process, and starts the next one.
    pub fn restart(&mut self, fault: Fault, rules: &Rules) {
        match fault {
            Fault::Crash => {}
            Fault::CleanStop => {
                let inherited = self.inherited.map(|(log, _)| log.end);
                if let Some(log) = self.log().filter(|log| Some(log.end) >= inherited) {
                    (self.disk.state, self.journal) = (Some((log, Source::Whole)), None);
                }
                self.write_members(rules);
            }
            Fault::PowerCut | Fault::Move => self.journal = None,
            Fault::LostDisk => (self.journal, self.disk) = (None, Disk::default()),
        }
        let id = match fault {
            Fault::Move => self.id.after_move(),
            _ => self.id.successor(),
        };
        (self.id, self.peer, self.attempt) = (id, None, None);
        let Disk { state, record, .. } = self.disk;
        let journal = self
            .journal
            .filter(|log| Some(log.end) >= state.map(|(log, _)| log.end));
        self.inherited = journal.map(|log| (log, Source::Whole)).or(state);
        let name = |id| &rules.nodes.contact(id).name;
        let known = record.iter().flat_map(|(_, it)| it.members().iter());
        let writers = known.filter(|it| name(*it) == name(id)).collect();
        let newer = journal.filter(|log| Some(log.end) >= record.map(|(end, _)| end));
        let newer = newer.map(|log| (log.end, with_owners(log.config, writers)));
        self.remembered = newer.or(record);
        if let Some(log) = journal.filter(|log| !self.has_recorded(log.end.epoch)) {
            (self.disk.state, self.disk.record) = (Some((log, Source::Periodic)), self.remembered);
        }
    }

    pub fn has_recorded(&self, epoch: u8) -> bool {
        self.disk.record.is_some_and(|(end, _)| end.epoch >= epoch)
    }

    pub fn answer(&self) -> Answer {
        let copy = self
            .inherited
            .map(|(log, source)| (log.end, source == Source::Whole));
        Answer {
            id: self.id,
            is_founding: self.peer.is_none() && self.attempt.is_some(),
            summary: self.peer.map(|peer| Summary {
                epoch: peer.epoch,
                promised: peer.promise.map(|promise| promise.epoch),
                end: peer.log.end,
                config: peer.log.config,
            }),
            memory: (!self.has_replica()).then_some(Kept {
                copy,
                record: self.remembered,
                backing: self.disk.backing,
            }),
        }
    }
}
