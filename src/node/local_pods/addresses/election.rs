//! [`Election`]: one node's part in choosing the holder of one address. It is pure, and needs no leader.
//!
//! - The holder sends a claim at each tick.
//! - If the claims end, the candidates ask by ARP or NDP. If no machine answers, they step in, one after the other.
//! - If the holder resigns, or does not know that it should, they step in without asking.
//! - Of two holders the weaker gives up, and the stronger announces again. Nothing else takes an address from a holder.
//!
//! Time is counted in ticks that have happened, so a node that has stalled does not take others for silent.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use kagero_interfaces::data_plane::moving::{Claim, Held, Said, Tenure};

pub(super) const TICK: Duration = Duration::from_millis(200);
/// After so many ticks without a claim, the candidates begin to ask.
const SILENCE_TICKS: u32 = 5;
/// An address is free after so many probes without an answer.
const PROBES: u32 = 4;
/// The lead of each candidate over the next: enough for its claim to arrive.
const TURN_TICKS: u32 = 2;
/// Who answers this long after the last claim is a stranger, and is asked again at this interval. The kernel of a dead
/// holder has fallen silent by then.
const STRANGER_TICKS: u32 = 30;
/// How often news is repeated, because a packet may be lost.
const REPEATS: u32 = 5;
/// A holder announces and probes once a minute, for switches that forget and for strangers that come later.
const REMINDER_TICKS: u32 = 300;
/// Open connections have 30 s to end at the former holder, which is the shortest notice of a cloud.
const FINISH_TICKS: u32 = 150;
/// A former holder that is silent this long has lost the address. Its clients then get a reset, and need not wait.
const RELAY_TICKS: u32 = 15;

/// What the cluster's state says about the address. Nodes are given by the fingerprints of their names.
#[derive(Clone, Debug)]
pub(super) struct Terms {
    pub address: IpAddr,
    pub lease: u64,
    pub version: u32,
    pub candidates: Vec<u64>,
    pub named: Option<u64>,
    pub ports: BTreeSet<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Waiting,
    Holding { former_holder: Option<IpAddr> },
    Finishing,
}

#[derive(Debug)]
pub(super) struct Election {
    node: u64,
    pub terms: Terms,
    role: Role,
    ticks_in_role: u32,
    /// The strongest claim of the last tick that had any, and its machine.
    rival: Option<(Claim, IpAddr)>,
    ticks_since_claim: u32,
    /// For how many ticks the rival has been due to be replaced.
    vacant_ticks: u32,
    unanswered_probes: u32,
    announcements_due: u32,
    relay_ticks_left: u32,
    pub stranger: Option<[u8; 6]>,
}

/// A node that was cut off knows an older version, or is not named in it. So a healed partition moves nothing back.
fn strength(claim: &Claim) -> impl Ord + use<> {
    let is_willing = claim.standing > Tenure::Resigning;
    (is_willing, claim.version, claim.standing, claim.node)
}

impl Election {
    pub fn new(node: u64, terms: Terms) -> Self {
        Self {
            node,
            terms,
            role: Role::Waiting,
            ticks_in_role: 0,
            rival: None,
            ticks_since_claim: SILENCE_TICKS,
            vacant_ticks: 0,
            unanswered_probes: 0,
            announcements_due: 0,
            relay_ticks_left: 0,
            stranger: None,
        }
    }

    pub fn is_holding(&self) -> bool {
        matches!(self.role, Role::Holding { .. })
    }

    fn is_candidate(&self) -> bool {
        self.terms.candidates.contains(&self.node)
    }

    /// Whether this node has anything to do with the address.
    pub fn takes_part(&self) -> bool {
        self.is_candidate() || self.role != Role::Waiting
    }

    /// How the machine must have the address, before anything is said.
    pub fn held(&self) -> Option<Held> {
        let mut held = Held {
            ports: self.terms.ports.clone(),
            ..Held::default()
        };
        match self.role {
            Role::Waiting => return None,
            Role::Holding { former_holder } => {
                held.former_holder = former_holder
                    .filter(|_| self.ticks_in_role < FINISH_TICKS && self.relay_ticks_left > 0);
            }
            Role::Finishing => held.is_finishing = true,
        }
        Some(held)
    }

    fn claim(&self) -> Claim {
        let standing = match self.role {
            Role::Finishing if self.ticks_in_role < REPEATS => Tenure::Former,
            Role::Waiting | Role::Finishing => Tenure::Finishing,
            Role::Holding { .. } if !self.is_candidate() => Tenure::Resigning,
            Role::Holding { .. } if self.terms.named == Some(self.node) => Tenure::Named,
            Role::Holding { .. } => Tenure::Acting,
        };
        Claim {
            address: self.terms.address,
            lease: self.terms.lease,
            version: self.terms.version,
            node: self.node,
            standing,
        }
    }

    pub fn on_claim(&mut self, claim: Claim, machine: IpAddr) {
        if claim.lease != self.terms.lease {
            return;
        }
        if claim.standing <= Tenure::Resigning {
            self.relay_ticks_left = RELAY_TICKS;
        }
        if claim.standing > Tenure::Finishing {
            self.announcements_due = REPEATS;
        }
        if claim.standing <= Tenure::Former {
            return;
        }
        let is_stronger = |(rival, _): (Claim, _)| {
            rival.node != claim.node && strength(&rival) > strength(&claim)
        };
        if self.ticks_since_claim > 0 || !self.rival.is_some_and(is_stronger) {
            self.rival = Some((claim, machine));
        }
        (
            self.ticks_since_claim,
            self.unanswered_probes,
            self.stranger,
        ) = (0, 0, None);
    }

    /// Call it after [`Self::on_claim`] for the claims that have arrived with the answer.
    pub fn on_answer(&mut self, machine: [u8; 6]) {
        self.unanswered_probes = 0;
        if self.ticks_since_claim >= STRANGER_TICKS {
            self.stranger.get_or_insert(machine);
        }
    }

    pub fn on_tick(&mut self, said: &mut Said) {
        if let Some(role) = self.next_role() {
            (self.role, self.ticks_in_role, self.announcements_due) = (role, 0, REPEATS);
            (self.vacant_ticks, self.unanswered_probes) = (0, 0);
            self.relay_ticks_left = RELAY_TICKS;
        }
        let is_holding = self.is_holding();
        if self.role != Role::Waiting {
            said.claims.push(self.claim());
        }
        let reminds = is_holding && self.ticks_in_role % REMINDER_TICKS == REMINDER_TICKS - 1;
        if reminds || (is_holding && self.announcements_due > 0) {
            said.announcements.push(self.terms.address);
        }
        let should_probe = if self.stranger.is_some() {
            self.unanswered_probes > 0 || self.ticks_in_role.is_multiple_of(STRANGER_TICKS)
        } else {
            !is_holding && self.is_candidate() && self.ticks_since_claim >= SILENCE_TICKS
        };
        if reminds || should_probe {
            said.probes.push(self.terms.address);
            self.unanswered_probes += 1;
        }
        if self.unanswered_probes >= PROBES {
            self.stranger = None;
        }
        self.announcements_due = self.announcements_due.saturating_sub(1);
        self.relay_ticks_left = self.relay_ticks_left.saturating_sub(1);
        self.ticks_in_role = self.ticks_in_role.saturating_add(1);
        self.ticks_since_claim = self.ticks_since_claim.saturating_add(1);
    }

    fn next_role(&mut self) -> Option<Role> {
        if self.is_holding() {
            let (rival, _) = self.rival.filter(|_| self.ticks_since_claim == 0)?;
            let has_lost = strength(&rival) > strength(&self.claim());
            return has_lost.then_some(Role::Finishing);
        }
        let Terms {
            candidates,
            version,
            ..
        } = &self.terms;
        let rival = self
            .rival
            .filter(|_| self.ticks_since_claim < SILENCE_TICKS);
        let outgoing = rival.filter(|(rival, _)| {
            rival.standing == Tenure::Resigning
                || (rival.version < *version && !candidates.contains(&rival.node))
        });
        self.vacant_ticks = outgoing.map_or(0, |_| self.vacant_ticks + 1);
        let last_holder = self.rival.map(|(rival, _)| rival.node);
        let successors = candidates.iter().filter(|node| Some(**node) != last_holder);
        let turn = successors.zip(0..).find(|(node, _)| **node == self.node);
        let is_due = turn.is_some_and(|(_, turn): (_, u32)| {
            let wait = turn * TURN_TICKS;
            self.vacant_ticks > wait || self.unanswered_probes >= PROBES + wait
        });
        if is_due {
            let former_holder = outgoing.map(|(_, machine)| machine);
            return Some(Role::Holding { former_holder });
        }
        (self.role == Role::Finishing && self.ticks_in_role >= FINISH_TICKS)
            .then_some(Role::Waiting)
    }
}
