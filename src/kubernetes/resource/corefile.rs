//! [`Corefile`]: own names and stub domains from the ConfigMap `kube-system/coredns-custom`, in the language of CoreDNS.
//!
//! As on k3s, a key `*.server` holds server blocks, and a key `*.override` holds directives for all other names. The
//! API's warnings and the nodes' answers come from the same reader. A line that is not understood never stops the others.
//!
//! All names here are in lower case, and end with a dot.

mod reader;
mod rewrite;
mod syntax;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use serde_json::Value;

use self::rewrite::Rewrite;

/// The ConfigMap's key in the store.
pub const STORE_KEY: &str = "configmaps/kube-system/coredns-custom";

const ROOT: &str = ".";

/// What the ConfigMap says. Invariants: `zones` has the root, and its values are indexes of `blocks`.
#[derive(Debug)]
pub struct Corefile {
    zones: BTreeMap<String, usize>,
    blocks: Vec<Block>,
    names_by_address: BTreeMap<IpAddr, Vec<String>>,
}

/// The directives of a server block. They apply in the order of the fields, wherever they are written.
#[derive(Debug, Default)]
struct Block {
    rewrites: Vec<Rewrite>,
    hosts: BTreeMap<String, Host>,
    /// The zones of `hosts`, in which no other name exists, except under `fallthrough`.
    closed: BTreeSet<String>,
    fallthrough: BTreeSet<String>,
    forwards: Vec<Forward>,
}

/// A name in a `hosts` directive.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Host {
    /// Of both families.
    pub addresses: BTreeSet<IpAddr>,
    /// The directive's `ttl`, in seconds.
    pub ttl: Option<u32>,
}

#[derive(Debug)]
struct Forward {
    zone: String,
    except: BTreeSet<String>,
    servers: Vec<SocketAddr>,
}

/// What the ConfigMap says about a name.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    /// It has fixed addresses.
    Host(&'a Host),
    /// It is missing from a `hosts` directive that does not fall through.
    Unlisted,
    /// These name servers know it; if the list is empty, the usual ones.
    Forward(&'a [SocketAddr]),
}

impl Corefile {
    /// Reads the ConfigMap. Also returns a warning for each key or line that has no effect.
    pub fn read(config_map: &Value) -> (Self, Vec<String>) {
        reader::read(config_map)
    }

    /// The name to which `name` is rewritten, if any, and the verdict on the resulting name.
    pub fn find(&self, name: &str) -> (Option<String>, Verdict<'_>) {
        let index = zones_of(name).find_map(|zone| self.zones.get(zone));
        let block = &self.blocks[*index.expect("the root has a block")];
        let rewritten = rewrite::apply(&block.rewrites, name);
        let verdict = block.verdict(rewritten.as_deref().unwrap_or(name));
        (rewritten, verdict)
    }

    /// The names that `hosts` directives give to an address, as they are written.
    pub fn names_of(&self, address: IpAddr) -> &[String] {
        self.names_by_address
            .get(&address)
            .map_or(&[], Vec::as_slice)
    }
}

impl Block {
    fn verdict(&self, name: &str) -> Verdict<'_> {
        if let Some(host) = self.hosts.get(name) {
            return Verdict::Host(host);
        }
        if is_in_any(name, &self.closed) && !is_in_any(name, &self.fallthrough) {
            return Verdict::Unlisted;
        }
        let applies =
            |forward: &&Forward| is_in(name, &forward.zone) && !is_in_any(name, &forward.except);
        let forward = self.forwards.iter().find(applies);
        Verdict::Forward(forward.map_or(&[], |forward| &forward.servers))
    }
}

/// The name itself, and each zone above it.
fn zones_of(name: &str) -> impl Iterator<Item = &str> {
    let parents = name.match_indices('.').map(|(dot, _)| &name[dot + 1..]);
    std::iter::once(name).chain(parents).chain([ROOT])
}

fn is_in(name: &str, zone: &str) -> bool {
    zones_of(name).any(|parent| parent == zone)
}

fn is_in_any(name: &str, zones: &BTreeSet<String>) -> bool {
    zones_of(name).any(|parent| zones.contains(parent))
}

/// In lower case, with a dot at the end.
fn normalized(name: &str) -> String {
    format!(
        "{}.",
        name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
    )
}

/// The warnings for whoever writes a ConfigMap that would configure the DNS of another distribution.
pub(crate) fn warnings(config_map: &Value, _current: Option<&Value>) -> Vec<String> {
    let metadata = &config_map["metadata"];
    match (metadata["namespace"].as_str(), metadata["name"].as_str()) {
        (Some("kube-system"), Some("coredns-custom")) => Corefile::read(config_map).1,
        (_, Some("coredns-custom")) => {
            vec![
                "the cluster's DNS reads coredns-custom only in the namespace kube-system"
                    .to_owned(),
            ]
        }
        (Some("kube-system"), Some(name @ ("coredns" | "kube-dns"))) => vec![format!(
            "the ConfigMap {name} has no effect on the cluster's DNS, which is built into the nodes: put hosts, forward \
             and rewrite into the ConfigMap coredns-custom, under a key NAME.server or NAME.override"
        )],
        _ => Vec::new(),
    }
}
