//! The formats of container images: names, digests, manifests, logins and tar streams. [`Package`] turns an archive into blobs
//! for a push. Nothing here needs a node; `kagero_images` keeps images on a node's disk.

pub mod credentials;
pub mod digest;
pub mod documents;
#[expect(missing_docs, reason = "the names are those of the tar format")]
pub mod layer;
pub mod manifest;
pub mod name;
mod package;
pub mod platform;
#[expect(missing_docs, reason = "the names are those of the specification")]
pub mod specification;

pub use digest::{Digest, DigestError};
pub use name::{NameError, Reference, Version};
pub use package::Package;
pub use platform::Platform;
pub use specification::ImageConfig;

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
