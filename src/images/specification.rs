//! The documents of an image (<https://github.com/opencontainers/image-spec>), as far as a store needs them. Docker's own
//! older format has the same fields.
//!
//! The `oci-spec` crate has all of these types, but depends on twenty crates for its builders. Some tools omit required
//! fields or write `null` for them. Both are read as empty here.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Deserializer};

use crate::digest::Digest;

/// Names a blob or manifest.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Descriptor {
    pub digest: Digest,
    /// Bytes.
    pub size: u64,
    #[serde(default)]
    pub platform: Option<Target>,
    #[serde(default, deserialize_with = "or_default")]
    pub annotations: BTreeMap<String, String>,
}

/// The platform that an image is built for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) struct Target {
    #[serde(default, deserialize_with = "or_default")]
    pub os: String,
    #[serde(default, deserialize_with = "or_default")]
    pub architecture: String,
    #[serde(default, deserialize_with = "or_default")]
    pub variant: String,
}

/// One image.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Manifest {
    pub config: Descriptor,
    /// The lowest first.
    pub layers: Vec<Descriptor>,
}

/// The same image for several platforms.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Index {
    pub manifests: Vec<Descriptor>,
}

/// What a manifest calls `config`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Configuration {
    #[serde(flatten)]
    pub target: Target,
    #[serde(default, deserialize_with = "or_default")]
    pub config: ImageConfig,
    pub rootfs: RootFs,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct RootFs {
    /// The digests of the unpacked layers.
    #[serde(default, deserialize_with = "or_default")]
    pub diff_ids: Vec<Digest>,
}

/// The image's defaults for its containers. Fields that the image does not set are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImageConfig {
    /// `USER`, `UID`, `USER:GROUP`, …, by the image's own `/etc/passwd` and `/etc/group`.
    #[serde(deserialize_with = "or_default")]
    pub user: String,
    /// `NAME=VALUE`.
    #[serde(deserialize_with = "or_default")]
    pub env: Vec<String>,
    /// A pod's `command` replaces it, and `cmd` too.
    #[serde(deserialize_with = "or_default")]
    pub entrypoint: Vec<String>,
    /// Arguments of the entry point, or the whole command where there is none. A pod's `args` replace them.
    #[serde(deserialize_with = "or_default")]
    pub cmd: Vec<String>,
    /// The working directory.
    #[serde(deserialize_with = "or_default")]
    pub working_dir: String,
    /// `SIGQUIT` or `3`; SIGTERM where it is empty.
    #[serde(deserialize_with = "or_default")]
    pub stop_signal: String,
    /// Directories that the image declares as volumes.
    #[serde(deserialize_with = "keys")]
    pub volumes: BTreeSet<String>,
    /// Arbitrary metadata.
    #[serde(deserialize_with = "or_default")]
    pub labels: BTreeMap<String, String>,
}

fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    from: D,
) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// Reads a set, which Go writes as a map with empty values.
fn keys<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeSet<String>, D::Error> {
    let map: BTreeMap<String, serde_json::Value> = or_default(from)?;
    Ok(map.into_keys().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_and_missing_fields_are_read_as_empty() {
        let text = r#"{"architecture": "amd64", "config": {"Env": null, "Cmd": ["a"], "Volumes": {"/data": {}}, "Healthcheck": {}},
            "rootfs": {"type": "layers", "diff_ids": null}, "history": []}"#;
        let parsed: Configuration = serde_json::from_str(text).unwrap();
        assert_eq!(
            (
                parsed.target.architecture.as_str(),
                parsed.target.os.as_str()
            ),
            ("amd64", "")
        );
        let expected = ImageConfig {
            cmd: vec!["a".into()],
            volumes: BTreeSet::from(["/data".into()]),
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
