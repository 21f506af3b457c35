//! [`Ledger`]: which devices a node's plug-ins offer, and which container has which.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kagero_records::devices::{
    DeviceTrouble, DeviceTroubleKind, RESOURCES_MAX, is_device_resource,
};
use serde::{Deserialize, Serialize};

use super::{Grant, Wish};
use crate::types::Uid;

/// A resource is forgotten once its plug-in has been away so long, and no pod asks for it. The kubelet waits as long.
const ABSENCE_MAX: Duration = Duration::from_mins(5);
/// The most devices of one resource. Some plug-ins offer one for each MiB of a card's memory.
const DEVICES_MAX: usize = 1 << 18;
/// A message names so many unhealthy devices.
const NAMED_MAX: usize = 3;

/// The devices that a container has of one resource. It keeps them over its restarts, until its pod ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    /// The container.
    pub container: String,
    /// From [`Wish::is_init`].
    pub is_init: bool,
    /// The resource.
    pub resource: String,
    /// The devices.
    pub ids: BTreeSet<String>,
    /// What the plug-in has answered.
    pub grant: Grant,
    /// Whether the plug-in must be called before each start.
    pub needs_pre_start: bool,
}

/// The holdings of each pod. The node's next process needs them.
pub type Holdings = BTreeMap<Uid, Vec<Holding>>;

/// What a Node's status says about one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Amounts {
    /// All devices; `None` until the plug-in has listed them to this process.
    pub capacity: Option<usize>,
    /// The healthy ones, while the plug-in is there.
    pub allocatable: usize,
}

/// The devices from which a container gets its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    /// How many it gets.
    pub count: usize,
    /// Those that it takes over from its pod's init containers. Otherwise the pod would have more than the scheduler
    /// has counted.
    pub reused: BTreeSet<String>,
    /// Those that no pod has. They are enough for the rest.
    pub free: BTreeSet<String>,
}

/// Why a container gets no devices now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Shortage {
    /// The plug-in has given no list, or is gone.
    #[error("waiting for the device plug-in of {resource} on this node: {why}")]
    NoPlugin {
        /// The resource.
        resource: String,
        /// What was last seen of the plug-in.
        why: String,
    },
    /// The devices are unhealthy, or other pods have them.
    #[error(
        "waiting for {wanted} of {resource}: this node has {healthy} healthy, of which {available} are free"
    )]
    TooFew {
        /// The resource.
        resource: String,
        /// What the container asks for.
        wanted: usize,
        /// The healthy devices.
        healthy: usize,
        /// Those of them that the container could have.
        available: usize,
    },
}

#[derive(Debug)]
struct Resource {
    /// Whether each device is healthy, by the plug-in's last list.
    devices: Option<BTreeMap<String, bool>>,
    /// Since when, and why, there is no valid list from a plug-in that is still there.
    absence: Option<(Duration, String)>,
    /// For which pod, and why, the last call of each method has failed.
    failures: BTreeMap<String, (Uid, String)>,
    link: Link,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    /// A plug-in has registered, and is still there.
    Open,
    /// It has ended with an error, or with nonsense.
    Broken,
    /// It has left, as it does when it is removed.
    Closed,
}

impl Resource {
    fn absent(now: Duration, why: &str) -> Self {
        Self {
            devices: None,
            absence: Some((now, why.to_owned())),
            failures: BTreeMap::new(),
            link: Link::Closed,
        }
    }

    fn with_health(&self, is_healthy: bool) -> impl Iterator<Item = &String> {
        let listed = self
            .devices
            .iter()
            .flatten()
            .filter(|_| self.absence.is_none());
        listed
            .filter(move |(_, health)| **health == is_healthy)
            .map(|(id, _)| id)
    }

    fn set_absent(&mut self, now: Duration, why: String) {
        let since = self.absence.as_ref().map_or(now, |(since, _)| *since);
        self.absence = Some((since, why));
    }
}

/// Invariant: no two pods have the same device, and within a pod only an init container shares one with others. For
/// that, the caller asks for no second [`Choice`] of a resource before it has recorded or dropped the first.
#[derive(Debug, Default)]
pub struct Ledger {
    resources: BTreeMap<String, Resource>,
    holdings: Holdings,
    /// What containers had before the machine booted.
    former: Holdings,
    /// The resources that the node's active pods ask for.
    wanted: BTreeSet<String>,
}

impl Ledger {
    /// Takes over from the node's last process.
    pub fn restored(holdings: Holdings, former: Holdings, now: Duration) -> Self {
        let mut ledger = Self::default();
        let held = holdings.values().flatten().map(|it| it.resource.as_str());
        ledger.expect_plugins(held, now);
        Self {
            holdings,
            former,
            ..ledger
        }
    }

    /// Containers that ask for one of `names` wait for its plug-in, instead of starting without devices.
    pub fn expect_plugins<'a>(&mut self, names: impl Iterator<Item = &'a str>, now: Duration) {
        for name in names {
            if self.check_name(name).is_ok() && !self.knows(name) {
                let absent = Resource::absent(now, "it has not registered since the node started");
                self.resources.insert(name.to_owned(), absent);
            }
        }
    }

    /// Whether `resource` has a plug-in, or had one lately.
    pub fn knows(&self, resource: &str) -> bool {
        self.resources.contains_key(resource)
    }

    /// What the containers have.
    pub fn holdings(&self) -> &Holdings {
        &self.holdings
    }

    /// Fails if no plug-in can register this resource.
    pub fn check_name(&self, name: &str) -> Result<(), String> {
        if !is_device_resource(name) {
            return Err(format!(
                "the resource name {name:?} is invalid: it needs a domain of its own, like example.com/gpu"
            ));
        }
        if self.resources.len() >= RESOURCES_MAX && !self.knows(name) {
            return Err(format!(
                "this node has {RESOURCES_MAX} resources of device plug-ins, which is the limit"
            ));
        }
        Ok(())
    }

    /// A plug-in has registered. It replaces an earlier one, and has no devices until it lists them.
    pub fn register(&mut self, name: &str, now: Duration) -> Result<(), String> {
        self.check_name(name)?;
        let devices = self.resources.remove(name).and_then(|it| it.devices);
        let absent = Resource::absent(now, "it has registered, and has not listed its devices");
        self.resources.insert(
            name.to_owned(),
            Resource {
                devices,
                link: Link::Open,
                ..absent
            },
        );
        Ok(())
    }

    /// The plug-in has sent its devices, each with whether it is healthy.
    pub fn on_listed(&mut self, name: &str, list: Vec<(String, bool)>, now: Duration) {
        let Some(resource) = self.resources.get_mut(name) else {
            return;
        };
        if list.len() > DEVICES_MAX {
            return resource.set_absent(
                now,
                format!(
                    "it lists {} devices, and the limit is {DEVICES_MAX}",
                    list.len()
                ),
            );
        }
        if list.iter().any(|(id, _)| id.is_empty()) {
            return resource.set_absent(now, "it lists a device without an id".to_owned());
        }
        let mut devices = BTreeMap::new();
        for (id, is_healthy) in list {
            *devices.entry(id).or_insert(true) &= is_healthy;
        }
        (resource.devices, resource.absence) = (Some(devices), None);
    }

    /// The plug-in has closed its connection.
    pub fn on_left(&mut self, name: &str, now: Duration) {
        self.on_ended(
            name,
            Link::Closed,
            "it has left, and has not registered again".to_owned(),
            now,
        );
    }

    /// The connection to the plug-in has ended by its fault.
    pub fn on_broken(&mut self, name: &str, why: String, now: Duration) {
        self.on_ended(name, Link::Broken, why, now);
    }

    fn on_ended(&mut self, name: &str, link: Link, why: String, now: Duration) {
        if let Some(resource) = self.resources.get_mut(name) {
            resource.link = link;
            resource.set_absent(now, why);
        }
    }

    /// A call for a container has ended, with this failure or with none.
    pub fn on_called(&mut self, uid: &str, name: &str, method: &str, failure: Option<String>) {
        if let Some(resource) = self.resources.get_mut(name) {
            resource.failures.remove(method);
            resource
                .failures
                .extend(failure.map(|why| (method.to_owned(), (uid.to_owned(), why))));
        }
    }

    /// Frees the devices of the pods that cannot use them any more. Returns whether there were any.
    pub fn release(&mut self, may_use_devices: impl Fn(&str) -> bool) -> bool {
        for resource in self.resources.values_mut() {
            // No further call may show that the plug-in works again.
            resource.failures.retain(|_, (uid, _)| may_use_devices(uid));
        }
        self.former.retain(|uid, _| may_use_devices(uid));
        let count = self.holdings.len();
        self.holdings.retain(|uid, _| may_use_devices(uid));
        self.holdings.len() < count
    }

    /// Whether [`Self::on_wanted`] could change anything.
    pub fn has_failures(&self) -> bool {
        self.resources.values().any(|it| it.absence.is_some())
    }

    /// Takes the resources that the node's pods ask for, and forgets the others whose plug-ins have long been away.
    /// Returns whether it has forgotten any.
    pub fn on_wanted(&mut self, wanted: BTreeSet<String>, now: Duration) -> bool {
        let count = self.resources.len();
        self.resources.retain(|name, resource| {
            let is_wanted = wanted.contains(name);

            let is_recent = resource
                .absence
                .as_ref()
                .is_none_or(|(since, _)| now < *since + ABSENCE_MAX);
            is_wanted || is_recent || resource.link == Link::Open
        });
        self.wanted = wanted;
        self.resources.len() < count
    }

    /// What the container has of this resource already.
    pub fn holding(&self, wish: &Wish, resource: &str) -> Option<&Holding> {
        find(&self.holdings, wish, resource)
    }

    /// The devices that the container had before a reboot, if it can have them all again.
    pub fn former(&self, wish: &Wish, resource: &str, choice: &Choice) -> Option<Vec<String>> {
        let ids = &find(&self.former, wish, resource)?.ids;
        let are_free = ids
            .difference(&choice.reused)
            .all(|id| choice.free.contains(id));
        are_free.then(|| ids.iter().cloned().collect())
    }

    /// Enough free devices for `choice`, as far as no pod waits to have them again after a reboot.
    pub fn unawaited(&self, resource: &str, choice: &Choice) -> Vec<String> {
        let former = self
            .former
            .values()
            .flatten()
            .filter(|it| it.resource == resource);
        let awaited: BTreeSet<&String> = former.flat_map(|it| &it.ids).collect();
        let free = choice.free.iter().filter(|id| !awaited.contains(id));
        free.take(choice.count).cloned().collect()
    }

    /// What each pod should have again after a reboot.
    pub fn for_next_boot(&self) -> Holdings {
        let mut all = self.former.clone();
        all.extend(self.holdings.clone());
        all
    }

    /// Fails unless the resource's plug-in is there.
    pub fn check_plugin(&self, name: &str) -> Result<(), Shortage> {
        self.present(name).map(drop)
    }

    fn present(&self, name: &str) -> Result<&Resource, Shortage> {
        let why = match self.resources.get(name) {
            Some(Resource {
                absence: Some((_, why)),
                ..
            }) => why.clone(),
            Some(resource) => return Ok(resource),
            None => "none has registered".to_owned(),
        };
        Err(Shortage::NoPlugin {
            resource: name.to_owned(),
            why,
        })
    }

    /// The devices that a container without a [`Holding`] of this resource could get.
    pub fn choice(&self, wish: &Wish, name: &str) -> Result<Choice, Shortage> {
        let resource = self.present(name)?;
        let count = wish.counts.get(name).copied().unwrap_or_default();
        let (mut taken, mut reusable) = (BTreeSet::new(), BTreeSet::new());
        for (uid, holdings) in &self.holdings {
            for holding in holdings.iter().filter(|it| it.resource == name) {
                let set = if *uid == wish.uid && holding.is_init {
                    &mut reusable
                } else {
                    &mut taken
                };
                set.extend(&holding.ids);
            }
        }
        let available = resource.with_health(true).filter(|id| !taken.contains(id));
        let (reused, free): (BTreeSet<_>, BTreeSet<_>) =
            available.cloned().partition(|id| reusable.contains(id));
        if reused.len() + free.len() < count {
            return Err(Shortage::TooFew {
                resource: name.to_owned(),
                wanted: count,
                healthy: resource.with_health(true).count(),
                available: reused.len() + free.len(),
            });
        }
        Ok(Choice {
            count,
            reused: reused.into_iter().take(count).collect(),
            free,
        })
    }

    /// Records what a container of the pod `uid` has got.
    pub fn record(&mut self, uid: &str, holding: Holding) {
        self.holdings
            .entry(uid.to_owned())
            .or_default()
            .push(holding);
    }

    /// What the Node's status should say.
    pub fn amounts(&self) -> BTreeMap<String, Amounts> {
        let amounts = |it: &Resource| Amounts {
            capacity: it.devices.as_ref().map(BTreeMap::len),
            allocatable: it.with_health(true).count(),
        };
        self.resources
            .iter()
            .map(|(name, it)| (name.clone(), amounts(it)))
            .collect()
    }

    /// What is wrong. A plug-in that has left is not, unless a pod of this node asks for its devices.
    pub fn troubles(&self) -> Vec<DeviceTrouble> {
        let trouble = |(name, resource): (&String, &Resource)| {
            let is_missed = resource.link != Link::Closed || self.wanted.contains(name);
            let absence = resource
                .absence
                .as_ref()
                .filter(|_| is_missed)
                .map(|(_, why)| why);
            let (kind, message) = if let Some(why) =
                absence.or(resource.failures.values().map(|(_, why)| why).next())
            {
                (
                    DeviceTroubleKind::Plugin,
                    format!("the device plug-in of {name}: {why}"),
                )
            } else {
                let named: Vec<&str> = resource
                    .with_health(false)
                    .take(NAMED_MAX)
                    .map(String::as_str)
                    .collect();
                let count = Some(resource.with_health(false).count()).filter(|count| *count > 0)?;
                let more = if count > NAMED_MAX { ", …" } else { "" };
                (
                    DeviceTroubleKind::Unhealthy,
                    format!(
                        "the device plug-in of {name} lists {count} as unhealthy: {}{more}",
                        named.join(", ")
                    ),
                )
            };
            Some(DeviceTrouble {
                resource: name.clone(),
                kind,
                message,
            })
        };
        self.resources.iter().filter_map(trouble).collect()
    }
}

fn find<'a>(holdings: &'a Holdings, wish: &Wish, resource: &str) -> Option<&'a Holding> {
    let mut of_pod = holdings.get(&wish.uid)?.iter();
    of_pod.find(|it| it.container == wish.container && it.resource == resource)
}

impl Choice {
    /// Whether a plug-in's preference can matter.
    pub fn is_open(&self) -> bool {
        self.reused.len() < self.count
    }

    /// The container's devices. Of `preferred`, only those count that are free.
    pub fn settle(self, preferred: &[String]) -> BTreeSet<String> {
        let mut ids = self.reused;
        let preferred = preferred.iter().filter(|id| self.free.contains(*id));
        for id in preferred.chain(&self.free) {
            if ids.len() == self.count {
                break;
            }
            ids.insert(id.clone());
        }
        ids
    }
}
