//! What whoever may edit a claim can ask of its backups: that some stay, and that one replaces the claim's data.

use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::cache::claim_phase::{FillAhead, refilled_generation};
use kagero_resource::cache::storage::annotation;
use serde::{Deserialize, Serialize};

use crate::backups::{ANSWER, Answer, REQUEST};

/// Answers 200 if the cluster has an object store, and else 412. The query names a `namespace` whose claims the client
/// may edit. With `list=true`, the answer has as `backups` the names of those that the namespace can restore.
pub const STORE_PATH: &str = "/kagero/v1/backups/store";
/// Annotation of a claim: the backups that no later one displaces, separated by spaces.
pub const HOLD: &str = "kagero.dev/backup-hold";
/// How many backups [`HOLD`] may name. It bounds the storage.
pub const HELD_MAX: usize = 32;
/// A word of [`HOLD`]: a [`REQUEST`] follows, which counts even if the claim has no interval. It gets a [`receipt`], and
/// the backup in its answer stays too.
pub const NEXT: &str = "next";
/// Annotation of a claim: a [`RestoreOrder`], as JSON. Removing it before the switch leaves the claim as it is.
pub const RESTORE_REQUEST: &str = "kagero.dev/restore-request";
/// Annotation beside [`RESTORE_REQUEST`], by the leader: a [`RestoreAnswer`], as JSON.
pub const RESTORE_ANSWER: &str = "kagero.dev/restore-answer";
/// Why a restore ends whose [`FillAhead`] is no longer the volume's.
pub const OVERTAKEN: &str = "a move, a failover or another restore has come first";

fn hold(claim: &ObjectMeta) -> std::str::SplitWhitespace<'_> {
    let words = annotation(claim, HOLD).unwrap_or_default();
    words.split_whitespace()
}

/// Whether [`HOLD`] has the word [`NEXT`].
pub fn holds_next(claim: &ObjectMeta) -> bool {
    hold(claim).any(|word| word == NEXT)
}

fn named_backups(claim: &ObjectMeta) -> impl Iterator<Item = &str> {
    hold(claim).filter(|word| *word != NEXT)
}

/// Fails if [`HOLD`] names more backups than count.
pub fn check_hold(claim: &ObjectMeta) -> Result<(), String> {
    match named_backups(claim).count() {
        ..=HELD_MAX => Ok(()),
        count => Err(format!(
            "{HOLD}: it names {count} backups, and at most {HELD_MAX} can stay; remove some"
        )),
    }
}

/// The names of the backups that the claim holds.
pub fn held_backups(claim: &ObjectMeta) -> impl Iterator<Item = String> {
    let next = Answer::of(claim).filter(|_| holds_next(claim));
    let named = named_backups(claim).take(HELD_MAX).map(str::to_owned);
    named.chain(next.map(|answer| answer.backup))
}

/// The value of [`ANSWER`] with which a node says that it will answer the claim's request. Release c41cf81e gives none.
pub fn receipt(claim: &ObjectMeta) -> Option<String> {
    let request = annotation(claim, REQUEST)?;
    Some(serde_json::json!({"request": "", "received": request}).to_string())
}

/// Whether the claim's request has a [`receipt`], or an answer.
pub fn is_received(claim: &ObjectMeta) -> bool {
    Answer::of(claim).is_some() || annotation(claim, ANSWER) == receipt(claim).as_deref()
}

/// The generation of a folder that is filled beside this volume's: at least `least`, and not that of another restore.
pub fn generation_ahead(volume: &PersistentVolume, least: u64) -> u64 {
    let other = FillAhead::of(&volume.metadata);
    other.map_or(least, |(it, _)| it.generation.saturating_add(1).max(least))
}

/// Names the data that a claim has. It is another in a copy of the claim, and after each restore or failover.
pub fn present_data(claim: &ObjectMeta) -> String {
    let uid = claim.uid.as_deref().unwrap_or_default();
    format!("{uid}/{}", refilled_generation(claim))
}

/// Asks for a backup's data in place of the claim's. A new folder is filled while the pods run on the present one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOrder {
    /// Each new value begins anew.
    pub id: String,
    /// The backup's name.
    pub backup: String,
    /// The [`present_data`] that it replaces, so that it is obeyed once.
    #[serde(default)]
    pub replaces: String,
    /// Whether the claim takes the folder once it is filled. So several claims can change all or not at all.
    #[serde(default)]
    pub switch: bool,
}

/// How far a [`RestoreOrder`] has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreAnswer {
    /// That of the order.
    pub id: String,
    /// The generation of the new folder.
    pub generation: u64,
    /// The last step.
    pub step: RestoreStep,
}

/// The steps of a [`RestoreOrder`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RestoreStep {
    /// The node has not begun.
    Ordered,
    /// It downloads the backup.
    Filling,
    /// The folder is complete.
    Filled,
    /// The claim is bound to it.
    Switched,
    /// The order has ended, for this reason.
    Failed(String),
}

impl RestoreOrder {
    /// The claim's order.
    pub fn of(claim: &ObjectMeta) -> Option<Self> {
        serde_json::from_str(annotation(claim, RESTORE_REQUEST)?).ok()
    }

    /// Fails unless the claim still has the data that this is meant to replace.
    pub fn check_fits(&self, claim: &ObjectMeta) -> Result<(), String> {
        if self.replaces == present_data(claim) {
            return Ok(());
        }
        Err(format!(
            "the order was given for other data than the claim has; remove {RESTORE_REQUEST}, and repeat the command"
        ))
    }
}

impl RestoreAnswer {
    /// The claim's answer, which may be to an earlier order.
    pub fn of(claim: &ObjectMeta) -> Option<Self> {
        serde_json::from_str(annotation(claim, RESTORE_ANSWER)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn claim(annotations: &Value) -> ObjectMeta {
        serde_json::from_value(json!({"annotations": annotations})).unwrap()
    }

    #[test]
    fn a_receipt_is_no_answer_and_the_answered_backup_is_held_until_it_is_named() {
        let mut annotations = json!({HOLD: "a next", REQUEST: "1"});
        assert!(!is_received(&claim(&annotations)));
        annotations[ANSWER] = receipt(&claim(&annotations)).into();
        assert!(is_received(&claim(&annotations)));
        assert_eq!(Answer::of(&claim(&annotations)), None);
        annotations[ANSWER] = json!({"request": "1", "backup": "b"}).to_string().into();
        assert!(held_backups(&claim(&annotations)).eq(["a", "b"]));
        annotations[HOLD] = "a".into();
        assert!(held_backups(&claim(&annotations)).eq(["a"]));
    }

    #[test]
    fn a_hold_beyond_its_bound_is_an_error_and_keeps_no_more() {
        let holding = |count| claim(&json!({HOLD: "a ".repeat(count) + NEXT}));
        assert_eq!(check_hold(&holding(HELD_MAX)), Ok(()));
        assert!(check_hold(&holding(HELD_MAX + 1)).is_err());
        assert_eq!(held_backups(&holding(900)).count(), HELD_MAX);
    }
}
