//! Configures nftables without the program `nft`: tables, chains, rules, sets and their elements
//! (linux/netfilter/nf_tables.h). Changes are made in atomic transactions, so no packet sees only a part of a change.
//!
//! Each table has the family `ip` or `ip6`, so no rule needs to check a packet's family. The expressions of rules are in
//! [`super::expression`].

use std::time::Duration;

use rustix::io::Errno;

use super::expression::{Expression, Verdict, verdict_data};
use super::{
    Attributes, Message, NetlinkError, NetlinkFamily, ReceivedAttributes, Socket,
    body_and_attributes, flags,
};
use crate::address::IpFamily;

/// `NFNL_SUBSYS_NFTABLES`.
const SUBSYSTEM: u16 = 10;
const BATCH_BEGIN: u16 = 16;
const BATCH_END: u16 = 17;

/// Kinds of messages.
mod kind {
    pub const NEW_TABLE: u16 = 0;
    pub const GET_TABLE: u16 = 1;
    pub const DELETE_TABLE: u16 = 2;
    pub const NEW_CHAIN: u16 = 3;
    pub const GET_CHAIN: u16 = 4;
    pub const NEW_RULE: u16 = 6;
    pub const GET_RULE: u16 = 7;
    pub const DELETE_RULE: u16 = 8;
    pub const NEW_SET: u16 = 9;
    pub const NEW_ELEMENT: u16 = 12;
    pub const GET_ELEMENT: u16 = 13;
    pub const DELETE_ELEMENT: u16 = 14;
    pub const GET_GENERATION: u16 = 16;
}

/// The attribute that names an object's table.
const TABLE: u16 = 1;
/// The attribute that names a set, or the chain that a rule belongs to.
const NAME: u16 = 2;

/// Attributes of chains.
mod chain {
    pub const NAME: u16 = 3;
    pub const HOOK: u16 = 4;
    pub const TYPE: u16 = 7;
    /// Within [`HOOK`].
    pub const HOOK_POINT: u16 = 1;
    pub const HOOK_PRIORITY: u16 = 2;
}

/// Attributes of rules.
mod rule {
    pub const HANDLE: u16 = 3;
    pub const EXPRESSIONS: u16 = 4;
    pub const USERDATA: u16 = 7;
}

/// Attributes of sets.
mod set {
    pub const FLAGS: u16 = 3;
    pub const KEY_TYPE: u16 = 4;
    pub const KEY_LENGTH: u16 = 5;
    pub const DATA_TYPE: u16 = 6;
    pub const DATA_LENGTH: u16 = 7;
    pub const DESCRIPTION: u16 = 9;
    pub const ID: u16 = 10;
    pub const TIMEOUT: u16 = 11;
    /// Within [`DESCRIPTION`].
    pub const SIZE: u16 = 1;
    /// The bits in [`FLAGS`] for elements that rules add, and that expire.
    pub const EXPIRING: u32 = 0x10 | 0x20;
    /// The bit in [`FLAGS`] that makes a set a map.
    pub const MAP: u32 = 8;
}

/// Attributes of a set's elements.
mod element {
    pub const ELEMENTS: u16 = 3;
    pub const KEY: u16 = 1;
    pub const DATA: u16 = 2;
    pub const VALUE: u16 = 1;
}

/// The type of verdicts in a map.
const VERDICT_TYPE: u32 = 0xffff_ff00;

/// The attribute for an item of a list.
const LIST_ITEM: u16 = 1;
/// The number of elements per message. An element takes at most 88 bytes and one attribute holds 64 KiB.
const ELEMENTS_PER_MESSAGE: usize = 512;

/// A netfilter hook point (`NF_INET_…`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookPoint {
    /// The packet has just arrived.
    PreRouting = 0,
    /// The packet is for this machine.
    Input = 1,
    /// The packet is being forwarded.
    Forward = 2,
    /// The packet is from this machine.
    Output = 3,
    /// The packet is about to leave.
    PostRouting = 4,
}

/// The type of a field in a key or value. `nft` uses the type to display the field. An IPv6 address takes 16 bytes, and
/// every other field takes 4 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    /// An address of the table's family.
    Address,
    /// TCP, UDP or SCTP.
    Protocol,
    /// A port.
    Port,
    /// A number in the machine's byte order. The field is declared with the type `mark`, because `nft` has no other
    /// fixed-length type for such numbers.
    Mark,
}

/// The type of the values to which a set maps its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    /// No values: a plain set.
    None,
    /// Fields, to be read into registers.
    Fields(&'static [Field]),
    /// Verdicts.
    Verdicts,
}

/// The value of an element.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    /// No value, because the element belongs to a plain set.
    None,
    /// Fields, each padded to four bytes.
    Fields(Vec<u8>),
    /// A verdict, in a map of the type [`ValueType::Verdicts`].
    Verdict(Verdict),
}

/// An element: its key's fields, each padded to four bytes, and its value.
pub type Element = (Vec<u8>, Value);

/// Changes to one table that are applied atomically.
#[derive(Clone, Debug)]
pub struct Transaction {
    family: IpFamily,
    /// The kernel's number of the table's family (`NFPROTO_…`).
    protocol: u8,
    table: String,
    messages: Vec<Message>,
}

fn message(family: IpFamily, kind: u16, flags: u16, attributes: &Attributes) -> Message {
    Message::new(
        SUBSYSTEM << 8 | kind,
        flags,
        &[family.number(), 0, 0, 0],
        attributes,
    )
}

/// The attributes of a response. They follow `struct nfgenmsg`, which has four bytes.
fn attributes_of(response: &[u8]) -> ReceivedAttributes<'_> {
    body_and_attributes(response, 4).1
}

/// Returns the combined type of `fields`, and their total length in bytes. `nft` has a number for each data type. The
/// combined type is the concatenation of these numbers, with six bits for each field.
fn type_and_length(family: IpFamily, fields: &[Field]) -> (u32, u32) {
    fields.iter().fold((0, 0), |(combined, length), field| {
        let (field_type, bytes) = match (field, family) {
            (Field::Address, IpFamily::V4) => (7, 4),
            (Field::Address, IpFamily::V6) => (8, 16),
            (Field::Protocol, _) => (12, 4),
            (Field::Port, _) => (13, 4),
            (Field::Mark, _) => (19, 4),
        };
        (combined << 6 | field_type, length + bytes)
    })
}

impl Transaction {
    /// Starts an empty transaction for `table`. Tables of different families are separate, even if they have the same
    /// name.
    pub fn new(family: IpFamily, table: &str) -> Self {
        Self {
            family,
            protocol: family.number(),
            table: table.to_owned(),
            messages: Vec::new(),
        }
    }

    /// Like [`Self::new`], for a table of the family `arp`.
    pub fn for_arp(table: &str) -> Self {
        Self {
            protocol: 3,
            ..Self::new(IpFamily::V4, table)
        }
    }

    /// The table's family.
    pub fn family(&self) -> IpFamily {
        self.family
    }

    fn table_attribute(&self) -> Attributes {
        Attributes::new().text(TABLE, &self.table)
    }

    fn push(&mut self, kind: u16, flags: u16, attributes: &Attributes) {
        let (kind, body) = (SUBSYSTEM << 8 | kind, [self.protocol, 0, 0, 0]);
        self.messages
            .push(Message::new(kind, flags, &body, attributes));
    }

    /// Creates an empty table, replacing an existing one.
    #[must_use]
    pub fn recreate_table(mut self) -> Self {
        self = self.delete_table();
        self.push(kind::NEW_TABLE, flags::CREATE, &self.table_attribute());
        self
    }

    /// Deletes the table and its contents. Succeeds if the table does not exist.
    #[must_use]
    pub fn delete_table(mut self) -> Self {
        // Create the table first: creating an existing table succeeds, but deleting a missing one fails.
        self.push(kind::NEW_TABLE, flags::CREATE, &self.table_attribute());
        self.push(kind::DELETE_TABLE, 0, &self.table_attribute());
        self
    }

    /// Adds a chain that only jumps reach.
    #[must_use]
    pub fn add_chain(mut self, name: &str) -> Self {
        let attributes = self.table_attribute().text(chain::NAME, name);
        self.push(kind::NEW_CHAIN, flags::CREATE, &attributes);
        self
    }

    /// Adds a chain that the kernel calls at `point`. `kind` is `filter` or `nat`. Lower priorities run first.
    #[must_use]
    pub fn add_hook(mut self, name: &str, kind: &str, point: HookPoint, priority: i32) -> Self {
        let hook = Attributes::new()
            .big_endian(chain::HOOK_POINT, point as u32)
            .big_endian(chain::HOOK_PRIORITY, priority as u32);
        let named = self.table_attribute().text(chain::NAME, name);
        let attributes = named.nested(chain::HOOK, &hook).text(chain::TYPE, kind);
        self.push(kind::NEW_CHAIN, flags::CREATE, &attributes);
        self
    }

    /// Adds a rule at a chain's end.
    #[must_use]
    pub fn add_rule(self, chain: &str, expressions: &[Expression]) -> Self {
        self.write_rule(chain, expressions, flags::APPEND, None)
    }

    /// Adds a rule at the start of a chain. `comment` makes it possible to find the rule later.
    #[must_use]
    pub fn insert_rule(self, chain: &str, expressions: &[Expression], comment: &str) -> Self {
        self.write_rule(chain, expressions, 0, Some(comment))
    }

    fn write_rule(
        mut self,
        chain: &str,
        expressions: &[Expression],
        position_flag: u16,
        comment: Option<&str>,
    ) -> Self {
        let list = expressions
            .iter()
            .fold(Attributes::new(), |list, expression| {
                list.nested(LIST_ITEM, expression.attributes())
            });
        let mut attributes = self
            .table_attribute()
            .text(NAME, chain)
            .nested(rule::EXPRESSIONS, &list);
        if let Some(comment) = comment {
            attributes = attributes.bytes(rule::USERDATA, &comment_userdata(comment));
        }
        self.push(kind::NEW_RULE, flags::CREATE | position_flag, &attributes);
        self
    }

    /// Deletes a rule by its handle.
    #[must_use]
    pub fn delete_rule(mut self, chain: &str, handle: u64) -> Self {
        let selector = self
            .table_attribute()
            .text(NAME, chain)
            .bytes(rule::HANDLE, &handle.to_be_bytes());
        self.push(kind::DELETE_RULE, 0, &selector);
        self
    }

    /// Adds a set, or a map if it has values.
    #[must_use]
    pub fn add_set(mut self, name: &str, key: &[Field], values: ValueType) -> Self {
        let id = self.messages.len() as u32 + 1; // must be unique within this transaction
        let set_flags = if values == ValueType::None {
            0
        } else {
            set::MAP
        };
        let mut attributes = self
            .table_attribute()
            .text(NAME, name)
            .big_endian(set::FLAGS, set_flags);
        let (key_type, length) = type_and_length(self.family, key);
        attributes = attributes
            .big_endian(set::KEY_TYPE, key_type)
            .big_endian(set::KEY_LENGTH, length);
        match values {
            ValueType::None => {}
            ValueType::Fields(fields) => {
                let (data_type, length) = type_and_length(self.family, fields);
                attributes = attributes
                    .big_endian(set::DATA_TYPE, data_type)
                    .big_endian(set::DATA_LENGTH, length);
            }
            ValueType::Verdicts => {
                attributes = attributes
                    .big_endian(set::DATA_TYPE, VERDICT_TYPE)
                    .big_endian(set::DATA_LENGTH, 0);
            }
        }
        self.push(
            kind::NEW_SET,
            flags::CREATE,
            &attributes.big_endian(set::ID, id),
        );
        self
    }

    /// Adds a set that rules fill. It has up to `size` elements, and each stays for `lifetime`.
    #[must_use]
    pub fn add_expiring_set(
        mut self,
        name: &str,
        key: &[Field],
        size: u32,
        lifetime: Duration,
    ) -> Self {
        let (key_type, length) = type_and_length(self.family, key);
        let attributes = self
            .table_attribute()
            .text(NAME, name)
            .big_endian(set::FLAGS, set::EXPIRING)
            .big_endian(set::KEY_TYPE, key_type)
            .big_endian(set::KEY_LENGTH, length)
            .nested(
                set::DESCRIPTION,
                &Attributes::new().big_endian(set::SIZE, size),
            )
            .bytes(set::TIMEOUT, &(lifetime.as_millis() as u64).to_be_bytes())
            .big_endian(set::ID, self.messages.len() as u32 + 1);
        self.push(kind::NEW_SET, flags::CREATE, &attributes);
        self
    }

    /// Adds elements. The commit fails with `EEXIST` if a key already exists with a different value.
    #[must_use]
    pub fn add_elements(mut self, set: &str, elements: &[Element]) -> Self {
        self.write_elements(kind::NEW_ELEMENT, flags::CREATE, set, elements);
        self
    }

    /// Deletes elements by key, and ignores their values. The commit fails with `ENOENT` if a key does not exist.
    #[must_use]
    pub fn delete_elements(mut self, set: &str, elements: &[Element]) -> Self {
        self.write_elements(kind::DELETE_ELEMENT, 0, set, elements);
        self
    }

    fn write_elements(&mut self, kind: u16, flags: u16, set: &str, elements: &[Element]) {
        for chunk in elements.chunks(ELEMENTS_PER_MESSAGE) {
            let list = chunk.iter().fold(Attributes::new(), |list, (key, value)| {
                let key = Attributes::new().bytes(element::VALUE, key);
                let mut encoded = Attributes::new().nested(element::KEY, &key);
                match value {
                    Value::Fields(value) if kind == kind::NEW_ELEMENT => {
                        encoded = encoded.nested(
                            element::DATA,
                            &Attributes::new().bytes(element::VALUE, value),
                        );
                    }
                    Value::Verdict(verdict) if kind == kind::NEW_ELEMENT => {
                        encoded = encoded.nested(element::DATA, &verdict_data(verdict));
                    }
                    _ => {}
                }
                list.nested(LIST_ITEM, &encoded)
            });
            let attributes = self
                .table_attribute()
                .text(NAME, set)
                .nested(element::ELEMENTS, &list);
            self.push(kind, flags, &attributes);
        }
    }
}

/// Encodes a rule's comment as `nft` does: the kind 0, the length, the text, and a zero byte.
fn comment_userdata(comment: &str) -> Vec<u8> {
    let length = u8::try_from(comment.len() + 1).expect("a comment must be shorter than 255 bytes");
    [&[0, length], comment.as_bytes(), &[0]].concat()
}

/// Access to the nftables of one network namespace.
#[derive(Debug)]
pub struct Nftables(Socket);

impl Nftables {
    /// Opens a netlink socket in the calling thread's network namespace.
    pub fn open() -> Result<Self, Errno> {
        Socket::open(NetlinkFamily::Netfilter).map(Self)
    }

    /// Makes all of a transaction's changes, or none.
    pub fn commit(&mut self, transaction: Transaction) -> Result<(), NetlinkError> {
        self.commit_all([transaction])
    }

    /// Makes all changes of several transactions, or none.
    pub fn commit_all(
        &mut self,
        transactions: impl IntoIterator<Item = Transaction>,
    ) -> Result<(), NetlinkError> {
        let batch_marker = |kind| {
            let [high, low] = SUBSYSTEM.to_be_bytes();
            Message::new(kind, 0, &[0, 0, high, low], &Attributes::new())
        };
        let mut messages: Vec<_> = transactions
            .into_iter()
            .flat_map(|transaction| transaction.messages)
            .collect();
        let Some(last) = messages.pop() else {
            return Ok(());
        };
        messages.insert(0, batch_marker(BATCH_BEGIN));
        messages.push(last.with_ack());
        messages.push(batch_marker(BATCH_END));
        self.0.perform(&messages)
    }

    /// The nftables generation, which changes whenever any process changes any rule.
    pub fn generation(&mut self) -> Result<u32, Errno> {
        const GENERATION_ID: u16 = 1;
        let responses = self.0.query(&message(
            IpFamily::V4, // the family does not matter: all families share one generation
            kind::GET_GENERATION,
            flags::ACK,
            &Attributes::new(),
        ))?;
        let generation = responses
            .first()
            .and_then(|response| attributes_of(response).big_endian(GENERATION_ID));
        generation.ok_or(Errno::NODATA)
    }

    /// The names of all tables of a family.
    pub fn tables(&mut self, family: IpFamily) -> Result<Vec<String>, Errno> {
        let responses = self.0.query(&message(
            family,
            kind::GET_TABLE,
            flags::DUMP,
            &Attributes::new(),
        ))?;
        let name = |response: &Vec<u8>| attributes_of(response).text(TABLE).map(str::to_owned);
        Ok(responses.iter().filter_map(name).collect())
    }

    /// The table and the name of each chain that filters packets for this machine, in the tables of one family
    /// (`NFPROTO_…`).
    pub fn input_filters(&mut self, family: u8) -> Result<Vec<(String, String)>, Errno> {
        let request = Message::new(
            SUBSYSTEM << 8 | kind::GET_CHAIN,
            flags::DUMP,
            &[family, 0, 0, 0],
            &Attributes::new(),
        );
        let names = |response: &Vec<u8>| {
            let attributes = attributes_of(response);
            let point = attributes
                .inner(chain::HOOK)
                .big_endian(chain::HOOK_POINT)?;
            let (table, name) = (attributes.text(TABLE)?, attributes.text(chain::NAME)?);
            let is_input_filter =
                point == HookPoint::Input as u32 && attributes.text(chain::TYPE)? == "filter";
            is_input_filter.then(|| (table.to_owned(), name.to_owned()))
        };
        Ok(self.0.query(&request)?.iter().filter_map(names).collect())
    }

    /// Whether a table has a chain. False if the table does not exist.
    pub fn has_chain(&mut self, family: IpFamily, table: &str, name: &str) -> Result<bool, Errno> {
        let selector = Attributes::new().text(TABLE, table).text(chain::NAME, name);
        match self
            .0
            .query(&message(family, kind::GET_CHAIN, flags::ACK, &selector))
        {
            Ok(responses) => Ok(!responses.is_empty()),
            Err(Errno::NOENT) => Ok(false),
            Err(other) => Err(other),
        }
    }

    /// The handles of a chain's rules that have this comment.
    pub fn rules_with_comment(
        &mut self,
        family: IpFamily,
        table: &str,
        chain: &str,
        comment: &str,
    ) -> Result<Vec<u64>, Errno> {
        let responses = self.rules(family, table, chain)?;
        let handle = |response: &Vec<u8>| {
            let attributes = attributes_of(response);
            let has_comment =
                attributes.get(rule::USERDATA) == Some(&comment_userdata(comment)[..]);
            let handle = attributes.get(rule::HANDLE)?.try_into().ok()?;
            has_comment.then_some(u64::from_be_bytes(handle))
        };
        Ok(responses.iter().filter_map(handle).collect())
    }

    /// The packet count of each counter in a chain's rules, in order. The list is empty if the chain does not exist.
    pub fn counted_packets(
        &mut self,
        family: IpFamily,
        table: &str,
        chain: &str,
    ) -> Result<Vec<u64>, Errno> {
        const KIND: u16 = 1;
        const DATA: u16 = 2;
        const PACKETS: u16 = 2;
        let responses = self.rules(family, table, chain)?;
        let lists = responses
            .iter()
            .map(|response| attributes_of(response).inner(rule::EXPRESSIONS));
        let packets = |(_, item): (u16, &[u8])| {
            let (_, expression) = body_and_attributes(item, 0);
            expression.text(KIND).filter(|kind| *kind == "counter")?;
            let packets = expression.inner(DATA).get(PACKETS)?;
            packets.try_into().ok().map(u64::from_be_bytes)
        };
        Ok(lists
            .flat_map(ReceivedAttributes::iter)
            .filter_map(packets)
            .collect())
    }

    fn rules(&mut self, family: IpFamily, table: &str, chain: &str) -> Result<Vec<Vec<u8>>, Errno> {
        let selector = Attributes::new().text(TABLE, table).text(NAME, chain);
        self.0
            .query(&message(family, kind::GET_RULE, flags::DUMP, &selector))
    }

    /// The elements of a set or map. The list is empty if the set or its table does not exist.
    pub fn elements(
        &mut self,
        family: IpFamily,
        table: &str,
        set: &str,
    ) -> Result<Vec<Element>, Errno> {
        let selector = Attributes::new().text(TABLE, table).text(NAME, set);
        let responses =
            match self
                .0
                .query(&message(family, kind::GET_ELEMENT, flags::DUMP, &selector))
            {
                Ok(responses) => responses,
                Err(Errno::NOENT) => return Ok(Vec::new()),
                Err(other) => return Err(other),
            };
        let lists = responses
            .iter()
            .map(|response| attributes_of(response).inner(element::ELEMENTS));
        let items = lists
            .flat_map(ReceivedAttributes::iter)
            .map(|(_, item)| body_and_attributes(item, 0).1);
        let read_element = |item: ReceivedAttributes| {
            let value = |kind| item.inner(kind).get(element::VALUE).map(<[u8]>::to_vec);
            Some((
                value(element::KEY)?,
                value(element::DATA).map_or(Value::None, Value::Fields),
            ))
        };
        Ok(items.filter_map(read_element).collect())
    }
}
