//! Decides which process may use a node's name. Only one process has the name at a time. Each process of a node is
//! called an *incarnation*, and has an id of its own. This module does no I/O.
//!
//! The process that currently has the name is the *holder*. If a later process on the same machine gets the name, the
//! cluster treats the holder as proven dead. The holder's vote is reassigned at once, and a recovery from a lost
//! majority may assume that the holder is dead. So the leader uses the following rules to check that the holder really
//! is dead:
//!
//! - If a new process listens at the holder's address, the holder is dead, because two processes cannot share an
//!   address. So a restart at the same address does not have to wait. A worker (a node with only a join token) must prove its address by responding
//!   there, because an attacker could report a false address and machine id to get another worker's pods.
//! - A new process on the holder's machine, at another address, is rejected while the holder responds or was in contact
//!   recently. The holder may only be slow, and may be the leader and have running pods. The new process has nothing to
//!   lose, and may have been given the name by mistake. Consul rejects the second process too. (Kubernetes lets two
//!   kubelets with the same name overwrite each other's Node.)
//! - A new process on another machine is rejected until the holder has been silent for long enough.
//! - A suspended or partitioned process may come back after another process has taken its name. The returning process
//!   is *superseded* and must exit, because the cluster has treated it as dead. After a restart, it joins as usual.
//!
//! A long silence counts as death, because there is no better evidence. The last rule handles a silent process that was
//! in fact alive.

use actix::Message;
use kagero_protocol::errors::superseded;
use kagero_protocol::machine::is_same_machine;
use kagero_protocol::wire::Contact;
use kagero_raft::{ClusterId, PeerId};
use kagero_resource::Status;

/// Asks the leader to admit an incarnation. Returns the cluster's id once the Node object is written.
#[derive(Message, Clone)]
#[rtype(result = "Result<ClusterId, Status>")]
pub struct Admit {
    /// The incarnation.
    pub id: PeerId,
    /// The incarnation's name and addresses.
    pub contact: Contact,
    /// True if the incarnation was admitted before. If its Node object was deleted, the object is recreated. Such an
    /// incarnation never takes the name back from a later process.
    pub is_rejoin: bool,
}

/// The process that currently has the requested name.
pub(super) struct Holder {
    pub(super) id: PeerId,
    pub(super) contact: Contact,
    /// Whether the leader has had contact with the holder recently.
    pub(super) has_recent_contact: bool,
    /// Whether the holder is the leader, and so is the process that runs this check.
    pub(super) is_leader: bool,
}

impl Holder {
    /// Whether the leader must *probe* the holder's address: connect to it, to see which process answers.
    pub(super) fn needs_probe(&self, request: &Admit) -> bool {
        let is_worker = request.contact.token.is_some();
        // A worker that is not ready has no recent contact, but it may still be running.
        if is_worker && !request.is_rejoin {
            return true;
        }
        self.is_on_machine_of(request) && (request.is_rejoin || !self.is_at_address_of(request))
    }

    /// Returns the *occupant*: the process at the holder's address. `id` and `contact` describe the process that
    /// answered the probe. Returns `None` if that process is not the holder and has another address. An attacker on the
    /// network may have redirected the probe, which TLS cannot detect, because members' certificates contain no node
    /// name.
    pub(super) fn occupant(&self, id: PeerId, contact: &Contact) -> Option<PeerId> {
        (id == self.id || contact.address == self.contact.address).then_some(id)
    }

    /// Decides whether the requesting process gets the name. `occupant` is the process that responded at the holder's
    /// address, if the address was probed and any process responded.
    pub(super) fn check_takeover(
        &self,
        request: &Admit,
        occupant: Option<PeerId>,
    ) -> Result<(), Status> {
        let Contact { address, .. } = &self.contact;
        let name = &request.contact.name;
        if request.is_rejoin && occupant != Some(request.id) {
            if occupant.is_none() && self.is_at_address_of(request) {
                return Err(self.undecided_error(request));
            }
            return Err(superseded(format!(
                "node name {name:?} was taken over by a later process, {} at {address}: this one is superseded",
                self.id
            )));
        }
        if self.is_on_machine_of(request) {
            let has_same_address = self.is_at_address_of(request);
            let holder_responds =
                occupant.map_or(self.has_recent_contact, |occupant| occupant == self.id);
            if has_same_address && request.contact.token.is_some() && occupant != Some(request.id) {
                return Err(match occupant {
                    Some(_) => self.name_taken_error(request, "process of this machine"),
                    None => self.undecided_error(request),
                });
            }
            let is_alive = self.is_leader || (!has_same_address && holder_responds);
            return if is_alive {
                Err(self.name_taken_error(request, "process of this machine"))
            } else {
                Ok(())
            };
        }
        if self.has_recent_contact || occupant == Some(self.id) {
            return Err(self.name_taken_error(request, "machine"));
        }
        Ok(())
    }

    fn is_on_machine_of(&self, request: &Admit) -> bool {
        is_same_machine(&self.contact, &request.contact)
    }

    fn is_at_address_of(&self, request: &Admit) -> bool {
        self.contact.address == request.contact.address
    }

    /// The error if the requesting process has the holder's address, but no process responded at that address.
    fn undecided_error(&self, request: &Admit) -> Status {
        let reason = format!(
            "no process answers at {}, the address of node {:?}: cannot decide which process has the name",
            self.contact.address, request.contact.name
        );
        Status::new(503, "ServiceUnavailable", reason)
    }

    /// The error if the holder is alive. `holder_kind` describes the holder in the message, for example as "machine".
    fn name_taken_error(&self, request: &Admit, holder_kind: &str) -> Status {
        let (name, address) = (&request.contact.name, &self.contact.address);
        let reason = format!(
            "node name {name:?} is held by another live {holder_kind}, {} at {address}; choose another --name",
            self.id
        );
        Status::new(403, "Forbidden", reason)
    }
}

#[cfg(test)]
mod tests {
    use kagero_protocol::testing::contact;

    use super::*;

    const HOLDER: PeerId = PeerId(1);
    const NEWCOMER: PeerId = PeerId(2);

    // The status codes that `verdict` returns.
    const ADMITTED: u16 = 0;
    const NAME_TAKEN: u16 = 403;
    const SUPERSEDED: u16 = 410;
    const UNDECIDED: u16 = 503;
    // Whether the leader probes the holder's address.
    const PROBE: bool = true;
    const NO_PROBE: bool = false;

    /// How the requesting process relates to the holder, and the state of the holder.
    #[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
    #[derive(Clone, Copy)]
    struct Case {
        same_machine: bool,
        same_address: bool,
        is_rejoin: bool,
        is_leader: bool,
        has_recent_contact: bool,
        /// Whether the requesting process has joined with a token.
        worker: bool,
        occupant: Option<PeerId>,
    }

    /// Returns the status code of the rejection (or `ADMITTED`), and whether the holder's address is probed.
    fn verdict(case: Case) -> (u16, bool) {
        let mut request = contact(2);
        request.name = contact(1).name;
        if case.same_machine {
            request.machine_id = contact(1).machine_id;
        }
        if case.same_address {
            request.address = contact(1).address;
        }
        request.token = case.worker.then(|| "spot".to_owned());
        let holder = Holder {
            id: HOLDER,
            contact: contact(1),
            has_recent_contact: case.has_recent_contact,
            is_leader: case.is_leader,
        };
        let request = Admit {
            id: NEWCOMER,
            contact: request,
            is_rejoin: case.is_rejoin,
        };
        let code = holder.check_takeover(&request, case.occupant).err();
        let code = code.map_or(ADMITTED, |status| status.code);
        (code, holder.needs_probe(&request))
    }

    #[test]
    fn a_probe_answer_from_a_process_with_another_address_is_ignored() {
        let holder = Holder {
            id: HOLDER,
            contact: contact(1),
            has_recent_contact: true,
            is_leader: false,
        };
        assert_eq!(holder.occupant(NEWCOMER, &contact(2)), None);
        assert_eq!(holder.occupant(NEWCOMER, &contact(1)), Some(NEWCOMER));
        assert_eq!(holder.occupant(HOLDER, &contact(1)), Some(HOLDER));
    }

    /// A new process on the holder's machine, at the holder's address.
    const RESTART: Case = Case {
        same_machine: true,
        same_address: true,
        is_rejoin: false,
        is_leader: false,
        has_recent_contact: true,
        worker: false,
        occupant: None,
    };
    /// A new process on the holder's machine, at another address, while the holder is silent.
    const OTHER_ADDRESS: Case = Case {
        same_address: false,
        has_recent_contact: false,
        ..RESTART
    };
    /// A new process on another machine, while the holder is in contact with the leader.
    const OTHER_MACHINE: Case = Case {
        same_machine: false,
        has_recent_contact: true,
        ..OTHER_ADDRESS
    };
    /// A process that was admitted before.
    const RETURNING: Case = Case {
        is_rejoin: true,
        ..RESTART
    };

    /// Returns the case in which process `id` responds at the holder's address.
    fn with_occupant(case: Case, id: PeerId) -> Case {
        let occupant = Some(id);
        Case { occupant, ..case }
    }

    #[test]
    fn a_new_process_gets_the_name_only_if_the_holder_is_dead() {
        let holder_is_leader = Case {
            is_leader: true,
            ..RESTART
        };
        let silent_holder = Case {
            has_recent_contact: false,
            ..OTHER_MACHINE
        };
        let slow_holder = Case {
            has_recent_contact: true,
            ..OTHER_ADDRESS
        };
        let cases = [
            (
                "a restart at the same address needs no probe",
                RESTART,
                (ADMITTED, NO_PROBE),
            ),
            (
                "the holder is the leader",
                holder_is_leader,
                (NAME_TAKEN, NO_PROBE),
            ),
            (
                "a restart at another address",
                OTHER_ADDRESS,
                (ADMITTED, PROBE),
            ),
            (
                "the holder responds",
                with_occupant(OTHER_ADDRESS, HOLDER),
                (NAME_TAKEN, PROBE),
            ),
            (
                "the holder was heard recently",
                slow_holder,
                (NAME_TAKEN, PROBE),
            ),
            (
                "a third process has the holder's address",
                with_occupant(OTHER_ADDRESS, PeerId(3)),
                (ADMITTED, PROBE),
            ),
            ("another machine", OTHER_MACHINE, (NAME_TAKEN, NO_PROBE)),
            (
                "another machine, and the holder is silent",
                silent_holder,
                (ADMITTED, NO_PROBE),
            ),
        ];
        for (name, case, expected) in cases {
            assert_eq!(verdict(case), expected, "{name}");
        }
    }

    /// The requesting worker has a token that allows the holder's name, and it can report any machine id and address.
    #[test]
    fn a_worker_cannot_replace_a_living_worker() {
        let worker = Case {
            worker: true,
            ..RESTART
        };
        let other_address = Case {
            worker: true,
            has_recent_contact: true,
            ..OTHER_ADDRESS
        };
        let not_ready = Case {
            worker: true,
            has_recent_contact: false,
            ..OTHER_MACHINE
        };
        let cases = [
            (
                "a restart at the same address",
                with_occupant(worker, NEWCOMER),
                (ADMITTED, PROBE),
            ),
            ("the holder is gone", not_ready, (ADMITTED, PROBE)),
            (
                "the holder is not ready but responds",
                with_occupant(not_ready, HOLDER),
                (NAME_TAKEN, PROBE),
            ),
            (
                "the holder responds at the shared address",
                with_occupant(worker, HOLDER),
                (NAME_TAKEN, PROBE),
            ),
            (
                "a third process responds",
                with_occupant(worker, PeerId(3)),
                (NAME_TAKEN, PROBE),
            ),
            (
                "no process responds at the shared address",
                worker,
                (UNDECIDED, PROBE),
            ),
            (
                "the new worker has another address",
                with_occupant(other_address, HOLDER),
                (NAME_TAKEN, PROBE),
            ),
        ];
        for (name, case, expected) in cases {
            assert_eq!(verdict(case), expected, "{name}");
        }
    }

    #[test]
    fn returning_node_whose_name_was_taken_over_is_superseded() {
        let on_other_machine = Case {
            is_rejoin: true,
            ..OTHER_MACHINE
        };
        let at_other_address = Case {
            is_rejoin: true,
            ..OTHER_ADDRESS
        };
        let cases = [
            (
                "the holder is alive",
                with_occupant(RETURNING, HOLDER),
                (SUPERSEDED, PROBE),
            ),
            (
                "no process responds at the shared address",
                RETURNING,
                (UNDECIDED, PROBE),
            ),
            (
                "the holder had another address",
                at_other_address,
                (SUPERSEDED, PROBE),
            ),
            (
                "on another machine",
                on_other_machine,
                (SUPERSEDED, NO_PROBE),
            ),
            (
                "the returning process responds",
                with_occupant(RETURNING, NEWCOMER),
                (ADMITTED, PROBE),
            ),
        ];
        for (name, case, expected) in cases {
            assert_eq!(verdict(case), expected, "{name}");
        }
    }
}
