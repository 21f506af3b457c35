//! [`Places`]: on which disks pods have had host paths with data. This file does no I/O.
//!
//! A pod that has lost its machine starts on another one, with an empty path. Then only this record tells where it ran.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kagero_protocol::wire::Contact;
use kagero_resource::cache::Partial;
use kagero_resource::cache::nodes::{CONTACT, is_ready};
use kagero_resource::cache::storage::annotation;
use kagero_resource::{ObjectKey, Request, ResourceName};
use kagero_store::View;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::disk_mark::{Sight, disk_of, if_asked, last_sight, owes_answer, present_mark, question};
use super::host_data::{Found, HostData, find, is_used};
use super::source::is_left_behind;
use super::{STATE_NAMESPACE, WRITER, metadata_of};
use crate::moves::read_object;

/// The ConfigMap in [`STATE_NAMESPACE`]. It has one entry for each place, so that writes do not conflict.
const NAME: &str = "kagero-host-paths";
/// Beyond this many places, those go that change no verdict, or only repeat an accepted one.
const PLACES_MAX: usize = 500;

/// Some data, and one disk on which it has been.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Place {
    #[serde(flatten)]
    pub(super) data: HostData,
    pub(super) node: String,
    /// `None` if the Node was deleted by then.
    machine: Option<Machine>,
    /// The node's mark for what the path held. `None` until it has seen anything there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mark: Option<u64>,
    /// An administrator has chosen to go on without it.
    pub(super) is_accepted: bool,
    /// An administrator has accepted that the path is emptied under its pods.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) may_be_emptied: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Machine {
    id: String,
    boot: String,
    /// `None` until the node has answered.
    disk: Option<String>,
}

/// Why nothing proves that a place still has its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Absence {
    Deleted,
    LeftBehind,
    NotReady,
    OtherMachine,
    OtherDisk,
    UnknownDisk,
    Wiped,
    Unchecked,
}

impl Absence {
    /// Whether waiting does not help.
    pub(super) fn is_final(self) -> bool {
        !matches!(self, Self::NotReady | Self::UnknownDisk | Self::Unchecked)
    }
}

impl fmt::Display for Absence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Deleted => "is deleted",
            Self::LeftBehind => "has not joined the restored cluster",
            Self::NotReady => "is not ready",
            Self::OtherMachine => "is another machine by now",
            Self::OtherDisk => "has another disk by now",
            Self::UnknownDisk => "has restarted, perhaps with another disk",
            Self::Wiped => "no longer has the files that were there",
            Self::Unchecked => "cannot read that path, or has not answered",
        })
    }
}

impl Machine {
    fn of(node: &Node) -> Option<Self> {
        let contact = Contact::decode(annotation(&node.metadata, CONTACT)?.as_bytes()).ok()?;
        Some(Self {
            id: contact.machine_id,
            boot: contact.boot_id,
            disk: disk_of(&node.metadata).map(str::to_owned),
        })
    }

    /// `None` if both have the same disk.
    fn difference(&self, other: &Self) -> Option<Absence> {
        match (&self.disk, &other.disk) {
            _ if self.id != other.id => Some(Absence::OtherMachine),
            (Some(own), Some(other)) => (own != other).then_some(Absence::OtherDisk),
            _ => (self.boot != other.boot).then_some(Absence::UnknownDisk),
        }
    }
}

fn node_in(view: &View, name: &str) -> Option<Node> {
    read_object(view, &format!("nodes//{name}"))
}

impl Place {
    /// The data on the machine that is this node in `view`.
    pub(super) fn new(view: &View, data: &HostData, node: &str) -> Self {
        let object = node_in(view, node);
        Self {
            data: data.clone(),
            node: node.to_owned(),
            machine: object.as_ref().and_then(Machine::of),
            mark: object.and_then(|it| present_mark(&it.metadata, data.exact_path())),
            is_accepted: false,
            may_be_emptied: false,
        }
    }

    /// `None` if its data is in the cluster.
    pub(super) fn absence(&self, live: &View) -> Option<Absence> {
        let Some(node) = node_in(live, &self.node) else {
            return Some(Absence::Deleted);
        };
        let difference = match (&self.machine, Machine::of(&node)) {
            (Some(then), Some(now)) => then.difference(&now),
            _ => Some(Absence::UnknownDisk),
        };
        let sight = last_sight(&node.metadata, self.data.exact_path());
        let is_known = sight != Sight::Unknown;
        let is_other = |mark| !matches!(sight, Sight::Data(now) if now.number == mark);
        let is_wiped = is_known && self.mark.is_some_and(is_other);
        let is_unchecked = self.mark.is_some() && (!is_known || owes_answer(&node.metadata));
        match difference {
            Some(absence) if absence.is_final() => difference,
            _ if is_wiped => Some(Absence::Wiped),
            _ if is_left_behind(live, &node) => Some(Absence::LeftBehind),
            _ if !is_ready(&node) => Some(Absence::NotReady),
            _ => difference.or(is_unchecked.then_some(Absence::Unchecked)),
        }
    }

    /// Whether its files have gone while a pod had the path. Only a person can tell a loss from the work of a queue.
    pub(super) fn was_emptied(&self, live: &View) -> bool {
        let sight = |node: Node| last_sight(&node.metadata, self.data.exact_path());
        matches!(node_in(live, &self.node).map(sight), Some(Sight::Data(mark)) if mark.was_emptied)
    }

    /// Whether `other` adds nothing to this.
    fn covers(&self, other: &Self) -> bool {
        (&self.node, &self.data) == (&other.node, &other.data)
            && (other.mark.is_none() || self.mark == other.mark)
            && match (&self.machine, &other.machine) {
                (Some(own), Some(other)) => own.difference(other).is_none(),
                (_, other) => other.is_none(),
            }
    }
}

/// The places, by their keys in the ConfigMap.
#[derive(Clone, Default)]
pub(super) struct Places(pub(super) BTreeMap<String, Place>);

pub(super) fn store_key() -> String {
    format!("configmaps/{STATE_NAMESPACE}/{NAME}")
}

/// Where the pods of this state have their data.
pub(super) fn sightings<'a>(view: &'a View, found: &'a Found) -> impl Iterator<Item = Place> + 'a {
    let of_data = move |(data, nodes): (&'a HostData, &'a BTreeSet<String>)| {
        nodes.iter().map(move |node| Place::new(view, data, node))
    };
    found.iter().flat_map(of_data)
}

/// All data of host paths, also where no pod runs at present, as after a drain or between a CronJob's runs.
pub(super) fn with_recorded(view: &View) -> Found {
    let mut found = find(view);
    for place in Places::of(view).0.into_values() {
        let is_lost = place.absence(view).is_some_and(Absence::is_final);
        if !is_lost && is_used(view, &found, &place.data) {
            found.entry(place.data).or_default().insert(place.node);
        }
    }
    found
}

impl Places {
    pub(super) fn of(view: &View) -> Self {
        let record = read_object::<ConfigMap>(view, &store_key());
        let entries = record.and_then(|it| it.data).into_iter().flatten();
        let parse = |(key, text): (_, String)| Some((key, serde_json::from_str(&text).ok()?));
        Self(entries.filter_map(parse).collect())
    }

    pub(super) fn add(&mut self, place: Place) {
        if self.0.values().any(|known| known.covers(&place)) {
            return;
        }
        let (mut hasher, data) = (DefaultHasher::new(), &place.data);
        (data.object.to_string(), data.exact_path(), &place.node).hash(&mut hasher);
        (&place.machine, place.mark).hash(&mut hasher);
        self.0.insert(format!("{:016x}", hasher.finish()), place);
    }

    /// The record as it should be in this state.
    pub(super) fn updated(view: &View, found: &Found) -> Self {
        let mut this = Self::default();
        for (key, mut place) in Self::of(view).0 {
            if place.absence(view).is_none() {
                let now = Place::new(view, &place.data, &place.node);
                if let Some(machine) = place.machine.as_mut().filter(|it| it.disk.is_none()) {
                    machine.disk = now.machine.and_then(|now| now.disk);
                }
                place.mark = place.mark.or(now.mark);
                // The data is back, and may be lost again.
                place.is_accepted = false;
                let is_known = this.0.values().any(|known| known.covers(&place));
                if is_known || !is_used(view, found, &place.data) {
                    continue;
                }
            }
            this.0.insert(key, place);
        }
        let mut own = found.clone();
        own.retain(|data, _| !data.is_on_each_machine());
        for place in sightings(view, &own).filter(|place| place.machine.is_some()) {
            this.add(place);
        }
        this.shorten(view, found);
        this
    }

    fn shorten(&mut self, view: &View, found: &Found) {
        let (mut excess, mut named) = (self.0.len().saturating_sub(PLACES_MAX), BTreeSet::new());
        self.0.retain(|_, place| {
            let is_spare = excess > 0
                && place.absence(view).is_some_and(Absence::is_final)
                && (place.is_accepted
                    || !is_used(view, found, &place.data)
                    || !named.insert(place.data.clone()));
            excess -= usize::from(is_spare);
            !is_spare
        });
    }

    /// The requests that make each node watch the paths that are in use at its places, and no others.
    pub(super) fn questions(&self, view: &View, found: &Found) -> Vec<Request> {
        let mut paths = BTreeMap::<_, BTreeSet<_>>::new();
        for Place { node, data, .. } in self.0.values() {
            let used = is_used(view, found, data).then(|| data.exact_path().to_owned());
            let of_node = paths.entry(format!("nodes//{node}")).or_default();
            of_node.extend(used);
        }
        let ask = |(key, stored): (&str, _)| match paths.remove(key) {
            Some(paths) => question(&metadata_of(stored)?, paths),
            None => question(&if_asked(stored)?, BTreeSet::new()),
        };
        view.range("nodes//").filter_map(ask).collect()
    }

    /// The entries that differ from the record in `view`, as a merge patch.
    fn changes(&self, view: &View) -> Map<String, Value> {
        let stored = Self::of(view).0;
        let gone = stored.keys().filter(|key| !self.0.contains_key(*key));
        let new = (self.0.iter()).filter(|(key, place)| stored.get(*key) != Some(place));
        let new = new.map(|(key, place)| (key.clone(), json!(place).to_string().into()));
        gone.map(|key| (key.clone(), Value::Null))
            .chain(new)
            .collect()
    }

    /// The request that turns the record in `view` into this one, if they differ.
    pub(super) fn request(&self, view: &View) -> Option<Request> {
        let data = Some(self.changes(view)).filter(|data| !data.is_empty())?;
        Some(if view.get(&store_key()).is_some() {
            let key = ObjectKey::new(STATE_NAMESPACE, NAME);
            WRITER.patch::<Partial<ConfigMap>>(&key, json!({ "data": data }))
        } else {
            let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}, "data": data});
            let resource = ResourceName::new("", "v1", "configmaps");
            WRITER.create(resource, STATE_NAMESPACE, object)
        })
    }
}
