//! The home: the node that stands for the one machine which a Compose file describes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::placement::{PREFERRED, REQUIRED};
use super::{Field, Pod, Service};

/// A project's home. Without a `node`, nothing is tied to one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Home {
    /// The node's name.
    pub node: Option<String>,
    /// Its address.
    pub address: Option<IpAddr>,
    /// The services that had their data on another node when the home was chosen, each with that node.
    pub strays: BTreeMap<String, String>,
    /// Where it has the user's folders `.`, `..` and `~`. Empty if claims stand for them.
    pub folders: BTreeMap<String, PathBuf>,
}

/// The source of a volume for a path of the node. `kind` is what must be there.
pub fn node_path(
    service: &Service<'_>,
    origin: &Field<'_>,
    path: &Path,
    kind: Option<&str>,
    pod: &mut Pod<'_>,
) -> Value {
    let shown = path.display();
    origin.needs_privilege(format!("the machine's {shown}"));
    pod.needs_home |= !service.chooses_nodes();
    if !pod.needs_home {
        origin.warn(format!(
            "is {shown} of whichever node runs the pod; for data, use a named volume"
        ));
    }
    json!({"hostPath": {"path": path, "type": kind}})
}

/// Ties the pods to the home that need it, and those that share a claim with them.
pub fn place(home: &Home, pods: &mut [(&[Service<'_>], Pod<'_>)]) {
    let Some(node) = &home.node else { return };
    loop {
        let tied = pods.iter().filter(|(_, pod)| pod.needs_home);
        let claims = tied.flat_map(|(_, pod)| pod.claims());
        let claims: BTreeSet<_> = claims.map(str::to_owned).collect();
        let mut free = pods.iter_mut().filter(|(_, pod)| !pod.needs_home);
        match free.find(|(_, pod)| pod.claims().any(|claim| claims.contains(claim))) {
            Some((_, pod)) => pod.needs_home = true,
            None => break,
        }
    }
    for (members, pod) in pods {
        let node = home.strays.get(&members[0].name).unwrap_or(node);
        let fields = json!([{"key": "metadata.name", "operator": "In", "values": [node]}]);
        let has_claim = pod.has_claim();
        let affinity = &mut pod.spec["affinity"]["nodeAffinity"];
        if pod.needs_home {
            let terms = &affinity[REQUIRED]["nodeSelectorTerms"];
            let mut term = terms[0].clone();
            term["matchFields"] = fields;
            affinity[REQUIRED] = json!({"nodeSelectorTerms": [term]});
        } else if has_claim {
            // The claim holds the pod afterwards, and takes it along if it is restored elsewhere.
            affinity[PREFERRED] = json!([{"weight": 100, "preference": {"matchFields": fields}}]);
        }
    }
}
