//! What the agent and the gate of a pod that may sleep tell each other (`src/docs/sleep.md`).

use std::net::IpAddr;

/// Whether new connections may enter a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GateState {
    /// They may. After another state, each is still held until a program listens at its port.
    Open,
    /// Only those of the mates may. The others are held.
    Closing,
    /// All are held.
    Closed,
}

/// What a gate is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GateOrder {
    /// Who may enter.
    pub state: GateState,
    /// The addresses of the pods that sleep and wake with this one. What they send is no visit.
    pub mates: Vec<IpAddr>,
}

/// What a gate has seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GateReport {
    /// The state that is in force.
    pub state: GateState,
    /// Whether a visitor has sent something since the last report. A closing gate also counts an open connection.
    pub was_visited: bool,
    /// The mates of which the same is true.
    pub clients: Vec<IpAddr>,
    /// Whether a program takes TCP connections, at all ports that it had before its sleep.
    pub listens: bool,
    /// Whether it takes them at any port that the kernel has not chosen. A gate that is not open tells what it last saw.
    pub has_fixed_port: bool,
}
