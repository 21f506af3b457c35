//! [`Roster`]: the API addresses of a cluster's members, as the cluster tells them and a file remembers them.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use kagero_protocol::messages::ClusterStatus;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::kubeconfig::profile::{elements, text};
use crate::kubeconfig::write_private;

/// How many addresses are kept. All are asked at once when a member fails.
const ADDRESSES_MAX: usize = 16;

/// Where a cluster lists its members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Source {
    Status,
    /// Those of the Service `kubernetes`, which the role `view` may read.
    Endpoints,
}

impl Source {
    pub(super) fn path(self) -> &'static str {
        match self {
            Self::Status => crate::status::PATH,
            Self::Endpoints => "/api/v1/namespaces/default/endpoints/kubernetes",
        }
    }
}

/// The members of one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Roster {
    pub(super) source: Source,
    /// Distinguishes clusters that have the same secret. Its meaning depends on `source`.
    pub(super) cluster: String,
    pub(super) addresses: Vec<String>,
    /// The node at each address, if `source` tells it.
    #[serde(default)]
    pub(super) names: Vec<String>,
    /// Where a client outside the members' network reaches them.
    #[serde(default)]
    pub(super) public: Vec<String>,
}

impl Roster {
    /// `None` if the answer is not what `source` serves.
    pub(super) fn parse(source: Source, answer: &[u8]) -> Option<Self> {
        let mut names = Vec::new();
        let (cluster, mut addresses): (_, Vec<_>) = match source {
            Source::Status => {
                let status: ClusterStatus = serde_json::from_slice(answer).ok()?;
                names.extend(
                    status
                        .members
                        .iter()
                        .take(ADDRESSES_MAX)
                        .map(|member| member.name.clone()),
                );
                (
                    status.cluster_id,
                    status
                        .members
                        .into_iter()
                        .map(|member| member.api)
                        .collect(),
                )
            }
            Source::Endpoints => {
                let endpoints: Value = serde_json::from_slice(answer).ok()?;
                let addresses = elements(&endpoints["subsets"])
                    .iter()
                    .flat_map(subset_addresses);
                (text(&endpoints["metadata"]["uid"])?, addresses.collect())
            }
        };
        addresses.truncate(ADDRESSES_MAX);
        Some(Self {
            source,
            cluster,
            addresses,
            names,
            public: Vec::new(),
        })
    }

    /// A missing or damaged file only means that nothing is remembered.
    pub(super) fn load(file: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(file).ok()?).ok()
    }

    pub(super) fn save(&self, file: &Path) -> std::io::Result<()> {
        write_private(file, &serde_json::to_vec(self)?)
    }
}

/// The file that remembers the roster for `key`; `None` without a home directory.
pub(crate) fn cache_file(key: impl Hash) -> Option<PathBuf> {
    Some(cache_path("members", key)?.with_extension("json"))
}

/// A name for `key` in a folder of the user's cache; `None` without a home directory.
pub(crate) fn cache_path(folder: &str, key: impl Hash) -> Option<PathBuf> {
    let variable = |name| {
        std::env::var_os(name)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")))?;
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(key);
    Some(cache.join(format!("kagero/{folder}/{hash:016x}")))
}

/// The addresses of the API `api` at the public addresses of its Node.
pub(super) fn public_addresses(node: &[u8], api: &str) -> Vec<String> {
    let node: Value = serde_json::from_slice(node).unwrap_or_default();
    let addresses = elements(&node["status"]["addresses"]).iter();
    let public = addresses.filter(|address| address["type"] == "ExternalIP");
    let with_port = |address: &Value| {
        let port = api.rsplit(':').next()?.parse().ok()?;
        Some(SocketAddr::new(address["address"].as_str()?.parse().ok()?, port).to_string())
    };
    public.filter_map(with_port).collect()
}

fn subset_addresses(subset: &Value) -> impl Iterator<Item = String> {
    elements(&subset["addresses"]).iter().filter_map(|address| {
        let port = subset["ports"][0]["port"].as_u64()?.try_into().ok()?;
        Some(SocketAddr::new(address["ip"].as_str()?.parse().ok()?, port).to_string())
    })
}
