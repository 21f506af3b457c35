//! [`Tokens`] creates the service account tokens of this node's pods, and looks up the cluster-scoped objects that the
//! pods read, such as ClusterTrustBundles. The agent receives this data in the same form as the Secrets that the leader
//! sends.
//!
//! Each Raft member has the cluster's secret and signs the tokens of its own pods, so a new leader does not have to
//! sign thousands of tokens at once. A worker (a node without a replica of the state) requests the tokens from the
//! leader. Tokens are cached until they must be renewed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kagero_agent::{Data, Desired, Input, LeaderTerm, Uid};
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::signer::Signer;
use kagero_protocol::current_leader::{CurrentLeader, GetCurrentLeader};
use kagero_protocol::wire::{Answer, Call};
use kagero_protocol::workers::PodName;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_replica::rpc::{RpcClient, RpcRequest};
use kagero_resource::ObjectKey;
use kagero_resource::account_token::PodTokens;
use kagero_resource::cache::pods::is_terminated;
use kagero_resource::cache::reads::ReadTarget;
use kagero_resource::node_reads::{ClusterScopedObjects, PodClusterRefs};
use kagero_resource::pod_certificate::carrier;
use kagero_store::View;
use kagero_trust::signer_fingerprint;
use tokio::sync::watch;

use super::NodeAgent;
use crate::worker::renewal::Renewal;

/// How often to check whether tokens must be created or renewed. A new pod gets its first tokens at the first check
/// after this node has received the pod's service account.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The delay before requesting tokens again, if the leader signed them with a cluster secret that is being replaced.
const RETRY_DELAY_SECONDS: i64 = 60;

/// The maximum amount of work for all pods between two checks. When the limit is reached, the remaining pods wait for
/// the next check. The unit of work is the signing of one token, which takes about 0.3 ms.
const WORK_PER_CHECK_MAX: usize = 256;
/// The work of searching the ClusterTrustBundles for one volume source, in the units of [`WORK_PER_CHECK_MAX`].
const WORK_PER_SOURCE: usize = 4;
/// Copying this many bytes of certificates takes as long as signing one token.
const BYTES_PER_WORK_UNIT: usize = 16 << 10;

/// How long the leader may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum total size of the ClusterTrustBundles that are read and copied for the pods of one node, in bytes. Each
/// pod has its own copy, and all lookups are repeated when a bundle changes. Beyond this limit, a pod waits for its
/// bundles.
const BUNDLE_BYTES_MAX: usize = 64 << 20;

/// Signs tokens on this node, or requests them from the leader.
pub struct TokenIssuer {
    /// Signs the tokens.
    pub signer: Signer,
    /// This node's replica of the state, which contains the service accounts.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// The part of the state that this node receives if it has no replica.
    pub partial_view: watch::Receiver<Option<View>>,
    /// Generates token ids.
    pub entropy: Entropy,
    /// Asks the leader, if this node has no replica.
    pub rpc_client: Addr<RpcClient>,
    /// Provides the leader's address.
    pub leader: Recipient<GetCurrentLeader>,
}

/// A request to the leader for a pod's tokens has succeeded or failed.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct TokensAnswered {
    uid: Uid,
    tokens: Option<BTreeMap<String, String>>,
}

/// The tokens, certificates and cluster-scoped objects of one pod.
pub(super) struct PodData {
    /// The key under which the agent stores `merged_data`.
    pub(super) data_key: ReadTarget,
    /// The tokens that the pod's spec asks for.
    wanted_tokens: Option<PodTokens>,
    signed_tokens: BTreeMap<String, ByteString>,
    /// When new tokens must be made, in seconds since 1970.
    renew_at: i64,
    /// The fingerprint of the cluster secret that signed the tokens. A token becomes invalid when that secret is
    /// removed, so the tokens are renewed as soon as the secret changes.
    fingerprint: Option<String>,
    /// A request for the tokens is in flight to the leader.
    is_requested: bool,
    /// Which cluster-scoped objects the pod reads.
    cluster_refs: Option<PodClusterRefs>,
    /// The data that the last lookup of `cluster_refs` has found.
    cluster_objects: Option<BTreeMap<String, ByteString>>,
    /// Whether `cluster_objects` must be looked up again.
    needs_lookup: bool,
    /// The bytes that the last lookup counted towards [`BUNDLE_BYTES_MAX`].
    bundle_bytes: usize,
    /// The pod's certificates, by the id of their `podCertificate` source. They are requested in `certificates.rs`.
    pub(super) certificates: BTreeMap<u64, Renewal>,
    /// The tokens, certificates and cluster-scoped objects in one map; `None` until the pod has its first tokens.
    pub(super) merged_data: Option<Arc<Data>>,
}

/// The tokens and cluster-scoped objects of all pods on this node.
#[derive(Default)]
pub(super) struct Tokens {
    pub(super) issuer: Option<TokenIssuer>,
    pub(super) pods: BTreeMap<Uid, PodData>,
    objects: ClusterScopedObjects,
    /// The work since the last check began (see [`WORK_PER_CHECK_MAX`]).
    work: usize,
    /// The term of the leader that assigned these pods.
    pub(super) leader_term: LeaderTerm,
}

impl Tokens {
    pub(super) fn new(issuer: TokenIssuer) -> Self {
        Self {
            issuer: Some(issuer),
            ..Self::default()
        }
    }

    /// Adds the pods' tokens and cluster-scoped objects to `desired`, the leader's list of pods for this node.
    pub(super) fn add_pod_data_to(&mut self, desired: &mut Desired, now: Timestamp) {
        self.leader_term = desired.leader_term;
        self.refresh_objects();
        for uid in &desired.remove {
            if let Some(pod) = self.pods.remove(uid) {
                desired.maps.push((pod.data_key, None));
            }
        }
        let mut bundle_bytes = self.bundle_bytes();
        let mut previous_pods = if desired.full {
            std::mem::take(&mut self.pods)
        } else {
            BTreeMap::new()
        };
        for wanted in &desired.upsert {
            let (pod, meta) = (wanted.pod(), &wanted.pod().metadata);
            let (tokens, cluster_refs) = (PodTokens::of(pod), PodClusterRefs::of(pod));
            let Some(uid) = meta
                .uid
                .as_ref()
                .filter(|_| tokens.is_some() || cluster_refs.is_some())
            else {
                continue;
            };
            let existing = self.pods.remove(uid).or_else(|| previous_pods.remove(uid));
            if is_terminated(pod) {
                // A terminated pod needs no tokens. Drop its data, because a node may have thousands of such pods.
                desired
                    .maps
                    .extend(existing.map(|ended| (ended.data_key, None)));
                continue;
            }
            let existing = existing.filter(|existing| {
                existing.wanted_tokens == tokens && existing.cluster_refs == cluster_refs
            });
            let or_empty = |text: &Option<String>| text.clone().unwrap_or_default();
            let mut pod = existing.unwrap_or_else(|| PodData {
                data_key: ReadTarget::NodeGenerated(ObjectKey::new(
                    or_empty(&meta.namespace),
                    or_empty(&meta.name),
                )),
                wanted_tokens: tokens,
                signed_tokens: BTreeMap::new(),
                renew_at: 0,
                fingerprint: None,
                is_requested: false,
                cluster_refs,
                cluster_objects: None,
                needs_lookup: true,
                bundle_bytes: 0,
                certificates: carrier::sources(pod)
                    .map(|source| (source.id(), Renewal::new(source)))
                    .collect(),
                merged_data: None,
            });
            pod.refresh(
                self.issuer.as_mut(),
                &self.objects,
                &mut bundle_bytes,
                now,
                &mut self.work,
            );
            desired
                .maps
                .push((pod.data_key.clone(), pod.merged_data.clone()));
            self.pods.insert(uid.clone(), pod);
        }
    }

    /// The bytes that all pods count towards [`BUNDLE_BYTES_MAX`].
    fn bundle_bytes(&self) -> usize {
        self.pods.values().map(|pod| pod.bundle_bytes).sum()
    }

    /// Updates `objects` from this node's copy of the state. After a change, each pod must look up its objects again.
    fn refresh_objects(&mut self) {
        let Some(issuer) = &self.issuer else {
            return;
        };
        let replica = issuer.cluster_view.view();
        let view = replica.or_else(|| issuer.partial_view.borrow().clone());
        if view.is_some_and(|view| self.objects.update(&view)) {
            for pod in self.pods.values_mut() {
                pod.needs_lookup = true;
            }
        }
    }

    /// Renews the data of all pods where it is due. Returns the changes for the agent; `None` if nothing has changed.
    fn renew(&mut self, now: Timestamp) -> Option<Desired> {
        if self.pods.values().any(|pod| pod.cluster_refs.is_some()) {
            self.refresh_objects();
        }
        self.work = 0;
        let (mut maps, mut bundle_bytes) = (Vec::new(), self.bundle_bytes());
        for pod in self.pods.values_mut() {
            if pod.refresh(
                self.issuer.as_mut(),
                &self.objects,
                &mut bundle_bytes,
                now,
                &mut self.work,
            ) {
                maps.push((pod.data_key.clone(), pod.merged_data.clone()));
            }
        }
        (!maps.is_empty()).then(|| Desired {
            leader_term: self.leader_term,
            maps,
            ..Desired::default()
        })
    }
}

impl PodData {
    /// Renews the pod's data if it is due, and adds the effort to `work`. Does nothing if `work` has reached its limit.
    /// Returns false if nothing has changed. `all_bundle_bytes` is the sum of `bundle_bytes` of all pods.
    fn refresh(
        &mut self,
        issuer: Option<&mut TokenIssuer>,
        objects: &ClusterScopedObjects,
        all_bundle_bytes: &mut usize,
        now: Timestamp,
        work: &mut usize,
    ) -> bool {
        if *work >= WORK_PER_CHECK_MAX {
            return false;
        }
        let mut has_changed = false;
        let other_pods_bytes = all_bundle_bytes.saturating_sub(self.bundle_bytes);
        if let Some(cluster_refs) = self.cluster_refs.as_ref().filter(|_| self.needs_lookup)
            && (other_pods_bytes < BUNDLE_BYTES_MAX || !cluster_refs.has_bundles())
        {
            let (found, bytes) = objects.find(cluster_refs);
            *work += cluster_refs.source_count() * WORK_PER_SOURCE + bytes / BYTES_PER_WORK_UNIT;
            (self.cluster_objects, self.bundle_bytes) = (Some(found), bytes);
            *all_bundle_bytes = other_pods_bytes + bytes;
            (self.needs_lookup, has_changed) = (false, true);
        }
        let fingerprint = issuer
            .as_ref()
            .and_then(|issuer| issuer.signer.fingerprint());
        if self.is_due(now, fingerprint.as_ref()) {
            // This node's copy of the state may not have the service account yet. The next check retries.
            let Some((signed_tokens, renew_at)) = self.sign(issuer, now) else {
                return false;
            };
            *work += signed_tokens.len();
            (self.signed_tokens, self.renew_at, self.fingerprint) =
                (signed_tokens, renew_at, fingerprint);
            has_changed = true;
        }
        has_changed && self.merge_data()
    }

    fn is_due(&self, now: Timestamp, fingerprint: Option<&String>) -> bool {
        now.as_second() >= self.renew_at || self.fingerprint.as_ref() != fingerprint
    }

    /// Merges all of the pod's data into one map. Returns false if the map has not changed.
    pub(super) fn merge_data(&mut self) -> bool {
        if self.cluster_refs.is_some() && self.cluster_objects.is_none() {
            // The ClusterTrustBundles have not been looked up yet. Without them, an optional source would become an
            // empty file.
            return false;
        }
        let cluster_objects = self.cluster_objects.iter().flatten();
        let cluster_objects = cluster_objects.map(|(key, value)| (key.clone(), value.clone()));
        let certificates = self.certificates.values().flat_map(Renewal::data);
        let secret = Secret {
            data: Some(
                self.signed_tokens
                    .clone()
                    .into_iter()
                    .chain(cluster_objects)
                    .chain(certificates)
                    .collect(),
            ),
            ..Secret::default()
        };
        let merged_data: Data = secret.into();
        let is_same = self.merged_data.as_deref() == Some(&merged_data);
        self.merged_data = Some(Arc::new(merged_data));
        !is_same
    }

    /// Returns new tokens and the time at which to renew them. Returns `None` if this node cannot sign them now.
    fn sign(
        &self,
        issuer: Option<&mut TokenIssuer>,
        now: Timestamp,
    ) -> Option<(BTreeMap<String, ByteString>, i64)> {
        let no_tokens = || Some((BTreeMap::new(), i64::MAX));
        let (Some(tokens), Some(issuer)) = (&self.wanted_tokens, issuer) else {
            return no_tokens();
        };
        if issuer.signer.is_worker() {
            // A worker cannot sign. It requests the tokens from the leader (see `ask_for_tokens`).
            return None;
        }
        if issuer.signer.keys().is_none() {
            // The cluster has no secret, so there are no tokens to wait for.
            return no_tokens();
        }
        let view = issuer.cluster_view.view()?;
        let jwt_claims = tokens.claims(&view, now, &mut issuer.entropy)?;
        let renew_at = now.as_second() + tokens.renewal_seconds();
        Some((
            into_file_contents(issuer.signer.sign(jwt_claims)?),
            renew_at,
        ))
    }
}

/// Converts each token from text into the bytes of its file.
fn into_file_contents(tokens: BTreeMap<String, String>) -> BTreeMap<String, ByteString> {
    let tokens = tokens.into_iter();
    tokens
        .map(|(key, token)| (key, ByteString(token.into_bytes())))
        .collect()
}

/// Asks the leader for a pod's tokens or certificate. Returns `None` if there is no leader or the call fails.
pub(super) async fn ask_leader(
    leader: Recipient<GetCurrentLeader>,
    rpc_client: Addr<RpcClient>,
    call: Call,
) -> Option<Answer> {
    let CurrentLeader { address, .. } = leader.send(GetCurrentLeader).await.ok()??;
    let request = RpcRequest {
        address,
        call,
        deadline: tokio::time::Instant::now() + ANSWER_TIMEOUT,
    };
    match rpc_client.send(request).await {
        Ok(Ok(answer)) => Some(answer),
        Ok(Err(error)) => {
            tracing::debug!(%error, "no tokens or no certificate for a pod yet");
            None
        }
        Err(_) => None,
    }
}

impl NodeAgent {
    /// Renews the pods' tokens and certificates before they expire.
    pub(super) fn renew_tokens(&mut self, ctx: &mut Context<Self>) {
        if let Some(desired) = self.tokens.renew(self.clock.wall_time()) {
            self.step(Input::Desired(desired), ctx);
        }
        self.ask_for_tokens(ctx);
        self.ask_for_certificates(ctx);
    }

    /// Asks the leader for the tokens that are due. Does nothing on a node with a replica, because such a node signs
    /// its own tokens.
    pub(super) fn ask_for_tokens(&mut self, ctx: &mut Context<Self>) {
        let now = self.clock.wall_time();
        let Some(issuer) = &self.tokens.issuer else {
            return;
        };
        if issuer.cluster_view.has_replica() {
            return;
        }
        let fingerprint = issuer.signer.fingerprint();
        for (uid, pod) in &mut self.tokens.pods {
            let ReadTarget::NodeGenerated(key) = &pod.data_key else {
                continue;
            };
            if pod.wanted_tokens.is_none()
                || pod.is_requested
                || !pod.is_due(now, fingerprint.as_ref())
            {
                continue;
            }
            pod.is_requested = true;
            let name = PodName {
                namespace: key.namespace.clone(),
                name: key.name.clone(),
                uid: uid.clone(),
            };
            let response = ask_leader(
                issuer.leader.clone(),
                issuer.rpc_client.clone(),
                Call::GetTokens(name),
            );
            let (uid, me) = (uid.clone(), ctx.address());
            let task = async move {
                let tokens = match response.await {
                    Some(Answer::Tokens(tokens)) => Some(tokens),
                    _ => None,
                };
                me.do_send(TokensAnswered { uid, tokens });
            };
            ctx.spawn(actix::fut::wrap_future(task));
        }
    }
}

impl Handler<TokensAnswered> for NodeAgent {
    type Result = ();

    fn handle(&mut self, TokensAnswered { uid, tokens }: TokensAnswered, ctx: &mut Self::Context) {
        let now = self.clock.wall_time();
        let issuer = self.tokens.issuer.as_ref();
        let fingerprint = issuer.and_then(|issuer| issuer.signer.fingerprint());
        let Some(pod) = self.tokens.pods.get_mut(&uid) else {
            return;
        };
        pod.is_requested = false;
        if let (Some(signed_tokens), Some(wanted)) = (tokens, &pod.wanted_tokens) {
            // During a rotation of the cluster secret, this node may know the new secret before the leader does.
            let signed_with = signed_tokens
                .values()
                .next()
                .and_then(|token| signer_fingerprint(token));
            let is_current_secret =
                fingerprint.is_none() || signed_with.is_none() || signed_with == fingerprint;
            let seconds = if is_current_secret {
                wanted.renewal_seconds()
            } else {
                RETRY_DELAY_SECONDS
            };
            pod.renew_at = now.as_second() + seconds;
            pod.fingerprint = fingerprint;
            pod.signed_tokens = into_file_contents(signed_tokens);
            pod.merge_data();
            let desired = Desired {
                leader_term: self.tokens.leader_term,
                maps: vec![(pod.data_key.clone(), pod.merged_data.clone())],
                ..Desired::default()
            };
            self.step(Input::Desired(desired), ctx);
        }
    }
}

#[cfg(test)]
mod tests {
    use kagero_agent::DesiredPod;
    use serde_json::json;

    use super::*;

    /// A token may have a lifetime of a year, but it becomes invalid as soon as the secret that signed it is removed.
    #[test]
    fn tokens_are_due_when_the_secret_is_replaced() {
        let pod = PodData {
            data_key: ReadTarget::NodeGenerated(ObjectKey::new("a".to_owned(), "b".to_owned())),
            wanted_tokens: None,
            signed_tokens: BTreeMap::new(),
            renew_at: i64::MAX,
            fingerprint: Some("old".to_owned()),
            is_requested: false,
            cluster_refs: None,
            cluster_objects: None,
            needs_lookup: true,
            bundle_bytes: 0,
            certificates: BTreeMap::new(),
            merged_data: None,
        };
        let is_due =
            |fingerprint: &str| pod.is_due(Timestamp::UNIX_EPOCH, Some(&fingerprint.to_owned()));
        assert!(!is_due("old") && is_due("new"));
    }

    #[test]
    fn pods_over_the_work_limit_wait_for_the_next_check_and_ended_pods_get_no_data() {
        let source = json!({"clusterTrustBundle": {"name": "b", "path": "p"}});
        let sources = vec![source; WORK_PER_CHECK_MAX / WORK_PER_SOURCE];
        let spec = json!({"containers": [], "volumes": [{"name": "v", "projected": {"sources": sources}}]});
        let pod = |(uid, phase): (&str, &str)| {
            let pod = json!({"metadata": {"name": uid, "uid": uid}, "spec": spec, "status": {"phase": phase}});
            DesiredPod::new(serde_json::from_value(pod).unwrap(), true)
        };
        let mut desired = Desired {
            upsert: [("a", "Failed"), ("b", "Pending"), ("c", "Pending")]
                .map(pod)
                .into(),
            ..Desired::default()
        };
        let has_data = |tokens: &Tokens| -> Vec<bool> {
            let pods = tokens.pods.values();
            pods.map(|pod| pod.merged_data.is_some()).collect()
        };
        let mut tokens = Tokens::default();
        tokens.add_pod_data_to(&mut desired, Timestamp::UNIX_EPOCH);
        assert_eq!(has_data(&tokens), [true, false]);
        assert!(tokens.renew(Timestamp::UNIX_EPOCH).is_some());
        assert_eq!(has_data(&tokens), [true, true]);
    }
}
