//! The first stage of a pass: finds out what each object needs, and whether the API would accept it. Writes nothing.

use std::collections::BTreeMap;

use kagero_resource::Status;
use kagero_resource::grounds::Ground;
use kagero_store::Operation;
use serde_json::Value;

use crate::api::{
    Api, Written, delete, deletion_by_uid, dry_run, is_outage, is_webhook_down, items, text, uid,
};
use crate::kinds::{DEFINITION, Kinds, Stage, is_custom_group};
use crate::random::agreement::disagreement;
use crate::rehearsal::{self, prerequisites};
use crate::report::{Action, Error, Identity, Problem, Reference};
use crate::set::{Object, Set, SetId, duplicates};
use crate::target::Target;

/// A set of which the API refuses nothing.
pub(crate) struct Checked<'a> {
    pub(crate) steps: Vec<(Target<'a>, Action)>,
    /// The objects that wait for something, which the steps may bring about.
    pub(crate) waiting: Vec<Problem>,
    /// The objects that are right in themselves, but that the cluster's own stand against.
    pub(crate) conflicts: Vec<Problem>,
}

/// What does not count as a mistake.
#[derive(Clone, Copy)]
pub(crate) enum Rules {
    /// For a whole set, which says whether an unknown kind may yet appear.
    Whole {
        may_kinds_appear: bool,
        was_complete: bool,
    },
    /// For a part, in which a conflict fails only its object.
    Part { was_complete: bool },
}

impl Rules {
    /// `was_complete` says whether any earlier pass has applied all of its objects.
    pub(crate) fn of_whole(set: &Set, was_complete: bool) -> Self {
        // In a cluster that is being rebuilt, an operator of the set may yet define a kind. Later, it is a typing error.
        let is_workload = |object: &Object| object.reference.stage() == Stage::Workloads;
        Self::Whole {
            may_kinds_appear: !was_complete && set.objects().iter().any(is_workload),
            was_complete,
        }
    }

    pub(crate) fn of_part(was_complete: bool) -> Self {
        Self::Part { was_complete }
    }

    /// Why an unknown custom kind is refused; `None` if its objects wait.
    fn refusal_of_kind(self, id: &SetId) -> Option<String> {
        const REMEDY: &str =
            "add its CustomResourceDefinition, or first install the operator that creates it";
        match self {
            Self::Whole {
                may_kinds_appear: true,
                ..
            }
            | Self::Part {
                was_complete: false,
            } => None,
            Self::Whole {
                was_complete: true, ..
            } => Some(format!(
                "{REMEDY}. If the operator comes with it, as after a restore, let it wait: {}",
                waiting_command(id)
            )),
            Self::Whole { .. } => Some(REMEDY.to_owned()),
            Self::Part { .. } => Some(format!("{REMEDY}, from a folder of its own")),
        }
    }
}

enum Verdict {
    Take(Action),
    Wait(String),
    /// The cluster's object is being deleted.
    Leaving,
    Conflict(String),
}

const LEAVING: &str = "it is being deleted, and can be created again when it is gone";

struct Checker<'a> {
    api: &'a dyn Api,
    kinds: Kinds<'a>,
    /// The possible prerequisites that the pass changes, as they will be.
    coming: BTreeMap<Identity, (Action, Operation)>,
    /// Whether the pass changes a ConfigMap or a Secret.
    has_new_settings: bool,
}

/// Checks all objects.
pub(crate) async fn check_all<'a>(
    api: &dyn Api,
    set: &'a Set,
    rules: Rules,
) -> Result<Checked<'a>, Error> {
    let mut kinds = Kinds::new(api);
    let (targets, mut waiting) = resolve(&mut kinds, set, rules).await?;
    require_agreement(api, &targets).await?;
    let mut checker = Checker {
        api,
        kinds,
        coming: BTreeMap::new(),
        has_new_settings: false,
    };
    let (mut steps, mut refusals) = (Vec::new(), Vec::<Problem>::new());
    let (mut conflicts, is_part) = (Vec::<Problem>::new(), matches!(rules, Rules::Part { .. }));
    for mut target in targets {
        // One cause, one problem.
        let is_refused = |object: &Reference| {
            refusals
                .iter()
                .chain(conflicts.iter().filter(|it| it.is_temporary))
                .any(|problem| problem.object.as_ref() == Some(object))
        };
        if prerequisites(&target).iter().any(is_refused) {
            continue;
        }
        match checker.check(&mut target).await {
            Ok(Verdict::Take(action)) => {
                let is_settings =
                    matches!(target.reference.built_in_kind(), "ConfigMap" | "Secret");
                checker.has_new_settings |= is_settings && action == Action::Updated;
                steps.push((target, action));
            }
            Ok(Verdict::Wait(why)) => {
                waiting.push(Problem::new(target.origin, Some(&target.reference), why).temporary());
            }
            Ok(Verdict::Conflict(why)) => {
                conflicts.push(Problem::new(target.origin, Some(&target.reference), why));
            }
            Ok(Verdict::Leaving) => {
                let list = match target.reference.stage() {
                    _ if is_part => &mut conflicts,
                    // The objects in it cannot be checked.
                    Stage::Namespaces | Stage::Definitions => &mut refusals,
                    _ => &mut waiting,
                };
                list.push(
                    Problem::new(target.origin, Some(&target.reference), LEAVING).temporary(),
                );
            }
            Err(status) if is_webhook_down(&status) => waiting.push(target.problem(&status)),
            Err(status) if is_part && checker.is_conflict(&target, &status).await => {
                conflicts.push(target.problem(&status));
            }
            Err(status) => {
                refusals.push(target.problem(&status));
                if is_outage(&status) {
                    break;
                }
            }
        }
    }
    if refusals.is_empty() {
        Ok(Checked {
            steps,
            waiting,
            conflicts,
        })
    } else {
        Err(Error::Refused(refusals))
    }
}

/// Refuses a set in which one random value of a chart would become two.
async fn require_agreement(api: &dyn Api, targets: &[Target<'_>]) -> Result<(), Error> {
    let mut drawn = Vec::new();
    for target in targets.iter().filter(|it| it.is_drawn()) {
        let Reference {
            namespace, name, ..
        } = &target.reference;
        let live = api.get(&target.resource, namespace, name).await;
        let live = live.map_err(|status| Error::refused(target.problem(&status)))?;
        drawn.push((target, live));
    }
    // Each chart has its own origin.
    let mut fields = BTreeMap::<_, Vec<_>>::new();
    for (target, live) in &drawn {
        let of_chart = fields.entry(target.origin).or_default();
        of_chart.extend(target.random_fields(live.as_ref()));
    }
    for (origin, fields) in &fields {
        if let Some((object, why)) = disagreement(fields) {
            return Err(Error::refused(Problem::new(origin, Some(object), why)));
        }
    }
    Ok(())
}

/// Finds the resource of each object. Also returns the objects that wait for their kind.
async fn resolve<'a>(
    kinds: &mut Kinds<'_>,
    set: &'a Set,
    rules: Rules,
) -> Result<(Vec<Target<'a>>, Vec<Problem>), Error> {
    let (mut targets, mut waiting, mut refusals) = (Vec::new(), Vec::new(), Vec::new());
    for object in set.objects() {
        let reference = &object.reference;
        if reference.stage() == Stage::Definitions {
            kinds.define(object.value());
        }
        let versions = kinds.versions(reference.group(), &reference.kind).await;
        let versions = versions
            .map_err(|status| Error::refused(Problem::of(object.origin(), reference, &status)))?;
        let unserved = |remedy: &str| {
            object.problem(format!(
                "{} of {} is not served; {remedy}",
                reference.kind, reference.api_version
            ))
        };
        if let Some(resource) = versions
            .iter()
            .find(|resource| resource.name.version == reference.version())
        {
            targets.push(Target::new(set, object, resource));
        } else if let Some(other) = versions.first() {
            refusals.push(unserved(&format!("use the version {}", other.name.version)));
        } else if !is_custom_group(reference.group()) {
            refusals.push(unserved("`kubectl api-resources` lists the kinds"));
        } else if let Some(remedy) = rules.refusal_of_kind(&set.id) {
            refusals.push(unserved(&remedy));
        } else {
            waiting.push(unserved("it waits for its CustomResourceDefinition").temporary());
        }
    }
    // Only here is it known which custom kinds have no namespace.
    refusals.extend(duplicates(
        targets
            .iter()
            .map(|target| (target.origin, &target.reference)),
    ));
    if refusals.is_empty() {
        Ok((targets, waiting))
    } else {
        Err(Error::Refused(refusals))
    }
}

/// The command after which unknown kinds wait, until the next complete pass.
fn waiting_command(SetId { namespace, name }: &SetId) -> String {
    format!(
        r#"kubectl -n {namespace} patch configmap {name} -p '{{"data":{{"wasComplete":"false"}}}}'"#
    )
}

impl Checker<'_> {
    async fn check(&mut self, target: &mut Target<'_>) -> Result<Verdict, Status> {
        let live = self.read(target).await?;
        if let Some(live) = &live {
            if !live["metadata"]["deletionTimestamp"].is_null() {
                return Ok(Verdict::Leaving);
            }
            target.on_found(live);
            if target.is_only_created {
                return Ok(Verdict::Take(Action::Unchanged));
            }
        }
        if let Err(why) = target.keep_random(live.as_ref(), self.has_new_settings) {
            return Ok(Verdict::Conflict(why));
        }
        let tried = self.api.write(target.trial()).await;
        let action = match (&live, &tried) {
            (None, _) => Action::Created,
            (Some(live), _) if target.needs_replacement(live, tried.as_ref().err()) => {
                self.check_replacement(target, live).await?;
                return Ok(Verdict::Take(Action::Replaced));
            }
            (Some(live), Ok(tried)) if !target.changes(live, &tried.object) => {
                return Ok(Verdict::Take(Action::Unchanged));
            }
            (Some(_), _) => Action::Updated,
        };
        let (result, verdict) = match tried {
            Err(status) if is_webhook_down(&status) => {
                (self.rehearse(target).await?, Verdict::Wait(status.message))
            }
            _ if self.is_premature(target, tried.as_ref().err()) => {
                (self.rehearse(target).await?, Verdict::Take(action))
            }
            _ => (tried?, Verdict::Take(action)),
        };
        if target.reference.stage() == Stage::Definitions {
            require_accepted_names(&result.object)?;
        }
        self.foresee(target, action, result.object);
        Ok(verdict)
    }

    /// Whether a cluster without other objects would accept what this one has refused.
    async fn is_conflict(&mut self, target: &Target<'_>, refusal: &Status) -> bool {
        let is_passing = is_outage(refusal) || refusal.code == 404;
        !is_passing && self.rehearse_alone(target).await.is_ok()
    }

    async fn read(&self, target: &Target<'_>) -> Result<Option<Value>, Status> {
        if self.coming_action(target, "Namespace") == Some(Action::Created) {
            return Ok(None);
        }
        self.api
            .get(
                &target.resource,
                &target.reference.namespace,
                &target.reference.name,
            )
            .await
    }

    fn foresee(&mut self, target: &Target<'_>, action: Action, object: Value) {
        if target.reference.stage() <= Stage::Rules {
            self.coming.insert(
                target.reference.identity(),
                (action, rehearsal::put(&target.reference, object)),
            );
        }
    }

    /// What the pass does to the prerequisite of this kind.
    fn coming_action(&self, target: &Target<'_>, kind: &str) -> Option<Action> {
        let prerequisite = prerequisites(target)
            .into_iter()
            .find(|object| object.kind == kind)?;
        Some(self.coming.get(&prerequisite.identity())?.0)
    }

    /// Whether the cluster may answer otherwise once the earlier objects of the pass are written.
    fn is_premature(&self, target: &Target<'_>, refusal: Option<&Status>) -> bool {
        let is_any_coming = || {
            prerequisites(target)
                .iter()
                .any(|object| self.coming.contains_key(&object.identity()))
        };
        match refusal {
            Some(status) if status.code == 404 => is_any_coming(),
            Some(status) if status.code == 403 => {
                target.reference.built_in_kind() == "Pod" && is_any_coming()
            }
            Some(status) if !status.is_invalid_write() => false,
            _ => self.coming_action(target, DEFINITION).is_some(),
        }
    }

    async fn rehearse(&mut self, target: &Target<'_>) -> Result<Written, Status> {
        let rehearsed = self.rehearse_alone(target).await?;
        if target.reference.built_in_kind() == "Service" && target.live_uid.is_none() {
            self.require_free_ports(target).await?;
        }
        Ok(rehearsed)
    }

    async fn rehearse_alone(&mut self, target: &Target<'_>) -> Result<Written, Status> {
        let mut objects = Vec::new();
        for object in prerequisites(target) {
            if let Some((_, put)) = self.coming.get(&object.identity()) {
                objects.push(put.clone());
                continue;
            }
            match self.kinds.read(&object).await {
                Ok(live) => objects.extend(live.map(|(_, live)| rehearsal::put(&object, live))),
                // Few users may read the range of Services, and only a fixed address depends on it.
                Err(status) if status.code == 403 && object.kind == "ServiceCIDR" => {}
                Err(status) => return Err(status),
            }
        }
        rehearsal::rehearse(target, &objects)
    }

    /// Node ports and addresses belong to the whole cluster, so a dry run in any namespace shows whether they are free.
    /// Other refusals concern only that namespace.
    async fn require_free_ports(&self, service: &Target<'_>) -> Result<(), Status> {
        let mut request = dry_run(service.creation());
        request.namespace = Some("default".to_owned());
        let is_range_coming = self.coming_action(service, "ServiceCIDR").is_some();
        match self.api.write(request).await {
            Err(status)
                if (status.refuses_cluster_ip() && !is_range_coming)
                    || status.refuses_node_port()
                    || is_outage(&status) =>
            {
                Err(status)
            }
            _ => Ok(()),
        }
    }

    /// The API validates a new object before it finds that the name is taken, but admits only one with a free name.
    async fn check_replacement(&self, target: &Target<'_>, live: &Value) -> Result<(), Status> {
        let deletion = target.request(deletion_by_uid(uid(live)));
        delete(self.api, dry_run(deletion)).await?;
        let mut tried = self.api.write(dry_run(target.creation())).await;
        for last in 'a'..='z' {
            if !matches!(&tried, Err(status) if status.reason == "AlreadyExists") {
                break;
            }
            tried = self.api.write(target.spare_creation(last)).await;
        }
        match tried {
            Err(status) if status.ground() != Some(Ground::QuotaJustFull) => Err(status),
            _ => Ok(()),
        }
    }
}

/// The API stores a definition whose names are taken, but does not serve its kind.
fn require_accepted_names(definition: &Value) -> Result<(), Status> {
    let is_refusal =
        |condition: &&Value| condition["type"] == "NamesAccepted" && condition["status"] == "False";
    match items(&definition["status"]["conditions"])
        .iter()
        .find(is_refusal)
    {
        Some(refusal) => Err(Status::bad_request(format!(
            "spec.names: {}",
            text(&refusal["message"])
        ))),
        None => Ok(()),
    }
}
