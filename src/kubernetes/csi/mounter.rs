//! [`Mounter`]: one node's decisions about its drivers and their volumes, like the kubelet's volume manager.
//!
//! Invariants:
//! - A volume has one call at a time, and waits for no other volume's.
//! - The ledger on the disk names a mount before the driver is asked for it.
//! - Nothing is unmounted under a pod that may run.

mod ledger;
mod registry;

mod volume;

use std::collections::BTreeMap;
use std::time::Duration;

use kagero_backoff::Backoff;

use self::ledger::Ledger;
use self::registry::Registry;
use self::volume::Task;
use crate::calls::{Ability, Call, Driver, Fault, Gauge, Socket};
use crate::orders::{Obstacle, Orders};
use crate::report::Report;

const RETRIES: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// The time for a written report to come back with the orders. A leader of an earlier release sends none.
const REPORT_RETRIES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));
/// A message is cut after this many characters, because it goes into the Node and into pods.
const MESSAGE_CHARS_MAX: usize = 500;

/// What a pod needs of its volumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Need {
    /// It may start containers.
    pub wants: bool,
    /// One of its containers may be running.
    pub runs: bool,
}

/// The volumes that one pod gets from drivers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodVolumes {
    /// The folder of each, by its name in the pod.
    pub folders: BTreeMap<String, Result<String, Obstacle>>,
    /// Whether any may be mounted.
    pub is_holding: bool,
    /// The shortest lease among them.
    pub lease_seconds: Option<u32>,
    /// Whether the leader has taken back one with a lease. That lease must then run out.
    pub is_recalled: bool,
}

/// What the caller must do. It reports each result, and waits for none before it begins the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// Replace the ledger on the disk.
    Save(Vec<u8>),
    /// Ask who is at a socket.
    Register(Socket),
    /// Call a driver, about the volume with this unique name.
    Call(String, Box<(Driver, Call)>),
    /// Set the Node's annotation, or remove it.
    Report(Option<String>),
}

/// The result of some [`Work`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    /// Of [`Work::Save`].
    Saved(Result<(), String>),
    /// Of [`Work::Register`]; `None` for a plug-in of another kind.
    Registered(Socket, Result<Option<Driver>, String>),
    /// Of [`Work::Call`].
    Called(String, Result<(), Fault>),
    /// Of [`Work::Report`], whether or not it was written.
    Reported,
}

/// When something that has failed is tried again.
#[derive(Clone, Debug, Default)]
struct Retry {
    at: Duration,
    delay: Duration,
}

impl Retry {
    fn postpone(&mut self, delays: Backoff, now: Duration) {
        self.delay = delays.after(self.delay);
        self.at = now + self.delay;
    }
}

/// The state machine. Its times are of one monotonic clock.
#[derive(Debug, Default)]
pub struct Mounter {
    incarnation: String,
    has_fence: bool,
    orders: Orders,
    registry: Registry,
    ledger: Ledger,
    /// The report that was written last.
    written: Option<String>,
    is_reporting: bool,
    next_report: Retry,
}

impl Mounter {
    /// `ledger` is what the last [`Work::Save`] of any process has written, or why that cannot be read.
    pub fn new(incarnation: String, ledger: Result<Option<Vec<u8>>, String>) -> Self {
        Self {
            incarnation,
            ledger: Ledger::read(ledger),
            ..Self::default()
        }
    }

    /// Whether nothing can be due until the orders or the sockets change.
    pub fn is_idle(&self) -> bool {
        self.orders == Orders::default() && self.registry.is_empty() && self.ledger.is_empty()
    }

    /// Whether any volume may be mounted.
    pub fn holds_volumes(&self) -> bool {
        !self.ledger.volumes.is_empty()
    }

    /// Whether the state still gives this machine a disk that it could give up.
    pub fn has_disks(&self) -> bool {
        self.orders.has_spare_disk
            || self
                .ledger
                .volumes
                .values()
                .any(|it| it.attachment.is_some())
    }

    /// Takes the leader's newest orders.
    pub fn set_orders(&mut self, orders: Orders) {
        self.orders = orders;
    }

    /// Says whether the runtime has a fence.
    pub fn set_fence(&mut self, has_fence: bool) {
        self.has_fence = has_fence;
    }

    /// Takes all sockets that exist now, and what kept the caller from looking for more.
    pub fn set_sockets(&mut self, sockets: Vec<Socket>, errors: BTreeMap<String, String>) {
        self.registry.set(sockets, errors);
    }

    /// Takes a result.
    pub fn on_done(&mut self, done: Done, now: Duration) {
        match done {
            Done::Saved(result) => self.ledger.on_saved(result, now),
            Done::Registered(socket, result) => {
                if let Ok(Some(driver)) = &result {
                    let volumes = self.ledger.volumes.values_mut();
                    volumes
                        .filter(|it| it.driver == driver.name)
                        .for_each(volume::Volume::retry_at_once);
                }
                self.registry.on_answer(&socket, result, now);
            }
            Done::Called(volume, result) => {
                self.ledger.change(&volume, |it| it.on_called(result, now));
            }
            Done::Reported => self.is_reporting = false,
        }
    }

    /// Returns what is due. Call this only once the leader has sent all pods and the runtime has listed its own, and
    /// pass [`Self::pod_volumes`] on before any pod takes another step.
    pub fn plan(&mut self, need_of: &dyn Fn(&str) -> Need, now: Duration) -> Vec<Work> {
        let mut work: Vec<Work> = self
            .registry
            .due(now)
            .into_iter()
            .map(Work::Register)
            .collect();
        for (name, order) in &self.orders.volumes {
            if let Some((driver, root)) = self.registry.driver(&order.driver) {
                self.ledger.admit(name, order, (driver, root), need_of);
            }
        }
        let (names, saved): (Vec<String>, _) = (
            self.ledger.volumes.keys().cloned().collect(),
            self.ledger.saved(),
        );
        for name in names {
            self.ledger.change(&name, |volume| {
                let driver = self
                    .registry
                    .driver(&volume.driver)
                    .map(|(driver, _)| driver);
                let call = volume.plan(self.orders.volumes.get(&name), driver, need_of, saved, now);
                work.extend(
                    driver
                        .cloned()
                        .zip(call)
                        .map(|it| Work::Call(name.clone(), Box::new(it))),
                );
            });
        }
        work.extend(self.ledger.due(now).map(Work::Save));
        work.extend(self.due_report(now));
        work
    }

    fn due_report(&mut self, now: Duration) -> Option<Work> {
        // A new process must not say that the drivers are gone before it has asked them.
        if self.is_reporting || !self.registry.has_settled() {
            return None;
        }
        let report = self.report().encode();
        if report != self.written || report == self.orders.report {
            self.next_report = Retry::default();
        }
        if report == self.orders.report || now < self.next_report.at {
            return None;
        }
        self.next_report.postpone(REPORT_RETRIES, now);
        (self.written, self.is_reporting) = (report.clone(), true);
        Some(Work::Report(report))
    }

    fn report(&self) -> Report {
        let volumes = &self.ledger.volumes;
        let is_free = |volume: &String| self.ledger.is_whole() && !volumes.contains_key(volume);
        let released = self
            .orders
            .leaving
            .iter()
            .filter(|(_, volume)| is_free(volume));
        let mut troubles = self.registry.troubles();
        let needed = self
            .orders
            .volumes
            .values()
            .map(|it| &it.driver)
            .chain(volumes.values().map(|it| &it.driver));
        for driver in needed {
            let missing = || {
                self.registry
                    .driver(driver)
                    .is_none()
                    .then(|| "it is not registered".to_owned())
            };
            troubles.extend(
                self.ledger
                    .error()
                    .map(str::to_owned)
                    .or_else(missing)
                    .map(|why| (driver.clone(), why)),
            );
        }
        for volume in volumes.values() {
            if let Some(why) = volume.trouble() {
                troubles
                    .entry(volume.driver.clone())
                    .or_insert_with(|| why.to_owned());
            }
        }
        let grown = volumes.iter().filter_map(|(name, volume)| {
            let bytes = self.orders.volumes.get(name)?.grow_to?;
            (volume.size >= bytes).then(|| (name.clone(), bytes))
        });
        Report {
            incarnation: self.incarnation.clone(),
            has_fence: self.has_fence,
            drivers: self
                .registry
                .drivers()
                .map(|it| (it.name.clone(), it.info.clone()))
                .collect(),
            in_use: volumes.keys().cloned().collect(),
            released: released.map(|(uid, _)| uid.clone()).collect(),
            failing: volumes
                .iter()
                .filter(|(_, it)| it.is_failing())
                .map(|(name, _)| name.clone())
                .collect(),
            expanded: grown.collect(),
            troubles,
        }
    }

    /// The volumes of each pod that has any, by its UID.
    pub fn pod_volumes(&self) -> BTreeMap<String, PodVolumes> {
        let mut pods = BTreeMap::<String, PodVolumes>::new();
        let mut add_lease =
            |uid: &str, seconds: Option<u32>, is_holding: bool, is_recalled: bool| {
                let pod = pods.entry(uid.to_owned()).or_default();
                pod.lease_seconds = pod.lease_seconds.into_iter().chain(seconds).min();
                pod.is_holding |= is_holding;
                pod.is_recalled |= is_recalled && seconds.is_some();
            };
        for (name, volume) in &self.ledger.volumes {
            let is_recalled = !volume.is_granted_by(self.orders.volumes.get(name));
            for uid in volume.pods() {
                add_lease(uid, volume.lease_seconds, true, is_recalled);
            }
        }
        for order in self.orders.volumes.values() {
            let seconds = order
                .access
                .as_ref()
                .ok()
                .and_then(|access| access.lease_seconds);
            for uid in order.pods.keys() {
                add_lease(uid, seconds, false, false);
            }
        }
        for (name, order) in &self.orders.volumes {
            for (uid, wish) in &order.pods {
                let folder = self.folder(name, uid).map_err(|obstacle| {
                    let named = |why| format!("volume {}: {why}", order.name);
                    match obstacle {
                        Obstacle::Waiting(why) => Obstacle::Waiting(named(why)),
                        Obstacle::Failed(why) => Obstacle::Failed(named(why)),
                    }
                });
                let folders = wish.names.iter().map(|name| (name.clone(), folder.clone()));
                pods.entry(uid.clone()).or_default().folders.extend(folders);
            }
        }
        pods
    }

    /// The folder of a volume in the orders.
    fn folder(&self, name: &str, uid: &str) -> Result<String, Obstacle> {
        let order = &self.orders.volumes[name];
        let volume = self
            .ledger
            .volumes
            .get(name)
            .filter(|it| it.is_granted_by(Some(order)));
        if let Some(volume) = volume
            && let Some(folder) = volume.folder(uid)
            && (order.grow_to.is_none_or(|bytes| volume.size >= bytes)
                || volume.failure(&Task::Expand).is_some())
        {
            return Ok(folder.to_owned());
        }
        let driver = &order.driver;
        if self.registry.driver(driver).is_none() {
            return Err(Obstacle::Failed(format!(
                "the storage driver {driver} is not registered on this node. Install it, or see why its pod does not run here"
            )));
        }
        order.access.clone()?;
        let failure = volume.and_then(|it| {
            it.failure(&Task::Stage)
                .or(it.failure(&Task::Publish(uid.to_owned())))
        });
        Err(
            match order
                .setup
                .as_ref()
                .err()
                .map(String::as_str)
                .or(self.ledger.error())
                .or(failure)
            {
                Some(why) => Obstacle::Failed(why.to_owned()),
                None => Obstacle::Waiting(format!("the driver {driver} has not mounted it yet")),
            },
        )
    }

    /// `None` if a pod's volume with this name is no driver's, and `Some(None)` if its driver cannot measure it now.
    pub fn gauge(&self, uid: &str, name: &str) -> Option<Option<Gauge>> {
        let mut orders = self.orders.volumes.iter();
        let (name, _) = orders.find(|(_, order)| {
            order
                .pods
                .get(uid)
                .is_some_and(|wish| wish.names.iter().any(|it| it == name))
        })?;
        Some(self.ledger.volumes.get(name).and_then(|volume| {
            let (driver, _) = self
                .registry
                .driver(&volume.driver)
                .filter(|(driver, _)| driver.can(Ability::Measure))?;
            Some(Gauge {
                endpoint: driver.endpoint.clone(),
                handle: volume.handle.clone(),
                target: volume.folder(uid)?.to_owned(),
            })
        }))
    }
}
