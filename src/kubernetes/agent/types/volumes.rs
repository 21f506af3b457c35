//! A pod's volumes, and the mounts of its containers.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// One mount of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// Absolute path inside the container.
    pub target: String,
    /// What is mounted.
    pub source: MountSource,
    /// Path below the source; "" mounts the source itself.
    pub sub_path: String,
    /// The container may not write to it.
    pub read_only: bool,
    /// Whether later mounts below it are passed between the host and the container.
    #[serde(default)]
    pub propagation: Propagation,
}

/// The direction in which later mounts are passed on (`mountPropagation`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Propagation {
    /// In neither direction.
    #[default]
    None,
    /// From the host to the container.
    HostToContainer,
    /// In both directions.
    Bidirectional,
}

impl Mount {
    /// Roughly how much memory it takes, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.target.len() + self.sub_path.len()
    }
}

/// The source of a mount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountSource {
    /// A [`Volume`] of the pod, by name.
    Volume(String),
    /// The files of an image, by its name. They can only be read.
    Image(String),
    /// A path on the host.
    HostPath {
        /// Absolute.
        path: String,
        /// A missing directory may be created (`DirectoryOrCreate`, or no type given).
        create: bool,
    },
}

/// A volume that the runtime creates for a pod.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Volume {
    /// Its name in the pod.
    pub name: String,
    /// The group (`fsGroup`) that may read the volume's files, and may write to an `emptyDir` volume. If absent, the
    /// runtime's own group is used. Not used for a host path.
    pub group: Option<u32>,
    /// What the volume holds.
    pub content: VolumeContent,
}

/// What a pod's volume holds.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum VolumeContent {
    /// Rendered files (ConfigMap, Secret, downward API, projected), never written to a disk. Writing them again
    /// replaces them.
    Files(Vec<File>),
    /// An empty directory that lives as long as the pod.
    Empty {
        /// In memory (`medium: Memory`) instead of on the node's disk.
        memory: bool,
    },
    /// An empty directory in memory with a size limit.
    Memory {
        /// Its size.
        bytes: u64,
    },
    /// A folder on an NFS server. The folder stays when the pod ends.
    Nfs {
        /// `SERVER:/PATH`.
        source: String,
        /// Options of mount(8).
        options: Vec<String>,
    },
    /// A folder on an SMB server (CIFS). The folder stays when the pod ends.
    Smb {
        /// `//SERVER/SHARE`.
        source: String,
        /// Options of mount(8).
        options: Vec<String>,
        /// The account to log in with; a guest if absent.
        login: Option<Login>,
    },
    /// The folder of a `local` PersistentVolume. The folder must exist, and stays when the pod ends.
    Folder {
        /// Absolute.
        path: String,
    },
    /// A path on the host. The runtime only checks or creates it, and never removes it.
    HostPath {
        /// Absolute.
        path: String,
        /// What must exist at the path, or what is created there.
        kind: HostPathType,
    },
}

/// The account with which this node logs in to a file server.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Login {
    /// The name.
    pub username: String,
    /// The password.
    pub password: String,
    /// The Windows domain.
    pub domain: Option<String>,
}

/// What must exist at a path on the host (`hostPath.type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HostPathType {
    /// No type is given. Anything at the path is accepted. If nothing exists there, a directory is created.
    Any,
    /// A directory, created if nothing exists there.
    DirectoryOrCreate,
    /// A directory.
    Directory,
    /// A regular file, created if nothing exists there.
    FileOrCreate,
    /// A regular file.
    File,
    /// A UNIX socket.
    Socket,
    /// A character device.
    CharDevice,
    /// A block device.
    BlockDevice,
}

/// A rendered file.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct File {
    /// Relative path, without `..`.
    pub path: String,
    /// The user that it belongs to; the runtime's own if absent.
    #[serde(default)]
    pub owner: Option<u32>,
    /// Permission bits.
    pub mode: u32,
    /// Content.
    pub content: Bytes,
}
