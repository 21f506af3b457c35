//! Saves and restores the data of a project's claims. Both are asked for by annotations, so the role `edit` is enough.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use futures::future::try_join_all;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_client::client::Patch;
use kagero_client::output::print_stderr;
use kagero_client::wait::{self, Unmet, not_yet};
use kagero_records::backups::{Answer, REQUEST};
use kagero_records::claim_backups::OWN_REQUEST_PREFIX;
use kagero_records::claim_requests::{
    HOLD, NEXT, RESTORE_REQUEST, RestoreAnswer, RestoreOrder, RestoreStep, STORE_PATH, is_received,
    present_data,
};
use kagero_resource::cache::storage::{LOCAL_PATH, STORAGE_PROVISIONER};
use kagero_transport::clock::{Clock, SystemClock};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{BACKUPS_PER_VERSION_MAX, Backup, History, Ledger, Services, objects};
use crate::json::{condition, key, name};
use crate::namespace::{CLAIM, Namespace};

/// How long a node may take to begin.
const RECEIPT_TIME_MAX: Duration = Duration::from_secs(30);
/// For a backup or a download, unless the command has a deadline.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(6 * 3_600);
/// For the change to a folder that is complete.
const SWITCH_TIME_MAX: Duration = Duration::from_secs(300);
const SILENT: &str =
    "its node does not answer; start that, or upgrade it if it is of an earlier release";

pub fn is_bound(claim: &Value) -> bool {
    claim["status"]["phase"] == "Bound"
}

async fn has_store(namespace: &Namespace) -> anyhow::Result<bool> {
    let path = format!("{STORE_PATH}?namespace={}", namespace.name);
    match namespace.client.get(&path).await {
        Ok(_) => Ok(true),
        Err(error) if error.code() == Some(412) => Ok(false),
        Err(error) if matches!(error.code(), Some(403 | 404)) => {
            print_stderr("no backup is taken first: for that, upgrade the nodes");
            Ok(false)
        }
        Err(error) => Err(error).context("asking whether the cluster has an object store"),
    }
}

/// The names of the namespace's backups that can be restored.
pub async fn usable_backups(namespace: &Namespace) -> anyhow::Result<BTreeSet<String>> {
    let path = format!("{STORE_PATH}?namespace={}&list=true", namespace.name);
    let answer = namespace.client.get(&path).await?;
    BTreeSet::deserialize(&answer["backups"]).context("the node lists none; upgrade it")
}

/// Why a backup is taken.
#[derive(Clone, Copy, PartialEq)]
pub enum Occasion {
    Update,
    Rollback,
    /// The backup with this number is about to replace the data.
    Restore(u32),
}

/// Adds a backup of these services' claims to the current version, and returns its number. `None` if there is no store,
/// or no data. `live` are the project's objects, and `recorded` those of the version.
pub async fn back_up(
    history: &mut History<'_>,
    (live, recorded): (&[Value], &[Value]),
    services: &Services,
    occasion: Occasion,
) -> anyhow::Result<Option<u32>> {
    let namespace = history.namespace;
    let mounted = &objects::claims_of(recorded, services) | &objects::claims_of(live, services);
    let has_folder = |it: &&Value| {
        matches!(key(it), (CLAIM, name) if mounted.contains(name))
            && it["spec"]["volumeName"].is_string()
            && it["metadata"]["annotations"][STORAGE_PROVISIONER] == LOCAL_PATH
    };
    let claims = live.iter().filter(has_folder).map(name).collect::<Vec<_>>();
    if claims.is_empty() || history.ledger.current.is_none() || !has_store(namespace).await? {
        return Ok(None);
    }
    print_stderr(format_args!("backing up {}", claims.join(", ")));
    let saved = async {
        // All are announced before the first request, so that the claims of a pod are saved at one moment.
        hold(history, &claims, &[NEXT]).await?;
        let (time, id) = (SystemClock::new().wall_time(), &namespace.command_id);
        let request = json!({REQUEST: format!("{OWN_REQUEST_PREFIX}version-{id}")});
        try_join_all(claims.iter().map(|it| annotate(namespace, it, &request))).await?;
        let backup = Backup {
            time,
            services: services.clone(),
            claims: await_backups(namespace, &claims).await?,
            precedes_update: occasion == Occasion::Update,
            is_of_replaced_data: matches!(occasion, Occasion::Restore(_)),
            ..Backup::default()
        };
        let needed = match occasion {
            Occasion::Restore(number) => Some(number),
            Occasion::Update | Occasion::Rollback => None,
        };
        let added = history.change(|ledger| ledger.add_backup(backup.clone(), needed));
        let displaced = Vec::from_iter(added.await?);
        let why = format!("a version keeps {BACKUPS_PER_VERSION_MAX}");
        release(history, &displaced, &why).await
    };
    let saved = saved.await;
    let held = hold(history, &claims, &[]).await;
    saved.and(held)?;
    Ok(Some(history.ledger.last_backup))
}

async fn await_backups(
    namespace: &Namespace,
    claims: &[&str],
) -> anyhow::Result<BTreeMap<String, String>> {
    let (began, deadline) = (
        Instant::now(),
        namespace.deadline.or_after(TRANSFER_TIME_MAX),
    );
    wait::until(deadline, async || {
        let (mut backups, mut open) = (BTreeMap::new(), Vec::new());
        for (claim, _, metadata) in read(namespace, claims).await? {
            match Answer::of(&metadata) {
                Some(answer) if answer.error.is_empty() => {
                    backups.insert(claim.to_owned(), answer.backup);
                }
                Some(answer) => return failed(claim, &answer.error),
                None if !is_received(&metadata) && began.elapsed() > RECEIPT_TIME_MAX => {
                    return failed(claim, SILENT);
                }
                None => open.push(claim),
            }
        }
        if open.is_empty() {
            return Ok(backups);
        }
        not_yet(format!("the backup of {} is not complete", open.join(", ")))
    })
    .await
}

/// Lets later backups displace these, which no kept version has, and says so.
pub async fn release(history: &History<'_>, backups: &[Backup], why: &str) -> anyhow::Result<()> {
    for backup in backups {
        print_stderr(backup.farewell(why));
    }
    let claims: BTreeSet<_> = backups.iter().flat_map(|it| it.claims.keys()).collect();
    let claims = claims.into_iter().map(String::as_str).collect::<Vec<_>>();
    hold(history, &claims, &[]).await
}

async fn hold(history: &History<'_>, claims: &[&str], more: &[&str]) -> anyhow::Result<()> {
    let annotated = claims.iter().map(async |claim| {
        let words = held(&history.ledger, claim)
            .chain(more.iter().copied())
            .collect::<Vec<_>>();
        let hold = json!({HOLD: (!words.is_empty()).then(|| words.join(" "))});
        annotate(history.namespace, claim, &hold).await
    });
    try_join_all(annotated).await.map(drop)
}

fn held<'a>(ledger: &'a Ledger, claim: &'a str) -> impl Iterator<Item = &'a str> {
    let backups = ledger.versions.iter().flat_map(|version| &version.backups);
    backups.filter_map(move |backup| backup.claims.get(claim).map(String::as_str))
}

/// A deleted claim needs nothing.
async fn annotate(namespace: &Namespace, claim: &str, annotations: &Value) -> anyhow::Result<()> {
    let path = namespace.path("api/v1", &format!("persistentvolumeclaims/{claim}"));
    let patch = json!({"metadata": {"annotations": annotations}});
    match namespace.client.patch(&path, Patch::Merge, &patch).await {
        Err(error) if error.code() != Some(404) => {
            Err(error).context(format!("annotating the claim {claim}"))
        }
        _ => Ok(()),
    }
}

async fn read<'a>(
    namespace: &Namespace,
    claims: &[&'a str],
) -> anyhow::Result<Vec<(&'a str, Value, ObjectMeta)>> {
    let all = namespace.list_kinds(|kind| kind == CLAIM).await?;
    let read = |claim: &&'a str| {
        let object = all.iter().find(|it| name(it) == *claim);
        let object = object.with_context(|| format!("the claim {claim} has been deleted"))?;
        Ok((
            *claim,
            object.clone(),
            ObjectMeta::deserialize(&object["metadata"])?,
        ))
    };
    claims.iter().map(read).collect()
}

fn failed<T>(claim: &str, why: &str) -> Result<T, Unmet> {
    Err(Unmet::Failed(anyhow!("the claim {claim}: {why}")))
}

/// Gives claims the data of backups.
pub struct Restore<'a> {
    pub namespace: &'a Namespace,
    /// The names in the object store, by claim.
    pub backups: BTreeMap<String, String>,
}

impl Restore<'_> {
    /// Has each backup downloaded beside the present data, on which the pods go on.
    pub async fn fill(&self) -> anyhow::Result<()> {
        ensure!(
            has_store(self.namespace).await?,
            "the cluster has no object store; give its nodes the setting `snapshots` again"
        );
        self.order(false).await?;
        self.await_step(&RestoreStep::Filled, TRANSFER_TIME_MAX)
            .await
    }

    /// A former folder stays on its disk, unless a held backup has all of it.
    pub async fn switch(&self) -> anyhow::Result<()> {
        self.order(true).await?;
        self.await_step(&RestoreStep::Switched, SWITCH_TIME_MAX)
            .await
    }

    /// Ends the orders. A download that no claim has switched to is deleted.
    pub async fn withdraw(&self) -> anyhow::Result<()> {
        for claim in self.backups.keys() {
            annotate(self.namespace, claim, &json!({RESTORE_REQUEST: null})).await?;
        }
        Ok(())
    }

    async fn order(&self, switch: bool) -> anyhow::Result<()> {
        let claims = self.backups.keys().map(String::as_str).collect::<Vec<_>>();
        for (claim, _, metadata) in read(self.namespace, &claims).await? {
            let order = serde_json::to_string(&RestoreOrder {
                id: self.namespace.command_id.clone(),
                backup: self.backups[claim].clone(),
                replaces: present_data(&metadata),
                switch,
            })?;
            annotate(self.namespace, claim, &json!({RESTORE_REQUEST: order})).await?;
        }
        Ok(())
    }

    async fn await_step(&self, wanted: &RestoreStep, limit: Duration) -> anyhow::Result<()> {
        let (namespace, began) = (self.namespace, Instant::now());
        let claims = self.backups.keys().map(String::as_str).collect::<Vec<_>>();
        wait::until(namespace.deadline.or_after(limit), async || {
            let mut open = Vec::new();
            for (claim, object, metadata) in read(namespace, &claims).await? {
                if RestoreOrder::of(&metadata).is_none_or(|it| it.id != namespace.command_id) {
                    return failed(claim, "another command restores it too");
                }
                let answer =
                    RestoreAnswer::of(&metadata).filter(|it| it.id == namespace.command_id);
                match answer.map_or(RestoreStep::Ordered, |answer| answer.step) {
                    step if step == *wanted => {}
                    RestoreStep::Failed(why) => return failed(claim, &why),
                    RestoreStep::Ordered if began.elapsed() > RECEIPT_TIME_MAX => {
                        return failed(claim, SILENT);
                    }
                    _ => {
                        let why = condition(&object, "kagero.dev/Bound", "False");
                        open.push(format!(
                            "{claim}: {}",
                            why.unwrap_or("its data is on its way")
                        ));
                    }
                }
            }
            if open.is_empty() {
                Ok(())
            } else {
                not_yet(open.join("; "))
            }
        })
        .await
    }
}
