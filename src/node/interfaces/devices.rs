//! [`Devices`] serves a node's device plug-ins as a kubelet does, and gets containers their devices.
//!
//! `kagero_agent::devices` decides. Until a pod mounts the plug-ins' folder, or that folder exists, this has no task,
//! socket or file.

mod allocation;
mod cdi_files;
mod folder;
mod records;
mod registration;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use kagero_agent::Agent;
use kagero_agent::devices::{Amounts, Ledger, cdi};
use kagero_records::devices::DeviceTrouble;
use tokio::sync::{Mutex, OnceCell, watch};
use tracing::{info, warn};

use self::folder::Folder;
use self::records::Records;
use self::registration::Plugin;
use crate::clock::Clock;

/// The folder in which plug-ins look for the node's socket, and make their own.
pub const FOLDER: &str = "/var/lib/kubelet/device-plugins";

/// Where a node's files are, and how long it waits.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The node's folder in memory.
    pub run_dir: PathBuf,
    /// The node's folder on disk.
    pub data_dir: PathBuf,
    /// Differs for each boot of the machine.
    pub boot_id: String,
    /// [`FOLDER`], except in tests.
    pub shared_folder: PathBuf,
    /// [`cdi::FOLDERS`], except in tests.
    pub cdi_folders: Vec<PathBuf>,
    /// The time limit of each call to a plug-in.
    pub call_limit: Duration,
}

impl Settings {
    /// The settings of a real node.
    pub fn new(run_dir: &Path, data_dir: &Path) -> Self {
        Self {
            run_dir: run_dir.to_owned(),
            data_dir: data_dir.to_owned(),
            boot_id: std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default(),
            shared_folder: FOLDER.into(),
            cdi_folders: cdi::FOLDERS.map(PathBuf::from).to_vec(),
            // The kubelet's limit for `PreStartContainer`. It has none for the other calls.
            call_limit: Duration::from_secs(30),
        }
    }
}

type ResourceTest = Box<dyn Fn(&str) -> bool>;

/// A node's side of its device plug-ins. Its tasks run on the lane that opens it.
pub struct Devices {
    settings: Settings,
    clock: Rc<dyn Clock>,
    records: Records,
    ledger: RefCell<Ledger>,
    /// Set by [`Self::expect_plugins`].
    is_added_by_hand: OnceCell<ResourceTest>,
    /// Set once the node listens.
    folder: OnceCell<Folder>,
    /// The plug-in that has last registered for each resource.
    plugins: RefCell<BTreeMap<String, Plugin>>,
    /// A resource's lock is held from the choice of devices until they are in the ledger.
    turns: RefCell<BTreeMap<String, Rc<Mutex<()>>>>,
    amounts: watch::Sender<BTreeMap<String, Amounts>>,
}

impl Devices {
    /// Takes over from the node's last process, and listens if plug-ins may be waiting.
    pub async fn open(settings: Settings, clock: Rc<dyn Clock>) -> Rc<Self> {
        let records = Records::new(&settings);
        let ledger = Ledger::restored(records.read(), records.read_copy(), clock.now());
        let devices = Rc::new(Self {
            amounts: watch::Sender::new(ledger.amounts()),
            ledger: RefCell::new(ledger),
            settings,
            clock,
            records,
            is_added_by_hand: OnceCell::new(),
            folder: OnceCell::new(),
            plugins: RefCell::default(),
            turns: RefCell::default(),
        });
        match Folder::existing(&devices.settings).await {
            Ok(Some(opened)) => drop(devices.folder.set(devices.serve(opened))),
            Ok(None) => {}
            Err(error) => {
                warn!(%error, "cannot listen for device plug-ins; trying again when a pod mounts their folder");
            }
        }
        devices
    }

    fn serve(self: &Rc<Self>, (folder, listener): (Folder, tokio::net::UnixListener)) -> Folder {
        info!(folder = %folder.path.display(), "listening for device plug-ins");
        folder.served_by(registration::serve(self, listener))
    }

    /// Whether a `hostPath` is [`FOLDER`], or is in it.
    pub fn is_plugins_path(path: &str) -> bool {
        Path::new(path).starts_with(FOLDER)
    }

    /// If a `hostPath` is [for plug-ins](Self::is_plugins_path): begins to listen, and leads it to this node's folder.
    pub async fn redirect(self: &Rc<Self>, path: &mut String) -> Result<(), String> {
        let Ok(rest) = Path::new(path).strip_prefix(FOLDER) else {
            return Ok(());
        };
        let open = async || {
            Folder::create(&self.settings)
                .await
                .map(|opened| self.serve(opened))
        };
        let folder = self.folder.get_or_try_init(open).await;
        let folder = folder
            .map_err(|error| format!("this node cannot listen for device plug-ins: {error}"))?;
        let redirected: PathBuf = folder.path.components().chain(rest.components()).collect();
        *path = redirected.display().to_string();
        Ok(())
    }

    /// Takes the resources that plug-ins have offered on this node before. A container waits for the plug-in of any
    /// resource, unless `is_added_by_hand` says that an operator has added it to the Node.
    pub fn expect_plugins<'a>(
        &self,
        names: impl Iterator<Item = &'a str>,
        is_added_by_hand: impl Fn(&str) -> bool + 'static,
    ) {
        self.update(|ledger, now| ledger.expect_plugins(names, now));
        let is_first = self
            .is_added_by_hand
            .set(Box::new(is_added_by_hand))
            .is_ok();
        assert!(is_first, "a node reads its resources once");
    }

    /// What the Node's status should say.
    pub fn amounts(&self) -> watch::Receiver<BTreeMap<String, Amounts>> {
        self.amounts.subscribe()
    }

    /// What is wrong, for the list of problems.
    pub fn troubles(&self) -> Vec<DeviceTrouble> {
        self.ledger.borrow().troubles()
    }

    /// Frees the devices of pods that have ended, and forgets plug-ins that have left for good.
    pub fn follow(&self, agent: &Agent) {
        let mut ledger = self.ledger.borrow_mut();
        if ledger.release(|uid| agent.may_use_devices(uid))
            && let Err(error) = self.records.write(ledger.holdings())
        {
            // The next process frees them again.
            warn!(%error, "cannot note that devices are free");
        }
        let wanted = ledger
            .has_failures()
            .then(|| agent.wanted_devices())
            .flatten();
        if wanted.is_some_and(|wanted| ledger.on_wanted(wanted, self.clock.now())) {
            self.plugins
                .borrow_mut()
                .retain(|name, _| ledger.knows(name));
            self.turns.borrow_mut().retain(|name, _| ledger.knows(name));
            self.amounts.send_replace(ledger.amounts());
        }
    }

    /// Changes what the plug-ins offer.
    fn update<T>(&self, change: impl FnOnce(&mut Ledger, Duration) -> T) -> T {
        let mut ledger = self.ledger.borrow_mut();
        let result = change(&mut ledger, self.clock.now());
        let amounts = ledger.amounts();
        if *self.amounts.borrow() != amounts {
            self.amounts.send_replace(amounts);
        }
        result
    }
}

/// Ends a task when it is dropped.
struct Task(tokio::task::AbortHandle);

impl Task {
    fn spawn(work: impl Future<Output = ()> + 'static) -> Self {
        Self(crate::task::spawn(work).abort_handle())
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}
