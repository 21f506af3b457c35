//! [`AccountSecrets`] writes a token into each Secret of type `kubernetes.io/service-account-token`. The token is for
//! the ServiceAccount named in the annotation `kubernetes.io/service-account.name`. Programs outside of the cluster,
//! such as a CI system, log in with the token.
//!
//! The token is valid as long as its Secret exists. Tokens are signed with a key derived from the *cluster secret*. The
//! cluster secret is a value that all members share; it is not a Secret object. Only the leader signs these tokens.
//! When the cluster secret is rotated, the leader signs new tokens.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::Recipient;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::signer::Signer;
use kagero_interfaces::timers;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::messages::Submit;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::{Replica, StateUpdate, StoreHandle};
use kagero_replica::task_budget::spend;
use kagero_resource::account_token::{
    ACCOUNT_NAME_ANNOTATION, Claims, LIFETIME_SECONDS_MAX, TOKEN_SECRET_TYPE, TokenParams,
};
use kagero_resource::cache::split_key;
use kagero_resource::{ObjectKey, PatchType, Request, ResourceName, Verb, Writer};
use kagero_store::{Record, View};
use kagero_trust::signer_fingerprint;
use memchr::memmem;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;

const WRITER: Writer = Writer {
    user: "system:kagero:token-controller",
};
const SECRETS_PREFIX: &str = "secrets/";
/// How often all token Secrets are checked, because a ServiceAccount may be created after its Secret.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of Secrets that get a token in one batch. Signing a token takes a millisecond.
const TOKENS_PER_BATCH_MAX: usize = 16;

/// Cached facts about a token Secret. With this cache, a Secret is parsed only when it changes or gets a token.
struct TokenSecret {
    /// The store key of the Secret's ServiceAccount.
    account: String,
    /// The fingerprint of the cluster secret that signed the Secret's token; `None` if there is no token.
    signed_by: Option<String>,
}

/// The token Secrets, by store key.
type TokenSecrets = BTreeMap<String, TokenSecret>;

/// The background task that writes the tokens into the Secrets.
pub struct AccountSecrets {
    /// This node's copy of the cluster's state, and whether this node is the leader.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// Signs the tokens.
    pub signer: Signer,
    /// Writes the tokens to the store.
    pub submit: Recipient<Submit>,
    /// Provides the time at which a token is issued.
    pub clock: std::rc::Rc<dyn Clock>,
    /// Generates token ids.
    pub entropy: Entropy,
}

impl AccountSecrets {
    /// Runs until the node stops.
    pub async fn run(self) {
        let mut replica = Replica::new(self.cluster_view.clone(), WorkerThreads::none());
        // This map usually stays empty, because most clusters have no token Secrets.
        let mut token_secrets = TokenSecrets::new();
        let mut next_check = Instant::now();
        loop {
            match tokio::time::timeout_at(next_check, replica.next()).await {
                Ok(None) => return,
                Ok(Some(state_update)) => {
                    if !update_token_secrets(&state_update, &mut token_secrets).await {
                        continue;
                    }
                }
                // The timeout means that the periodic check is due.
                Err(_) => {}
            }
            next_check = timers::deadline(CHECK_INTERVAL);
            let view = self
                .cluster_view
                .view_if(|state| state.soft_state.is_leading && !token_secrets.is_empty());
            let Some(view) = view else { continue };
            let (keys, writes) = self.next_writes(&view, &token_secrets).await;
            if writes.is_empty() {
                continue;
            }
            // A failed write is retried at the next check. An invalid write, e.g. to an immutable Secret, is retried
            // only after the Secret has changed.
            let replies = Submit(writes).to(&self.submit).await;
            for (key, reply) in keys.iter().zip(replies) {
                if reply.is_err_and(|status| status.is_invalid_write()) {
                    token_secrets.remove(key);
                }
            }
        }
    }

    /// Signs tokens for the next batch of Secrets whose token is missing or was signed with an older cluster secret.
    /// Returns the store keys of these Secrets and their writes, in the same order.
    async fn next_writes(
        &self,
        view: &View,
        token_secrets: &TokenSecrets,
    ) -> (Vec<String>, Vec<Request>) {
        let (mut keys, mut writes) = (Vec::new(), Vec::new());
        let fingerprint = self.signer.fingerprint();
        for (key, secret) in token_secrets {
            tokio::task::consume_budget().await;
            if secret.signed_by == fingerprint || view.get(&secret.account).is_none() {
                continue;
            }
            if let Some(write) = self.build_token_write(view, key) {
                keys.push(key.clone());
                writes.push(write);
            }
            if writes.len() == TOKENS_PER_BATCH_MAX {
                break;
            }
            tokio::task::yield_now().await;
        }
        (keys, writes)
    }

    /// Returns the write that stores a token in a Secret. Returns `None` if the Secret already has a token that was
    /// signed with the newest cluster secret.
    fn build_token_write(&self, view: &View, key: &str) -> Option<Request> {
        let secret: Secret = serde_json::from_slice(&view.get(key)?.value).ok()?;
        let signed_by = signed_by(&secret);
        if signed_by.is_some() && signed_by == self.signer.fingerprint() {
            return None;
        }
        let (_, object_key) = split_key(key)?;
        let now = self.clock.wall_time();
        let claims = token_claims(view, &object_key, &secret, now, &mut self.entropy.clone())?;
        // `sign` returns a map of named tokens. There is only one token here, so its name is empty.
        let tokens = self.signer.sign(vec![(String::new(), claims)])?;
        let bytes = |text: &str| ByteString(text.as_bytes().to_vec());
        let data = json!({
            "token": bytes(tokens.values().next()?),
            "ca.crt": bytes(&self.signer.authorities()?),
            "namespace": bytes(&object_key.namespace),
        });
        // The UID is a precondition: the Secret may have been replaced by another with the same name.
        let patch = json!({"metadata": {"uid": secret.metadata.uid}, "data": data});
        let kind = ResourceName::new("", "v1", "secrets");
        let verb = Verb::Patch(PatchType::Merge, patch);
        Some(WRITER.request(kind, &object_key.namespace, Some(&object_key.name), verb))
    }
}

/// Builds the JWT claims of a Secret's token. Returns `None` while the ServiceAccount does not exist.
fn token_claims(
    view: &View,
    secret_key: &ObjectKey,
    secret: &Secret,
    now: Timestamp,
    entropy: &mut Entropy,
) -> Option<Claims> {
    let account = secret
        .metadata
        .annotations
        .as_ref()?
        .get(ACCOUNT_NAME_ANNOTATION)?;
    let uid = secret.metadata.uid.clone()?;
    let params = TokenParams {
        audiences: Vec::new(),
        lifetime_seconds: LIFETIME_SECONDS_MAX,
        bound: Some(("Secret".to_owned(), secret_key.name.clone(), uid)),
    };
    Claims::new(view, (&secret_key.namespace, account), params, now, entropy).ok()
}

/// The fingerprint of the cluster secret that signed the token in a Secret.
fn signed_by(secret: &Secret) -> Option<String> {
    let token = secret.data.as_ref()?.get("token")?;
    signer_fingerprint(std::str::from_utf8(&token.0).ok()?)
}

/// Parses a stored Secret; `None` if it is not a token Secret.
fn parse_token_secret(key: &str, record: &Record) -> Option<TokenSecret> {
    // A quick text search avoids parsing Secrets of other types.
    memmem::find(&record.value, TOKEN_SECRET_TYPE.as_bytes())?;
    let secret: Secret = serde_json::from_slice(&record.value).ok()?;
    let account = secret
        .metadata
        .annotations
        .as_ref()?
        .get(ACCOUNT_NAME_ANNOTATION)?;
    let namespace = split_key(key)?.1.namespace;
    (secret.type_.as_deref() == Some(TOKEN_SECRET_TYPE)).then(|| TokenSecret {
        account: format!("serviceaccounts/{namespace}/{account}"),
        signed_by: signed_by(&secret),
    })
}

/// Applies the replica's changes to `token_secrets`. Returns whether any token Secret is new or has changed.
async fn update_token_secrets(
    state_update: &StateUpdate,
    token_secrets: &mut TokenSecrets,
) -> bool {
    let changed: Vec<(&str, Option<&Record>)> =
        if let Some(changes) = state_update.changes_under(SECRETS_PREFIX) {
            changes.collect()
        } else {
            token_secrets.clear();
            let secrets = state_update.view.range(SECRETS_PREFIX);
            secrets.map(|(key, record)| (key, Some(record))).collect()
        };
    let mut has_changed = false;
    for (key, record) in changed {
        if let Some(secret) = record.and_then(|record| parse_token_secret(key, record)) {
            token_secrets.insert(key.to_owned(), secret);
            has_changed = true;
        } else {
            token_secrets.remove(key);
        }
        spend(record.map_or(0, |record| record.value.len())).await;
    }
    has_changed
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use actix::Actor;
    use kagero_interfaces::clock::SystemClock;
    use kagero_raft::{PeerId, Role};
    use kagero_replica::testing::secured::{SecretOnlyNetwork, WriteRecorder};
    use kagero_replica::testing::store;
    use kagero_store::Store;
    use tokio::sync::mpsc;

    use super::*;

    #[actix::test]
    async fn a_secret_gets_a_token_once_its_account_exists() {
        let mut state = Store::new();
        let metadata_json = json!({"name": "ci", "namespace": "default", "uid": "u1", "annotations": {ACCOUNT_NAME_ANNOTATION: "ci"}});
        let secret = json!({"metadata": metadata_json, "type": TOKEN_SECRET_TYPE});
        let key = "secrets/default/ci";
        store::write(&mut state, key, Some(&secret.to_string()));
        let other = json!({"metadata": {"name": "x"}, "type": "Opaque"});
        store::write(&mut state, "secrets/default/x", Some(&other.to_string()));
        let published = |state: &Store| Some(store::published(state, PeerId(1), Role::Leader));
        let (publisher, cluster_view) = watch::channel(published(&state));
        let (sender, mut writes) = mpsc::unbounded_channel();
        let signer = Signer::new(Rc::new(SecretOnlyNetwork));
        let task = AccountSecrets {
            cluster_view,
            signer: signer.clone(),
            submit: WriteRecorder(sender).start().recipient(),
            clock: Rc::new(SystemClock::new()),
            entropy: Entropy::from_seed(1),
        };
        tokio::task::spawn_local(task.run());
        tokio::time::pause();
        tokio::time::sleep(3 * CHECK_INTERVAL).await;
        assert!(
            writes.try_recv().is_err(),
            "no token should be written before the account exists"
        );

        let account = json!({"metadata": {"name": "ci", "uid": "u2"}});
        let account_key = "serviceaccounts/default/ci";
        store::write(&mut state, account_key, Some(&account.to_string()));
        publisher.send_replace(published(&state));
        let write = writes.recv().await.unwrap();
        assert_eq!(write.name.as_deref(), Some("ci"));
        let Verb::Patch(_, patch) = write.verb else {
            panic!("{:?}", write.verb)
        };
        let data: Secret = serde_json::from_value(patch.clone()).unwrap();
        let token = String::from_utf8(data.data.unwrap()["token"].0.clone()).unwrap();
        assert_eq!(signer_fingerprint(&token), signer.fingerprint());

        let mut filled_secret = secret;
        filled_secret["data"] = patch["data"].clone();
        store::write(&mut state, key, Some(&filled_secret.to_string()));
        publisher.send_replace(published(&state));
        while writes.try_recv().is_ok() {}
        tokio::time::sleep(3 * CHECK_INTERVAL).await;
        assert!(
            writes.try_recv().is_err(),
            "a Secret with a token should not be written again"
        );
    }

    #[actix::test]
    async fn other_tasks_run_while_large_secrets_are_parsed() {
        let mut state = Store::new();
        let annotations = json!({ACCOUNT_NAME_ANNOTATION: "ci", "padding": "x".repeat(1 << 20)});
        let secret = json!({"metadata": {"annotations": annotations}, "type": TOKEN_SECRET_TYPE});
        store::write(&mut state, "secrets/default/ci", Some(&secret.to_string()));
        let (_publisher, cluster_view) =
            watch::channel(Some(store::published(&state, PeerId(1), Role::Leader)));
        let state_update = Replica::new(cluster_view, WorkerThreads::none())
            .next()
            .await
            .unwrap();
        let mut token_secrets = TokenSecrets::new();
        let update = update_token_secrets(&state_update, &mut token_secrets);
        assert_eq!(futures::FutureExt::now_or_never(update), None);
    }
}
