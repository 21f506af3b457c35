//! Turns the model's small values into the product's messages.

use kagero_protocol::standing::{
    Backing, CopyInfo, ListedNode, Members, Memory, Remembered, Standing,
};
use kagero_protocol::wire::Identity;
use kagero_raft::{
    ClusterId, Configuration, PeerId, Position, ProcessInfo, RaftSummary, RecoveryReport,
};

use crate::log::{Config, End, Id, Processes};
use crate::machine::Grant;
use crate::nodes::Nodes;
use crate::rules::{Answer, Kept, Summary};

const CLUSTER: u64 = 7;

pub fn peer(id: Id) -> PeerId {
    PeerId(id.0.into())
}

fn position(end: End) -> Position {
    Position {
        epoch: end.epoch.into(),
        term: end.term.into(),
        index: end.index.into(),
    }
}

fn cluster(summary: Summary) -> ClusterId {
    ClusterId {
        id: CLUSTER,
        epoch: summary.epoch.into(),
    }
}

impl Nodes {
    pub fn node(&self, id: Id) -> ListedNode {
        self.contact(id).clone().into()
    }

    pub fn process(&self, id: Id) -> ProcessInfo {
        let ListedNode {
            name,
            address,
            machine_id: machine,
            ..
        } = self.node(id);
        ProcessInfo {
            name,
            machine,
            address,
        }
    }

    pub fn configuration(&self, config: Config) -> Configuration {
        let peers = |set: Processes| set.iter().map(peer).collect();
        let contact = |id: Id| (peer(id), self.encoded(id));
        Configuration {
            voters: peers(config.voters),
            outgoing: peers(config.outgoing),
            learners: peers(config.learners),
            contacts: config.members().iter().map(contact).collect(),
        }
    }

    pub fn backing(&self, grant: Grant) -> Backing {
        Backing {
            epoch: grant.epoch.into(),
            founder: peer(grant.to),
            node: self.node(grant.to),
        }
    }

    pub fn memory(&self, kept: Kept) -> Memory {
        let nodes = |set: Processes| set.iter().map(|id| self.node(id)).collect();
        Memory {
            remembered: Remembered {
                cluster: kept.record.map(|_| CLUSTER),
                members: kept.record.map(|(end, config)| Members {
                    position: position(end),
                    voters: nodes(config.voters),
                    outgoing: nodes(config.outgoing),
                    learners: nodes(config.learners),
                }),
                backing: kept.backing.map(|it| self.backing(it)),
                ..Remembered::default()
            },
            copy: kept.copy.map(|(end, is_final)| CopyInfo {
                position: position(end),
                is_final,
            }),
            ..Memory::default()
        }
    }

    /// No timer is trusted, so no process hears a leader.
    pub fn summary(&self, summary: Summary) -> RaftSummary {
        RaftSummary {
            cluster: cluster(summary),
            promised: summary.promised.unwrap_or(summary.epoch).into(),
            frozen: summary.promised.is_some(),
            hears_leader: false,
            term: summary.end.term.into(),
            position: position(summary.end),
            commit: 0,
            configuration: self.configuration(summary.config),
        }
    }

    pub fn report(&self, answer: &Answer) -> RecoveryReport {
        RecoveryReport {
            id: peer(answer.id),
            process: self.process(answer.id),
            contact: self.encoded(answer.id),
            is_coordinating: false,
            summary: answer.summary.map(|it| self.summary(it)),
        }
    }

    /// That of a process without a replica.
    pub fn identity(&self, answer: &Answer) -> Identity {
        Identity {
            id: peer(answer.id),
            contact: self.contact(answer.id).clone(),
            cluster: answer.summary.map(cluster),
            leader: None,
            members: Vec::new(),
            contacted_by_leader: false,
            is_bootstrapping: answer.is_founding,
            api_addresses: Vec::new(),
            peer_addresses: Vec::new(),
            standing: Some(Box::new(Standing {
                memory: answer.memory.map(|it| self.memory(it)),
                ..Standing::default()
            })),
        }
    }
}
