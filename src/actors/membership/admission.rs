//! Decides which process may have a node's name. Only one process has it at a time; incarnation ids tell them apart.
//!
//! Pure. If a later process on the same machine has a node's name, the earlier process counts as proven dead: its vote
//! is given away at once, and a recovery of a lost majority may rely on it. The rules must make this true, as far as
//! two processes can be told apart from here:
//!
//! - A process that listens at the holder's address has outlived the holder, because two processes cannot share an
//!   address. So a restart in place does not have to wait.
//!   A worker's word about its address and its machine proves nothing: it may be in an attacker's hands, who wants the pods of
//!   another worker. So it must answer there itself.
//! - On the holder's machine, at another address, the newcomer is refused while the holder answers, or was heard
//!   recently: it may only be slow. The holder may lead, and its pods run; the newcomer has nothing yet, and was given
//!   the name by mistake. Kubernetes lets two kubelets of one name overwrite each other's Node; Consul refuses the
//!   second, as Kagero does.
//! - On another machine, the newcomer is refused until the holder has been silent for long enough.
//! - A process that comes back (it was suspended or cut off) after another one took its name is superseded and must
//!   end, because its death has already had consequences. Its next incarnation asks like any newcomer.
//!
//! Long silence counts as death, because there is no better evidence. The last rule repairs the cases where this was
//! wrong.

use actix::Message;

use crate::actors::protocol::errors::superseded;
use crate::actors::protocol::wire::Contact;
use crate::raft::{ClusterId, PeerId};
use crate::resource::Status;

/// Admit this incarnation. Answered with the cluster once its Node object is written.
#[derive(Message, Clone)]
#[rtype(result = "Result<ClusterId, Status>")]
pub struct Admit {
    /// The incarnation.
    pub id: PeerId,
    /// Its name and addresses.
    pub contact: Contact,
    /// It was admitted before and asks again. It gets its Node object back if that was deleted, but never takes its
    /// name from a later process.
    pub again: bool,
}

/// The process that holds the name that another process asks for.
pub(super) struct Holder {
    pub(super) id: PeerId,
    pub(super) contact: Contact,
    /// Whether it was heard recently.
    pub(super) heard: bool,
    /// Whether it is the leader, which decides here.
    pub(super) leads: bool,
}

impl Holder {
    /// Whether the decision needs to know which process answers at the holder's address.
    pub(super) fn is_to_be_asked(&self, asking: &Admit) -> bool {
        let is_worker = asking.contact.token.is_some();
        // A worker that is not ready does not count as heard, but it may run.
        if is_worker && !asking.again {
            return true;
        }
        self.is_on_machine_of(asking) && (asking.again || !self.is_at_address_of(asking))
    }

    /// Whether the asking process gets the name. `occupant` is the process that answers at the holder's address, if
    /// that was asked and any process answers.
    pub(super) fn yields(&self, asking: &Admit, occupant: Option<PeerId>) -> Result<(), Status> {
        let Contact { address, .. } = &self.contact;
        let name = &asking.contact.name;
        if asking.again && occupant != Some(asking.id) {
            if occupant.is_none() && self.is_at_address_of(asking) {
                return Err(self.undecided(asking));
            }
            return Err(superseded(format!(
                "node name {name:?} was taken over by a later process, {} at {address}: this one is superseded",
                self.id
            )));
        }
        if self.is_on_machine_of(asking) {
            let shares = self.is_at_address_of(asking);
            let answers = occupant.map_or(self.heard, |occupant| occupant == self.id);
            if shares && asking.contact.token.is_some() && occupant != Some(asking.id) {
                return Err(match occupant {
                    Some(_) => self.refuse(asking, "process of this machine"),
                    None => self.undecided(asking),
                });
            }
            let lives = self.leads || (!shares && answers);
            return if lives {
                Err(self.refuse(asking, "process of this machine"))
            } else {
                Ok(())
            };
        }
        if self.heard || occupant == Some(self.id) {
            return Err(self.refuse(asking, "machine"));
        }
        Ok(())
    }

    fn is_on_machine_of(&self, asking: &Admit) -> bool {
        self.contact.machine_id == asking.contact.machine_id
    }

    fn is_at_address_of(&self, asking: &Admit) -> bool {
        self.contact.address == asking.contact.address
    }

    /// The asking process has the holder's address, so one of the two should have answered there.
    fn undecided(&self, asking: &Admit) -> Status {
        let reason = format!(
            "no process answers at {}, the address of node {:?}: cannot decide which process has the name",
            self.contact.address, asking.contact.name
        );
        Status::new(503, "ServiceUnavailable", reason)
    }

    fn refuse(&self, asking: &Admit, what: &str) -> Status {
        let (name, address) = (&asking.contact.name, &self.contact.address);
        let reason = format!(
            "node name {name:?} is held by another live {what}, {} at {address}; choose another --name",
            self.id
        );
        Status::new(403, "Forbidden", reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actors::testing::host::contact;

    const HOLDER: PeerId = PeerId(1);
    const NEWCOMER: PeerId = PeerId(2);

    #[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
    #[derive(Clone, Copy)]
    struct Case {
        same_machine: bool,
        same_address: bool,
        again: bool,
        leads: bool,
        heard: bool,
        /// Whether the asking process has joined with a token.
        worker: bool,
        occupant: Option<PeerId>,
    }

    /// The code of the refusal, or 0 if the process is admitted; and whether the holder's address is asked.
    fn verdict(case: Case) -> (u16, bool) {
        let mut asking = contact(2);
        asking.name = contact(1).name;
        if case.same_machine {
            asking.machine_id = contact(1).machine_id;
        }
        if case.same_address {
            asking.address = contact(1).address;
        }
        asking.token = case.worker.then(|| "spot".to_owned());
        let holder = Holder {
            id: HOLDER,
            contact: contact(1),
            heard: case.heard,
            leads: case.leads,
        };
        let asking = Admit {
            id: NEWCOMER,
            contact: asking,
            again: case.again,
        };
        let code = holder.yields(&asking, case.occupant).err();
        let code = code.map_or(0, |status| status.code);
        (code, holder.is_to_be_asked(&asking))
    }

    const RESTART: Case = Case {
        same_machine: true,
        same_address: true,
        again: false,
        leads: false,
        heard: true,
        worker: false,
        occupant: None,
    };
    /// A new process on the holder's machine, at another address, while the holder is silent.
    const BESIDE: Case = Case {
        same_address: false,
        heard: false,
        ..RESTART
    };
    const ELSEWHERE: Case = Case {
        same_machine: false,
        heard: true,
        ..BESIDE
    };
    /// A process that was admitted before.
    const BACK: Case = Case {
        again: true,
        ..RESTART
    };

    /// This case, if this process answers at the holder's address.
    fn answers(case: Case, id: PeerId) -> Case {
        let occupant = Some(id);
        Case { occupant, ..case }
    }

    #[test]
    fn a_living_holder_keeps_its_name() {
        let leader = Case {
            leads: true,
            ..RESTART
        };
        let silent = Case {
            heard: false,
            ..ELSEWHERE
        };
        let slow = Case {
            heard: true,
            ..BESIDE
        };
        let cases = [
            ("a restart in place asks nobody", RESTART, (0, false)),
            ("the leader's name is its own", leader, (403, false)),
            ("a restart at another address", BESIDE, (0, true)),
            ("a second process", answers(BESIDE, HOLDER), (403, true)),
            ("a second one beside a slow one", slow, (403, true)),
            (
                "a third in its place",
                answers(BESIDE, PeerId(3)),
                (0, true),
            ),
            ("another machine", ELSEWHERE, (403, false)),
            ("a machine in its place", silent, (0, false)),
        ];
        for (what, case, expected) in cases {
            assert_eq!(verdict(case), expected, "{what}");
        }
    }

    /// Its token allows the name, and it says whatever it likes of its machine and its address.
    #[test]
    fn a_worker_takes_no_living_workers_place() {
        let worker = Case {
            worker: true,
            ..RESTART
        };
        let beside = Case {
            worker: true,
            heard: true,
            ..BESIDE
        };
        let not_ready = Case {
            worker: true,
            heard: false,
            ..ELSEWHERE
        };
        let cases = [
            ("a restart in place", answers(worker, NEWCOMER), (0, true)),
            ("the holder is gone", not_ready, (0, true)),
            (
                "it runs, not ready",
                answers(not_ready, HOLDER),
                (403, true),
            ),
            (
                "the holder lives there",
                answers(worker, HOLDER),
                (403, true),
            ),
            ("or another one", answers(worker, PeerId(3)), (403, true)),
            ("nobody answers there", worker, (503, true)),
            (
                "at an address of its own",
                answers(beside, HOLDER),
                (403, true),
            ),
        ];
        for (what, case, expected) in cases {
            assert_eq!(verdict(case), expected, "{what}");
        }
    }

    #[test]
    fn returning_node_whose_name_was_taken_over_is_superseded() {
        let elsewhere = Case {
            again: true,
            ..ELSEWHERE
        };
        let moved = Case {
            again: true,
            ..BESIDE
        };
        let cases = [
            ("the holder lives", answers(BACK, HOLDER), (410, true)),
            ("nobody answers where it lives", BACK, (503, true)),
            ("the later one is elsewhere, and died", moved, (410, true)),
            ("on another machine", elsewhere, (410, false)),
            ("it lives in its place", answers(BACK, NEWCOMER), (0, true)),
        ];
        for (what, case, expected) in cases {
            assert_eq!(verdict(case), expected, "{what}");
        }
    }
}
