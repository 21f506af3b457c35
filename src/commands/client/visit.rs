//! Tries the ports of the cluster's sites from this computer, as a visitor would. No node can see a firewall in front of it.
//!
//! A port counts as closed only on a machine that this computer reaches at another port. Elsewhere, silence may only mean
//! that this computer is in another network than the visitors.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kagero_records::site_traffic::LISTENERS;
use kagero_resource::cache::addresses::asks_for_address;
use kagero_resource::cache::ingress_hosts::rules_of;
use kagero_resource::cache::ingresses::{is_served_by_kagero, serves_ingresses};
use kagero_resource::cache::nodes::{addresses_of, has_runtime, is_ready, outside_addresses};
use kagero_resource::cache::storage::annotation;
use kagero_settings::Settings;
use serde::de::DeserializeOwned;
use tokio::net::lookup_host;
use tokio::time::timeout;

use crate::addresses::ip;
use crate::client::{Client, TIMEOUT_DEFAULT};
use crate::knock::{self, Answer};
use crate::outcome::Outcome;
use crate::output::print_stderr;
use crate::ssh::{self, Server};

/// A few nodes and names show what a firewall does to all.
const TRIALS_MAX: usize = 16;
const SETTING: &str = "ingress";
const NETWORKING: &str = "/apis/networking.k8s.io/v1";

/// What a visitor meets at one port of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The node's name.
    pub node: String,
    /// The port for HTTP, or that for HTTPS.
    pub port: u16,
    /// The addresses that were tried.
    pub addresses: Vec<IpAddr>,
    /// What the answers mean.
    pub verdict: Verdict,
}

/// What the answers at a port mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Visitors get in, or will as soon as the node has a site to serve.
    Open,
    /// A site needs the port, and a firewall keeps its visitors out.
    Closed,
    /// It is closed, but no site needs it yet.
    ClosedUnused,
    /// It is closed, but the sites' names lead to another address that answers, such as a load balancer's.
    BehindProxy,
    /// Nothing answers, and this computer cannot tell why.
    Unknown,
}

/// Tries the ports for the sites of a namespace, or for the whole cluster. A closed port that a site needs is undone
/// work. Other doubts are printed.
pub async fn check(client: &Client, namespace: Option<&str>) -> anyhow::Result<Outcome> {
    let findings = Box::pin(survey(client, namespace)).await?;
    let (outcome, notes) = report(&findings);
    notes.iter().for_each(print_stderr);
    Ok(outcome)
}

/// Finds nothing for a namespace without sites, for listeners on loopback, or for a user who may not list Nodes.
pub async fn survey(client: &Client, namespace: Option<&str>) -> anyhow::Result<Vec<Finding>> {
    let sites = read_sites(client, namespace).await?;
    if sites.is_empty() && namespace.is_some() {
        return Ok(Vec::new());
    }
    let mut nodes: Vec<Node> = list(client, "/api/v1/nodes").await?;
    let serves = |node: &Node| serves_ingresses(&node.metadata);
    nodes.retain(|node| is_ready(node) && (serves(node) || sites.is_empty() && has_runtime(node)));
    // A node listens only while there is a site, and only then tells where.
    let planned = if sites.is_empty() {
        saved_listeners(client).await?
    } else {
        None
    };
    let known = join_all(client.servers().iter().map(Known::of)).await;
    let mut places = places(&nodes, &known.concat(), planned.as_deref());
    places.sort_by_key(|place| !place.is_reached);
    places.truncate(TRIALS_MAX);
    let trials = places.iter().map(|place| place.visit(&sites));
    Ok(join_all(trials).await.concat())
}

/// The names that need the port for HTTP, and those that need the port for HTTPS. A site for any name has "".
#[derive(Default)]
struct Sites([BTreeSet<String>; 2]);

impl Sites {
    fn is_empty(&self) -> bool {
        self.0[0].is_empty()
    }
}

async fn read_sites(client: &Client, namespace: Option<&str>) -> anyhow::Result<Sites> {
    let scope = namespace.map_or_else(String::new, |name| format!("/namespaces/{name}"));
    let ingresses: Vec<Ingress> = list(client, &format!("{NETWORKING}{scope}/ingresses")).await?;
    let mut sites = Sites::default();
    if ingresses.is_empty() {
        return Ok(sites);
    }
    let classes: Vec<IngressClass> = list(client, &format!("{NETWORKING}/ingressclasses")).await?;
    let class = |name: &str| (classes.iter()).find(|it| it.metadata.name.as_deref() == Some(name));
    for ingress in &ingresses {
        if !is_served_by_kagero(ingress, class) || asks_for_address(&ingress.metadata) {
            continue;
        }
        let hosts = rules_of(ingress).map(|rule| rule.host.clone().unwrap_or_default());
        let mut hosts: Vec<_> = hosts.collect();
        hosts.resize(hosts.len().max(1), String::new());
        let tls = ingress.spec.as_ref().and_then(|spec| spec.tls.as_ref());
        if tls.is_some_and(|entries| !entries.is_empty()) {
            sites.0[1].extend(hosts.clone());
        }
        sites.0[0].extend(hosts);
    }
    Ok(sites)
}

/// The cluster's setting `ingress`.
async fn saved_listeners(client: &Client) -> anyhow::Result<Option<String>> {
    let saved = match crate::saved_settings::read(client).await {
        Err(error) if error.code() == Some(403) => None,
        saved => saved?,
    };
    let default = kagero_settings::find(SETTING).and_then(|row| row.default);
    let text = saved.and_then(|mut it| it.remove(SETTING));
    Ok(text.or_else(|| default.map(str::to_owned)))
}

/// Empty if the user may not read the list.
async fn list<T: DeserializeOwned>(client: &Client, path: &str) -> anyhow::Result<Vec<T>> {
    match client.get(path).await {
        Err(error) if error.code() == Some(403) => Ok(Vec::new()),
        list => Ok(serde_json::from_value(list?["items"].take())?),
    }
}

/// An address at which this computer talks to one of the cluster's machines, with nothing in between.
#[derive(Clone, Copy)]
struct Known {
    address: IpAddr,
    /// One of the Node's own addresses, unless a router translates it.
    node: IpAddr,
}

impl Known {
    async fn of(server: &Server) -> Vec<Self> {
        let door = match &server.ssh {
            None => server.api.clone(),
            Some(destination) => match ssh::host_of(destination).await {
                Ok(host) if host.is_direct => host.address,
                _ => return Vec::new(),
            },
        };
        let try_one = async |address: SocketAddr| {
            let is_reached = !address.ip().is_loopback()
                && knock::at(&address.to_string()).await == Answer::Accepted;
            is_reached.then(|| Self {
                address: address.ip(),
                node: ip(&server.api).unwrap_or(address.ip()),
            })
        };
        let found = join_all(resolve(&door).await.into_iter().map(try_one)).await;
        found.into_iter().flatten().collect()
    }
}

/// Empty for a name without addresses.
async fn resolve(address: &str) -> Vec<SocketAddr> {
    match timeout(TIMEOUT_DEFAULT, lookup_host(address)).await {
        Ok(Ok(addresses)) => addresses.collect(),
        _ => Vec::new(),
    }
}

/// A node, as visitors would find it.
#[derive(Debug, PartialEq, Eq)]
struct Place {
    node: String,
    addresses: BTreeSet<IpAddr>,
    /// For HTTP and for HTTPS.
    ports: [u16; 2],
    /// Whether this computer reaches the machine at one of `addresses`, and is sure of the ports.
    is_reached: bool,
    is_listening: bool,
}

/// `planned` are the listeners of nodes that do not tell theirs.
fn places(nodes: &[Node], known: &[Known], planned: Option<&str>) -> Vec<Place> {
    let owns = |node: &Node, known: &Known| {
        let mut own = addresses_of(node, "InternalIP").chain(addresses_of(node, "ExternalIP"));
        own.any(|text| text.parse() == Ok(known.node))
    };
    let is_translated = |known: &&Known| !nodes.iter().any(|node| owns(node, known));
    let place = |node: &Node| {
        let mut reached: Vec<_> = known.iter().filter(|it| owns(node, it)).collect();
        if reached.is_empty() {
            reached.extend(known.iter().filter(is_translated));
        }
        let own = outside_addresses(node).filter_map(|text| text.parse().ok());
        let mut addresses: BTreeSet<IpAddr> =
            own.chain(reached.iter().map(|it| it.address)).collect();
        let told = annotation(&node.metadata, LISTENERS).or(planned);
        let [http, https] = listeners(told)?;
        if !http.ip().is_unspecified() {
            reached.retain(|it| it.address == http.ip());
            addresses = [http.ip()].into();
        }
        addresses.retain(|address| !address.is_loopback());
        (!addresses.is_empty()).then(|| Place {
            node: node.metadata.name.clone().unwrap_or_default(),
            addresses,
            ports: [http.port(), https.port()],
            is_reached: !reached.is_empty() && told.is_some(),
            is_listening: serves_ingresses(&node.metadata),
        })
    };
    nodes.iter().filter_map(place).collect()
}

/// The listeners of a value of the setting `ingress`, or of its default. `None` for `off`, and for ports that are chosen at
/// the start.
fn listeners(text: Option<&str>) -> Option<[SocketAddr; 2]> {
    let given = text.map(|text| (SETTING.to_owned(), text.to_owned()));
    let lists = Settings::from_given(&given.into_iter().collect()).ok()?;
    let listeners = lists.ingress.0?.map(|list| list[0]);
    listeners
        .iter()
        .all(|it| it.port() != 0)
        .then_some(listeners)
}

impl Place {
    async fn visit(&self, sites: &Sites) -> Vec<Finding> {
        let visit_port = async |(port, names): (u16, &BTreeSet<String>)| {
            let addresses = self.addresses.iter();
            let addresses = addresses.map(|ip| SocketAddr::new(*ip, port).to_string());
            let answers = knock::all(&addresses.collect::<Vec<_>>()).await;
            let mut verdict = self.judge(&answers, !names.is_empty());
            if matches!(verdict, Verdict::Closed | Verdict::Unknown)
                && self.is_bypassed(names, port == self.ports[1]).await
            {
                verdict = Verdict::BehindProxy;
            }
            Finding {
                node: self.node.clone(),
                port,
                addresses: self.addresses.iter().copied().collect(),
                verdict,
            }
        };
        let ports = self.ports.into_iter().zip(&sites.0);
        // Sites without TLS need no word about HTTPS.
        let ports = ports.filter(|(_, names)| sites.is_empty() || !names.is_empty());
        join_all(ports.map(visit_port)).await
    }

    fn judge(&self, answers: &[Answer], is_needed: bool) -> Verdict {
        let is_open = answers.contains(&Answer::Accepted)
            || !self.is_listening && answers.contains(&Answer::Refused);
        match (is_open, self.is_reached, is_needed) {
            (true, ..) => Verdict::Open,
            (_, false, _) => Verdict::Unknown,
            (_, _, true) => Verdict::Closed,
            (_, _, false) => Verdict::ClosedUnused,
        }
    }

    /// Whether some site's name leads elsewhere and is served there, and none leads here.
    async fn is_bypassed(&self, names: &BTreeSet<String>, is_https: bool) -> bool {
        let port = if is_https { 443 } else { 80 };
        let look_up = async |name: &String| resolve(&format!("{name}:{port}")).await;
        let names = names.iter().filter(|name| !name.is_empty());
        let targets = join_all(names.take(TRIALS_MAX).map(look_up)).await.concat();
        if targets.iter().any(|it| self.addresses.contains(&it.ip())) {
            return false;
        }
        let elsewhere = targets.iter().filter(|it| !it.ip().is_loopback());
        let elsewhere: Vec<_> = elsewhere
            .map(ToString::to_string)
            .take(TRIALS_MAX)
            .collect();
        knock::all(&elsewhere).await.contains(&Answer::Accepted)
    }
}

/// What is undone, and the lines that are only said.
fn report(findings: &[Finding]) -> (Outcome, Vec<String>) {
    let with = |verdict| findings.iter().filter(move |it| it.verdict == verdict);
    // The ports, and the nodes with their addresses.
    let describe = |verdict| {
        let ports: BTreeSet<_> = with(verdict).map(|it| it.port).collect();
        let place = |it: &Finding| format!("{} ({})", it.node, listed(&it.addresses, ", "));
        let places: BTreeSet<_> = with(verdict).map(place).collect();
        let text = format!(
            "TCP {} of {}",
            listed(&ports, " and "),
            listed(places, ", ")
        );
        (!ports.is_empty()).then_some((text, ports))
    };
    let remedy = |ports: &BTreeSet<u16>| {
        format!(
            "Open TCP {} in the provider's firewall and in the machine's. `kagero doctor` there prints the commands for the machine's",
            listed(ports, " and ")
        )
    };
    let (mut outcome, mut notes) = (Outcome::default(), Vec::new());
    if let Some((text, ports)) = describe(Verdict::Closed) {
        let cause = format_args!("a firewall closes {text}");
        outcome.undone("visitors cannot reach the sites", cause, remedy(&ports));
    }
    if let Some((text, ports)) = describe(Verdict::ClosedUnused) {
        notes.push(format!(
            "note: a firewall closes {text}, which sites will need. {}",
            remedy(&ports)
        ));
    }
    if let Some((text, _)) = describe(Verdict::BehindProxy) {
        notes.push(format!(
            "note: this computer does not reach {text}. The sites' names lead to another address, which answers"
        ));
    }
    // Nodes in a private network are usual beside one that takes the visitors.
    if let Some((text, _)) = describe(Verdict::Unknown)
        && with(Verdict::Unknown).count() == findings.len()
    {
        notes.push(format!(
            "note: this computer does not reach {text}, and cannot tell whether visitors do. Try a site from their network"
        ));
    }
    (outcome, notes)
}

fn listed(items: impl IntoIterator<Item = impl ToString>, separator: &str) -> String {
    let texts: Vec<_> = items.into_iter().map(|it| it.to_string()).collect();
    texts.join(separator)
}
