//! [`State`]: what the API needs from its node.

use std::rc::Rc;

use actix::Recipient;
use kagero_api::admission::Admission;
use kagero_interfaces::audit::AuditLog;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::lanes::OnLane;
use kagero_interfaces::memory::Memory;
use kagero_interfaces::signer::Signer;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::messages::{
    DescribeCluster, GetView, MeasureCluster, OpenLog, Recover, Submit, Watch,
};
use kagero_protocol::streams::OpenStream;
use kagero_store::View;
use kagero_volumes::backup::Backups;

use crate::auth::login::Login;

/// What the API needs from its node.
#[derive(Clone)]
pub struct State {
    /// Validates writes and commits them to the store.
    pub submit: Recipient<Submit>,
    /// Asks admission webhooks about writes.
    pub admission: Admission,
    /// Returns views (snapshots of the store). The actor must first send all changes up to the view's revision to the
    /// subscriptions of [`State::watch`]. The `BOOKMARK` events of a watch rely on this order, because they tell the
    /// client that no earlier change will follow.
    pub get_view: Recipient<GetView>,
    /// Returns this node's newest view without waiting for an actor. If this function returns `None`, the API uses
    /// [`State::get_view`] instead.
    pub newest_view: Rc<dyn Fn() -> Option<View>>,
    /// Opens subscriptions to changes.
    pub watch: Recipient<Watch>,
    /// Opens containers' logs.
    pub logs: Recipient<OpenLog>,
    /// Connects clients to containers and ports (`exec`, `attach` and `port-forward`).
    pub streams: Recipient<OpenStream>,
    /// Returns the cluster's status.
    pub cluster: Recipient<DescribeCluster>,
    /// Returns the resource usage of nodes and pods.
    pub usage: Recipient<MeasureCluster>,
    /// Recovers the cluster after a majority of its members was lost.
    pub recovery: Recipient<Recover>,
    /// Lists and restores backups; `None` without an object store.
    pub backups: Option<OnLane<Backups>>,
    /// The registry of request metrics, shown at `/metrics`.
    pub registry: prometheus::Registry,
    /// Reads the time.
    pub clock: Rc<dyn Clock>,
    /// The threads that decode and render large objects.
    pub workers: WorkerThreads,
    /// The source of random numbers, for example for the duration of a watch.
    pub entropy: Entropy,
    /// Checks whether this node can serve requests, for `/readyz`. An error says why the node is not ready.
    pub readiness: Rc<dyn Fn() -> Result<(), String>>,
    /// Signs and checks tokens. If the signer has no keys, authentication is off and every client is an administrator.
    pub signer: Signer,
    /// The OpenID Connect provider for user logins; `None` without `--oidc-issuer-url`.
    pub login: Option<Rc<Login>>,
    /// The audit log; `None` without `--audit`.
    pub audit: Option<AuditLog>,
    /// The maximum number of open connections.
    pub connections_max: usize,
    /// The accountant, which limits the memory of connections, requests and responses.
    pub memory_shortage: Memory,
    /// The `host:port` that `/api` advertises to clients.
    pub server_address: String,
}
