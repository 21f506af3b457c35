//! The name, the address and the machine id under which each process appears. The bounds vary them separately.

use std::str::FromStr;

use bytes::Bytes;
use kagero_protocol::wire::Contact;

use crate::bounds::Bounds;
use crate::log::{Id, MACHINES_MAX};

/// Some of a node's three marks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    pub name: bool,
    pub address: bool,
    pub machine: bool,
}

/// Reads a list such as `name,address`. With all three, nothing could tell two nodes apart, or recognise one.
impl FromStr for Marks {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut marks = Self::default();
        for word in text.split(',') {
            match word {
                "name" => marks.name = true,
                "address" => marks.address = true,
                "machine" => marks.machine = true,
                _ => return Err(()),
            }
        }
        let has_all = marks.name && marks.address && marks.machine;
        if has_all { Err(()) } else { Ok(marks) }
    }
}

/// Each machine's contact and its encoding, before and after its disk has moved.
pub struct Nodes([[(Contact, Bytes); 2]; MACHINES_MAX]);

impl Nodes {
    pub fn new(bounds: &Bounds) -> Self {
        let contact = |machine: usize, has_moved: bool| {
            let is_last = machine + 1 == bounds.machines();
            let mark = |is_marked: fn(Marks) -> bool| {
                let is_shared = is_last && is_marked(bounds.shared);
                let letter = Id::first_on(if is_shared { 0 } else { machine }).letter();
                if has_moved && is_marked(bounds.moved) {
                    format!("{letter}-new")
                } else {
                    letter.to_owned()
                }
            };
            let contact = serde_json::json!({
                "name": mark(|it| it.name), "address": mark(|it| it.address), "machineId": mark(|it| it.machine),
                "api": "", "bootId": "", "mayVote": true, "labels": {},
            });
            let contact: Contact =
                serde_json::from_value(contact).expect("the other fields have defaults");
            let encoded = contact.encode();
            (contact, encoded)
        };
        Self(std::array::from_fn(|machine| {
            [false, true].map(|has_moved| contact(machine, has_moved))
        }))
    }

    pub fn contact(&self, id: Id) -> &Contact {
        &self.0[id.machine()][usize::from(id.has_moved())].0
    }

    pub fn encoded(&self, id: Id) -> Bytes {
        self.0[id.machine()][usize::from(id.has_moved())].1.clone()
    }
}
