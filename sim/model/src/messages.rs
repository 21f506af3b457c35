//! Turns the model's small values into the product's messages.

use std::sync::LazyLock;

use bytes::Bytes;
use kagero_protocol::standing::{
    Backing, CopyInfo, ListedNode, Members, Memory, Remembered, Standing,
};
use kagero_protocol::wire::{Contact, Identity};
use kagero_raft::{
    ClusterId, Configuration, PeerId, Position, ProcessInfo, RaftSummary, RecoveryReport,
};

use crate::log::{Config, End, Id, MACHINES_MAX, Processes};
use crate::machine::Grant;
use crate::rules::{Answer, Kept, Summary};

const CLUSTER: u64 = 7;

static CONTACTS: LazyLock<[(Contact, Bytes); MACHINES_MAX]> = LazyLock::new(|| {
    std::array::from_fn(|machine| {
        let name = Id::first_on(machine).name();
        let contact = serde_json::json!({
            "name": name, "address": name, "api": "", "machineId": name, "bootId": "", "mayVote": true, "labels": {},
        });
        let contact: Contact =
            serde_json::from_value(contact).expect("the other fields have defaults");
        let encoded = contact.encode();
        (contact, encoded)
    })
});

pub fn peer(id: Id) -> PeerId {
    PeerId(id.0.into())
}

pub fn node(id: Id) -> ListedNode {
    let name = || id.name().to_owned();
    ListedNode {
        name: name(),
        address: name(),
        machine_id: name(),
        boot_id: String::new(),
    }
}

pub fn process(id: Id) -> ProcessInfo {
    let ListedNode {
        name,
        address,
        machine_id: machine,
        ..
    } = node(id);
    ProcessInfo {
        name,
        machine,
        address,
    }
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

pub fn configuration(config: Config) -> Configuration {
    let peers = |set: Processes| set.iter().map(peer).collect();
    let contact = |id: Id| (peer(id), CONTACTS[id.machine()].1.clone());
    Configuration {
        voters: peers(config.voters),
        outgoing: peers(config.outgoing),
        learners: peers(config.learners),
        contacts: config.members().iter().map(contact).collect(),
    }
}

pub fn backing(grant: Grant) -> Backing {
    Backing {
        epoch: grant.epoch.into(),
        founder: peer(grant.to),
        node: node(grant.to),
    }
}

pub fn memory(kept: Kept) -> Memory {
    let nodes = |set: Processes| set.iter().map(node).collect();
    Memory {
        remembered: Remembered {
            cluster: kept.record.map(|_| CLUSTER),
            members: kept.record.map(|(end, config)| Members {
                position: position(end),
                voters: nodes(config.voters),
                outgoing: nodes(config.outgoing),
                learners: nodes(config.learners),
            }),
            backing: kept.backing.map(backing),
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
pub fn summary(summary: Summary) -> RaftSummary {
    RaftSummary {
        cluster: cluster(summary),
        promised: summary.promised.unwrap_or(summary.epoch).into(),
        frozen: summary.promised.is_some(),
        hears_leader: false,
        term: summary.end.term.into(),
        position: position(summary.end),
        commit: 0,
        configuration: configuration(summary.config),
    }
}

pub fn report(answer: &Answer) -> RecoveryReport {
    RecoveryReport {
        id: peer(answer.id),
        process: process(answer.id),
        contact: CONTACTS[answer.id.machine()].1.clone(),
        is_coordinating: false,
        summary: answer.summary.map(summary),
    }
}

/// That of a process without a replica.
pub fn identity(answer: &Answer) -> Identity {
    Identity {
        id: peer(answer.id),
        contact: CONTACTS[answer.id.machine()].0.clone(),
        cluster: answer.summary.map(cluster),
        leader: None,
        members: Vec::new(),
        contacted_by_leader: false,
        is_bootstrapping: answer.is_founding,
        api_addresses: Vec::new(),
        peer_addresses: Vec::new(),
        standing: Some(Box::new(Standing {
            memory: answer.memory.map(memory),
            ..Standing::default()
        })),
    }
}
