//! [`WorkerService`] serves workers, the nodes that do not have the cluster's secret. It issues a certificate to a worker
//! that presents a join token, admits the worker with the identity in that certificate, and creates the service account
//! tokens of the worker's pods.
//!
//! An attacker may control a worker. So nothing that a worker reports about itself is trusted, except its addresses and
//! the states of its own pods.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, SystemTime};

use k8s_openapi::api::core::v1::Pod;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::network::{Network, PeerRole};
use kagero_interfaces::signer::Signer;
use kagero_interfaces::timers;
use kagero_protocol::registration::decode_registered_node;
use kagero_protocol::roles::Role;
use kagero_protocol::wire::{Answer, Contact};
use kagero_protocol::workers::{CertificateRequest, IssuedCertificate, PodName};
use kagero_raft::{Configuration, PeerId};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_resource::Status;
use kagero_resource::account_token::PodTokens;
use kagero_resource::cache::pods;
use kagero_resource::rbac::{REVOKED_KEY, Revoked};
use kagero_resource::request::names;
use kagero_store::{Revision, View};
use kagero_trust::{
    Authorities, ClusterSecret, JoinTokenIssuer, Realm, TokenScope, WorkerCertificate,
};
use tokio::sync::{Semaphore, watch};

/// The time after which a worker renews its certificate, long before the certificate expires. A renewal also delivers
/// the current certificate authorities, so all workers trust a new cluster secret within ten minutes.
const RENEW_AFTER_SECONDS: u64 = 600;
/// How long an unauthenticated client may stay connected. It can only request a certificate.
const UNAUTHENTICATED_TIMEOUT: Duration = Duration::from_secs(5);
/// The size limit of a worker's [`Contact`]. The limit is needed because every node keeps a copy of each contact, and
/// a Node object is written even if the state is over its quota.
const CONTACT_BYTES_MAX: usize = 16 << 10;
/// How often to check whether the worker on an open connection has been revoked.
const ROLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Answers the calls of workers, and decides whether a worker is still trusted.
#[derive(Clone)]
pub struct WorkerService {
    /// Provides the cluster's secret.
    pub network: Rc<dyn Network>,
    /// Signs pods' tokens.
    pub signer: Signer,
    /// The clock against which certificates and tokens are validated.
    pub clock: Rc<dyn Clock>,
    /// Provides random bytes, for example for the serial numbers of certificates.
    pub entropy: Entropy,
    /// This node's copy of the cluster's state, which contains the list of revoked nodes and tokens.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// A cache of the revocations in [`Self::cluster_view`]. Thousands of connections check the revocations every
    /// second.
    pub revocation_cache: RevocationCache,
    /// Keeps workers' calls from overloading this node.
    pub queue: CallQueue,
}

/// Starts workers' calls one at a time, and yields to other tasks between two calls. A call may sign something, which
/// takes a millisecond. Clones share the same queue.
#[derive(Clone)]
pub struct CallQueue {
    turn: Rc<Semaphore>,
    /// The factor for the periodic checks of workers' connections. The followers' hub sets it by the cluster's size.
    pub slowdown: Arc<AtomicU32>,
}

impl Default for CallQueue {
    fn default() -> Self {
        Self {
            turn: Rc::new(Semaphore::new(1)),
            slowdown: Arc::new(AtomicU32::new(1)),
        }
    }
}

impl CallQueue {
    /// Waits until this call may begin.
    pub async fn wait(&self) {
        let _permit = self.turn.acquire().await;
        tokio::task::yield_now().await;
    }
}

/// The revision at which the list of revocations last changed, and the decoded list.
pub type RevocationCache = Rc<RefCell<(Revision, Rc<Revoked>)>>;

fn forbidden(reason: impl Into<String>) -> Status {
    Status::new(403, "Forbidden", reason)
}

/// Rejects a worker if its name belongs to a node with the cluster's secret, even if the worker's token allows the
/// name. Otherwise the worker would get that node's pods and their tokens, and could make the leader believe that a
/// voter is dead.
pub(super) fn check_name_not_of_trusted_node(view: &View, name: &str) -> Result<(), Status> {
    let holder = view.get(&format!("nodes//{name}"));
    let holder = holder.and_then(|record| decode_registered_node(&record.value));
    if holder.is_some_and(|(_, _, contact)| contact.token.is_none()) {
        return Err(forbidden(format!(
            "the node {name:?} has the cluster's secret: give this one another --name, or, if that one will never come back: \
             kubectl delete node {name}"
        )));
    }
    Ok(())
}

/// Like [`check_name_not_of_trusted_node`], but protects members whose Node object was deleted or is not written yet. If a worker took
/// the name of such a member, the member would conclude that a later process had replaced it, and would exit.
pub(super) fn check_name_not_in_configuration(
    members: &Configuration,
    name: &str,
) -> Result<(), Status> {
    let contacts = members.contacts.values();
    let mut contacts = contacts.filter_map(|bytes| Contact::decode(bytes).ok());
    if contacts.any(|contact| contact.name == name && contact.may_vote) {
        return Err(forbidden(format!(
            "a member of the cluster has the name {name:?}: give this node another --name"
        )));
    }
    Ok(())
}

/// Rejects a worker that uses another node's incarnation id (the id of that node's current process). The leader would
/// confuse the two nodes' heartbeats.
pub(super) fn check_unique_id<'a>(
    mut nodes: impl Iterator<Item = (PeerId, &'a Contact)>,
    name: &str,
    id: PeerId,
) -> Result<(), Status> {
    if nodes.any(|(other_id, other)| other_id == id && other.name != name) {
        return Err(forbidden(format!("another node has the incarnation {id}")));
    }
    Ok(())
}

/// Rejects invalid label values. When a node registers again, its Node object is written without validation. An invalid
/// label would then make every client's update of that Node fail, for example `kubectl cordon`.
fn check_labels(labels: &BTreeMap<String, String>) -> Result<(), Status> {
    let error = labels
        .values()
        .find_map(|value| names::label_value_error(value));
    error.map_or(Ok(()), |reason| {
        Err(forbidden(format!("--node-labels: {reason}")))
    })
}

/// Rejects a worker that uses another worker's WireGuard key, because the other worker's pods would become unreachable.
/// Members' keys need no check: if a worker reports a member's key, the nodes use that key only for the member.
pub(super) fn check_unique_wireguard_key<'a>(
    mut nodes: impl Iterator<Item = (PeerId, &'a Contact)>,
    contact: &Contact,
) -> Result<(), Status> {
    let Some(key) = &contact.pod_network.public_key else {
        return Ok(());
    };
    let has_conflict = |other: &Contact| {
        let is_same_key = other.pod_network.public_key.as_ref() == Some(key);
        is_same_key && other.token.is_some() && other.name != contact.name
    };
    match nodes.find(|(_, other)| has_conflict(other)) {
        None => Ok(()),
        Some((_, Contact { name, .. })) => Err(forbidden(format!(
            "the worker {name:?} has the same WireGuard key, and one machine can be only one worker: if that was this machine's \
             earlier name, run: kubectl delete node {name}"
        ))),
    }
}

/// Whether this certificate belongs to the process that registered the Node with the certificate's node name. With a
/// stolen token, other processes can get certificates for the same node name.
pub fn owns_node_name(view: &View, worker: &WorkerCertificate) -> bool {
    let holder = view.get(&format!("nodes//{}", worker.node));
    let holder = holder.and_then(|record| decode_registered_node(&record.value));
    holder.is_some_and(|(_, _, contact)| {
        // Earlier versions did not record the process id.
        let is_same_process = contact.process.is_none_or(|id| id == worker.process);
        contact.token.is_some() && is_same_process
    })
}

/// Returns the issuer that signs the certificate for a token. While the cluster's secret is being rotated, a token that
/// was signed with the old secret gets a certificate that is also signed with the old secret. That certificate becomes
/// invalid when the old secret is removed, unless the node has joined and renewed its certificate by then.
fn issuer_for_token(secret: &ClusterSecret, token: &str) -> JoinTokenIssuer {
    // During a rotation, `split` returns the new secret and then the old one.
    let old = secret.split().get(1).map(JoinTokenIssuer::new);
    let old = old.filter(|issuer| issuer.verify(token).is_some());
    old.unwrap_or_else(|| JoinTokenIssuer::new(secret))
}

/// Returns the token's scope (what the token permits). Fails if the token has expired, or if it is invalid (`scope` is
/// `None`).
fn check_token(scope: Option<TokenScope>, now: SystemTime) -> Result<TokenScope, Status> {
    let scope = scope.ok_or_else(|| {
        forbidden("this token is not of this cluster's secret: make a new one with `kagero token`")
    })?;
    let unix_time = now.duration_since(SystemTime::UNIX_EPOCH);
    let has_expired = |expiry: u64| unix_time.is_ok_and(|now| now.as_secs() > expiry);
    if scope.expires_at.is_some_and(has_expired) {
        let token = &scope.token;
        return Err(forbidden(format!(
            "the token {token:?} has expired: make a new one with `kagero token`"
        )));
    }
    Ok(scope)
}

impl WorkerService {
    /// The newest state that this member has.
    pub fn view(&self) -> Result<View, Status> {
        let view = self.cluster_view.view();
        view.ok_or_else(|| Status::unavailable("this node has no state yet: ask another member"))
    }

    /// Returns the revocations in a state.
    fn revocations(&self, view: &View) -> Rc<Revoked> {
        let revision = view
            .get(REVOKED_KEY)
            .map_or(0, |record| record.mod_revision);
        let mut cache = self.revocation_cache.borrow_mut();
        if cache.0 != revision {
            *cache = (revision, Rc::new(Revoked::of(view)));
        }
        cache.1.clone()
    }

    /// The current role of a connection's remote end. A revoked worker counts as unauthenticated. Until
    /// this node has the list of revocations, all workers count as unauthenticated.
    pub fn role(&self, peer_role: &PeerRole) -> Role {
        let PeerRole::Worker(worker) = peer_role else {
            return peer_role.into();
        };
        let is_allowed = self.view().is_ok_and(|view| {
            let revoked = self.revocations(&view);
            !revoked.nodes.contains(&worker.node) && !revoked.tokens.contains(&worker.token)
        });
        if is_allowed && worker.is_valid(self.clock.wall_time().into()) {
            Role::Worker
        } else {
            Role::Unauthenticated
        }
    }

    /// Waits until the role of a connection's remote end changes, or an unauthenticated client has timed out.
    pub async fn until_role_changes(&self, peer_role: &PeerRole, role: Role) {
        match role {
            Role::Member => std::future::pending().await,
            Role::Worker => {
                while self.role(peer_role) == role {
                    let slowdown = self.queue.slowdown.load(Ordering::Relaxed);
                    timers::sleep(ROLE_CHECK_INTERVAL * slowdown).await;
                }
            }
            Role::Unauthenticated => tokio::time::sleep(UNAUTHENTICATED_TIMEOUT).await,
        }
    }

    /// Waits until a call from a peer with this role may start. Calls from members never wait.
    pub async fn wait_for_turn(&self, peer_role: &PeerRole) {
        if *peer_role != PeerRole::Member {
            self.queue.wait().await;
        }
    }

    /// Gives a worker a certificate for its token.
    pub fn issue_certificate(
        &self,
        peer_role: &PeerRole,
        request: &CertificateRequest,
    ) -> Result<Answer, Status> {
        let secret = self.network.secret();
        let secret =
            secret.ok_or_else(|| forbidden("this cluster has no secret, and no tokens"))?;
        let now = SystemTime::from(self.clock.wall_time());
        let node = &request.join_request.node;
        let cert = match peer_role {
            PeerRole::Worker(cert) if cert.node == *node => Some(&**cert),
            _ => None,
        };
        // A node that has joined may renew its certificate, even after its token has expired or the secret was
        // replaced. A node counts as joined only if it has a Node object. Without that object, no operator could see
        // the node.
        let renewable_cert =
            cert.filter(|cert| self.view().is_ok_and(|view| owns_node_name(&view, cert)));
        let (issuer, scope) = if let Some(cert) = renewable_cert {
            (JoinTokenIssuer::new(&secret), TokenScope::from(cert))
        } else {
            let issuer = issuer_for_token(&secret, &request.token);
            let scope = check_token(issuer.verify(&request.token), now)?;
            (issuer, scope)
        };
        let process = cert.map(|cert| cert.process.as_str());
        // Earlier versions did not send a process id.
        let process = process.filter(|process| !process.is_empty());
        let token = &scope.token;
        let view = self.view()?;
        check_name_not_of_trusted_node(&view, node)?;
        check_labels(&request.join_request.labels)?;
        let revoked = self.revocations(&view);
        if revoked.tokens.contains(token) {
            return Err(forbidden(format!(
                "the token {token:?} was revoked: make one with another name"
            )));
        }
        if revoked.nodes.contains(node) {
            return Err(forbidden(format!(
                "the node {node:?} was revoked: give this one another --name"
            )));
        }
        let scope_and_request = (&scope, &request.join_request);
        let key_and_process = (&*request.public_key, process);
        let random = self.entropy.bytes();
        let chain = issuer.certify(scope_and_request, key_and_process, now, random);
        let authorities = Authorities::new(&secret, Realm::Members);
        tracing::info!(node, token, "made a certificate for a worker");
        Ok(Answer::Certificate(IssuedCertificate {
            chain: chain
                .map_err(forbidden)?
                .into_iter()
                .map(Into::into)
                .collect(),
            authorities: authorities
                .roots()
                .map(|root| root.to_vec().into())
                .collect(),
            renew_after_seconds: RENEW_AFTER_SECONDS,
        }))
    }

    /// Returns the contact (name, addresses and labels) to store for a joining node. A worker gets the labels that its
    /// certificate allows, and no vote. A worker's `pod_cidr` is copied from this member's contact. Otherwise the
    /// worker could name any address range, and the other nodes would route all packets for that range to the worker.
    pub fn trusted_contact(
        peer_role: &PeerRole,
        contact: Contact,
        own_contact: &Contact,
    ) -> Result<Contact, Status> {
        match peer_role {
            // A member may forward another node's request.
            PeerRole::Member => Ok(contact),
            PeerRole::Worker(_) if contact.encode().len() > CONTACT_BYTES_MAX => {
                Err(forbidden(format!(
                    "this node's addresses, ids and labels take more than {CONTACT_BYTES_MAX} bytes"
                )))
            }
            PeerRole::Worker(worker) if worker.node == contact.name => Ok(Contact {
                labels: worker.labels.clone(),
                may_vote: false,
                token: Some(worker.token.clone()),
                process: Some(worker.process.clone()),
                pod_cidr: own_contact.pod_cidr.clone(),
                ..contact
            }),
            PeerRole::Worker(worker) => Err(forbidden(format!(
                "this node's certificate is for {:?}, not for {:?}",
                worker.node, contact.name
            ))),
            PeerRole::Unauthenticated => Err(forbidden("only nodes of this cluster can join")),
        }
    }

    /// Creates a pod's service account tokens. A worker gets tokens only for its own pods.
    pub fn issue_pod_tokens(
        &mut self,
        peer_role: &PeerRole,
        name: &PodName,
    ) -> Result<Answer, Status> {
        let view = self.view()?;
        let not_found = || Status::new(404, "NotFound", "no such pod on this node");
        let record = view.get(&format!("pods/{}/{}", name.namespace, name.name));
        let pod = record.and_then(|record| serde_json::from_slice::<Pod>(&record.value).ok());
        let pod = pod.filter(|pod| pod.metadata.uid.as_ref() == Some(&name.uid));
        let pod = pod.ok_or_else(not_found)?;
        if let PeerRole::Worker(worker) = peer_role
            && !(pods::node_name(&pod) == Some(&worker.node) && owns_node_name(&view, worker))
        {
            return Err(not_found());
        }
        if self.signer.keys().is_none() {
            // Without a cluster secret there are no tokens, so the node need not wait for them.
            return Ok(Answer::Tokens(BTreeMap::new()));
        }
        let tokens = PodTokens::of(&pod).ok_or_else(not_found)?;
        let jwt_claims = tokens.claims(&view, self.clock.wall_time(), &mut self.entropy);
        let signed = self.signer.sign(jwt_claims.ok_or_else(not_found)?);
        Ok(Answer::Tokens(signed.unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use kagero_interfaces::data_plane::mode::{PodNetworkInfo, PodNetworkMode};
    use kagero_protocol::registration;
    use kagero_protocol::testing::contact;
    use kagero_replica::testing::store::write;
    use kagero_resource::Verb;
    use kagero_store::Store;

    use super::*;

    fn contact_with_key(number: u16, key: u8) -> Contact {
        Contact {
            pod_network: PodNetworkInfo::new(PodNetworkMode::Auto, Some([key; 32])),
            ..contact(number)
        }
    }

    /// A state with two Nodes: the member n1 with the WireGuard key 1, and the worker n4 with the WireGuard key 4.
    fn view_with_two_nodes() -> View {
        let mut state = Store::new();
        for (number, token) in [(1_u8, None), (4, Some("spot".to_owned()))] {
            let mut contact = contact_with_key(number.into(), number);
            contact.token = token;
            let Verb::Create(node) =
                registration::register(None, PeerId(number.into()), &contact).verb
            else {
                panic!("expected a create request");
            };
            let key = format!("nodes//{}", contact.name);
            write(&mut state, &key, Some(&node.to_string()));
        }
        state.view()
    }

    #[test]
    fn a_worker_never_gets_another_workers_key() {
        let stored: Vec<_> = registration::registered_nodes(&view_with_two_nodes()).collect();
        let nodes = || stored.iter().map(|(_, id, contact)| (*id, contact));
        assert!(
            check_unique_wireguard_key(nodes(), &contact_with_key(4, 4)).is_ok(),
            "a worker may reuse its own key"
        );
        assert!(check_unique_wireguard_key(nodes(), &contact_with_key(5, 5)).is_ok());
        assert!(
            check_unique_wireguard_key(nodes(), &contact_with_key(5, 1)).is_ok(),
            "a member's key is not checked"
        );
        let refused = check_unique_wireguard_key(nodes(), &contact_with_key(5, 4)).unwrap_err();
        assert!(refused.message.contains("kubectl delete node n4"));
    }

    #[test]
    fn a_worker_never_gets_a_members_name() {
        let view = view_with_two_nodes();
        assert!(
            check_name_not_of_trusted_node(&view, "n4").is_ok(),
            "a worker may reuse its own name"
        );
        assert!(
            check_name_not_of_trusted_node(&view, "n5").is_ok(),
            "the name is unused"
        );
        let refused = check_name_not_of_trusted_node(&view, "n1").unwrap_err();
        assert!(refused.message.contains("kubectl delete node n1"));
    }

    #[test]
    fn a_worker_never_gets_another_nodes_incarnation() {
        let stored: Vec<_> = registration::registered_nodes(&view_with_two_nodes()).collect();
        let nodes = || stored.iter().map(|(_, id, contact)| (*id, contact));
        assert!(
            check_unique_id(nodes(), "n4", PeerId(4)).is_ok(),
            "a worker may reuse its own id"
        );
        assert!(check_unique_id(nodes(), "n5", PeerId(5)).is_ok());
        assert!(check_unique_id(nodes(), "n5", PeerId(1)).is_err());
    }

    #[test]
    fn the_issuer_for_a_token_uses_the_secret_that_signed_the_token() {
        let [old, new] = ["0123456789abcdef", "fedcba9876543210"].map(|half| half.repeat(2));
        let scope = TokenScope {
            token: "spot".to_owned(),
            nodes: Vec::new(),
            labels: BTreeMap::new(),
            expires_at: None,
        };
        let both_secrets = ClusterSecret::parse(&format!("{new}\n{old}")).unwrap();
        for text in [old, new] {
            let token = JoinTokenIssuer::new(&ClusterSecret::parse(&text).unwrap()).sign(&scope);
            assert_eq!(issuer_for_token(&both_secrets, &token).sign(&scope), token);
        }
    }

    #[actix::test]
    async fn the_call_queue_lets_other_tasks_run_between_calls() {
        let (queue, started) = (CallQueue::default(), Rc::new(std::cell::Cell::new(0)));
        for _ in 0..1_000 {
            let (queue, started) = (queue.clone(), started.clone());
            tokio::task::spawn_local(async move {
                queue.wait().await;
                started.set(started.get() + 1);
            });
        }
        let other_task = tokio::task::spawn_local(async move { started.get() });
        let calls_before_other_task = other_task.await.unwrap();
        assert!(calls_before_other_task < 100);
    }

    #[test]
    fn a_worker_never_gets_the_name_of_a_member_that_has_no_node_object() {
        let member = Contact {
            may_vote: true,
            ..contact(1)
        };
        let members = Configuration {
            contacts: BTreeMap::from([(PeerId(1), member.encode())]),
            ..Configuration::default()
        };
        assert!(check_name_not_in_configuration(&members, "n4").is_ok());
        assert!(check_name_not_in_configuration(&members, "n1").is_err());
    }

    #[test]
    fn an_invalid_label_value_is_rejected() {
        let zone = |value: &str| BTreeMap::from([("zone".to_owned(), value.to_owned())]);
        assert!(check_labels(&zone("a")).is_ok());
        assert!(check_labels(&zone("a b")).is_err());
    }
}
