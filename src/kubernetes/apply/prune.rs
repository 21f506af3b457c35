//! Decides what becomes of the objects that have left a set. One goes unless it holds data, has become somebody else's,
//! or still has [`users`].

mod users;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kagero_resource::apply::FieldSet;
use kagero_resource::request::FORMER_UIDS;
use kagero_resource::{Request, Status};
use serde_json::Value;

use self::users::{Users, may_be_needed};
use crate::annotations::forbids_pruning;
use crate::api::{Api, deletion_by_uid, items, request, text, uid};
use crate::inventory::{Entry, Inventory};
use crate::kinds::{DATA, Kinds, is_custom_group};
use crate::report::{Identity, Problem, Reference};
use crate::set::SetId;
use crate::target::is_adopted;

/// The field managers of Flux, Argo CD and Helm.
const DEPLOYERS: [&str; 4] = [
    "kustomize-controller",
    "helm-controller",
    "argocd-controller",
    "helm",
];

/// What happens to Namespaces, claims, volumes and CustomResourceDefinitions, and to the objects that own them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data {
    /// They stay, also in the inventory.
    Keep,
    /// They are deleted, if the set has created them.
    Delete,
}

pub(crate) enum Fate {
    Delete(Box<Request>),
    Keep,
    /// It stays for this reason, until a later pass.
    Hold(String),
    /// It stays, but not in the inventory.
    Release,
    /// It is gone, or is somebody else's.
    Forget,
}

struct Pruner<'a> {
    api: &'a dyn Api,
    id: &'a SetId,
    data: Data,
    kinds: Kinds<'a>,
    /// The UIDs of the owners of data, by namespace.
    owners: BTreeMap<String, BTreeSet<String>>,
}

/// The fate of each entry that is not `staying`, in the order of deletion. The inventory's own Namespace is last.
pub(crate) async fn fates(
    api: &dyn Api,
    id: &SetId,
    inventory: &Inventory<'_>,
    staying: &BTreeSet<Identity>,
    data: Data,
) -> Result<Vec<(Reference, Fate)>, Problem> {
    let mut leaving: Vec<_> = inventory
        .entries()
        .filter(|entry| !staying.contains(&entry.object.identity()))
        .collect();
    leaving.sort_by_cached_key(|entry| (Reverse(entry.object.stage()), id.lives_in(&entry.object)));
    let mut pruner = Pruner {
        api,
        id,
        data,
        kinds: Kinds::new(api),
        owners: BTreeMap::new(),
    };
    let mut fates = Vec::new();
    for entry in leaving {
        let fate = pruner
            .fate(entry)
            .await
            .map_err(|status| Problem::of("", &entry.object, &status))?;
        fates.push((entry.object.clone(), fate));
    }
    hold_what_is_needed(api, &mut fates).await?;
    Ok(fates)
}

async fn hold_what_is_needed(
    api: &dyn Api,
    fates: &mut [(Reference, Fate)],
) -> Result<(), Problem> {
    let going = fates.iter().filter(|it| matches!(it.1, Fate::Delete(_)));
    let going: BTreeSet<_> = going.map(|(object, _)| object.identity()).collect();
    let mut by_namespace = BTreeMap::<String, Result<Users, Status>>::new();
    for (object, fate) in fates {
        if !matches!(fate, Fate::Delete(_)) || !may_be_needed(object) {
            continue;
        }
        if !by_namespace.contains_key(&object.namespace) {
            let users = Box::pin(users::find(api, &object.namespace, &going)).await;
            by_namespace.insert(object.namespace.clone(), users);
        }
        match &by_namespace[&object.namespace] {
            Ok(users) => {
                if let Some(user) = users.get(&object.identity()) {
                    *fate = Fate::Hold(format!("{user} still needs it"));
                }
            }
            Err(status) if status.code == 403 => {
                *fate = Fate::Hold(format!("a pod may still need it: {}", status.message));
            }
            Err(status) => return Err(Problem::of("", object, status)),
        }
    }
    Ok(())
}

/// Whether another program has applied it since the set has. One that only adds fields has not, and nor has a person.
fn is_taken_over(id: &SetId, live: &Value) -> bool {
    let managers = items(&live["metadata"]["managedFields"]).iter();
    let mut appliers =
        managers.filter(|it| it["operation"] == "Apply" && it["subresource"].is_null());
    let Some(own) = appliers.clone().find(|it| it["manager"] == id.name) else {
        return false;
    };
    let fields = |entry: &Value| FieldSet::read(&entry["fieldsV1"]);
    appliers.any(|other| {
        let name = text(&other["manager"]);
        ![&*id.name, "kubectl"].contains(&name)
            && text(&other["time"]) >= text(&own["time"])
            && (DEPLOYERS.contains(&name) || !fields(other).intersection(&fields(own)).is_empty())
    })
}

impl Pruner<'_> {
    async fn fate(&mut self, entry: &Entry) -> Result<Fate, Status> {
        let object = &entry.object;
        let Some((resource, live)) = self.kinds.read(object).await? else {
            return Ok(Fate::Forget);
        };
        let former_uids = text(&live["metadata"]["annotations"][FORMER_UIDS]);
        let mut uids = former_uids.split_whitespace().chain([uid(&live)]);
        let is_same = |recorded: &String| uids.any(|uid| uid == recorded);
        let is_own = self.id.has_written(&live) && entry.uid.as_ref().is_none_or(is_same);
        if !is_own
            || is_taken_over(self.id, &live)
            || !live["metadata"]["deletionTimestamp"].is_null()
        {
            return Ok(Fate::Forget);
        }
        if self.data == Data::Keep && self.holds_data(object, &live).await? {
            return Ok(Fate::Keep);
        }
        // A Node belongs to its machine, even if the set was first to write it.
        if is_adopted(&live) || object.built_in_kind() == "Node" {
            return Ok(Fate::Release);
        }
        let deletion = request(
            &resource,
            &object.namespace,
            &object.name,
            deletion_by_uid(uid(&live)),
        );
        Ok(Fate::Delete(Box::new(deletion)))
    }

    async fn holds_data(&mut self, object: &Reference, live: &Value) -> Result<bool, Status> {
        // Its controller may not have made it the owner of its claims yet.
        let deletes_claims =
            live["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] == "Delete";
        if object.is_data() || deletes_claims || forbids_pruning(live) {
            return Ok(true);
        }
        if !self.owners.contains_key(&object.namespace) {
            let owners = self.owners_of_data(&object.namespace).await?;
            self.owners.insert(object.namespace.clone(), owners);
        }
        Ok(self.owners[&object.namespace].contains(uid(live)))
    }

    /// The UIDs of the objects after whose deletion the garbage collector would delete data, in one namespace or in all.
    async fn owners_of_data(&mut self, namespace: &str) -> Result<BTreeSet<String>, Status> {
        let mut dependents = Vec::new();
        // The role `edit` may not list snapshots.
        for (group, kind) in DATA
            .into_iter()
            .filter(|(group, _)| !is_custom_group(group))
        {
            let versions = self.kinds.versions(group, kind).await?;
            if let Some(resource) = versions
                .first()
                .filter(|resource| resource.is_namespaced || namespace.is_empty())
            {
                dependents.extend(self.api.list(&resource.name, namespace).await?);
            }
        }
        let mut owners = BTreeSet::new();
        while let Some(dependent) = dependents.pop() {
            let metadata = &dependent["metadata"];
            for link in items(&metadata["ownerReferences"]) {
                let owner = Reference::new(
                    text(&link["apiVersion"]),
                    text(&link["kind"]),
                    text(&metadata["namespace"]),
                    text(&link["name"]),
                );
                // The claim of an ephemeral volume is meant to end with its pod.
                if owner.built_in_kind() != "Pod" && owners.insert(text(&link["uid"]).to_owned()) {
                    dependents.extend(self.kinds.read(&owner).await?.map(|(_, live)| live));
                }
            }
        }
        Ok(owners)
    }
}
