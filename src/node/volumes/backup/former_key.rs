//! [`FormerKey`]: while the secret is being replaced, the leader makes the object store do without the old one. It
//! saves the key of the older backups (`node/interfaces/sealed/keys.rs`), and a snapshot that the new secret seals.
//! `kagero secret rotate --finish` waits for its [`KEY_ANSWER`].

use std::rc::Rc;
use std::time::Duration;

use actix::Recipient;
use kagero_interfaces::network::Network;
use kagero_interfaces::objects::Objects;
use kagero_interfaces::sealed::keys;
use kagero_interfaces::timers;
use kagero_records::backups::{Answer, KEY_ANSWER, STATE_NAMESPACE};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_resource::{PatchType, ResourceName, Verb};
use kagero_trust::sealed_object::SealingKey;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::timeout;

use super::failures::{Failures, Saved};
use super::{Reporter, WRITER};
use kagero_epochs::archive::snapshots::SaveNow;

/// Half the time between two readings of the secret's file, so that no version of it is missed.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// For a few small requests.
const STORE_TIMEOUT: Duration = Duration::from_secs(20);

/// The task. It runs on every member with an encrypted object store, and acts while that node leads.
pub struct FormerKey {
    /// The object store.
    pub objects: Rc<dyn Objects>,
    /// Provides the secret.
    pub network: Rc<dyn Network>,
    /// This node's role.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// Saves the snapshot that is restored after the loss of all machines.
    pub save_now: Recipient<SaveNow>,
    /// Writes the answer and Events.
    pub reporter: Reporter,
    /// Gets its failure.
    pub failures: Failures,
}

impl FormerKey {
    /// Runs until the node stops.
    pub async fn run(self) {
        if self.objects.encryption_fingerprint().is_none() {
            return;
        }
        // `unsaved` outlasts the old line, which may be removed while the store is down.
        let (mut seen, mut unsaved) = (Vec::new(), None);
        while self.cluster_view.has_changed().is_ok() {
            timers::sleep(CHECK_INTERVAL).await;
            if !self.cluster_view.is_leading() {
                (seen, unsaved) = (Vec::<SealingKey>::new(), None);
                self.failures.end(Saved::FormerKey);
                continue;
            }
            let keys = self
                .network
                .secret()
                .as_ref()
                .map_or_default(SealingKey::all);
            if let [new, old] = &keys[..]
                && keys != seen
            {
                unsaved = Some((new.clone(), old.clone()));
            }
            seen = keys;
            let Some((new, old)) = &unsaved else {
                continue;
            };
            match self.save_and_answer(new, old).await {
                Ok(()) => {
                    unsaved = None;
                    self.failures.end(Saved::FormerKey);
                }
                Err(error) => {
                    let text =
                        format!("Keep the old secret, which the backups still need: {error}");
                    self.failures.set(Saved::FormerKey, text, &self.reporter);
                }
            }
        }
    }

    async fn save_and_answer(&self, new: &SealingKey, old: &SealingKey) -> Result<(), String> {
        let mut answer = Answer {
            request: format!("{}-{}", new.fingerprint, old.fingerprint),
            ..Answer::default()
        };
        let saved = self.save(new, old, &answer).await;
        match saved.clone() {
            Ok(link) => answer.backup = link,
            Err(error) => answer.error = error,
        }
        saved.and(self.write(&answer).await)
    }

    async fn save(
        &self,
        new: &SealingKey,
        old: &SealingKey,
        open: &Answer,
    ) -> Result<String, String> {
        let kept = keys::keep(&*self.objects, new, old, self.reporter.entropy.bytes());
        let kept = timeout(STORE_TIMEOUT, kept).await;
        let kept = kept.map_err(|_| format!("{} does not answer", self.objects.url()))?;
        let link = kept.map_err(|error| error.to_string())?;
        // Only a changed state is saved anew.
        self.write(open).await?;
        match self.save_now.send(SaveNow).await {
            Ok(Ok(true)) => Ok(link),
            Ok(Err(error)) => Err(error.to_string()),
            Ok(Ok(false)) | Err(_) => Err("the leader has changed".to_owned()),
        }
    }

    async fn write(&self, answer: &Answer) -> Result<(), String> {
        // The next leader's answer must stay.
        if !self.cluster_view.is_leading() {
            return Err("the leader has changed".to_owned());
        }
        let patch = json!({"metadata": {"annotations": {KEY_ANSWER: json!(answer).to_string()}}});
        let (namespaces, verb) = (
            ResourceName::new("", "v1", "namespaces"),
            Verb::Patch(PatchType::Merge, patch),
        );
        let request = WRITER.request(namespaces, "", Some(STATE_NAMESPACE), verb);
        let written = self.reporter.write(request).await;
        written.map(drop).map_err(|status| status.message)
    }
}
