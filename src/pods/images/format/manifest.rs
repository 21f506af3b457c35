//! Parses and validates the JSON documents of a container image: manifests, indexes and configurations. Does no I/O.
//!
//! In all functions, `name` is the image's name, and is used only in error messages.

use serde::Deserialize;

use crate::ImageError;
use crate::digest::{Digest, Hasher};
use crate::platform::Platform;
use crate::specification::{Configuration, ImageConfig, Index, Manifest, TargetPlatform};

/// The maximum number of layers in an image. The store may add layers of its own that repair directories (see
/// `correction.rs`), and overlayfs must still be able to stack all layers. `pods/containers/tests/containers/host.rs` tests this limit.
const LAYERS_MAX: usize = 250;
/// The maximum number of items in each list or map of an image's defaults, such as its variables.
const CONFIG_ITEMS_MAX: usize = 1_024;
/// The maximum size of each default that a container gets. Labels may be larger: buildpacks store whole documents there.
const CONFIG_FIELD_BYTES_MAX: usize = 128 << 10;

/// An image as a registry or an imported tar archive describes it.
pub struct ImageDescription {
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
pub enum Document {
    /// A list of images, one for each platform.
    Index(Index),
    /// One image.
    Manifest(Manifest),
}

/// Parses an index or a manifest. An index is recognized by its `manifests` field, because the media type is optional.
/// Only schema version 2 is accepted.
pub fn parse(name: &str, text: &[u8]) -> Result<Document, ImageError> {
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
pub fn verify_digest(name: &str, text: &[u8], expected: &Digest) -> Result<(), ImageError> {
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
/// `platform`, or exceeds a limit.
///
/// `listed_for` is the platform that an index gives for the image. It is enough if that fits, because the configuration
/// of a cross-built image often names the builder's processor.
pub fn layer_ids(
    name: &str,
    config: &[u8],
    listed_for: Option<&TargetPlatform>,
    platform: &Platform,
) -> Result<Vec<Digest>, ImageError> {
    let corrupt = |reason: String| {
        ImageError::Corrupt(format!(
            "{name} is not a container image that can run: {reason}"
        ))
    };
    let malformed = |error: serde_json::Error| corrupt(error.to_string());
    let target: TargetPlatform = serde_json::from_slice(config).map_err(malformed)?;
    let config: Configuration = serde_json::from_slice(config).map_err(malformed)?;
    check_limits(&config.config).map_err(corrupt)?;
    if !platform.can_run(&target) && !listed_for.is_some_and(|listed| platform.can_run(listed)) {
        let TargetPlatform {
            os, architecture, ..
        } = &target;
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

/// Fails if an image's defaults for its containers are too large. A node decodes and copies them for each container.
fn check_limits(config: &ImageConfig) -> Result<(), String> {
    let counts = [
        ("Env", config.env.len()),
        ("Entrypoint", config.entrypoint.len()),
        ("Cmd", config.cmd.len()),
        ("Volumes", config.volumes.len()),
        ("Labels", config.labels.len()),
    ];
    if let Some((field, count)) = counts.iter().find(|(_, count)| *count > CONFIG_ITEMS_MAX) {
        return Err(format!(
            "its {field} has {count} items, and the limit is {CONFIG_ITEMS_MAX}"
        ));
    }
    let total_bytes = |texts: &[String]| texts.iter().map(String::len).sum();
    let sizes = [
        ("Env", total_bytes(&config.env)),
        ("Entrypoint", total_bytes(&config.entrypoint)),
        ("Cmd", total_bytes(&config.cmd)),
        ("User", config.user.len()),
        ("WorkingDir", config.working_dir.len()),
        ("StopSignal", config.stop_signal.len()),
    ];
    if let Some((field, bytes)) = sizes
        .iter()
        .find(|(_, bytes)| *bytes > CONFIG_FIELD_BYTES_MAX)
    {
        return Err(format!(
            "its {field} has {bytes} bytes, and the limit is {CONFIG_FIELD_BYTES_MAX}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Checks that `field` is accepted at `limit`, and refused by name above it.
    fn assert_limit(field: &str, limit: usize, value_of_size: impl Fn(usize) -> Value) {
        let parse = |size| {
            let text = json!({"config": {field: value_of_size(size)}, "rootfs": {}}).to_string();
            layer_ids("a", text.as_bytes(), None, &Platform::of_this_machine())
        };
        assert_eq!(parse(limit), Ok(Vec::new()));
        let error = parse(limit + 1).unwrap_err().to_string();
        assert!(error.contains(&format!("its {field} has")), "{error}");
    }

    #[test]
    fn an_image_with_too_large_defaults_is_refused() {
        for field in ["Env", "Entrypoint", "Cmd"] {
            assert_limit(field, CONFIG_ITEMS_MAX, |count| json!(vec![""; count]));
            assert_limit(field, CONFIG_FIELD_BYTES_MAX, |bytes| {
                json!(["a", "a".repeat(bytes - 1)])
            });
        }
        for field in ["Volumes", "Labels"] {
            assert_limit(field, CONFIG_ITEMS_MAX, |count| {
                (0..count).map(|key| (key.to_string(), "")).collect()
            });
        }
        for field in ["User", "WorkingDir", "StopSignal"] {
            assert_limit(field, CONFIG_FIELD_BYTES_MAX, |bytes| {
                json!("a".repeat(bytes))
            });
        }
    }
}
