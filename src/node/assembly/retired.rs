//! The released ways to start a node. They are adapters to [`start_parts`].

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use futures::future::LocalBoxFuture;
use kagero_interfaces::Env;
use kagero_interfaces::lanes::{Lanes, OneThread};
use kagero_interfaces::objects::Objects;
use kagero_leader::manifests::follow::Repository;
use kagero_local_pods::addresses::AddressOptions;
use kagero_local_pods::ingress;
use kagero_resource::cache::addresses::Settings;
use kagero_settings::values::PublicAddress;

use crate::{Node, Options, Parts, StartError, start_parts};

/// The optional parts of a node. The default is one thread, no disk and no history.
pub struct Setup {
    /// Starts the lanes. The caller's own event loop is the lane `node`.
    pub lanes: Box<dyn Lanes>,
    /// The addresses that move between machines, if this node holds any.
    pub addresses: Option<AddressOptions>,
    /// Where the node keeps copies of the cluster's state and its members. It belongs to this node alone.
    pub disk: Option<Rc<dyn Objects>>,
    /// The repository of manifests that the cluster follows while this node leads.
    pub repository: Option<Repository>,
    /// Whether the node keeps the history for the charts of `kagero ui`.
    pub keeps_history: bool,
    /// The folder for pushed images, unless [`Options::registry`] names one. The first push creates it.
    pub pushed_images: Option<std::path::PathBuf>,
    /// The proxies in front of the Ingresses, which may speak for their visitors.
    pub trusted_proxies: ingress::AddressRanges,
    /// The machine's public addresses. With `None`, the node asks its cloud.
    pub public_addresses: Option<Vec<std::net::IpAddr>>,
    /// Where others reach the API, if not where it listens.
    pub advertise_api: Option<SocketAddr>,
    /// Whether only `init` may form an empty cluster.
    pub requires_init: bool,
    /// The addresses that a member without a runtime names for other nodes to hold.
    pub addresses_of_others: Settings,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            lanes: Box::new(OneThread),
            addresses: None,
            disk: None,
            repository: None,
            keeps_history: false,
            pushed_images: None,
            trusted_proxies: ingress::AddressRanges::default(),
            public_addresses: None,
            advertise_api: None,
            requires_init: false,
            addresses_of_others: Settings::default(),
        }
    }
}

/// Starts a node inside the current actix system (or simulated host). Returns as soon as the node's ports are open. The
/// node then looks for its cluster in the background.
pub fn start(env: Env, options: Options) -> LocalBoxFuture<'static, Result<Node, StartError>> {
    start_with(env, options, Setup::default())
}

/// Like [`start`], with more parts.
pub fn start_with(
    env: Env,
    options: Options,
    setup: Setup,
) -> LocalBoxFuture<'static, Result<Node, StartError>> {
    let mut settings = kagero_settings::Settings::default();
    settings.advertise_api = setup.advertise_api;
    settings.require_init = setup.requires_init;
    settings.public_address = match setup.public_addresses.as_deref() {
        None => Vec::new(),
        Some([]) => vec![PublicAddress(None)],
        Some(all) => all.iter().map(|it| PublicAddress(Some(*it))).collect(),
    };
    let parts = Parts {
        settings: Arc::new(settings),
        lanes: setup.lanes,
        addresses: setup.addresses,
        disk: setup.disk,
        repository: setup.repository,
        keeps_history: setup.keeps_history,
        pushed_images: setup.pushed_images,
        trusted_proxies: setup.trusted_proxies,
        addresses_of_others: setup.addresses_of_others,
        ..Parts::default()
    };
    start_parts(env, options, parts)
}
