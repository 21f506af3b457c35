//! Parses and validates the JSON documents of a container image: manifests, indexes and configurations. Does no I/O.
//!
//! In all functions, `name` is the image's name, and is used only in error messages.

use serde::Deserialize;

use crate::ImageError;
use crate::digest::{Digest, Hasher};
use crate::platform::Platform;
use crate::specification::{Configuration, Index, Manifest, TargetPlatform};

/// The maximum number of layers in an image. The store may add layers of its own that repair directories (see
/// `correction.rs`), and overlayfs must still be able to stack all layers. `containers/tests/host.rs` tests this limit.
const LAYERS_MAX: usize = 250;

/// An image as a registry or an imported tar archive describes it.
pub(crate) struct ImageDescription {
    /// The digest that the image's names resolve to. For a multi-platform image, this is the digest of the index.
    /// Otherwise it equals `manifest`.
    pub digest: Digest,
    /// The digest of the image's own manifest.
    pub manifest: Digest,
    /// The image's id, which is the digest of its configuration.
    pub id: Digest,
    /// The configuration, as raw JSON.
    pub config: Vec<u8>,
    /// The digests of the uncompressed layers (their diff ids), the lowest first.
    pub layers: Vec<Digest>,
}

/// What an image's name resolves to: an index with one manifest per platform, or a single manifest.
pub(crate) enum Document {
    Index(Index),
    Manifest(Manifest),
}

/// Parses an index or a manifest. An index is recognized by its `manifests` field, because the media type is optional.
/// Only schema version 2 is accepted.
pub(crate) fn parse(name: &str, text: &[u8]) -> Result<Document, ImageError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct CommonFields {
        #[serde(default)]
        schema_version: u32,
        #[serde(default)]
        manifests: Option<serde::de::IgnoredAny>,
    }
    let malformed = |error: serde_json::Error| {
        ImageError::Corrupt(format!("the manifest of {name} is malformed: {error}"))
    };
    let common: CommonFields = serde_json::from_slice(text).map_err(malformed)?;
    if common.schema_version != 2 {
        let schema = common.schema_version;
        return Err(ImageError::Corrupt(format!(
            "{name} has a manifest of schema {schema}, which is long obsolete: push the image again"
        )));
    }
    if common.manifests.is_some() {
        return serde_json::from_slice(text)
            .map(Document::Index)
            .map_err(malformed);
    }
    serde_json::from_slice(text)
        .map(Document::Manifest)
        .map_err(malformed)
}

/// Checks that a document has the expected digest.
pub(crate) fn verify_digest(name: &str, text: &[u8], expected: &Digest) -> Result<(), ImageError> {
    let mut hasher = Hasher::with_algorithm_of(expected);
    hasher.update(text);
    let actual = hasher.finish();
    if actual != *expected {
        return Err(ImageError::Corrupt(format!(
            "{expected} of {name} arrived with the digest {actual}; its source is damaged"
        )));
    }
    Ok(())
}

/// Reads the digests of an image's uncompressed layers from its configuration. Fails if the image cannot run on
/// `platform`.
pub(crate) fn layer_ids(
    name: &str,
    config: &[u8],
    platform: &Platform,
) -> Result<Vec<Digest>, ImageError> {
    let corrupt = |reason: String| {
        ImageError::Corrupt(format!(
            "{name} is not a container image that can run: {reason}"
        ))
    };
    let config: Configuration =
        serde_json::from_slice(config).map_err(|error| corrupt(error.to_string()))?;
    if !platform.can_run(&config.target) {
        let TargetPlatform {
            os, architecture, ..
        } = &config.target;
        return Err(ImageError::NoPlatform(format!(
            "{name} is for {os}/{architecture}, and this machine is {platform}"
        )));
    }
    let ids = config.rootfs.diff_ids;
    if ids.len() > LAYERS_MAX {
        return Err(corrupt(format!(
            "it has {} layers, more than the {LAYERS_MAX} that can be mounted",
            ids.len()
        )));
    }
    Ok(ids)
}
