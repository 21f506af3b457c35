//! What a node asks of a driver, and what it knows about that driver.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::report::DriverInfo;

/// A socket at which a plug-in announces itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Socket {
    /// Absolute.
    pub path: String,
    /// Differs for each new socket at that path.
    pub id: (u64, i64),
}

/// A registered driver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Driver {
    /// Its name.
    pub name: String,
    /// The path of its own socket.
    pub endpoint: String,
    /// What it knows about the machine.
    pub info: DriverInfo,
    /// What it can do.
    pub abilities: Vec<Ability>,
}

/// A capability of a driver's node service, with its number in CSI.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ability {
    /// It mounts a volume once for the machine, before it does so for pods.
    Stage = 1,
    /// It measures volumes.
    Measure = 2,
    /// It grows file systems.
    Expand = 3,
    /// It tells one pod on a machine from several.
    CountWriters = 5,
    /// It applies `fsGroup` itself.
    MountGroup = 6,
}

impl Ability {
    /// All that Kagero uses.
    pub const ALL: [Self; 5] = [
        Self::Stage,
        Self::Measure,
        Self::Expand,
        Self::CountWriters,
        Self::MountGroup,
    ];
}

impl Driver {
    /// Whether it has this ability.
    pub fn can(&self, ability: Ability) -> bool {
        self.abilities.contains(&ability)
    }
}

/// Who may use a volume, with the numbers of CSI.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessMode {
    /// One machine.
    OneNode = 1,
    /// Many machines, for reading.
    ManyReaders = 3,
    /// Many machines.
    ManyWriters = 5,
    /// One pod.
    OnePod = 6,
    /// Several pods of one machine.
    PodsOfOneNode = 7,
}

/// The content of a Secret. No log shows it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secrets(pub BTreeMap<String, String>);

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

/// How a volume is mounted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mounting {
    /// Who may use it.
    pub mode: AccessMode,
    /// "" leaves the choice to the driver.
    pub fs_type: String,
    /// Options of mount(8).
    pub flags: Vec<String>,
    /// The `fsGroup`, if the driver applies it.
    pub group: Option<u32>,
    /// What the attacher has answered.
    pub publish_context: BTreeMap<String, String>,
    /// The volume's attributes, and perhaps the pod's.
    pub volume_context: BTreeMap<String, String>,
    /// The Secret for this step.
    pub secrets: Secrets,
}

/// The node gives the files of a published volume to a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupChange {
    /// The `fsGroup`.
    pub group: u32,
    /// Nothing is done if the top folder has that group.
    pub trusts_root: bool,
}

/// One call. All are idempotent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The volume's handle.
    pub handle: String,
    /// Where it is mounted for the machine.
    pub staging: Option<String>,
    /// What to do.
    pub step: Step,
}

/// What a call does. A `target` is the folder that one pod gets.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are CSI's")]
pub enum Step {
    Stage(Mounting),
    Publish {
        target: String,
        mounting: Mounting,
        read_only: bool,
        group_change: Option<GroupChange>,
        /// The volume is the pod's own, so its driver may fill the folder in place of a mount.
        is_inline: bool,
    },
    Expand {
        target: String,
        mounting: Mounting,
        bytes: u64,
    },
    Unpublish {
        target: String,
    },
    Unstage,
}

impl Step {
    /// The name of its method in CSI.
    pub fn method(&self) -> &'static str {
        match self {
            Self::Stage(_) => "NodeStageVolume",
            Self::Publish { .. } => "NodePublishVolume",
            Self::Expand { .. } => "NodeExpandVolume",
            Self::Unpublish { .. } => "NodeUnpublishVolume",
            Self::Unstage => "NodeUnstageVolume",
        }
    }
}

/// Where to ask how full a volume is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gauge {
    /// The driver's socket.
    pub endpoint: String,
    /// The volume's handle.
    pub handle: String,
    /// A pod's folder.
    pub target: String,
}

/// Why a call has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// What follows from it.
    pub kind: FaultKind,
    /// For people.
    pub message: String,
}

/// What is known after a failed call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// The call has had no effect, and will have none.
    Refused,
    /// The call may have had an effect, or may still have one.
    Unfinished,
    /// Like `Unfinished`, and the driver itself is at fault: it is gone, hangs or answers nonsense.
    Broken,
}
