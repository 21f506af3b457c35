//! [`Manifests`] applies the operator's manifests after a cluster was bootstrapped or restored from a backup. The
//! leader does this once per *epoch* (generation of the cluster).
//!
//! Each object is created, or merged into the existing object, by an ordinary write (RFC 7386: fields in the manifest
//! win, other fields stay). The manifests are not enforced afterwards, so users can change the objects. Manifests are
//! not applied after `kagero recover`, because a recovered cluster still has its objects.
//!
//! A ConfigMap, the *marker*, records that the manifests were applied. If the leader fails before it writes the marker,
//! the next leader applies the manifests again.
//!
//! A repository is applied all the time instead: see [`follow`].

pub mod follow;

use actix::prelude::*;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_apply::Merged;
use kagero_apply::manifests::record::Record;
use kagero_apply::manifests::{MARKER_NAMESPACE, marker_key};
pub use kagero_apply::manifests::{Manifest, ManifestError, file, record, tree};
use kagero_control::{EventSource, Level, event};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::network::Network;
use kagero_protocol::messages::{Applied, BecameLeader, LostLeadership, Submit};
use kagero_replica::raft::peer::{GetStatus, RaftPeer};
use kagero_resource::request::time;
use kagero_resource::{Status, Verb};
use kagero_store::View;
use serde_json::{Value, json};

use self::follow::{Follower, Tools};

/// The text in the marker ConfigMap if the leader had no manifests.
const NO_MANIFESTS_NOTE: &str = "the first leader of this epoch was given no manifests";

/// The dependencies of [`Manifests`].
#[derive(Clone)]
pub struct Dependencies {
    /// The manifests, in the order in which they are applied.
    pub manifests: Vec<Manifest>,
    /// The local Raft actor, which knows the current epoch.
    pub peer: Addr<RaftPeer>,
    /// Receives the writes.
    pub submit: Recipient<Submit>,
    /// Provides the cluster's secret.
    pub network: std::rc::Rc<dyn Network>,
    /// The clock for the marker ConfigMap and for Events.
    pub clock: std::rc::Rc<dyn Clock>,
    /// Random numbers for the names of Events.
    pub entropy: Entropy,
}

/// The actor that applies the manifests. Invariant: `task` runs only while this node leads.
pub struct Manifests {
    deps: Dependencies,
    follower: Option<Follower>,
    tools: Option<Tools>,
    task: Option<SpawnHandle>,
}

impl Manifests {
    /// Creates an actor that is idle until this node leads. The actor applies the manifests in the given order, except
    /// that namespaces come first, and custom resources last.
    pub fn new(mut deps: Dependencies) -> Self {
        deps.manifests
            .sort_by_key(|manifest| (!manifest.is_namespace(), manifest.is_custom));
        Self {
            deps,
            follower: None,
            tools: None,
            task: None,
        }
    }

    /// Also follows a repository, if there is one.
    #[must_use]
    pub fn with_follower(self, follower: Option<Follower>) -> Self {
        Self { follower, ..self }
    }

    /// Lets the follower apply folders on their own.
    #[doc(hidden)]
    #[must_use]
    pub fn with_tools(self, tools: Option<Tools>) -> Self {
        Self { tools, ..self }
    }
}

impl Actor for Manifests {
    type Context = Context<Self>;
}

impl Handler<BecameLeader> for Manifests {
    type Result = ();

    fn handle(&mut self, BecameLeader { view, .. }: BecameLeader, ctx: &mut Self::Context) {
        // The marker is written even if this leader has no manifests. Otherwise a later leader could apply its own
        // manifests to a cluster that is already in use.
        let (deps, follower) = (self.deps.clone(), self.follower.clone());
        let tools = self.tools.clone();
        let applying = async move {
            let record = Record::find(&view);
            deps.clone().apply_all(view).await;
            match (follower, record) {
                (Some(follower), _) => Box::pin(follower.run(deps, tools)).await,
                (None, Some(record)) => deps.report_unfollowed(record).await,
                (None, None) => {}
            }
        };
        self.task = Some(ctx.spawn(applying.into_actor(self)));
    }
}

impl Handler<Applied> for Manifests {
    type Result = ();

    fn handle(&mut self, _: Applied, _: &mut Self::Context) {}
}

impl Handler<LostLeadership> for Manifests {
    type Result = ();

    fn handle(&mut self, _: LostLeadership, ctx: &mut Self::Context) {
        if let Some(task) = self.task.take() {
            ctx.cancel_future(task);
        }
    }
}

impl Dependencies {
    /// Applies all manifests and writes the marker, unless this epoch has a marker or began with a recovery.
    async fn apply_all(mut self, view: View) {
        // No answer means that the node is stopping.
        let Ok(Some((cluster, _))) = self.peer.send(GetStatus).await else {
            return;
        };
        let epoch = cluster.epoch;
        let marker = marker_name(epoch);
        let began_with_recovery =
            kagero_replica::epoch::recovery_record::find(&view, epoch).is_some();
        if began_with_recovery {
            return;
        }
        if let Some(record) = view.get(&marker_key(&marker)) {
            let had_no_manifests = serde_json::from_slice::<Value>(&record.value)
                .is_ok_and(|marker| marker["data"]["said"].is_string());
            if had_no_manifests && !self.manifests.is_empty() {
                tracing::warn!(
                    "--manifests are not applied: this epoch began under a leader that has none"
                );
            }
            return;
        }
        let (mut applied, mut refused) = (0, 0);
        for manifest in self.manifests.clone() {
            match self.apply(&manifest).await {
                Ok(Merged::Written(warnings)) => {
                    applied += 1;
                    for warning in warnings {
                        tracing::warn!(
                            place = manifest.origin,
                            warning,
                            "a manifest causes a warning"
                        );
                    }
                    tracing::info!(place = manifest.origin, "applied a manifest");
                }
                Ok(Merged::Skipped(why)) => {
                    let message = format!("{}: {why}", manifest.origin);
                    tracing::warn!("--manifests: {message}");
                    self.write_event(&manifest, Level::Warning, "ManifestSkipped", &message);
                }
                Err(status) => {
                    refused += 1;
                    self.report_failure(&manifest, &status);
                }
            }
        }
        if refused > 0 {
            tracing::warn!(applied, refused, "not all manifests are applied");
        } else if !self.manifests.is_empty() {
            tracing::info!(applied, refused, "the manifests are applied");
        }
        let object = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": { "name": marker, "namespace": MARKER_NAMESPACE },
            "data": if self.manifests.is_empty() { json!({ "said": NO_MANIFESTS_NOTE }) } else { json!({
                "time": time::text(self.clock.wall_time()),
                "applied": applied.to_string(),
                "refused": refused.to_string(),
            }) },
        });
        let marker = Manifest::new(String::new(), object).expect("a ConfigMap is served");
        if let Err(status) = self.apply(&marker).await {
            tracing::warn!(%status, "cannot record that the manifests are applied");
        }
    }

    async fn apply(&self, manifest: &Manifest) -> Result<Merged, Status> {
        let secret = self.network.secret();
        let object = tree::opened(manifest.object().clone(), secret.as_ref())
            .map_err(Status::bad_request)?;
        let submit = async |request| Submit::one(&self.submit, request).await;
        let (resource, namespace) = (&manifest.resource, &manifest.namespace);
        kagero_apply::merge(submit, resource, namespace, &object, secret.as_ref()).await
    }

    fn report_failure(&mut self, manifest: &Manifest, status: &Status) {
        tracing::error!(place = manifest.origin, %status, "a manifest is refused");
        let message = format!("{}: {}", manifest.origin, status.message);
        self.write_event(manifest, Level::Warning, "ManifestRefused", &message);
    }

    fn write_event(&mut self, manifest: &Manifest, level: Level, reason: &str, message: &str) {
        let namespace = (!manifest.namespace.is_empty()).then(|| manifest.namespace.clone());
        let meta = ObjectMeta {
            name: Some(manifest.name.clone()),
            namespace,
            ..ObjectMeta::default()
        };
        let text = |key: &str| manifest.object()[key].as_str().unwrap_or_default();
        let source = EventSource {
            component: "kagero-manifests",
            api_version: text("apiVersion"),
            kind: "",
            meta: &meta,
        };
        let now = self.clock.wall_time();
        let mut event = event(source, level, reason, message, now, &mut self.entropy);
        // An `EventSource` can name only built-in kinds.
        if let Verb::Create(object) = &mut event.verb {
            object["involvedObject"]["kind"] = text("kind").into();
        }
        self.submit.do_send(Submit(vec![event]));
    }
}

fn marker_name(epoch: u64) -> String {
    format!("kagero-manifests-{epoch}")
}
