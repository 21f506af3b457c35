//! Pulls, imports, lists and removes container images, without a container engine such as Docker.
//!
//! A pull works in one pass. As the bytes of a layer arrive, they are decompressed and written to the disk. They are
//! hashed both before and after decompression. The result is one directory per layer, ready
//! for overlayfs. All images and all nodes of a machine share these directories.
//!
//! | modules, from low level to high level | purpose |
//! |---|---|
//! | `layer` | unpacks a tar stream into a directory |
//! | `registry` | the registry's protocol |
//! | `slots` | limits the number of pulls and downloads |
//! | `lock`, `layers`, `correction`, `catalog` | the files on the disk, and their locks |
//! | `store`, `pull`, `pull_thread`, `import`, `garbage` | the API of this crate |
//! | `blob_cache`, `sharing` | the blobs of public images that nodes give each other |
//! | `blobs` | the files of images that users pushed to this node's own registry |
//! | `folder` | packs the directory of a pod's volume into an archive, and unpacks it |
//!
//! `format/` has what needs no node: names, manifests, and the reading of archives.
//!
//! By design, this crate does not build images, send them or check signatures.

mod blob_cache;
mod blobs;
mod catalog;
mod correction;
mod folder;
mod garbage;
mod import;
mod layer;
mod layers;
mod lock;
mod pull;
mod pull_thread;
mod registry;
mod sharing;
mod slots;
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
mod package_tests;
#[cfg(test)]
mod pull_tests;
#[cfg(test)]
mod testing;

pub use blob_cache::{BlobCache, CachedBlob};
pub use blobs::{Blobs, referenced_digests};
#[doc(hidden)] // shared with the backups in `restic`
pub use folder::{FOLDER_DEPTH_MAX, check_packed_entry, metadata_records, path_of, read_xattrs};
pub use folder::{pack_folder, unpack_folder};
pub use garbage::{CollectionReport, Limits, RemoveError};
#[doc(hidden)] // shared with the other TLS clients in `env`
pub use kagero_http_client::TrustedOrSigned;
pub use kagero_image_format::credentials::{Credentials, CredentialsError};
#[doc(hidden)]
pub use kagero_image_format::digest::Hasher;
pub use kagero_image_format::{
    Digest, DigestError, ImageConfig, ImageError, NameError, Package, Platform, Reference, Version,
};
pub use layer::list_layer;
pub use pull::Progress;
pub use pull_thread::run_on_pull_thread;
pub use registry::Timeouts;
pub use sharing::{Neighbours, Transfer, Turn, Want};
pub use store::{Image, ImageId, ImageStore, Options, StoreError};
