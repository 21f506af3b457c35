//! Carries out the decisions of the node's [`Mounter`], which mounts the volumes of storage drivers.
//!
//! Its calls are in no queue of the agent, so a driver that hangs holds up only its own pods.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix::prelude::*;
use futures::FutureExt;
use k8s_openapi::api::core::v1::Node;
use kagero_agent::Input;
use kagero_csi::calls::Socket;
use kagero_csi::mounter::{Done, Mounter, Work};
use kagero_csi::orders::{self, Orders};
use kagero_csi::report::REPORT;
use kagero_interfaces::storage_drivers::StorageDrivers;
use kagero_protocol::messages::Submit;
use kagero_protocol::node_messages::AssignPods;
use kagero_raft::PeerId;
use kagero_replica::tasks::spawn_task;
use kagero_resource::{ObjectKey, Writer};
use kagero_volumes::backup::volumes::OutdatedFolders;
use serde_json::json;

use super::super::node_report::Measuring;
use super::NodeAgent;

const WRITER: Writer = Writer {
    user: "system:kagero:storage-drivers",
};

/// The agent's part in storage drivers.
pub(super) struct Storage {
    drivers: Rc<dyn StorageDrivers>,
    mounter: Mounter,
    outlet: Option<ReportDrivers>,
    /// The folders in which drivers may announce themselves.
    registries: BTreeSet<String>,
    /// The folders whose sockets the mounter has.
    scanned: BTreeSet<String>,
    is_scanning: bool,
}

/// Says where the node writes about its drivers. It mounts nothing before.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ReportDrivers {
    /// Takes this node's writes.
    pub submit: Recipient<Submit>,
    /// Set while the machine has a disk that it could give up.
    pub has_disks: Arc<AtomicBool>,
}

#[derive(Message)]
#[rtype(result = "()")]
struct WorkDone(Done);

/// The folders, their sockets, and the errors by folder.
#[derive(Message)]
#[rtype(result = "()")]
struct Scanned(BTreeSet<String>, Vec<Socket>, BTreeMap<String, String>);

/// Takes the orders out of an assignment; `None` if it leaves them as they are.
pub(super) fn take_orders(assign: &mut AssignPods) -> Option<Orders> {
    let address = orders::address();
    let Some(map) = assign
        .maps
        .extract_if(.., |map| map.target == address)
        .last()
    else {
        return assign.full.then(Orders::default);
    };
    let orders = map
        .object
        .map(|json| serde_json::from_slice(&json))
        .transpose();
    // Without orders, nothing is mounted, nothing is given up, and no lease of a disk is renewed.
    let orders = orders
        .inspect_err(|error| tracing::error!(%error, "cannot read the orders for storage drivers"));
    Some(orders.ok().flatten().unwrap_or_default())
}

impl NodeAgent {
    /// Lets the agent give pods the volumes of storage drivers. `id` is this process's.
    #[doc(hidden)]
    #[must_use]
    pub fn with_storage(self, drivers: Option<Rc<dyn StorageDrivers>>, id: PeerId) -> Self {
        let storage = drivers.map(|drivers| Storage {
            mounter: Mounter::new(
                id.to_string(),
                drivers.ledger().map_err(|error| error.to_string()),
            ),
            drivers,
            outlet: None,
            registries: BTreeSet::new(),
            scanned: BTreeSet::new(),
            is_scanning: false,
        });
        let mut this = Self { storage, ..self };
        this.tell_volumes();
        this
    }

    /// Call this before the agent gets the pods that came with the orders.
    pub(super) fn set_orders(&mut self, orders: Option<Orders>, ctx: &mut Context<Self>) {
        if let Some((storage, orders)) = self.storage.as_mut().zip(orders) {
            storage.mounter.set_orders(orders);
            if self.tell_volumes() {
                self.schedule_tick(ctx);
            }
        }
    }

    /// Passes the mounter's state on. Returns whether the agent must take a step for it.
    fn tell_volumes(&mut self) -> bool {
        let Some(Storage {
            mounter, outlet, ..
        }) = &self.storage
        else {
            return false;
        };
        if let Some(outlet) = outlet {
            outlet
                .has_disks
                .store(mounter.has_disks(), Ordering::Relaxed);
        }
        self.agent
            .set_driver_volumes(mounter.pod_volumes(), mounter.holds_volumes())
    }

    /// Follows the pods that may announce drivers.
    pub(super) fn find_registries(&mut self) {
        if let Some(storage) = &mut self.storage {
            storage.registries = self.agent.driver_registries();
        }
    }

    /// Looks for the sockets of drivers, if any pod may announce one.
    pub(super) fn scan_registries(&mut self, ctx: &mut Context<Self>) {
        let Some(storage) = &mut self.storage else {
            return;
        };
        if storage.registries.is_empty() && storage.scanned.is_empty()
            || std::mem::replace(&mut storage.is_scanning, true)
        {
            return;
        }
        let (drivers, folders, me) = (
            Rc::clone(&storage.drivers),
            storage.registries.clone(),
            ctx.address(),
        );
        spawn_task(ctx, async move {
            let (mut sockets, mut errors) = (Vec::new(), BTreeMap::new());
            for folder in &folders {
                match drivers.sockets(folder).await {
                    Ok(found) => sockets.extend(found),
                    Err(error) => {
                        errors.insert(folder.clone(), format!("cannot list it: {error}"));
                    }
                }
            }
            me.do_send(Scanned(folders, sockets, errors));
        });
    }

    /// Begins the mounter's due work. Call this after each step of the agent.
    pub(super) fn follow_storage(&mut self, ctx: &mut Context<Self>) {
        let Some(storage) = self.storage.as_mut().filter(|it| !it.mounter.is_idle()) else {
            return;
        };
        let now = self.clock.since_boot();
        if let Some(outlet) = &storage.outlet
            && storage.scanned.is_superset(&storage.registries)
            && let Some(need_of) = self.agent.volume_needs(now)
        {
            storage.mounter.set_fence(self.agent.has_fence());
            for work in storage.mounter.plan(&need_of, now) {
                let (drivers, submit, me) = (
                    Rc::clone(&storage.drivers),
                    outlet.submit.clone(),
                    ctx.address(),
                );
                let node = ObjectKey::new("", &self.agent.node().name);
                spawn_task(ctx, async move {
                    me.do_send(WorkDone(carry_out(work, &*drivers, &submit, &node).await));
                });
            }
        }
        if self.tell_volumes() {
            self.schedule_tick(ctx);
        }
    }

    /// How to measure a pod's volume, if it is a driver's.
    pub(super) fn driver_gauges(&self) -> impl Fn(&str, &str) -> Option<Measuring> {
        move |uid, volume| {
            let storage = self.storage.as_ref()?;
            let (gauge, drivers) = (
                storage.mounter.gauge(uid, volume)?,
                Rc::clone(&storage.drivers),
            );
            Some(async move { drivers.measure(gauge?).await }.boxed_local())
        }
    }
}

async fn carry_out(
    work: Work,
    drivers: &dyn StorageDrivers,
    submit: &Recipient<Submit>,
    node: &ObjectKey,
) -> Done {
    match work {
        Work::Save(content) => Done::Saved(
            drivers
                .save_ledger(content)
                .await
                .map_err(|error| error.to_string()),
        ),
        Work::Register(socket) => {
            let answer = drivers.register(&socket).await;
            match &answer {
                Ok(Some(driver)) => {
                    tracing::info!(driver = driver.name, "a storage driver has registered");
                }
                Ok(None) => tracing::info!(
                    socket = socket.path,
                    "a plug-in is no storage driver, and is not served"
                ),
                Err(why) => tracing::warn!(
                    socket = socket.path,
                    why,
                    "cannot register a storage driver"
                ),
            }
            Done::Registered(socket, answer)
        }
        Work::Call(volume, call) => {
            let (driver, call) = *call;
            let method = call.step.method();
            let result = drivers.call(&driver, call).await;
            tracing::info!(
                volume,
                method,
                error = result.as_ref().err().map(|fault| &fault.message),
                "called a storage driver"
            );
            Done::Called(volume, result)
        }
        Work::Report(report) => {
            let request =
                WRITER.patch::<Node>(node, json!({"metadata": {"annotations": {REPORT: report}}}));
            if let Err(refused) = Submit::one(submit, request).await {
                tracing::info!(%refused, "cannot report the storage drivers; trying again");
            }
            Done::Reported
        }
    }
}

impl Handler<ReportDrivers> for NodeAgent {
    type Result = ();

    fn handle(&mut self, outlet: ReportDrivers, _: &mut Self::Context) {
        if let Some(storage) = &mut self.storage {
            storage.outlet = Some(outlet);
        }
    }
}

/// Says which folders no pod may start on.
#[derive(Message)]
#[rtype(result = "()")]
pub struct AvoidFolders(pub OutdatedFolders);

impl Handler<AvoidFolders> for NodeAgent {
    type Result = ();

    fn handle(&mut self, AvoidFolders(outdated): AvoidFolders, _: &mut Self::Context) {
        self.outdated_folders = Some(outdated);
    }
}

impl Handler<WorkDone> for NodeAgent {
    type Result = ();

    fn handle(&mut self, WorkDone(done): WorkDone, ctx: &mut Self::Context) {
        if let Some(storage) = &mut self.storage {
            storage.mounter.on_done(done, self.clock.since_boot());
        }
        self.tell_volumes();
        self.step(Input::Tick, ctx);
    }
}

impl Handler<Scanned> for NodeAgent {
    type Result = ();

    fn handle(&mut self, Scanned(folders, sockets, errors): Scanned, ctx: &mut Self::Context) {
        if let Some(storage) = &mut self.storage {
            (storage.scanned, storage.is_scanning) = (folders, false);
            storage.mounter.set_sockets(sockets, errors);
        }
        self.follow_storage(ctx);
    }
}
