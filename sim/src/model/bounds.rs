//! The models: which events may happen in each, and how often.

use serde::Serialize;

/// How often each event may still happen. There is no limit on messages. Messages between the same two peers arrive in
/// order, all others in any order, and each after any delay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize)]
pub struct Bounds {
    /// Election timeouts, at any peer. A leader then checks whether it still has a quorum.
    pub expiries: u8,
    /// Heartbeats of a leader.
    pub beats: u8,
    /// Commands that are proposed to a leader.
    pub proposals: u8,
    /// Linearizable reads, at any peer.
    pub reads: u8,
    /// Requests to transfer leadership.
    pub transfers: u8,
    /// Lost messages.
    pub losses: u8,
    /// Messages that arrive twice.
    pub doubles: u8,
    /// Peers that vanish with their state.
    pub crashes: u8,
    /// Membership changes: a learner joins, or the voters change.
    pub changes: u8,
}

/// A named model.
#[derive(Clone, Copy, Debug)]
pub struct ModelSpec {
    /// The name.
    pub name: &'static str,
    /// One line about the model.
    pub about: &'static str,
    /// Number of voters at the start.
    pub voters: u64,
    /// Whether the model starts with a leader whose first entry all peers know to be committed. Otherwise it starts
    /// before the first election.
    pub led: bool,
    /// The events that may happen.
    pub bounds: Bounds,
}

const NOTHING: Bounds = Bounds {
    expiries: 0,
    beats: 0,
    proposals: 0,
    reads: 0,
    transfers: 0,
    losses: 0,
    doubles: 0,
    crashes: 0,
    changes: 0,
};

/// All models. Exploring one completely takes at most about a minute.
pub const MODELS: [ModelSpec; 6] = [
    ModelSpec {
        name: "election",
        about: "two of three new voters stand for election, in any order",
        voters: 3,
        led: false,
        bounds: Bounds {
            expiries: 2,
            losses: 1,
            ..NOTHING
        },
    },
    ModelSpec {
        name: "replication",
        about: "a leader is deposed while it replicates a command, and a peer vanishes",
        voters: 3,
        led: true,
        bounds: Bounds {
            expiries: 2,
            proposals: 1,
            losses: 1,
            crashes: 1,
            ..NOTHING
        },
    },
    ModelSpec {
        name: "transfer",
        about: "leadership is transferred while commands arrive",
        voters: 3,
        led: true,
        bounds: Bounds {
            proposals: 2,
            transfers: 1,
            losses: 1,
            ..NOTHING
        },
    },
    ModelSpec {
        name: "doubled",
        about: "leadership is transferred while a message arrives twice and a heartbeat is due",
        voters: 3,
        led: true,
        bounds: Bounds {
            beats: 1,
            proposals: 1,
            transfers: 1,
            doubles: 1,
            ..NOTHING
        },
    },
    ModelSpec {
        name: "read",
        about: "reads at any peer while a command commits and leadership moves",
        voters: 3,
        led: true,
        bounds: Bounds {
            proposals: 1,
            reads: 1,
            transfers: 1,
            ..NOTHING
        },
    },
    ModelSpec {
        name: "membership",
        about: "a new peer joins as a learner, then replaces any voter",
        voters: 3,
        led: true,
        bounds: Bounds {
            changes: 2,
            ..NOTHING
        },
    },
];
