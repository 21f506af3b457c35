//! [`AccountSecrets`] writes a token into each Secret of type `kubernetes.io/service-account-token`. The token is for
//! the ServiceAccount named in the annotation `kubernetes.io/service-account.name`. Programs outside of the cluster,
//! such as a CI system, log in with the token.
//!
//! The token is valid as long as its Secret exists. Tokens are signed with a key from the cluster's secret, which is
//! not a Secret object but a value that all members share. Only the leader signs these tokens. When the cluster's
//! secret is rotated, the leader signs new tokens.

use std::collections::BTreeSet;
use std::time::Duration;

use actix::Recipient;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kagero_trust::signer_fingerprint;
use memchr::memmem;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;

use super::protocol::messages::Submit;
use super::raft::cluster_view::ClusterView;
use super::replica::{News, Replica};
use crate::env::clock::Clock;
use crate::env::entropy::Entropy;
use crate::env::signer::Signer;
use crate::resource::account_token::{
    ACCOUNT_NAME, Claims, SECONDS_MAX, TOKEN_SECRET, TokenParams,
};
use crate::resource::cache::split_key;
use crate::resource::{ObjectKey, PatchType, Request, ResourceName, Verb, Writer};
use crate::store::{Record, View};

const WRITER: Writer = Writer {
    user: "system:kagero:token-controller",
};
const SECRETS_PREFIX: &str = "secrets/";
/// How often all token Secrets are checked, because a ServiceAccount may be created after its Secret.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of Secrets that get a token in one batch. Signing one token takes a millisecond on the thread
/// that Raft uses.
const BATCH_SIZE_MAX: usize = 16;

/// The background task that writes the tokens into the Secrets.
pub struct AccountSecrets {
    /// This node's copy of the cluster's state, and whether this node is the leader.
    pub known: watch::Receiver<Option<ClusterView>>,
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
        let mut replica = Replica::new(self.known.clone());
        // The keys of all token Secrets. Most clusters have none.
        let mut token_secrets = BTreeSet::new();
        let mut next_check = Instant::now();
        loop {
            match tokio::time::timeout_at(next_check, replica.next()).await {
                Ok(None) => return,
                Ok(Some(news)) => {
                    if !update_token_secrets(&news, &mut token_secrets) {
                        continue;
                    }
                }
                Err(_) => {}
            }
            next_check = Instant::now() + CHECK_INTERVAL;
            let view = self.known.borrow().as_ref().and_then(|known| {
                let leads = known.soft_state.leads;
                (leads && !token_secrets.is_empty()).then(|| known.view.clone())
            });
            let Some(view) = view else { continue };
            let writes = token_secrets
                .iter()
                .filter_map(|key| self.token_write(&view, key));
            let writes: Vec<_> = writes.take(BATCH_SIZE_MAX).collect();
            if !writes.is_empty() {
                // A rejected write is retried at the next check.
                let _ = self.submit.send(Submit(writes)).await;
            }
        }
    }

    /// Returns the write that stores a token in a Secret. Returns `None` if the Secret already has a token that was
    /// signed with the newest cluster secret.
    fn token_write(&self, view: &View, key: &str) -> Option<Request> {
        let secret: Secret = serde_json::from_slice(&view.get(key)?.value).ok()?;
        let token = secret.data.as_ref().and_then(|data| data.get("token"));
        let token = token.and_then(|token| std::str::from_utf8(&token.0).ok());
        let signed_by = token.and_then(signer_fingerprint);
        if signed_by.is_some() && signed_by == self.signer.fingerprint() {
            return None;
        }
        let (_, object_key) = split_key(key)?;
        let now = self.clock.wall();
        let claims = claims(view, &object_key, &secret, now, &mut self.entropy.clone())?;
        let token = self.signer.sign(vec![(String::new(), claims)])?;
        let bytes = |text: &str| ByteString(text.as_bytes().to_vec());
        let data = json!({
            "token": bytes(token.values().next()?),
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

/// The token's claims. `None` while the ServiceAccount does not exist.
fn claims(
    view: &View,
    secret_key: &ObjectKey,
    secret: &Secret,
    now: Timestamp,
    entropy: &mut Entropy,
) -> Option<Claims> {
    let account = secret.metadata.annotations.as_ref()?.get(ACCOUNT_NAME)?;
    let uid = secret.metadata.uid.clone()?;
    let params = TokenParams {
        audiences: Vec::new(),
        seconds: SECONDS_MAX,
        bound: Some(("Secret".to_owned(), secret_key.name.clone(), uid)),
    };
    Claims::new(view, (&secret_key.namespace, account), params, now, entropy).ok()
}

/// Updates `token_secrets`, the keys of the token Secrets. Returns whether any of them is new or has changed.
fn update_token_secrets(news: &News, token_secrets: &mut BTreeSet<String>) -> bool {
    let is_token_secret = |record: &Record| {
        let mentions_type = memmem::find(&record.value, TOKEN_SECRET.as_bytes()).is_some();
        let secret = mentions_type.then(|| serde_json::from_slice::<Secret>(&record.value));
        secret.is_some_and(|secret| {
            secret.is_ok_and(|secret| secret.type_.as_deref() == Some(TOKEN_SECRET))
        })
    };
    let Some(changes) = news.changes() else {
        let secrets = news.view.range(SECRETS_PREFIX);
        let secrets = secrets.filter(|(_, record)| is_token_secret(record));
        *token_secrets = secrets.map(|(key, _)| key.to_owned()).collect();
        return !token_secrets.is_empty();
    };
    let mut has_changed = false;
    for (key, record) in changes.range(SECRETS_PREFIX.to_owned()..) {
        if !key.starts_with(SECRETS_PREFIX) {
            break;
        }
        if record.as_ref().is_some_and(is_token_secret) {
            token_secrets.insert(key.clone());
            has_changed = true;
        } else {
            token_secrets.remove(key);
        }
    }
    has_changed
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use actix::Actor;
    use tokio::sync::mpsc;

    use super::*;
    use crate::actors::testing::secured::{Secured, Writes};
    use crate::actors::testing::store;
    use crate::env::clock::SystemClock;
    use crate::raft::{PeerId, Role};
    use crate::store::Store;

    #[actix::test]
    async fn a_secret_gets_a_token_once_its_account_exists() {
        let mut state = Store::new();
        let meta = json!({"name": "ci", "namespace": "default", "uid": "u1", "annotations": {ACCOUNT_NAME: "ci"}});
        let secret = json!({"metadata": meta, "type": TOKEN_SECRET});
        let key = "secrets/default/ci";
        store::write(&mut state, key, Some(&secret.to_string()));
        let other = json!({"metadata": {"name": "x"}, "type": "Opaque"});
        store::write(&mut state, "secrets/default/x", Some(&other.to_string()));
        let published = |state: &Store| Some(store::published(state, PeerId(1), Role::Leader));
        let (publish, known) = watch::channel(published(&state));
        let (sender, mut writes) = mpsc::unbounded_channel();
        let signer = Signer::new(Rc::new(Secured));
        let task = AccountSecrets {
            known,
            signer: signer.clone(),
            submit: Writes(sender).start().recipient(),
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
        publish.send_replace(published(&state));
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
        publish.send_replace(published(&state));
        while writes.try_recv().is_ok() {}
        tokio::time::sleep(3 * CHECK_INTERVAL).await;
        assert!(
            writes.try_recv().is_err(),
            "a Secret with a token should not be written again"
        );
    }
}
