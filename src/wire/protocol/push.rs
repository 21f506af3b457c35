//! The protocol of `kagero image push`, and the names of its images.
//!
//! A push is one upgraded connection to the API, because a load balancer would spread several requests over members
//! that do not share their disks. The client sends an [`Offer`], the member answers [`Reply::Wanted`], the client consents
//! with `null` and sends those blobs back to back in the order of their digests, and the member answers [`Reply::Stored`].
//! It may answer [`Reply::Failed`] at any time. A message is JSON behind its length, a big-endian `u32`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use kagero_image_format::{Digest, NameError, Reference, Version};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Takes a POST, with the query parameters `namespace` and `name`.
pub const PATH: &str = "/kagero/v1/images";
/// Takes a POST, with the query parameter `namespace`. The node stores its own program, and answers [`StoredProgram`].
pub const PROGRAM_PATH: &str = "/kagero/v1/images/program";
/// The name of an image of Kagero, before [`name_for_pods`].
pub const PROGRAM_NAME: &str = concat!("kagero:", env!("CARGO_PKG_VERSION"));
/// The value of the header `Upgrade`.
pub const PROTOCOL: &str = "kagero-push/1";
/// Begins the name of each image. Nobody can register this domain, so an older node does not pull from a stranger.
pub const NAME_PREFIX: &str = "kagero.internal/";
/// How long a message or a piece of a blob may take.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Enough for two platforms with 250 layers each.
const MESSAGE_BYTES_MAX: u32 = 64 << 10;
/// How much of the digest is in a tag.
const TAG_DIGITS: usize = 16;

/// The image that a client has.
#[derive(Debug, Serialize, Deserialize)]
pub struct Offer {
    /// The digest of its index.
    pub digest: Digest,
    /// The size of each blob, in bytes.
    pub sizes: BTreeMap<Digest, u64>,
}

/// A member's message.
#[derive(Debug, Serialize, Deserialize)]
pub enum Reply {
    /// Asks for blobs.
    Wanted {
        /// The blobs that the cluster lacks.
        blobs: BTreeSet<Digest>,
        /// The processors of the cluster's nodes.
        architectures: BTreeSet<String>,
    },
    /// Pods can run the image under this name.
    Stored(String),
    /// The push has ended.
    Failed {
        /// An HTTP status code.
        code: u16,
        /// The reason.
        message: String,
    },
}

/// A node's program as an image.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredProgram {
    /// Its name for pods.
    pub image: String,
    /// The processors that it runs on.
    pub architectures: Vec<String>,
    /// The processors of the cluster's nodes.
    pub node_architectures: BTreeSet<String>,
}

/// The name by which pods run an image. It includes the digest, so it never stands for other content.
pub fn name_for_pods(namespace: &str, name: &str, digest: &Digest) -> Result<String, NameError> {
    let name: Reference = name.parse()?;
    let path = name.repository.trim_start_matches("library/");
    let tag = match &name.version {
        Version::Tag(tag) => tag,
        Version::Digest(_) => "latest",
    };
    let digits = &digest.hex()[..TAG_DIGITS];
    let name = format!("{NAME_PREFIX}{namespace}/{path}:{tag}-{digits}");
    if namespace_of(&name) != Some(namespace) {
        return Err(NameError::Format);
    }
    name.parse::<Reference>().map(|_| name)
}

/// The name of the ConfigMap in `kube-system` that keeps a pushed image.
#[doc(hidden)] // shared by Kagero's crates, and not offered
pub fn config_map_of(image: &str) -> String {
    format!("kagero-image-{}", &Digest::of(image.as_bytes()).hex()[..32])
}

/// The namespace in a name of [`name_for_pods`]; `None` for any other image.
pub fn namespace_of(image: &str) -> Option<&str> {
    Some(image.strip_prefix(NAME_PREFIX)?.split_once('/')?.0)
}

/// Sends a message.
pub async fn send(to: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    let text = serde_json::to_vec(message)?;
    let frame = [&(text.len() as u32).to_be_bytes()[..], &text].concat();
    tokio::time::timeout(STALL_TIMEOUT, to.write_all(&frame)).await??;
    to.flush().await
}

/// Waits for a message, without a timeout.
pub async fn receive<T: DeserializeOwned>(from: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    let length = from.read_u32().await?;
    if length > MESSAGE_BYTES_MAX {
        let text = format!("a message may have at most {MESSAGE_BYTES_MAX} bytes");
        return Err(io::Error::other(text));
    }
    let mut text = vec![0; length as usize];
    from.read_exact(&mut text).await?;
    Ok(serde_json::from_slice(&text)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_in_its_namespace_and_ends_with_the_digest() {
        let name = |given: &str| name_for_pods("shop", given, &Digest::of(b""));
        for (given, expected) in [
            ("app", "app:latest"),
            ("localhost/app:1", "app:1"),
            ("kagero.internal/bank/app:1", "bank/app:1"),
        ] {
            let expected = format!("kagero.internal/shop/{expected}-e3b0c44298fc1c14");
            assert_eq!(name(given).unwrap(), expected);
            assert_eq!(namespace_of(&expected), Some("shop"));
        }
        assert!(name_for_pods("bank/a", "app", &Digest::of(b"")).is_err());
        for bad in ["", "App", "a/../b", &format!("a:{}", "1".repeat(112))] {
            assert!(name(bad).is_err(), "{bad}");
        }
    }

    #[actix::test]
    async fn a_long_message_is_refused_before_it_is_read() {
        let error = receive::<Offer>(&mut &b"text"[..]).await.unwrap_err();
        assert!(error.to_string().contains("at most"), "{error}");
    }
}
