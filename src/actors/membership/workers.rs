//! [`WorkerDesk`]: what a member does for nodes that have no cluster secret. It gives them certificates for their tokens, lets
//! them join as what their certificates say, and makes the tokens of their pods.
//!
//! An attacker may control such a node. So nothing that it says of itself counts, except its addresses and the states
//! of its own pods.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use k8s_openapi::api::core::v1::Pod;
use kagero_trust::{Allowed, Authorities, ClusterSecret, JoinTokens, Realm, WorkerCertificate};
use memchr::memmem;
use tokio::sync::{Semaphore, watch};

use crate::actors::protocol::registration;
use crate::actors::protocol::roles::Role;
use crate::actors::protocol::wire::{Answer, Contact};
use crate::actors::protocol::workers::{CertificateRequest, IssuedCertificate, PodName};
use crate::actors::raft::cluster_view::ClusterView;
use crate::env::clock::Clock;
use crate::env::entropy::Entropy;
use crate::env::network::{Network, Speaker};
use crate::env::signer::Signer;
use crate::raft::{Configuration, PeerId};
use crate::resource::Status;
use crate::resource::account_token::PodTokens;
use crate::resource::cache::pods;
use crate::resource::rbac::{REVOKED, Revoked};
use crate::resource::request::names;
use crate::store::{Revision, View};

/// When a worker asks for the next certificate, long before its own ends. So while the secret is being replaced, all workers know
/// the new one after ten minutes.
const RENEW_AFTER_SECONDS: u64 = 600;
/// How long a stranger may stay connected. It can only ask for a certificate.
const STRANGER_TIMEOUT: Duration = Duration::from_secs(5);
/// The most bytes of a worker's contact. Every node has a copy, and Nodes are written also when the state is full.
const CONTACT_BYTES_MAX: usize = 16 << 10;
/// How often it is checked whether the other end of an open connection was revoked.
const LOOK: Duration = Duration::from_secs(1);

/// Serves workers.
#[derive(Clone)]
pub struct WorkerDesk {
    /// Has the cluster's secret.
    pub network: Rc<dyn Network>,
    /// Signs pods' tokens.
    pub signer: Signer,
    /// Judges certificates and tokens.
    pub clock: Rc<dyn Clock>,
    /// For serial numbers.
    pub entropy: Entropy,
    /// Names what was revoked.
    pub known: watch::Receiver<Option<ClusterView>>,
    /// What [`Self::known`] named last. Thousands of connections ask every second.
    pub revoked: LastRevoked,
    /// Keeps their calls from stopping this node.
    pub queue: CallQueue,
}

/// Lets calls begin one after the other. All other tasks have a turn between two, because a signature takes a millisecond of
/// the thread that Raft uses. Clones are the same queue.
#[derive(Clone)]
pub struct CallQueue(Rc<Semaphore>);

impl Default for CallQueue {
    fn default() -> Self {
        Self(Rc::new(Semaphore::new(1)))
    }
}

impl CallQueue {
    /// Waits until this call may begin.
    pub async fn wait(&self) {
        let _first = self.0.acquire().await;
        tokio::task::yield_now().await;
    }
}

/// The list of what was revoked, and the revision of its last change.
pub type LastRevoked = Rc<RefCell<(Revision, Rc<Revoked>)>>;

fn forbidden(why: impl Into<String>) -> Status {
    Status::new(403, "Forbidden", why)
}

/// Refuses a worker the name of a node with the cluster's secret, whatever its token allows. It would get that node's pods with
/// their tokens, and could make its vote count as dead.
pub(super) fn may_have_name(view: &View, name: &str) -> Result<(), Status> {
    let holder = view.get(&format!("nodes//{name}"));
    let holder = holder.and_then(|record| registration::node(&record.value));
    if holder.is_some_and(|(_, _, contact)| contact.token.is_none()) {
        return Err(forbidden(format!(
            "the node {name:?} has the cluster's secret: give this one another --name, or, if that one will never come back: \
             kubectl delete node {name}"
        )));
    }
    Ok(())
}

/// Like [`may_have_name`], for members that have no Node: it was deleted, or the cluster has just formed. Such a member would
/// take itself for superseded, and end.
pub(super) fn is_no_members_name(members: &Configuration, name: &str) -> Result<(), Status> {
    let contacts = members.contacts.values();
    let mut contacts = contacts.filter_map(|bytes| Contact::decode(bytes).ok());
    if contacts.any(|contact| contact.name == name && contact.may_vote) {
        return Err(forbidden(format!(
            "a member of the cluster has the name {name:?}: give this node another --name"
        )));
    }
    Ok(())
}

/// Refuses a worker the incarnation of another node. The leader would take its silence, or its words, for that node's.
pub(super) fn may_have_id(view: &View, name: &str, id: PeerId) -> Result<(), Status> {
    let text = id.to_string();
    let finder = memmem::Finder::new(&text);
    let nodes = view.range("nodes/").map(|(_, record)| &record.value);
    let candidates = nodes.filter(|node| finder.find(node).is_some());
    let mut holders = candidates.filter_map(|node| registration::node(node));
    if holders.any(|(_, own, other)| own == id && other.name != name) {
        return Err(forbidden(format!("another node has the incarnation {id}")));
    }
    Ok(())
}

/// Refuses invalid values of labels. A second registration is not validated, and no client could cordon such a Node.
fn may_have_labels(labels: &BTreeMap<String, String>) -> Result<(), Status> {
    let complaint = labels.values().find_map(|value| names::label_value(value));
    complaint.map_or(Ok(()), |why| {
        Err(forbidden(format!("--node-labels: {why}")))
    })
}

/// Refuses a worker the WireGuard key of another worker: that one's pods would be cut off. A member keeps its key anyway.
pub(super) fn may_have_key(view: &View, contact: &Contact) -> Result<(), Status> {
    let Some(key) = &contact.pod_network.public_key else {
        return Ok(());
    };
    // Thousands of Nodes are searched much faster than decoded.
    let finder = memmem::Finder::new(key);
    let nodes = view.range("nodes/").map(|(_, record)| &record.value);
    let candidates = nodes.filter(|node| finder.find(node).is_some());
    let mut holders = candidates.filter_map(|node| registration::node(node));
    let is_rival = |other: &Contact| {
        let is_same_key = other.pod_network.public_key.as_ref() == Some(key);
        is_same_key && other.token.is_some() && other.name != contact.name
    };
    match holders.find(|(_, _, other)| is_rival(other)) {
        None => Ok(()),
        Some((_, _, Contact { name, .. })) => Err(forbidden(format!(
            "the worker {name:?} has the same WireGuard key, and one machine can be only one worker: if that was this machine's \
             earlier name, run: kubectl delete node {name}"
        ))),
    }
}

/// Whether it is the process that has joined with its name. A stolen token gives others certificates for that name, too.
pub(super) fn holds_its_name(view: &View, worker: &WorkerCertificate) -> bool {
    let holder = view.get(&format!("nodes//{}", worker.node));
    let holder = holder.and_then(|record| registration::node(&record.value));
    holder.is_some_and(|(_, _, contact)| {
        // Earlier versions wrote none down.
        contact
            .process
            .is_none_or(|process| process == worker.process)
    })
}

/// The keys that answer a token. One of the old secret gets a certificate of the old secret, which ends with it unless the node
/// joins and renews it.
fn makers(secret: &ClusterSecret, token: &str) -> JoinTokens {
    let old = secret.each().get(1).map(JoinTokens::new);
    let old = old.filter(|old| old.read(token).is_some());
    old.unwrap_or_else(|| JoinTokens::new(secret))
}

/// What a token allows, if a node may join with it now.
fn unexpired(allowed: Option<Allowed>, now: SystemTime) -> Result<Allowed, Status> {
    let allowed = allowed.ok_or_else(|| {
        forbidden("this token is not of this cluster's secret: make a new one with `kagero token`")
    })?;
    let since = now.duration_since(SystemTime::UNIX_EPOCH);
    let is_over = |ends: u64| since.is_ok_and(|now| now.as_secs() > ends);
    if allowed.ends.is_some_and(is_over) {
        let token = &allowed.token;
        return Err(forbidden(format!(
            "the time of the token {token:?} is over: make a new one with `kagero token`"
        )));
    }
    Ok(allowed)
}

impl WorkerDesk {
    pub(super) fn view(&self) -> Result<View, Status> {
        let known = self.known.borrow();
        let view = known.as_ref().map(|known| known.view.clone());
        view.ok_or_else(|| Status::unavailable("this node has no state yet: ask another member"))
    }

    /// What was revoked, as a state says.
    fn revoked(&self, view: &View) -> Rc<Revoked> {
        let changed = view.get(REVOKED).map_or(0, |record| record.mod_revision);
        let mut last = self.revoked.borrow_mut();
        if last.0 != changed {
            *last = (changed, Rc::new(Revoked::of(view)));
        }
        last.1.clone()
    }

    /// The present role of a connection's other end. A revoked worker is a stranger. So is every worker until this node
    /// knows which ones were revoked.
    pub fn role(&self, speaker: &Speaker) -> Role {
        let Speaker::Worker(worker) = speaker else {
            return speaker.into();
        };
        let known = self.view().is_ok_and(|view| {
            let revoked = self.revoked(&view);
            !revoked.nodes.contains(&worker.node) && !revoked.tokens.contains(&worker.token)
        });
        if known && worker.is_valid(self.clock.wall().into()) {
            Role::Worker
        } else {
            Role::Stranger
        }
    }

    /// Waits until the role of a connection's other end changes, or until a stranger has been connected for too long.
    pub async fn until_gone(&self, speaker: &Speaker, role: Role) {
        match role {
            Role::Member => std::future::pending().await,
            Role::Worker => {
                while self.role(speaker) == role {
                    tokio::time::sleep(LOOK).await;
                }
            }
            Role::Stranger => tokio::time::sleep(STRANGER_TIMEOUT).await,
        }
    }

    /// Waits until a call of this node may begin. Those of members never wait.
    pub async fn until_turn(&self, speaker: &Speaker) {
        if *speaker != Speaker::Member {
            self.queue.wait().await;
        }
    }

    /// Gives a worker a certificate for its token.
    pub fn certify(
        &self,
        speaker: &Speaker,
        request: &CertificateRequest,
    ) -> Result<Answer, Status> {
        let secret = self.network.secret();
        let secret =
            secret.ok_or_else(|| forbidden("this cluster has no secret, and no tokens"))?;
        let now = SystemTime::from(self.clock.wall());
        let node = &request.wish.node;
        let own = match speaker {
            Speaker::Worker(own) if own.node == *node => Some(&**own),
            _ => None,
        };
        // A node that has joined may stay, even after its token has expired or the secret was replaced. A certificate
        // without a Node is not enough, because no operator would see that it exists.
        let joined = own.filter(|own| self.view().is_ok_and(|view| holds_its_name(&view, own)));
        let (tokens, allowed) = if let Some(own) = joined {
            (JoinTokens::new(&secret), Allowed::from(own))
        } else {
            let tokens = makers(&secret, &request.token);
            let allowed = unexpired(tokens.read(&request.token), now)?;
            (tokens, allowed)
        };
        let process = own.map(|own| own.process.as_str());
        // Earlier versions gave none.
        let process = process.filter(|process| !process.is_empty());
        let token = &allowed.token;
        let view = self.view()?;
        may_have_name(&view, node)?;
        may_have_labels(&request.wish.labels)?;
        let revoked = self.revoked(&view);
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
        let wish = (&allowed, &request.wish);
        let key = (&*request.public_key, process);
        let chain = tokens.certify(wish, key, now, self.entropy.bytes());
        let members = Authorities::new(&secret, Realm::Members);
        tracing::info!(node, token, "made a certificate for a worker");
        Ok(Answer::Certificate(IssuedCertificate {
            chain: chain
                .map_err(forbidden)?
                .into_iter()
                .map(Into::into)
                .collect(),
            authorities: members.roots().map(|root| root.to_vec().into()).collect(),
            renew_after_seconds: RENEW_AFTER_SECONDS,
        }))
    }

    /// The contact with which a node joins. A worker gets the labels that its certificate allows, and no vote. Its pods get addresses from the
    /// range of this member (`own`): otherwise the other nodes would send it all packets to any range that it names.
    pub fn introduce(
        speaker: &Speaker,
        contact: Contact,
        own: &Contact,
    ) -> Result<Contact, Status> {
        match speaker {
            // A member may forward another node's request.
            Speaker::Member => Ok(contact),
            Speaker::Worker(_) if contact.encode().len() > CONTACT_BYTES_MAX => {
                Err(forbidden(format!(
                    "this node's addresses, ids and labels take more than {CONTACT_BYTES_MAX} bytes"
                )))
            }
            Speaker::Worker(worker) if worker.node == contact.name => Ok(Contact {
                labels: worker.labels.clone(),
                may_vote: false,
                token: Some(worker.token.clone()),
                process: Some(worker.process.clone()),
                pod_cidr: own.pod_cidr.clone(),
                ..contact
            }),
            Speaker::Worker(worker) => Err(forbidden(format!(
                "this node's certificate is for {:?}, not for {:?}",
                worker.node, contact.name
            ))),
            Speaker::Stranger => Err(forbidden("only nodes of this cluster can join")),
        }
    }

    /// Makes the tokens of a pod for its node.
    pub fn tokens(&mut self, speaker: &Speaker, name: &PodName) -> Result<Answer, Status> {
        let view = self.view()?;
        let missing = || Status::new(404, "NotFound", "no such pod on this node");
        let record = view.get(&format!("pods/{}/{}", name.namespace, name.name));
        let pod = record.and_then(|record| serde_json::from_slice::<Pod>(&record.value).ok());
        let pod = pod.filter(|pod| pod.metadata.uid.as_ref() == Some(&name.uid));
        let pod = pod.ok_or_else(missing)?;
        if let Speaker::Worker(own) = speaker
            && !(pods::node_name(&pod) == Some(&own.node) && holds_its_name(&view, own))
        {
            return Err(missing());
        }
        if self.signer.keys().is_none() {
            // Without a secret there are none, and nothing to wait for.
            return Ok(Answer::Tokens(BTreeMap::new()));
        }
        let tokens = PodTokens::of(&pod).ok_or_else(missing)?;
        let claims = tokens.claims(&view, self.clock.wall(), &mut self.entropy);
        let signed = self.signer.sign(claims.ok_or_else(missing)?);
        Ok(Answer::Tokens(signed.unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actors::testing::host::contact;
    use crate::actors::testing::store::write;
    use crate::env::data_plane::mode::{PodNetworkInfo, PodNetworkMode};
    use crate::resource::Verb;
    use crate::store::Store;

    fn with_key(number: u16, key: u8) -> Contact {
        Contact {
            pod_network: PodNetworkInfo::new(PodNetworkMode::Auto, Some([key; 32])),
            ..contact(number)
        }
    }

    /// The member n1 with the key 1, and the worker n4 with the key 4.
    fn two_nodes() -> View {
        let mut state = Store::new();
        for (number, token) in [(1_u8, None), (4, Some("spot".to_owned()))] {
            let mut contact = with_key(number.into(), number);
            contact.token = token;
            let Verb::Create(node) =
                registration::register(None, PeerId(number.into()), &contact).verb
            else {
                panic!("it is new");
            };
            let key = format!("nodes//{}", contact.name);
            write(&mut state, &key, Some(&node.to_string()));
        }
        state.view()
    }

    #[test]
    fn a_worker_never_gets_another_workers_key() {
        let view = two_nodes();
        assert!(may_have_key(&view, &with_key(4, 4)).is_ok(), "it restarts");
        assert!(may_have_key(&view, &with_key(5, 5)).is_ok());
        assert!(may_have_key(&view, &with_key(5, 1)).is_ok(), "beside n1");
        let refused = may_have_key(&view, &with_key(5, 4)).unwrap_err();
        assert!(refused.message.contains("kubectl delete node n4"));
    }

    #[test]
    fn a_worker_never_gets_a_members_name() {
        let view = two_nodes();
        assert!(may_have_name(&view, "n4").is_ok(), "it may restart");
        assert!(may_have_name(&view, "n5").is_ok(), "nobody has it");
        let refused = may_have_name(&view, "n1").unwrap_err();
        assert!(refused.message.contains("kubectl delete node n1"));
    }

    #[test]
    fn a_worker_never_gets_another_nodes_incarnation() {
        let view = two_nodes();
        assert!(may_have_id(&view, "n4", PeerId(4)).is_ok(), "it asks again");
        assert!(may_have_id(&view, "n5", PeerId(5)).is_ok());
        assert!(may_have_id(&view, "n5", PeerId(1)).is_err());
    }

    #[test]
    fn a_token_of_the_old_secret_gets_nothing_of_the_new_one() {
        let [old, new] = ["0123456789abcdef", "fedcba9876543210"].map(|half| half.repeat(2));
        let allowed = Allowed {
            token: "spot".to_owned(),
            nodes: Vec::new(),
            labels: BTreeMap::new(),
            ends: None,
        };
        let both = ClusterSecret::parse(&format!("{new}\n{old}")).unwrap();
        for text in [old, new] {
            let token = JoinTokens::new(&ClusterSecret::parse(&text).unwrap()).sign(&allowed);
            assert_eq!(makers(&both, &token).sign(&allowed), token);
        }
    }

    #[actix::test]
    async fn other_tasks_have_their_turn_between_many_calls() {
        let (queue, begun) = (CallQueue::default(), Rc::new(std::cell::Cell::new(0)));
        for _ in 0..1_000 {
            let (queue, begun) = (queue.clone(), begun.clone());
            tokio::task::spawn_local(async move {
                queue.wait().await;
                begun.set(begun.get() + 1);
            });
        }
        let other = tokio::task::spawn_local(async move { begun.get() });
        assert!(other.await.unwrap() < 100);
    }

    #[test]
    fn a_worker_never_gets_the_name_of_a_member_without_a_node() {
        let member = Contact {
            may_vote: true,
            ..contact(1)
        };
        let members = Configuration {
            contacts: BTreeMap::from([(PeerId(1), member.encode())]),
            ..Configuration::default()
        };
        assert!(is_no_members_name(&members, "n4").is_ok());
        assert!(is_no_members_name(&members, "n1").is_err());
    }

    #[test]
    fn a_worker_chooses_no_invalid_label() {
        let zone = |value: &str| BTreeMap::from([("zone".to_owned(), value.to_owned())]);
        assert!(may_have_labels(&zone("a")).is_ok());
        assert!(may_have_labels(&zone("a b")).is_err());
    }
}
