//! The JSON documents of an image (<https://github.com/opencontainers/image-spec>), with only the fields that the image
//! store needs. Docker's older format has the same fields.
//!
//! The `oci-spec` crate has all of these types. It is not used because its builders depend on twenty other crates.
//!
//! Some tools omit required fields or write `null` for them. Such fields are read as empty.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Deserializer};

use crate::digest::Digest;

/// A reference to a blob or a manifest.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Descriptor {
    pub digest: Digest,
    /// The size in bytes.
    pub size: u64,
    #[serde(default)]
    pub platform: Option<TargetPlatform>,
    #[serde(default, deserialize_with = "texts_by_name")]
    pub annotations: BTreeMap<String, String>,
}

/// The platform that an image is built for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct TargetPlatform {
    #[serde(default, deserialize_with = "or_default")]
    pub os: String,
    #[serde(default, deserialize_with = "or_default")]
    pub architecture: String,
    #[serde(default, deserialize_with = "or_default")]
    pub variant: String,
}

/// Lists the configuration and the layers of one image.
#[derive(Clone, Debug, Deserialize)]
pub struct Manifest {
    pub config: Descriptor,
    /// The layers, the lowest first.
    pub layers: Vec<Descriptor>,
}

/// Lists the manifests of an image that exists for several platforms.
#[derive(Clone, Debug, Deserialize)]
pub struct Index {
    pub manifests: Vec<Descriptor>,
}

/// An image's configuration: its layers, and the defaults for its containers. [`Manifest::config`] refers to this document.
///
/// The document also has the fields of [`TargetPlatform`]. They are read separately, because `#[serde(flatten)]` would
/// keep all unknown fields in memory.
#[derive(Clone, Debug, Deserialize)]
pub struct Configuration {
    #[serde(default, deserialize_with = "or_default")]
    pub config: ImageConfig,
    pub rootfs: RootFs,
}

/// The layers that make up the image's root file system.
#[derive(Clone, Debug, Deserialize)]
pub struct RootFs {
    /// The digests of the layers' uncompressed tar archives.
    #[serde(default, deserialize_with = "or_default")]
    pub diff_ids: Vec<Digest>,
}

/// The image's defaults for its containers. Fields that the image does not set are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImageConfig {
    /// The user, such as `USER`, `UID` or `USER:GROUP`. Names refer to the image's own `/etc/passwd` and `/etc/group`.
    #[serde(deserialize_with = "or_default")]
    pub user: String,
    /// The environment variables, each as `NAME=VALUE`.
    #[serde(deserialize_with = "or_default")]
    pub env: Vec<String>,
    /// The program to run. A pod's `command` replaces both `entrypoint` and `cmd`.
    #[serde(deserialize_with = "or_default")]
    pub entrypoint: Vec<String>,
    /// The entry point's arguments, or the whole command if there is no entry point. A pod's `args` replace `cmd`.
    #[serde(deserialize_with = "or_default")]
    pub cmd: Vec<String>,
    /// The working directory.
    #[serde(deserialize_with = "or_default")]
    pub working_dir: String,
    /// The signal that stops a container, such as `SIGQUIT` or `3`. Empty means SIGTERM.
    #[serde(deserialize_with = "or_default")]
    pub stop_signal: String,
    /// Directories that the image declares as volumes.
    #[serde(deserialize_with = "map_keys")]
    pub volumes: BTreeSet<String>,
    /// Arbitrary metadata.
    #[serde(deserialize_with = "texts_by_name")]
    pub labels: BTreeMap<String, String>,
}

/// Reads `null` as the type's default value.
fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Reads a map in which `null` stands for the empty text.
fn texts_by_name<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let map: BTreeMap<String, Option<String>> = or_default(deserializer)?;
    Ok(map
        .into_iter()
        .map(|(name, text)| (name, text.unwrap_or_default()))
        .collect())
}

/// Reads a set, which Go writes as a map with empty values.
#[expect(clippy::zero_sized_map_values, reason = "the JSON is a map")]
fn map_keys<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeSet<String>, D::Error> {
    let map: BTreeMap<String, serde::de::IgnoredAny> = or_default(deserializer)?;
    Ok(map.into_keys().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_and_missing_fields_are_read_as_empty() {
        let text = r#"{"architecture": "amd64", "config": {"Env": null, "Cmd": ["a"], "Volumes": {"/data": {}}, "Healthcheck": {},
            "Labels": {"a": null}}, "rootfs": {"type": "layers", "diff_ids": null}, "history": []}"#;
        let parsed: Configuration = serde_json::from_str(text).unwrap();
        let target: TargetPlatform = serde_json::from_str(text).unwrap();
        assert_eq!(
            (target.architecture.as_str(), target.os.as_str()),
            ("amd64", "")
        );
        let expected = ImageConfig {
            cmd: vec!["a".into()],
            volumes: BTreeSet::from(["/data".into()]),
            labels: BTreeMap::from([("a".into(), String::new())]),
            ..ImageConfig::default()
        };
        assert_eq!(parsed.config, expected);
        assert!(serde_json::from_str::<Configuration>(r#"{"config": null, "rootfs": {}}"#).is_ok());
        assert!(
            serde_json::from_str::<Configuration>("{}").is_err(),
            "a document without `rootfs` must be refused"
        );
    }
}
