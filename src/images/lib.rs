//! Pulls, imports, lists and removes container images, without a container engine such as Docker.
//!
//! A pull works in one pass. As the bytes of a layer arrive, they are decompressed and written to the disk. They are
//! hashed both before and after decompression. No compressed copy is kept. The result is one directory per layer, ready
//! for overlayfs. All images and all nodes of a machine share these directories.
//!
//! | modules, from low level to high level | purpose |
//! |---|---|
//! | `digest`, `name`, `platform`, `specification`, `manifest` | the types of the image specification; no I/O |
//! | `layer` | unpacks a tar stream into a directory |
//! | `registry`, `credentials` | the registry's protocol |
//! | `slots` | limits the number of pulls and downloads |
//! | `lock`, `layers`, `correction`, `catalog` | the files on the disk, and their locks |
//! | `store`, `pull`, `pull_thread`, `import`, `garbage` | the API of this crate |
//! | `blobs` | the files of images that users pushed to this node's own registry |
//! | `package` | turns an archive into blobs, for a push |
//! | `folder` | packs the directory of a pod's volume into an archive, and unpacks it |
//!
//! By design, this crate does not build images, send them or check signatures.

mod blobs;
mod catalog;
mod correction;
mod credentials;
mod digest;
mod folder;
mod garbage;
mod import;
mod layer;
mod layers;
mod lock;
mod manifest;
mod name;
mod package;
mod platform;
mod pull;
mod pull_thread;
mod registry;
mod slots;
mod specification;
mod store;

#[cfg(test)]
mod credentials_tests;
#[cfg(feature = "testing")]
#[doc(hidden)]
pub mod docker_registry;
#[cfg(test)]
mod garbage_tests;
#[cfg(test)]
mod import_tests;
#[cfg(test)]
mod pull_tests;
#[cfg(test)]
mod testing;

pub use blobs::{Blobs, referenced_digests};
pub use credentials::{Credentials, CredentialsError};
pub use digest::{Digest, DigestError};
pub use folder::{pack_folder, unpack_folder};
pub use garbage::{CollectionReport, Limits, RemoveError};
#[doc(hidden)] // shared with the other TLS clients in `env`
pub use kagero_outbound::TrustedOrSigned;
pub use layer::list_layer;
pub use name::{NameError, Reference, Version};
pub use package::Package;
pub use platform::Platform;
pub use pull::Progress;
pub use pull_thread::run_on_pull_thread;
pub use registry::Timeouts;
pub use specification::ImageConfig;
pub use store::{Image, ImageId, ImageStore, Options, StoreError};

/// Why an image was not pulled or imported. The message is shown in an Event, and says what happened and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImageError {
    /// The name is malformed.
    #[error("{0}")]
    Name(String),
    /// The registry has no such image.
    #[error("{0}")]
    NotFound(String),
    /// The registry needs credentials, or refuses the given credentials. Docker Hub also answers like this if the image
    /// does not exist.
    #[error("{0}")]
    Unauthorized(String),
    /// The image is only available for other platforms.
    #[error("{0}")]
    NoPlatform(String),
    /// The registry is unreachable, too slow or returns a server error. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The image does not fit on the disk.
    #[error("{0}")]
    DiskFull(String),
    /// The downloaded data is malformed, hostile, or does not have the requested digest.
    #[error("{0}")]
    Corrupt(String),
    /// Writing to the image store failed, for a reason other than a full disk.
    #[error("{0}")]
    Store(String),
}
